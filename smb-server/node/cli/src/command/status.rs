//! `status`: what a node sees.

use std::time::{Duration, Instant};

use admin_api::{
    health::{Code, Finding, Severity},
    hooks::HooksView,
    routes::{GetHooks, GetStatus},
    size::bytes,
    status::{BriefStatus, NodeView, Status},
};
use holdfast_base::exit::{DATA, Failure, NO_MAJORITY, UNAVAILABLE};
use serde::{Deserialize as _, Serialize};

use super::{say, say_json};
use crate::{
    client::AdminClient,
    command::args::{LookArgs, StatusArgs},
};

/// Pause between two questions of `--wait`.
const WAIT_PAUSE: Duration = Duration::from_millis(250);

/// `holdfast status`. Exit code 69 when the node does not serve, 75 when it reaches no majority.
///
/// # Errors
/// The node cannot be asked.
pub fn status(args: &StatusArgs) -> Result<(), Failure> {
    if args.hooks {
        return hooks(&args.look);
    }
    if args.all {
        return super::agreement::run(&args.look);
    }
    if args.check {
        return check(&args.look);
    }
    let answer = ask(args)?;
    if args.look.json {
        say_json(&answer)?;
    }
    if let Ok(brief) = BriefStatus::deserialize(&answer) {
        return brief_status(&args.look, &brief);
    }
    let status = Status::deserialize(&answer).map_err(|e| {
        Failure::new(
            DATA,
            format!("invalid response: {e}; use the same version as the node"),
        )
    })?;
    let findings = &status.findings;
    if !args.look.json {
        print_health(&status, findings);
        print_readiness(&status, findings);
        print_cluster(&status);
        if args.verbose {
            print_details(&status);
        }
    }
    let lacks_quorum = findings.iter().any(|finding| finding.is(Code::NoQuorum));
    serving(status.serving, status.node, status.problem, lacks_quorum)?;
    if args.wait == 0 || status.awaited_shares.is_empty() {
        return Ok(());
    }
    let (node, shares) = (status.node, status.awaited_shares.join(", "));
    let message = format!("node {node} does not serve {shares}: do not stop another node yet");
    Err(Failure::new(UNAVAILABLE, message))
}

/// The node's answer; with `--wait` the first one in which it serves, or the last one.
fn ask(args: &StatusArgs) -> Result<serde_json::Value, Failure> {
    let (client, began) = (AdminClient::of(&args.look.at)?, Instant::now());
    loop {
        let answer = client.get::<serde_json::Value>(GetStatus::PATH);
        let is_final = match &answer {
            Ok(status) => status["serving"] == true && status["awaited_shares"][0].is_null(),
            Err(failure) => failure.code != UNAVAILABLE,
        };
        // The findings of the first such answer may be from just before the node served.
        if is_final && answer.is_ok() && args.wait > 0 {
            return client.get(GetStatus::PATH);
        }
        if is_final || began.elapsed().as_secs() >= args.wait {
            return answer;
        }
        std::thread::sleep(WAIT_PAUSE);
    }
}

fn print_health(status: &Status, findings: &[Finding]) {
    let verdict = Check::of(findings).verdict;
    let serving = if status.serving {
        "serving"
    } else {
        "NOT serving"
    };
    say(&format!(
        "cluster {}   health {verdict}   node {}   {serving}",
        status.net_name, status.node
    ));
    for finding in findings {
        // A message may start with the words of its code.
        let repeated = format!("{}: ", finding.code).replace('_', " ");
        say(&format!(
            "  {} {}: {}",
            finding.severity.word(),
            finding.code,
            finding.message.trim_start_matches(&repeated)
        ));
        say(&format!("    -> {}", finding.hint));
    }
}

fn print_cluster(status: &Status) {
    say(&format!("shares: {}", status.shares));
    for space in &status.fullest_shares {
        let (free, size) = (bytes(space.free_bytes), bytes(space.size_bytes));
        say(&format!(
            "  {:<20} {:>3} % used   {free} of {size} free",
            space.share,
            space.used_percent()
        ));
    }
    if !status.addresses.is_empty() {
        say("floating IPs:");
    }
    for floating in &status.addresses {
        let holder = status
            .nodes
            .iter()
            .find(|node| Some(node.id) == floating.node);
        let address = format!("{}/{}", floating.address, floating.prefix);
        say(&format!(
            "  {address:<20} {}",
            holder.map_or("unassigned", |node| &node.name)
        ));
    }
    say("nodes:");
    status.nodes.iter().for_each(|node| say(&node_line(node)));
    say(&format!(
        "sessions {}   opens {} ({} without their client)",
        status.sessions, status.opens, status.disconnected_opens
    ));
}

fn node_line(node: &NodeView) -> String {
    let smb: Vec<String> = node.smb.iter().map(ToString::to_string).collect();
    let mut line = format!(
        "  node {} {:<12} {:<9} ",
        node.id,
        node.name,
        node.state.word()
    );
    if smb.is_empty() {
        line += "voter only";
    } else {
        line += &format!("{}   opens {}", smb.join(" "), node.opens);
    }
    if !node.voter {
        line += "   does not vote";
    }
    if node.reach != "answers" {
        line += &format!("   {}", node.reach);
    }
    line
}

