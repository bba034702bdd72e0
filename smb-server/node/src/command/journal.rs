//! `holdfast journal`: the failover journals in a share's directory, and those that block a file
//! in a running cluster.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use admin_api::{
    journals::{EndedJournal, JournalOfShare},
    routes::{PostJournalsApply, PostJournalsDiscard},
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, NO_INPUT, USAGE};
use holdfast_cli::{
    client::AdminClient,
    command::{args::At, say, say_json},
};
use serde::Serialize;
use smb_backend::{
    Backend as _, BackendError, OpenHow, PosixBackend, RelPath, Want,
    journal::{AdmitError, Journal, JournalName, Unproven, Warrant},
};

const PROGRESS_PAUSE: Duration = Duration::from_secs(2);

/// `journal`.
#[derive(Debug, Subcommand)]
pub enum JournalCommand {
    /// Check and list the journals. Exit code 65 if one is damaged
    List(ListArgs),
    /// Merge journals into their files, and remove them. Exit code 65 if one remains
    Apply(ApplyArgs),
    /// Delete a journal that blocks its file in a running cluster. Its writes are lost
    Discard(DiscardArgs),
}

/// `journal list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The share's directory
    pub dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `journal apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The share's directory, if no node serves it
    #[arg(required_unless_present = "share")]
    pub dir: Option<PathBuf>,
    /// Confirm that no node serves this directory. Otherwise writes can be lost
    #[arg(long)]
    pub not_served: bool,
    /// The directory is a copy, so its files have other inode numbers
    #[arg(long)]
    pub copy: bool,
    /// Merge the journal although its file has changed. This overwrites newer data
    #[arg(long, requires = "id")]
    pub force: bool,
    /// Have the running cluster merge a journal that blocks a file of this share, as with --force
    #[arg(long, value_name = "NAME", requires = "id", conflicts_with_all = ["dir", "not_served", "copy"])]
    pub share: Option<String>,
    /// Only this journal: the id from `holdfast status`, or the last part of its name
    #[arg(long, value_parser = parse_id)]
    pub id: Option<u64>,
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `journal discard`.
#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// The share
    #[arg(long, value_name = "NAME")]
    pub share: String,
    /// The journal's id, from `holdfast status`
    #[arg(long, value_parser = parse_id)]
    pub id: u64,
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn parse_id(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16).map_err(|_| "an id has 16 hexadecimal digits")
}

#[derive(Debug, Default, Serialize)]
struct JournalView {
    journal: String,
    path: Option<String>,
    data_bytes: u64,
    applied: bool,
    error: Option<String>,
}

/// Lists, applies or discards journals.
///
/// # Errors
/// The directory cannot be read, the cluster refuses, or a journal is damaged or does not continue
/// its file.
pub fn run(command: &JournalCommand) -> Result<(), Failure> {
    let named = |share: &str, id: u64| JournalOfShare {
        share: share.to_owned(),
        id: format!("{id:016x}"),
    };
    match command {
        JournalCommand::List(args) => in_directory(&args.dir, None, args.json),
        JournalCommand::Discard(args) => {
            let journal = named(&args.share, args.id);
            let ended = AdminClient::patient(&args.at)?.call(PostJournalsDiscard(&journal))?;
            show_ended(&journal, &ended, args.json)
        }
        JournalCommand::Apply(args) => match (&args.dir, args.share.as_ref().zip(args.id)) {
            (None, Some((share, id))) => {
                let journal = named(share, id);
                let ended = AdminClient::patient(&args.at)?.call(PostJournalsApply(&journal))?;
                show_ended(&journal, &ended, args.json)
            }
            (Some(dir), None) if args.not_served => in_directory(dir, Some(args), args.json),
            _ => Err(Failure::new(
                USAGE,
                "if no node serves this directory, add --not-served. With a running cluster, give --share and --id instead of the directory",
            )),
        },
    }
}

fn show_ended(journal: &JournalOfShare, ended: &EndedJournal, json: bool) -> Result<(), Failure> {
    if json {
        return say_json(ended);
    }
    let action = if ended.applied {
        "applied"
    } else {
        "discarded"
    };
    let path = Some(ended.path.as_str()).filter(|it| !it.is_empty());
    say(&format!(
        "journal {} of {} was {action}",
        journal.id,
        path.unwrap_or("a file")
    ));
    Ok(())
}

fn in_directory(dir: &Path, apply: Option<&ApplyArgs>, json: bool) -> Result<(), Failure> {
    let unreadable = |error| match error {
        BackendError::Untrusted(_) => Failure::new(NO_INPUT, error.to_string()),
        _ => Failure::new(
            NO_INPUT,
            format!("{error}: name the directory of a share, as root"),
        ),
    };
    let backend = PosixBackend::open_root(dir).map_err(unreadable)?;
    let mut names = JournalName::all(&backend).map_err(unreadable)?;
    if names.is_empty()
        && smb_backend::inspect_root(dir)
            .map_err(unreadable)?
            .marker
            .is_none()
    {
        return Err(unreadable(BackendError::MarkerMissing {
            path: dir.display().to_string(),
        }));
    }
    if let Some(id) = apply.and_then(|it| it.id) {
        names.retain(|name| name.id == id);
        if names.is_empty() {
            let because = format!("there is no journal {id:016x}: see `holdfast journal list`");
            return Err(Failure::new(NO_INPUT, because));
        }
    }
    let mut lines = Vec::new();
    for name in names {
        let mut line = JournalView {
            journal: name.path().to_string(),
            ..JournalView::default()
        };
        line.error = process(&backend, name, apply, &mut line)
            .err()
            .map(|error| error.to_string());
        if !json {
            let state =
                line.error
                    .as_deref()
                    .unwrap_or(if line.applied { "applied" } else { "intact" });
            say(&format!(
                "{}  {}  {} bytes  {state}",
                line.journal,
                line.path.as_deref().unwrap_or("-"),
                line.data_bytes
            ));
        }
        lines.push(line);
    }
    if json {
        say_json(&lines)?;
    } else if lines.is_empty() {
        say("no failover journals");
    }
    if lines.iter().any(|it| it.error.is_some()) {
        return Err(Failure::new(
            DATA,
            "a journal cannot be applied: see docs/operations/cephfs.md, Failover journal",
        ));
    }
    Ok(())
}

fn process(
    backend: &PosixBackend,
    name: JournalName,
    apply: Option<&ApplyArgs>,
    line: &mut JournalView,
) -> Result<(), Box<dyn std::error::Error>> {
    let how = OpenHow::existing(if apply.is_some() {
        Want::READ_WRITE
    } else {
        Want::READ
    });
    let opened = backend.open(&name.path(), &how)?;
    let journal = Journal::load(opened.file, name.id)?;
    if journal.target().is_none() && opened.metadata.size > 0 {
        return Err("it has no intact frame: copy it again, or delete it".into());
    }
    (line.path, line.data_bytes) = (
        journal.target().map(|it| it.path),
        journal.progress().unmerged_bytes,
    );
    let Some(apply) = apply else { return Ok(()) };
    if let Some(target) = journal.target() {
        let file = backend
            .open(&RelPath::parse_recorded(&target.path)?, &how)?
            .file;
        let warrant = match (apply.force, apply.copy) {
            (true, _) => Warrant::Forced,
            (false, true) => Warrant::Copied,
            (false, false) => Warrant::NotServed,
        };
        match journal.admit(&*file, warrant) {
            Err(AdmitError::Unproven(reason)) => return Err(refusal(reason, name).into()),
            admitted => admitted?,
        }
        let mut shown = Instant::now();
        while !journal.merge_step(&*file)? {
            if shown.elapsed() > PROGRESS_PAUSE {
                eprintln!(
                    "{}: {} MiB left",
                    target.path,
                    journal.progress().unmerged_bytes >> 20
                );
                shown = Instant::now();
            }
        }
    }
    name.remove(backend)?;
    line.applied = true;
    Ok(())
}

fn refusal(reason: Unproven, name: JournalName) -> String {
    match reason {
        Unproven::OtherFile | Unproven::Copied => {
            format!("{reason}: move the original back, or add --copy if both were copied together")
        }
        Unproven::Changed | Unproven::Interrupted | Unproven::NoOrigin => format!(
            "{reason}: if no program has written to the file, add --force --id {:016x}; otherwise delete the journal",
            name.id
        ),
    }
}
