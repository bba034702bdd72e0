//! What the demo tells the person at the terminal. In JSON mode nothing but the one line.

use std::{
    io::{IsTerminal as _, Write as _},
    net::SocketAddr,
    os::unix::process::ExitStatusExt as _,
    path::Path,
    time::Duration,
};

use admin_api::{printable::shell_word, routes::GetStatus, shares::ShareView, status::Status};
use holdfast_cli::command::{args::DemoArgs, say};
use indicatif::{ProgressBar, ProgressStyle};

use super::{
    LOOK_MAX, Ready, ReadyNode, ReadyUser, Stop, ask, children::Children, forwarder::Forwarder,
    layout::NodePlan,
};

/// Pause between two looks at the nodes.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// Steps of the start.
pub(crate) struct Progress {
    is_json: bool,
}

impl Progress {
    pub(crate) fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    pub(crate) fn step(&mut self, what: &str) {
        if !self.is_json {
            let _ = writeln!(std::io::stderr(), "demo: {what}");
        }
    }
}

/// Addresses, users and the lines to type.
pub(crate) fn banner(ready: &Ready, dir: &Path) {
    say("");
    say(&format!(
        "cluster {} is ready, in {}",
        ready.net_name,
        dir.display()
    ));
    for node in &ready.nodes {
        say(&format!(
            "  {}  {}  SMB {}  endpoint mapper {}  witness {}  admin https://{}:{}  pid {}",
            node.name,
            node.address,
            node.smb_port,
            node.mapper_port,
            node.witness_port,
            node.address,
            node.admin_port,
            node.pid
        ));
    }
    for share in &ready.shares {
        let kind = if share.ca {
            "continuously available"
        } else {
            "plain"
        };
        say(&format!(
            "  share {}  {kind}{}  {}",
            share.name,
            if share.scaleout { ", scale-out" } else { "" },
            share.path
        ));
    }
    for user in &ready.users {
        match &user.password {
            Some(password) => say(&format!("  user {}  password {password}", user.name)),
            None => say(&format!("  user {}", user.name)),
        }
    }
    let share = ready.shares.iter().min_by_key(|share| !share.ca);
    if let (Some(share), Some(user)) = (share, ready.users.first()) {
        say("");
        commands(&ready.nodes, share, user)
            .iter()
            .for_each(|line| say(line));
        if let (Some(address), Some(last)) = (ready.listen, ready.nodes.last()) {
            say("");
            remote_commands(address, share, user)
                .iter()
                .for_each(|line| say(line));
            if ready.nodes.len() >= 3 {
                say(&format!(
                    "While it writes, kill its node on this machine: kill -9 {}",
                    last.pid
                ));
            }
        }
    }
    say("");
    if cfg!(debug_assertions) {
        say("This build is not optimised: measure speed with the package.");
    }
    say("Ctrl-C stops the cluster.");
}

/// Lines to type. They use the first node, and the node to kill is the last.
fn commands(nodes: &[ReadyNode], share: &ShareView, user: &ReadyUser) -> Vec<String> {
    let Some(node) = nodes.first() else {
        return Vec::new();
    };
    let (address, port) = (node.address, node.smb_port);
    let program = word(
        &std::env::args_os()
            .next()
            .unwrap_or_default()
            .to_string_lossy(),
    );
    let config = format!("--config {}", word(&node.config.to_string_lossy()));
    let (path, name) = (
        word(&format!("//{address}/{}", share.name)),
        word(&user.name),
    );
    let mut lines = vec![
        "Connect:".to_owned(),
        format!("  smbclient {path} -p {port} -U {name}"),
        mount_command((address, port).into(), share, user),
        format!(
            "Show the status, and get a token for the dashboard at https://{address}:{}/",
            node.admin_port
        ),
        format!("  {program} status {config}"),
        format!("  {program} admin token add me --role operator {config}"),
    ];
    if let ([_, _, .., last], true) = (nodes, share.ca) {
        lines.extend([
            format!(
                "Start a writer at node {}, then kill that node from another terminal:",
                last.id
            ),
            format!(
                "  {program} drill {} --user {name} --at {} {config}",
                word(&share.name),
                last.id
            ),
            format!("  kill -9 {}", last.pid),
        ]);
    }
    lines
}

fn mount_command(address: SocketAddr, share: &ShareView, user: &ReadyUser) -> String {
    let path = format!("//{}/{}", address.ip(), share.name);
    let (port, usual) = (address.port(), share.linux_mount_options());
    let options = format!("port={port},username={},{usual}", user.name);
    format!("  mount -t cifs {} /mnt -o {}", word(&path), word(&options))
}

