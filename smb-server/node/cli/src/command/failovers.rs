//! `holdfast failovers`.

use admin_api::{
    failovers::{Acknowledged, Acknowledgement, FailoverFile, FailoverView, PLAIN_HANDLES},
    routes::{GetFailovers, PostFailoversAcknowledge},
};
use clap::Args;
use holdfast_base::exit::Failure;

use super::{args::LookArgs, say, say_json, warn};
use crate::client::AdminClient;

/// `failovers`.
#[derive(Debug, Args)]
pub struct FailoversArgs {
    /// Node and format.
    #[command(flatten)]
    pub look: LookArgs,
    /// End the health findings about crashes and lost handles. The records stay
    #[arg(long)]
    pub acknowledge: bool,
}

/// Lists the failovers, the newest last, or acknowledges them.
///
/// # Errors
/// The node cannot be reached, or refuses.
pub fn run(FailoversArgs { look, acknowledge }: &FailoversArgs) -> Result<(), Failure> {
    let client = AdminClient::of(&look.at)?;
    if *acknowledge {
        let done @ Acknowledged {
            crashes,
            lost_handles,
        } = client.call(PostFailoversAcknowledge(&Acknowledgement::default()))?;
        if look.json {
            return say_json(&done);
        }
        say(&format!(
            "acknowledged crashes: {crashes}; lost handles: {lost_handles}"
        ));
        return Ok(());
    }
    let (all, gaps) = client.gather(GetFailovers)?;
    gaps.lines().iter().for_each(|line| warn(line));
    if look.json {
        return say_json(&all);
    }
    all.iter().rev().for_each(print);
    say(match (all.is_empty(), gaps.missing_nodes.is_empty()) {
        (true, true) => "no failover is on record",
        (true, false) => "no failover is on record at the nodes that have answered",
        (false, _) => PLAIN_HANDLES,
    });
    Ok(())
}

fn print(failover: &FailoverView) {
    say(&format!(
        "{}  {}. {}",
        failover.ended,
        failover.title(),
        failover.outcome()
    ));
    let begin = failover.begin_ms();
    for (step, at) in failover.steps() {
        say(&format!("  {:>7} ms  {step}", at - begin));
    }
    for client in &failover.clients {
        say(&format!(
            "  {:>7} ms  {} at {} is back at node {}",
            client.last_ms - begin,
            client.user,
            client.client,
            client.node
        ));
    }
    for file in &failover.files {
        let FailoverFile {
            share,
            path,
            user,
            client,
            reason,
            ..
        } = file;
        say(&format!(
            "  {:>10}  {share}\\{path} of {user} at {client}: {reason}",
            file.outcome.word()
        ));
    }
    let more =
        (failover.kept + failover.lost + failover.waiting).saturating_sub(failover.files.len());
    if more > 0 {
        say(&format!("  {more} more handles are not listed"));
    }
}
