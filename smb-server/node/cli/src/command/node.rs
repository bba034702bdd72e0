//! `holdfast node` and `holdfast token`.

use std::io::IsTerminal as _;

use admin_api::{
    answer::Done,
    nodes::{
        Addresses, AddressesChange, CreateTokenRequest, DRAIN_SECONDS_MAX, Drain, Drained, Moved,
        NodeWord, Remove, Replace, Token,
    },
    routes::{
        GetNodesRemove, GetStatus, PostNodesAddress, PostNodesAddresses, PostNodesConfirmDead,
        PostNodesDrain, PostNodesKeepDrained, PostNodesLead, PostNodesPromote, PostNodesRemove,
        PostNodesReplace, PostTokens,
    },
    status::{NodeState, Status},
};
use clap::{Args, Subcommand};
use holdfast_base::{
    config::addresses::{raft_address, smb_address},
    exit::{Failure, UNAVAILABLE, USAGE},
};

use super::{output::say_heading, say, say_json, warn};
use crate::{
    client::AdminClient,
    command::args::{At, LookArgs, NodeArgs, TokenArgs},
};

/// `node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes
    List(LookArgs),
    /// Move a node's clients to other nodes, and wait until it is safe to stop the node
    Drain(DrainArgs),
    /// Return a drained node to service
    Undrain(NodeArgs),
    /// Transfer Raft leadership to a node
    Lead(NodeArgs),
    /// Promote a learner to voter. New nodes are promoted automatically
    Promote(NodeArgs),
    /// Confirm that an unresponsive node is dead when it is not fenced. Power its machine off first
    ConfirmDead(ConfirmDeadArgs),
    /// Remove a node permanently; a running node moves its clients first
    Remove(RemoveArgs),
    /// Remove a lost node, and create a join token for its replacement
    Replace(ReplaceArgs),
    /// Set a node's Raft address, if the node cannot announce it
    Address(AddressArgs),
    /// Change a running node's SMB addresses
    Addresses(AddressesArgs),
}

/// A node to be emptied.
#[derive(Debug, Args)]
pub struct DrainArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The node's name or id
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Seconds to wait for its handles to move; 0: do not wait
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(0..=DRAIN_SECONDS_MAX))]
    pub wait: u64,
    /// Keep it drained across restarts, until `node undrain`. Also works while the node is down
    #[arg(long)]
    pub keep: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A node whose machine is off.
#[derive(Debug, Args)]
pub struct ConfirmDeadArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The unresponsive node
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Do not prompt: the machine is off, or disconnected from the storage
    #[arg(long)]
    pub yes: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A node to be removed.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The node's name or id
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Proceed even if this node has the only copy of the CA key
    #[arg(long)]
    pub force: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A lost node.
#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The lost node
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Proceed even if this node has the only copy of the CA key
    #[arg(long)]
    pub force: bool,
    /// Lifetime of the token in seconds
    #[arg(long, default_value_t = 3600)]
    pub seconds: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A node that has moved.
#[derive(Debug, Args)]
pub struct AddressArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The node's name or id
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// The node's listen.raft address
    #[arg(value_name = "ADDRESS:PORT", value_parser = raft_address)]
    pub raft: std::net::SocketAddr,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Addresses that a node gains and loses.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true).args(["add", "remove"])))]
