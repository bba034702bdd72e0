//! `holdfast audit`: shows changes and refused requests.

use admin_api::{
    audit::{AuditResult, Entries, Entry, LIMIT_DEFAULT},
    file_audit::{FileAccess, FileAccesses, FileSearch},
    routes::{GetAudit, GetAuditFiles, OfAudit},
    witness::Silent,
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{Failure, UNAVAILABLE};

use super::{output::say_heading, say, say_json};
use crate::{client::AdminClient, command::args::At};

/// `audit`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AuditArgs {
    /// Another log than that of administration.
    #[command(subcommand)]
    pub log: Option<OtherLog>,
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// Number of entries, newest first
    #[arg(long, value_name = "N", default_value_t = LIMIT_DEFAULT)]
    pub limit: usize,
    /// Include the entries of all nodes
    #[arg(long)]
    pub all_nodes: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// The other logs.
#[derive(Debug, Subcommand)]
pub enum OtherLog {
    /// Search the file access logs of all nodes; see the share option `audit`
    Files(Box<FilesArgs>),
}

/// `audit files`.
#[derive(Debug, Args)]
pub struct FilesArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// Which events.
    #[command(flatten)]
    pub search: FileSearch,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

fn files(args: &FilesArgs) -> Result<(), Failure> {
    let found: FileAccesses = AdminClient::patient(&args.at)?.call(GetAuditFiles(&args.search))?;
    if !args.json {
        say_heading(&[
            ("TIME", 25),
            ("NODE", 8),
            ("USER", 16),
            ("CLIENT", 22),
            ("OPERATION", 14),
            ("RESULT", 13),
            ("FILE", 0),
        ]);
    }
    for event in &found.events {
        if args.json {
            say_json(event)?
        } else {
            say(&access_line(event))
        }
    }
    all_answered(&found.unanswered)
}

fn access_line(event: &FileAccess) -> String {
    let FileAccess {
        time,
        node,
        user,
        client,
        share,
        operation,
        path,
        result,
        ..
    } = event;
    if let Some(count) = event.dropped {
        return format!("{time}  node {node:<3} {count} events were dropped here");
    }
    let to = event
        .new_path
        .as_ref()
        .map_or_else(String::new, |new| format!(" -> {new}"));
    let user = if user.is_empty() { "(anonymous)" } else { user };
    format!(
        "{time}  node {node:<3} {user:<16} {client:<22} {operation:<14} {result:<13} {share}\\{path}{to}"
    )
}

/// `holdfast audit`. Exit code 69 when the entries of a node are missing.
///
/// # Errors
/// The node cannot be asked, or refuses.
pub fn run(args: &AuditArgs) -> Result<(), Failure> {
    if let Some(OtherLog::Files(args)) = &args.log {
        return files(args);
    }
    let query = OfAudit {
        limit: Some(args.limit),
        all_nodes: Some(args.all_nodes),
    };
    let found: Entries = AdminClient::of(&args.at)?.call(GetAudit(&query))?;
    if !args.json {
        say_heading(&[
            ("TIME", 25),
            ("NODE", 8),
            ("WHO", 16),
            ("ROLE", 9),
            ("FROM", 22),
            ("RESULT", 8),
            ("REQUEST", 0),
        ]);
    }
    for entry in &found.entries {
        if args.json {
            say_json(entry)?
        } else {
            say(&line(entry))
        }
    }
    all_answered(&found.unanswered)
}

fn all_answered(unanswered: &[Silent]) -> Result<(), Failure> {
    if unanswered.is_empty() {
        return Ok(());
    }
    let nodes: Vec<&str> = unanswered
        .iter()
        .map(|silent| silent.because.as_str())
        .collect();
    Err(Failure::new(
        UNAVAILABLE,
        format!(
            "{}; their audit entries are missing: try again",
            nodes.join("; ")
        ),
    ))
}

fn line(entry: &Entry) -> String {
    let from = match (&entry.from.address, entry.from.uid) {
        (Some(address), _) => address.to_string(),
        (None, Some(uid)) => format!("uid {uid} pid {}", entry.from.pid.unwrap_or_default()),
        (None, None) => "unknown".to_owned(),
    };
    let what = match entry.result {
        AuditResult::Done => "done",
        AuditResult::Forbidden => "REFUSED",
        AuditResult::Failed => "failed",
    };
    let role = entry.role.as_deref().unwrap_or("-");
    let body = entry
        .body
        .as_ref()
        .map_or(String::new(), |body| format!("   {body}"));
    let objects: String = entry
        .objects
        .iter()
        .map(|it| ["   ", it].concat())
        .collect();
    let error = entry
        .error
        .as_ref()
        .map_or(String::new(), |error| format!("   {error}"));
    let left_out = if entry.left_out > 0 {
        format!("   ({} earlier refusals not logged)", entry.left_out)
    } else {
        String::new()
    };
    format!(
        "{}  node {:<3} {:<16} {role:<9} {from:<22} {what:<8} {} {} {}{body}{objects}{error}{left_out}",
        entry.time, entry.node, entry.who, entry.status, entry.method, entry.route
    )
}
