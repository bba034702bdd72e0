//! `holdfast drill`: tests a failover with a client of its own.

mod restart;

use std::{io::IsTerminal as _, time::Duration};

use admin_api::{
    client::Connection,
    routes::{GetStatus, PostWitnessMove},
    status::Status,
    witness::{ClientMove, NotifyResult},
};
use clap::Args;
use holdfast_base::exit::{Failure, UNAVAILABLE, USAGE};
use holdfast_cli::{
    client::{ANSWER_MAX, endpoint_of, token_of},
    command::{args::At, say, say_json, warn},
    input::secret::PasswordArgs,
};
use smb_client::Event;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    demo::Stop,
    drill::{Drill, Report, Target, servers, standbys},
};

/// `drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// A continuously available share
    pub share: String,
    /// A user who may create files there: NAME or DOMAIN\NAME. Default: a prompt
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// The user's password.
    #[command(flatten)]
    pub password: PasswordArgs,
    /// The directory in the share for the drill's file of 32 MiB. Default: the share's root
    #[arg(long, value_name = "PATH")]
    pub directory: Option<String>,
    /// The node at which the client begins. Default: another node than the one that is asked
    #[arg(long = "at", value_name = "NODE")]
    pub first_node: Option<u64>,
    /// Move the drill's client through the witness; no other client is moved
    #[arg(long = "move")]
    pub move_client: bool,
    /// Restart this machine's node with systemd; all its clients are disconnected
    #[arg(long, conflicts_with_all = ["move_client", "first_node", "node"])]
    pub restart: bool,
    /// Seconds to wait for the failover
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(2..=86_400))]
    pub wait: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Runs a drill, and prints its report.
///
/// # Errors
/// Exit code 74 after a loss, and 69 if no failover happened.
pub async fn run(args: &DrillArgs) -> Result<(), Failure> {
    let endpoint = endpoint_of(&args.at)?;
    let token = token_of(&args.at, &endpoint)?;
    let admin = Connection { endpoint, token };
    let user = args.user.clone().map_or_else(ask_user, Ok)?;
    let password = args.password.of_existing(&user)?;
    let status: Status = answered(admin.call(GetStatus)).await?;
    let (mut servers, standbys) = (
        servers(&status, &args.share),
        standbys(&status, &args.share),
    );
    servers.retain(|it| !standbys.contains(&it.id));
    if args.move_client && !standbys.is_empty() {
        let message = "only the owner of its storage serves this share: omit --move, and run `holdfast storage move` when the drill asks for a failure";
        return Err(Failure::new(USAGE, message));
    }
    let other_than = |node| {
        servers
            .iter()
            .map(|it| it.id)
            .rfind(|id| *id != node)
            .unwrap_or(node)
    };
    let node = match args.first_node {
        Some(node) => node,
        None if args.restart => status.node,
        // The drill may run on the machine of the node that was asked.
        None => other_than(status.node),
    };
    let target = Target::new(&status, &args.share, node, (&user, &password))?;
    if args.restart {
        restart::prepare(&admin.endpoint, &status).await?;
    }
    let mut signals = Stop::new(false)?;
    let drill = Drill::open(target, args.directory.as_deref().unwrap_or_default()).await?;
    warn(&format!(
        "writing to {} in share {} at node {node}",
        drill.path, args.share
    ));
    let fault = async {
        if args.restart {
            drill.timeline().note(Event::Restart { node });
            restart::restart().await
        } else if args.move_client {
            move_client(&admin, drill.client_name(), other_than(node)).await
        } else {
            ask_for_failure(&status, node, args.wait);
            Ok(())
        }
    };
    let report = supervise(&drill, fault, args.wait, &mut signals).await?;
    if args.json {
        say_json(&report)?;
    } else {
        report.lines().iter().for_each(|line| say(line));
    }
    report.check()
}

/// The time limit or a signal ends the writes. A further signal abandons the drill.
async fn supervise(
    drill: &Drill,
    fault: impl Future<Output = Result<(), Failure>>,
    wait_s: u64,
    signals: &mut Stop,
) -> Result<Report, Failure> {
    let stop = CancellationToken::new();
    let abandoned = async {
        tokio::select! {
            () = signals.wait() => {}
            () = sleep(Duration::from_secs(wait_s)) => {}
            () = stop.cancelled() => {}
        }
        stop.cancel();
        warn("verifying and removing the file");
        signals.wait().await;
    };
    tokio::select! {
        report = drill.run(fault, &stop) => Ok(report),
        () = abandoned => Err(Failure::new(UNAVAILABLE, format!("interrupted: delete {} manually", drill.path))),
    }
}

fn ask_for_failure(status: &Status, node: u64, wait_s: u64) {
    restart::consequences(status, node)
        .iter()
        .for_each(|line| warn(line));
    let own = status.nodes.iter().find(|it| it.id == node);
    warn(&format!(
        "fail node {node} ({}) now: power it off, unplug it, or kill its process. Waiting {wait_s} s; Ctrl-C ends the drill",
        own.map_or("", |it| it.name.as_str())
    ));
}

async fn move_client(admin: &Connection, client: &str, to: u64) -> Result<(), Failure> {
    warn(&format!(
        "moving the drill's client, and no other, to node {to}"
    ));
    let client = client.to_owned();
    let notified: NotifyResult =
        answered(admin.call(PostWitnessMove(&ClientMove { client, to }))).await?;
    if notified.registrations == 0 {
        return Err(Failure::new(
            UNAVAILABLE,
            "cannot move a client that is not registered with a witness",
        ));
    }
    Ok(())
}

async fn answered<T>(
    request: impl Future<Output = Result<T, admin_api::client::ClientError>>,
) -> Result<T, Failure> {
    let late = |_| {
        Failure::new(
            UNAVAILABLE,
            "the node does not answer: check it with `holdfast status`",
        )
    };
    Ok(timeout(ANSWER_MAX, request).await.map_err(late)??)
}

fn ask_user() -> Result<String, Failure> {
    let mut name = String::new();
    if std::io::stdin().is_terminal() {
        warn("which user may create files in the share?");
        // An error leaves the name empty.
        _ = std::io::stdin().read_line(&mut name);
    }
    match name.trim() {
        "" => Err(Failure::new(
            USAGE,
            "the drill logs on as a client does: specify --user NAME",
        )),
        name => Ok(name.to_owned()),
    }
}