pub struct AddressesArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The node's name or id
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Add this SMB address (repeatable)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = smb_address)]
    pub add: Vec<std::net::SocketAddr>,
    /// Remove this SMB address and close its connections (repeatable)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = smb_address)]
    pub remove: Vec<std::net::SocketAddr>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::List(args) => {
            let status: Status = AdminClient::of(&args.at)?.call(GetStatus)?;
            if args.json {
                return say_json(&status.nodes);
            }
            if let Some(problem) = &status.problem {
                warn(&format!("attention: {problem}"));
            }
            say_heading(&[
                ("ID", 4),
                ("NAME", 12),
                ("STATE", 9),
                ("VOTER", 6),
                ("RAFT ADDRESS", 22),
                ("ROLE", 0),
            ]);
            for node in &status.nodes {
                let leads = if status.leader == Some(node.id) {
                    "leader"
                } else {
                    ""
                };
                let votes = if node.voter { "votes" } else { "" };
                say(&format!(
                    "{:<4} {:<12} {:<9} {:<6} {:<22} {leads}",
                    node.id,
                    node.name,
                    node.state.word(),
                    votes,
                    node.raft
                ));
            }
            Ok(())
        }
        NodeCommand::Drain(args) if args.keep => keep_drained(args),
        NodeCommand::Drain(args) => drain(args),
        NodeCommand::Undrain(args) => undrain(args),
        NodeCommand::Lead(args) => post(args, PostNodesLead::PATH, "leads"),
        NodeCommand::Promote(args) => post(args, PostNodesPromote::PATH, "votes"),
        NodeCommand::ConfirmDead(args) => confirm_dead(args),
        NodeCommand::Remove(args) => remove(args),
        NodeCommand::Replace(args) => replace(args),
        NodeCommand::Address(args) => address(args),
        NodeCommand::Addresses(args) => addresses(args),
    }
}

fn confirm_dead(args: &ConfirmDeadArgs) -> Result<(), Failure> {
    let (client, id) = (AdminClient::patient(&args.at)?, args.id);
    if !args.yes {
        ask_whether_off(id)?;
    }
    let done: Done = client.call(PostNodesConfirmDead(&NodeWord { id }))?;
    if args.json {
        return say_json(&done);
    }
    say(&format!(
        "node {id} is declared dead: its handles and floating IPs go to the other nodes"
    ));
    Ok(())
}

fn ask_whether_off(id: u64) -> Result<(), Failure> {
    let risk = format!(
        "Other nodes take over the files of node {id} without fencing it. If its machine still runs, it can corrupt them."
    );
    if !std::io::stdin().is_terminal() {
        let message = format!("{risk} Make sure that it is off, then add --yes");
        return Err(Failure::new(USAGE, message));
    }
    warn(&format!(
        "{risk}\nIs the machine off? Type yes to continue:"
    ));
    let mut typed = String::new();
    let read = std::io::stdin().read_line(&mut typed);
    if read.is_ok() && typed.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    Err(Failure::new(USAGE, "not confirmed: nothing was changed"))
}

fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    // The request itself reports a refusal, and works with a node that cannot plan.
    let plan = AdminClient::of(&args.at)?.call(GetNodesRemove(&NodeWord { id: args.id }));
    crate::client::confirm(&plan.unwrap_or_default())?;
    let body = Remove {
        id: args.id,
        force: args.force,
    };
    let done: Done = AdminClient::patient(&args.at)?.call(PostNodesRemove(&body))?;
    if args.json {
        return say_json(&done);
    }
    say(&format!(
        "node {} is removed and its process exits; delete its data directory",
        args.id
    ));
    Ok(())
}

fn replace(args: &ReplaceArgs) -> Result<(), Failure> {
    let body = Replace {
        id: args.id,
        force: args.force,
        seconds: args.seconds,
    };
    let token: Token = AdminClient::patient(&args.at)?.call(PostNodesReplace(&body))?;
    if args.json {
        return say_json(&token);
    }
    say(&format!(
        "node {} is removed; on its replacement, with an empty data directory, run:",
        args.id
    ));
    say("  holdfast join        # it prompts for this token, which is valid once:");
    say(&token.token);
    say("  holdfast serve");
    Ok(())
}

fn address(args: &AddressArgs) -> Result<(), Failure> {
    let done: Done = AdminClient::patient(&args.at)?.call(PostNodesAddress(&Moved {
        id: args.id,
        raft: args.raft,
    }))?;
    if args.json {
        return say_json(&done);
    }
    say(&format!(
        "the other nodes now connect to node {} at {}",
        args.id, args.raft
    ));
    Ok(())
}

