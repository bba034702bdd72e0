//! `sessions`, `handles`, `locks`, `session`, `handle`, `client`: who uses the cluster, and how
//! that is ended.

use admin_api::{
    call::Call,
    in_use::{BlockRequest, BlockView, Ended, Ending, Filter},
    routes::{
        GetClientsBlocked, GetHandles, GetLocks, GetSessions, PostClientsBlock, PostClientsUnblock,
        PostHandlesClose, PostSessionsClose,
    },
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{Failure, USAGE};

use super::{output::say_heading, say, say_json};
use crate::{
    client::AdminClient,
    command::args::{At, LookArgs},
};

/// What is looked for.
#[derive(Debug, Args)]
pub struct FindArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Which ones.
    #[command(flatten)]
    pub filter: Filter,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl FindArgs {
    /// A script gets only what it has named.
    fn filter(&self) -> Filter {
        match self.json {
            true => self.filter.clone(),
            false => self.filter.for_search(),
        }
    }
}

/// What is ended.
#[derive(Debug, Args)]
pub struct EndArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Ids from the list; or select by --user, --client, --share, --path, --away
    #[arg(value_name = "ID")]
    pub ids: Vec<String>,
    /// Which ones.
    #[command(flatten)]
    pub filter: Filter,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `session`.
#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// Close sessions and all their handles, on any node
    Close(EndArgs),
}

/// `handle`.
#[derive(Debug, Subcommand)]
pub enum HandleCommand {
    /// Close handles permanently, including those of disconnected clients
    Close(EndArgs),
}

/// `client`.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Block client addresses, and close their sessions and handles
    Block(BlockArgs),
    /// Unblock client addresses
    Unblock(UnblockArgs),
    /// List blocked addresses
    List(LookArgs),
}

/// Clients to be shut out.
#[derive(Debug, Args)]
pub struct BlockArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// An address, or a network
    #[arg(value_name = "ADDRESS[/BITS]")]
    pub client: String,
    /// The reason, which `client list` shows
    #[arg(long, default_value = "")]
    pub reason: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Clients that are let in again.
#[derive(Debug, Args)]
pub struct UnblockArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// The address or network, as it was blocked
    #[arg(value_name = "ADDRESS[/BITS]")]
    pub client: String,
}

fn find<T: serde::de::DeserializeOwned + serde::Serialize>(
    args: &FindArgs,
    call: impl Call<Reply = Vec<T>>,
) -> Result<Option<Vec<T>>, Failure> {
    let found: Vec<T> = AdminClient::of(&args.at)?.call(call)?;
    if args.json {
        say_json(&found)?;
        return Ok(None);
    }
    Ok(Some(found))
}

/// `holdfast sessions`.
///
/// # Errors
/// The node cannot be asked.
pub fn sessions(args: &FindArgs) -> Result<(), Failure> {
    let Some(sessions) = find(args, GetSessions(&args.filter()))? else {
        return Ok(());
    };
    say_heading(&[
        ("SESSION", 14),
        ("NODE", 8),
        ("USER", 20),
        ("CLIENT", 24),
        ("HANDLES", 14),
        ("SINCE", 0),
    ]);
    for s in &sessions {
        say(&format!(
            "{:<14} node {:<3} {:<20} {:<24} handles {:<6} since {}",
            s.id, s.node, s.user, s.client, s.handles, s.since
        ));
        if let Some(error) = &s.error {
            say(&format!("  protocol unknown: {error}"));
        }
        if let Some(with) = &s.protocol {
            say(&format!(
                "  SMB {}   logon {}   signing {}   cipher {}{}   channels {} {}",
                with.dialect,
                with.logon,
                with.signing.as_deref().unwrap_or("optional"),
                with.cipher.as_deref().unwrap_or("none"),
                if with.encrypted { " (required)" } else { "" },
                with.channels,
                with.transports.join(", ")
            ));
        }
    }
    say(&format!("{} sessions", sessions.len()));
    Ok(())
}