/// Lines to type on another computer.
fn remote_commands(address: SocketAddr, share: &ShareView, user: &ReadyUser) -> Vec<String> {
    let share_path = format!(r"\\{}\{}", address.ip(), share.name);
    let (windows, port) = match address.port() {
        445 => ("Windows", String::new()),
        other => ("Windows 11 24H2 or newer", format!(" /tcpport:{other}")),
    };
    let [path, account, file] = [
        &share_path,
        &format!("/user:{}", user.name),
        &format!(r"{share_path}\demo.bin"),
    ]
    .map(|it| powershell_word(it));
    vec![
        format!(
            "Other computers connect to {address}; allow that port in this machine's firewall."
        ),
        "On Linux:".to_owned(),
        mount_command(address, share, user),
        format!("On {windows}, in PowerShell. This writes through one handle for a minute:"),
        format!("  net use {path} * {account}{port}"),
        format!("  $f = [IO.File]::Open({file}, 'Create', 'Write', 'None')"),
        "  1..240 | % { $f.WriteByte($_); $f.Flush($true); $_; Start-Sleep -m 250 }; $f.Close()"
            .to_owned(),
    ]
}

/// Quotes text for PowerShell, which also takes typographic quotation marks as quotes.
fn powershell_word(text: &str) -> String {
    let count = |c| 1 + usize::from(matches!(c, '\'' | '\u{2018}'..='\u{201b}'));
    let doubled = text.chars().flat_map(|c| std::iter::repeat_n(c, count(c)));
    format!("'{}'", doubled.collect::<String>())
}

/// Quotes text for a shell if it needs that.
fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-,".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        shell_word(text)
    }
}

/// Reports the nodes that have exited. `restarts`: those that were killed are started again.
fn handle_exits(plans: &[NodePlan], children: &mut Children, restarts: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (number, how) in children.ended() {
        lines.push(format!("node {number} has exited: {how}"));
        if restarts
            && how.signal() == Some(libc::SIGKILL)
            && let Some(plan) = plans.iter().find(|plan| plan.number == number)
        {
            lines.push(match children.start(plan) {
                Ok(()) => format!(
                    "node {number} starts again, with pid {}",
                    children.pid(number).unwrap_or_default()
                ),
                Err(failure) => failure.message,
            });
        }
    }
    lines
}

/// Shows what the nodes do, until told to stop.
pub(crate) async fn live(
    args: &DemoArgs,
    plans: &[NodePlan],
    children: &mut Children,
    stop: &mut Stop,
    forwarder: Option<&Forwarder>,
) {
    let is_json = args.json;
    let is_terminal = !is_json && std::io::stdout().is_terminal();
    let bar = is_terminal.then(|| {
        let style = ProgressStyle::with_template("{spinner} {msg}")
            .unwrap_or_else(|_| ProgressStyle::default_spinner());
        ProgressBar::new_spinner().with_style(style)
    });
    let mut last = String::new();
    loop {
        tokio::select! {
            () = stop.wait() => break,
            () = tokio::time::sleep(LOOK_PAUSE) => {}
        }
        for line in handle_exits(plans, children, args.drill) {
            print_line(is_json, bar.as_ref(), &line);
        }
        if is_json && args.no_fence {
            continue;
        }
        let looks = plans.iter().map(|plan| ask(plan, GetStatus, LOOK_MAX));
        let statuses = futures::future::join_all(looks).await;
        let statuses: Vec<_> = (plans.iter().zip(statuses.into_iter().map(Result::ok))).collect();
        if let Some(best) = best(&statuses).filter(|(_, it)| it.serving && !args.no_fence) {
            for line in super::fence::run(best, plans, children).await {
                print_line(is_json, bar.as_ref(), &line);
            }
        }
        if is_json {
            continue;
        }
        let mut line = status_line(&statuses);
        if let Some(forwarder) = forwarder
            && let Some(plan) = forwarder.node(plans)
            && let Some(pid) = children.pid(plan.number)
        {
            line += &format!(
                "   {} is node {} (pid {pid})",
                forwarder.address.ip(),
                plan.number
            );
        }
        match &bar {
            Some(bar) => {
                bar.set_message(line);
                bar.tick();
            }
            None if line != last => {
                say(&line);
                last = line;
            }
            None => {}
        }
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
}

fn print_line(is_json: bool, bar: Option<&ProgressBar>, line: &str) {
    match bar {
        Some(bar) => bar.println(line),
        None if is_json => {
            let _ = writeln!(std::io::stderr(), "demo: {line}");
        }
        None => say(line),
    }
}

/// The node that has seen most knows best.
fn best<'a>(statuses: &'a [(&NodePlan, Option<Status>)]) -> Option<(&'a NodePlan, &'a Status)> {
    let answers = statuses.iter();
    let answers = answers.filter_map(|(plan, status)| Some((*plan, status.as_ref()?)));
    answers.max_by_key(|(_, status)| (status.serving, status.applied))
}

/// One line: leader, state of each node, opens.
fn status_line(statuses: &[(&NodePlan, Option<Status>)]) -> String {
    let Some((_, best)) = best(statuses) else {
        return "no node answers".to_owned();
    };
    let leader = best.leader.map_or("none".to_owned(), |id| id.to_string());
    let nodes: Vec<String> = statuses
        .iter()
        .map(|(plan, status)| {
            let word = match status {
                Some(status) if status.serving => "serving",
                Some(_) => "waiting",
                None => "gone",
            };
            format!("node {} {word}", plan.number)
        })
        .collect();
    format!(
        "leader {leader}   {}   sessions {}   opens {} ({} without their client)",
        nodes.join("   "),
        best.sessions,
        best.opens,
        best.disconnected_opens
    )
}