fn addresses(args: &AddressesArgs) -> Result<(), Failure> {
    let body = AddressesChange {
        id: args.id,
        add: args.add.clone(),
        remove: args.remove.clone(),
    };
    let now: Addresses = AdminClient::patient(&args.at)?.call(PostNodesAddresses(&body))?;
    if args.json {
        return say_json(&now);
    }
    let smb: Vec<String> = now.smb.iter().map(ToString::to_string).collect();
    say(&format!(
        "clients reach node {} at {} now",
        now.node,
        smb.join(" ")
    ));
    say("also set it in listen.smb of the node's configuration, which applies after a restart");
    Ok(())
}

/// `holdfast token`.
///
/// # Errors
/// The node cannot be asked, or does not hold the cluster's authority.
pub fn token(args: &TokenArgs) -> Result<(), Failure> {
    let token: Token = AdminClient::of(&args.at)?.call(PostTokens(&CreateTokenRequest {
        seconds: args.seconds,
    }))?;
    if args.json {
        return say_json(&token);
    }
    say(&token.token);
    Ok(())
}

/// Exit code 69 when handles stay at the node.
fn drain(args: &DrainArgs) -> Result<(), Failure> {
    let body = Drain {
        id: args.id,
        on: true,
        wait_s: args.wait,
    };
    let drained: Drained = AdminClient::patient(&args.at)?.call(PostNodesDrain(&body))?;
    let leads = drained.leader == Some(args.id);
    if args.json {
        say_json(&drained)?;
    } else {
        let leader = drained
            .leader
            .map_or("there is no leader at the moment".to_owned(), |leader| {
                format!("node {leader} is the leader")
            });
        say(&format!(
            "node {} asks its clients to move; {leader}",
            args.id
        ));
        if drained.safe_to_stop {
            say(&format!(
                "it is safe to stop node {}: its last handle left after {} ms",
                args.id, drained.waited_ms
            ));
        }
    }
    if !drained.risks.is_empty() {
        let risks = drained.risks.join("; ");
        let because = format!(
            "do not stop node {}: {risks}. `holdfast status` shows the other nodes",
            args.id
        );
        if args.wait > 0 {
            return Err(Failure::new(UNAVAILABLE, because));
        }
        super::warn(&because);
    }
    if drained.safe_to_stop || args.wait == 0 {
        if leads && !args.json {
            say("attention: it is still the leader, because no other node is available");
        }
        return Ok(());
    }
    let because = if drained.handles == 0 {
        format!(
            "node {} is still the leader, because no other node is available: start another node before you stop it",
            args.id
        )
    } else {
        format!(
            "{} handles are at node {} after {} s: their clients do not move. `holdfast handles` \
             lists them; stopping the node interrupts them",
            drained.handles, args.id, args.wait
        )
    };
    Err(Failure::new(UNAVAILABLE, because))
}

fn undrain(args: &NodeArgs) -> Result<(), Failure> {
    let body = Drain {
        id: args.id,
        on: false,
        wait_s: 0,
    };
    let drained: Drained = AdminClient::patient(&args.at)?.call(PostNodesDrain(&body))?;
    if args.json {
        return say_json(&drained);
    }
    say(&format!("node {} is back in service", args.id));
    Ok(())
}

fn post(args: &NodeArgs, path: &str, done: &str) -> Result<(), Failure> {
    let answer: Done = AdminClient::patient(&args.at)?.post(path, &NodeWord { id: args.id })?;
    if args.json {
        return say_json(&answer);
    }
    say(&format!("node {} {done}", args.id));
    Ok(())
}

fn keep_drained(args: &DrainArgs) -> Result<(), Failure> {
    let (client, id) = (AdminClient::of(&args.at)?, args.id);
    let done = client.call(PostNodesKeepDrained(&NodeWord { id }))?;
    if !args.json {
        say(&format!(
            "node {id} stays drained until `holdfast node undrain {id}`"
        ));
    }
    let nodes = client.call(GetStatus)?.nodes;
    match nodes
        .iter()
        .any(|node| node.id == id && node.state == NodeState::Down)
    {
        false => drain(args),
        true if args.json => say_json(&done),
        true => Ok(()),
    }
}