/// `holdfast handles`.
///
/// # Errors
/// The node cannot be asked.
pub fn handles(args: &FindArgs) -> Result<(), Failure> {
    let Some(handles) = find(args, GetHandles(&args.filter()))? else {
        return Ok(());
    };
    say_heading(&[
        ("HANDLE", 14),
        ("CLASS", 10),
        ("FILE, CLIENT, LOCKS, SINCE, NODE", 0),
    ]);
    for h in &handles {
        let place = match (&h.away_since, &h.away_until, h.node) {
            (Some(since), Some(until), _) => format!("away since {since} until {until}"),
            (_, _, Some(node)) => format!("node {node}"),
            _ => "away".to_owned(),
        };
        say(&format!(
            "{:<14} {:<10} {}\\{}   {} at {}   locks {}   since {}   {place}",
            h.id, h.class, h.share, h.path, h.user, h.client, h.locks, h.since
        ));
    }
    say(&format!("{} handles", handles.len()));
    Ok(())
}

/// `holdfast locks`.
///
/// # Errors
/// The node cannot be asked.
pub fn locks(args: &FindArgs) -> Result<(), Failure> {
    let Some(locks) = find(args, GetLocks(&args.filter()))? else {
        return Ok(());
    };
    say_heading(&[
        ("HANDLE", 14),
        ("KIND", 9),
        ("RANGE, FILE, CLIENT, SINCE", 0),
    ]);
    for l in &locks {
        let kind = if l.exclusive { "exclusive" } else { "shared" };
        let away = match (&l.away_since, &l.away_until) {
            (Some(since), Some(until)) => format!("   away since {since} until {until}"),
            (Some(since), None) => format!("   away since {since}"),
            (None, _) => String::new(),
        };
        say(&format!(
            "{:<14} {kind:<9} {} + {}   {}\\{}   {} at {}   open since {}{away}",
            l.handle, l.offset, l.length, l.share, l.path, l.user, l.client, l.since
        ));
    }
    say(&format!("{} locks", locks.len()));
    Ok(())
}

fn end(args: &EndArgs, path: &str) -> Result<(), Failure> {
    if args.ids.is_empty() && args.filter == Filter::default() {
        return Err(Failure::new(
            USAGE,
            "specify ids, or filter with --user, --client, --at, --share, --path, --away",
        ));
    }
    if !args.ids.is_empty() && args.filter != Filter::default() {
        return Err(Failure::new(
            USAGE,
            "specify either ids or a filter, not both",
        ));
    }
    let ending = Ending {
        ids: args.ids.clone(),
        filter: args.filter.clone(),
    };
    let ended: Ended = AdminClient::of(&args.at)?.post(path, &ending)?;
    print_ended(ended, args.json)
}

fn print_ended(ended: Ended, json: bool) -> Result<(), Failure> {
    if json {
        return say_json(&ended);
    }
    say(&format!(
        "closed {} sessions, {} handles",
        ended.sessions, ended.handles
    ));
    Ok(())
}

/// `holdfast session`.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn session(command: &SessionCommand) -> Result<(), Failure> {
    let SessionCommand::Close(args) = command;
    end(args, PostSessionsClose::PATH)
}

/// `holdfast handle`.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn handle(command: &HandleCommand) -> Result<(), Failure> {
    let HandleCommand::Close(args) = command;
    end(args, PostHandlesClose::PATH)
}

/// `holdfast client`.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn client(command: &ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::Block(args) => {
            let request = BlockRequest {
                client: args.client.clone(),
                reason: args.reason.clone(),
            };
            print_ended(
                AdminClient::of(&args.at)?.call(PostClientsBlock(&request))?,
                args.json,
            )
        }
        ClientCommand::Unblock(args) => {
            let request = BlockRequest {
                client: args.client.clone(),
                reason: String::new(),
            };
            AdminClient::of(&args.at)?.call(PostClientsUnblock(&request))?;
            say(&format!("{} is unblocked", args.client));
            Ok(())
        }
        ClientCommand::List(args) => {
            let blocks: Vec<BlockView> = AdminClient::of(&args.at)?.call(GetClientsBlocked)?;
            if args.json {
                return say_json(&blocks);
            }
            say_heading(&[("CLIENT", 24), ("SINCE, REASON", 0)]);
            blocks.iter().for_each(|block| {
                say(&format!(
                    "{:<24} since {}   {}",
                    block.client, block.since, block.reason
                ))
            });
            Ok(())
        }
    }
}
