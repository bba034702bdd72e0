//! `holdfast journal`: the failover journals in a share's directory, without a cluster.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, NO_INPUT, USAGE};
use holdfast_cli::command::{say, say_json};
use serde::Serialize;
use smb_backend::{
    Backend as _, OpenHow, PosixBackend, RelPath, Want,
    journal::{Journal, JournalName},
};

const PROGRESS_PAUSE: Duration = Duration::from_secs(2);

/// `journal`.
#[derive(Debug, Subcommand)]
pub enum JournalCommand {
    /// Check and list the journals. Exit code 65 if one is damaged
    List(ListArgs),
    /// Merge each journal into its file, and remove it. Exit code 65 if one remains
    Apply(ApplyArgs),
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
    /// The share.
    #[command(flatten)]
    pub share: ListArgs,
    /// Confirm that no node serves this directory. Otherwise writes can be lost
    #[arg(long)]
    pub not_served: bool,
    /// The directory is a copy, so its files have other inode numbers
    #[arg(long)]
    pub copy: bool,
}

#[derive(Debug, Default, Serialize)]
struct JournalView {
    journal: String,
    path: Option<String>,
    data_bytes: u64,
    applied: bool,
    error: Option<String>,
}

/// Carries it out.
///
/// # Errors
/// The directory cannot be read, or a journal is damaged or has no file.
pub fn run(command: &JournalCommand) -> Result<(), Failure> {
    let (args, apply) = match command {
        JournalCommand::List(args) => (args, None),
        JournalCommand::Apply(args) => (&args.share, Some(args)),
    };
    if apply.is_some_and(|it| !it.not_served) {
        return Err(Failure::new(
            USAGE,
            "a running cluster merges its journals by itself. If no node serves this directory, add --not-served",
        ));
    }
    let unreadable = |error| {
        Failure::new(
            NO_INPUT,
            format!("{error}: name the directory of a share, as root"),
        )
    };
    let backend = PosixBackend::open_root(&args.dir).map_err(unreadable)?;
    let names = JournalName::all(&backend).map_err(unreadable)?;
    if names.is_empty()
        && smb_backend::inspect_root(&args.dir)
            .map_err(unreadable)?
            .marker
            .is_none()
    {
        return Err(unreadable(smb_backend::BackendError::MarkerMissing {
            path: args.dir.display().to_string(),
        }));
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
        if !args.json {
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
    if args.json {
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
    let journal = Journal::load(backend.open(&name.path(), &how)?.file, name.id)?;
    (line.path, line.data_bytes) = (
        journal.target().map(|it| it.path),
        journal.progress().unmerged_bytes,
    );
    let Some(apply) = apply else { return Ok(()) };
    if let Some(target) = journal.target() {
        let file = backend
            .open(&RelPath::parse_recorded(&target.path)?, &how)?
            .file;
        if file.key().inode != target.inode && !apply.copy {
            return Err(
                "another file has this path: move the right one back, or add --copy".into(),
            );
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
