//! `holdfast witness`: who is registered where, and what clients are told by hand.

use std::net::IpAddr;

use admin_api::{
    routes::{
        GetWitness, PostWitnessMove, PostWitnessMoveShare, PostWitnessNotify, PostWitnessUnregister,
    },
    witness::{ClientMove, Found, Notify, NotifyResult, ShareMove, Silent, Unregister},
};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, UNAVAILABLE};

use super::{output::say_heading, say, say_json};
use crate::{client::AdminClient, command::args::At};

/// `witness`.
#[derive(Debug, Subcommand)]
pub enum WitnessCommand {
    /// List the registrations at all nodes
    List(ListArgs),
    /// Ask a client to move to a node (CLIENT_MOVE)
    Move(MoveArgs),
    /// Change the owner of an asymmetric share, or ask a scale-out share's clients to move
    /// (SHARE_MOVE)
    MoveShare(MoveShareArgs),
    /// Drop registrations; their clients register again
    Unregister(UnregisterArgs),
    /// Notify clients of an address's state (RESOURCE_CHANGE), or of changed addresses (IP_CHANGE)
    Notify(NotifyArgs),
}

/// `witness list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// Only registrations at this node
    #[arg(long, value_name = "NODE")]
    pub only_node: Option<u64>,
    /// Only registrations of this client
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `witness move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The client computer, as `witness list` shows it
    #[arg(long, value_name = "NAME")]
    pub client: String,
    /// The target node
    #[arg(long, value_name = "NODE")]
    pub to: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `witness move-share`.
#[derive(Debug, Args)]
pub struct MoveShareArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The share
    pub share: String,
    /// The target node for the share's clients
    #[arg(long, value_name = "NODE")]
    pub to: u64,
    /// Only this client
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `witness unregister`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("whom").required(true).args(["client", "id"])))]
pub struct UnregisterArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// All registrations of this client
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    /// The registration with this id
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `witness notify`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(["address", "online", "offline"])))]
#[command(group(ArgGroup::new("state").args(["available", "unavailable"])))]
pub struct NotifyArgs {
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// Send RESOURCE_CHANGE for this address, with --available or --unavailable
    #[arg(long, value_name = "IP", requires = "state", conflicts_with_all = ["online", "offline"])]
    pub address: Option<IpAddr>,
    /// The address is available
    #[arg(long, requires = "address")]
    pub available: bool,
    /// The address is unavailable
    #[arg(long, requires = "address")]
    pub unavailable: bool,
    /// Send IP_CHANGE with this address online (repeatable)
    #[arg(long, value_name = "IP")]
    pub online: Vec<IpAddr>,
    /// Send IP_CHANGE with this address offline (repeatable)
    #[arg(long, value_name = "IP")]
    pub offline: Vec<IpAddr>,
    /// Notify only this client
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Carries it out. Exit code 65 when no registration was concerned, 69 when a live node did not
/// answer.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(command: &WitnessCommand) -> Result<(), Failure> {
    match command {
        WitnessCommand::List(args) => list(args),
        WitnessCommand::Move(args) => {
            let body = ClientMove {
                client: args.client.clone(),
                to: args.to,
            };
            let told = AdminClient::of(&args.at)?.call(PostWitnessMove(&body))?;
            let nobody = format!(
                "no client {} is registered at the moment; it is notified if it registers within 30 s",
                args.client
            );
            say_told(&told, args.json, "asked to move", &nobody)
        }
        WitnessCommand::MoveShare(args) => {
            let body = ShareMove {
                share: args.share.clone(),
                to: args.to,
                client: args.client.clone(),
            };
            let told: NotifyResult =
                AdminClient::of(&args.at)?.call(PostWitnessMoveShare(&body))?;
            if let Some(owner) = told.owner {
                if args.json {
                    return say_json(&told);
                }
                say(&format!(
                    "node {owner} owns the share {} now; its registered clients were notified",
                    args.share
                ));
                return Ok(());
            }
            let nobody = format!(
                "no client has registered for the share {} by name: clients do so for scale-out shares",
                args.share
            );
            say_told(&told, args.json, "notified of the share", &nobody)
        }
        WitnessCommand::Unregister(args) => {
            let body = Unregister {
                client: args.client.clone(),
                id: args.id.clone(),
            };
            let told = AdminClient::of(&args.at)?.call(PostWitnessUnregister(&body))?;
            say_told(
                &told,
                args.json,
                "ended",
                "there is no such registration; `holdfast witness list` shows them",
            )
        }
        WitnessCommand::Notify(args) => {
            let body = Notify {
                address: args.address,
                available: args.address.map(|_| args.available),
                online: args.online.clone(),
                offline: args.offline.clone(),
                client: args.client.clone(),
            };
            let told = AdminClient::of(&args.at)?.call(PostWitnessNotify(&body))?;
            say_told(
                &told,
                args.json,
                "told",
                "no registration matches; `holdfast witness list` shows them",
            )
        }
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut found: Found = AdminClient::of(&args.at)?.call(GetWitness)?;
    found
        .registrations
        .retain(|r| args.only_node.is_none_or(|node| r.node == node));
    if let Some(client) = &args.client {
        found
            .registrations
            .retain(|r| r.client.to_lowercase() == client.to_lowercase());
    }
    if args.json {
        say_json(&found)?;
    } else {
        say_heading(&[
            ("CLIENT", 16),
            ("WITNESS", 11),
            ("ADDRESS", 22),
            ("STATE", 11),
            ("NOTIFICATIONS", 0),
        ]);
        for r in &found.registrations {
            let share = r
                .share
                .as_ref()
                .map_or(String::new(), |share| format!("   share {share}"));
            let counts = format!("sent {} kept {}", r.sent, r.queued);
            say(&format!(
                "{:<16} at node {:<3} about {:<16} v{} {:<8} {counts}{share}",
                r.client, r.node, r.address, r.version, r.state
            ));
        }
        say(&format!("{} registrations", found.registrations.len()));
    }
    silent(&found.unanswered)
}

fn say_told(told: &NotifyResult, json: bool, done: &str, nobody: &str) -> Result<(), Failure> {
    if json {
        say_json(told)?;
    } else if told.registrations > 0 {
        let at: Vec<String> = told
            .nodes
            .iter()
            .filter(|at| at.registrations > 0)
            .map(|at| format!("{} at node {}", at.registrations, at.node))
            .collect();
        say(&format!(
            "{} registrations {done}: {}",
            told.registrations,
            at.join(", ")
        ));
    }
    silent(&told.unanswered)?;
    if told.registrations == 0 {
        Err(Failure::new(DATA, nobody))
    } else {
        Ok(())
    }
}

fn silent(unanswered: &[Silent]) -> Result<(), Failure> {
    if unanswered.is_empty() {
        return Ok(());
    }
    let nodes: Vec<String> = unanswered
        .iter()
        .map(|silent| silent.because.clone())
        .collect();
    Err(Failure::new(
        UNAVAILABLE,
        format!(
            "{}; the registrations there are unknown: try again",
            nodes.join("; ")
        ),
    ))
}