fn print_details(status: &Status) {
    let or = |text: Option<String>, instead: &str| text.unwrap_or_else(|| instead.to_owned());
    let leader = or(status.leader.map(|id| id.to_string()), "none");
    say(&format!(
        "leader {leader}   term {}   applied {}   format level {}   id {}",
        status.term, status.applied, status.level, status.cluster
    ));
    let days = or(
        status.certificate_days.map(|days| format!("{days} days")),
        "unknown",
    );
    let free = or(status.disk_free_bytes.map(bytes), "unknown");
    say(&format!(
        "version {}   certificate valid for {days}   disk free {free}",
        status.program
    ));
}

/// What `status --check --json` prints.
#[derive(Debug, Serialize)]
struct Check {
    code: u8,
    verdict: &'static str,
    /// What is wrong, the worst first.
    problems: Vec<String>,
    /// The same with their codes.
    findings: Vec<Finding>,
}

impl Check {
    fn of(findings: &[Finding]) -> Self {
        let (code, verdict) = match findings.iter().map(|finding| finding.severity).min() {
            None => (0, "OK"),
            Some(Severity::Warning) => (1, "WARNING"),
            Some(Severity::Critical) => (2, "CRITICAL"),
        };
        Self {
            code,
            verdict,
            problems: findings.iter().map(Finding::line).collect(),
            findings: findings.to_vec(),
        }
    }

    fn unknown(because: String) -> Self {
        Self {
            code: 3,
            verdict: "UNKNOWN",
            problems: vec![because],
            findings: Vec::new(),
        }
    }
}

/// One line for a monitoring system.
fn check(args: &LookArgs) -> Result<(), Failure> {
    let asked = AdminClient::of(&args.at).and_then(|client| client.call(GetStatus));
    let (check, nodes) = match asked {
        Ok(status) => (Check::of(&status.findings), status.nodes.len()),
        Err(error) => (Check::unknown(error.message), 0),
    };
    if args.json {
        say_json(&check)?;
    } else {
        let text = match check.problems.as_slice() {
            [] => format!("{nodes} nodes in service"),
            problems => problems.join("; "),
        };
        say(&format!("{} - {}", check.verdict, text.replace('\n', " ")));
    }
    if check.code == 0 {
        return Ok(());
    }
    // The line says it all.
    Err(Failure::new(check.code, ""))
}

/// Shows the last runs of the event hooks.
fn hooks(args: &LookArgs) -> Result<(), Failure> {
    let view: HooksView = AdminClient::of(&args.at)?.call(GetHooks)?;
    if args.json {
        return say_json(&view);
    }
    say(&format!("hooks in {}", view.directory.display()));
    if view.hooks.is_empty() {
        say("no hook has run since the node started");
    }
    for hook in &view.hooks {
        let counts = format!("{} runs, {} failed", hook.runs, hook.failures);
        say(&format!(
            "  {:<20} {:<10} {}   {} ms   {counts}",
            hook.name, hook.event, hook.result, hook.took_ms
        ));
        hook.output
            .lines()
            .for_each(|line| say(&format!("    {line}")));
    }
    Ok(())
}

/// Shows the status that needs no token.
fn brief_status(args: &LookArgs, status: &BriefStatus) -> Result<(), Failure> {
    if !args.json {
        let leader = status.leader.map_or("none".to_owned(), |id| id.to_string());
        say(&format!(
            "node {}   {}",
            status.node,
            if status.serving {
                "serving"
            } else {
                "NOT serving"
            }
        ));
        say(&format!(
            "leader {leader}   {} of {} nodes up",
            status.nodes_up, status.nodes
        ));
        say("pass an admin token with --token-file for more details");
    }
    // With a problem, `nodes_up` counts the voters that answer.
    let lacks_quorum = status.nodes > 0 && status.nodes_up * 2 <= status.nodes;
    serving(
        status.serving,
        status.node,
        status.problem.clone(),
        lacks_quorum,
    )
}

fn serving(
    is_serving: bool,
    node: u64,
    problem: Option<String>,
    lacks_quorum: bool,
) -> Result<(), Failure> {
    match problem {
        Some(problem) if lacks_quorum => Err(Failure::new(NO_MAJORITY, problem)),
        _ if is_serving => Ok(()),
        problem => {
            let because = problem.map_or_else(String::new, |problem| format!(": {problem}"));
            Err(Failure::new(
                UNAVAILABLE,
                format!("node {node} is out of service{because}"),
            ))
        }
    }
}

fn print_readiness(status: &Status, findings: &[Finding]) {
    let readiness = &status.readiness;
    say(&format!("failover: {}", readiness.summary));
    let new = readiness
        .gaps
        .iter()
        .filter(|gap| findings.iter().all(|finding| finding.hint != gap.hint));
    new.for_each(|gap| say(&format!("    -> {}", gap.hint)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_problem_decides_the_exit_code() {
        let finding = |code| Finding::new(code, "a problem".to_owned(), "a hint");
        let (warning, error) = (finding(Code::DiskLow), finding(Code::NodeNotServing));
        assert_eq!(Check::of(&[]).verdict, "OK");
        assert_eq!(Check::of(std::slice::from_ref(&warning)).verdict, "WARNING");
        let check = Check::of(&[error, warning]);
        assert_eq!((check.verdict, check.problems.len()), ("CRITICAL", 2));
        assert!(check.findings[0].is(Code::NodeNotServing));
    }
}
