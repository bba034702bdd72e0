//! `holdfast store`: the records of a node that does not run.

mod certificate;
mod contents;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use holdfast_base::{
    config::addresses::raft_address,
    data::{
        identity::{self, RECORDS},
        moved,
    },
    exit::{DATA, Failure, IO, NO_INPUT, NO_PERMISSION, UNAVAILABLE},
};
use holdfast_cli::command::{say, say_json};
use indicatif::ProgressBar;
use persistence::offline::{self, FileKind, FileReport, OfflineError, Plan, RepairStep, Report};
use serde::Serialize;

use self::{
    certificate::certificate,
    contents::{LogEnd, backup, dump},
};
use super::local_audit;

/// `store`.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Check the database for corruption without changing it. Exit code 65 if it is corrupt
    Check(StoreDir),
    /// Show the Raft log or the state database, without secrets
    Dump(DumpArgs),
    /// Repair a corrupt database; replaced files are kept
    Repair(RepairArgs),
    /// Set the other nodes' addresses after all of them changed offline. Run it on each node
    Address(StoreAddressArgs),
    /// Issue a new certificate offline. Run it on each stopped node whose certificate is expired or corrupt
    Certificate(StoreCertificateArgs),
    /// Write a backup from a stopped node, for a cluster that has lost its quorum
    Backup(StoreBackupArgs),
}

/// `store certificate`.
#[derive(Debug, Args)]
pub struct StoreCertificateArgs {
    /// The node's data_dir
    pub dir: PathBuf,
    /// A file from `authority export`. Default: this node's copy of the CA key
    #[arg(long, value_name = "FILE")]
    pub authority: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `store address`.
#[derive(Debug, Args)]
pub struct StoreAddressArgs {
    /// The node's data_dir
    pub dir: PathBuf,
    /// Another node and its `listen.raft`
    #[arg(required = true, value_name = "ID=ADDRESS:PORT", value_parser = moved_node)]
    pub nodes: Vec<(u64, SocketAddr)>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn moved_node(text: &str) -> Result<(u64, SocketAddr), String> {
    let (id, at) = text
        .split_once('=')
        .ok_or("write the node's id and its address, like 2=192.0.2.12:7450")?;
    let id = id.trim().parse();
    let id = id.map_err(|_| "the id of a node is a number: `holdfast store dump` shows them")?;
    Ok((id, raft_address(at).map_err(|error| error.to_string())?))
}

/// `store backup`.
#[derive(Debug, Args)]
pub struct StoreBackupArgs {
    /// The node's data_dir, or its subdirectory `records`
    pub dir: PathBuf,
    /// The backup file. It contains password hashes, so only its owner can read it
    #[arg(long, value_name = "FILE")]
    pub to: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A node's records.
#[derive(Debug, Args)]
pub struct StoreDir {
    /// The node's data_dir, or its subdirectory `records`
    pub dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// What a dump shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DumpWhat {
    /// The entries of the Raft log
    Log,
    /// The keys of the state after the last entry of the Raft log
    State,
}

/// `store dump`.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// The node's data_dir, or its subdirectory `records`
    pub dir: PathBuf,
    /// What to show
    #[arg(long, value_enum, default_value = "log")]
    pub what: DumpWhat,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// `store repair`.
#[derive(Debug, Args)]
pub struct RepairArgs {
    /// The node's data_dir, or its subdirectory `records`
    pub dir: PathBuf,
    /// Show the repair, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Discard this node's database and resynchronize. Safe only if the other nodes have a quorum
    #[arg(long)]
    pub refill: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Checks, shows, repairs or backs up the database of a stopped node.
///
/// # Errors
/// The directory is missing, in use, or damaged (65).
pub fn run(command: &StoreCommand) -> Result<(), Failure> {
    match command {
        StoreCommand::Check(args) => local_audit::unrecorded(&data_dir(&args.dir), || check(args)),
        StoreCommand::Dump(args) => local_audit::unrecorded(&data_dir(&args.dir), || dump(args)),
        StoreCommand::Repair(args) if args.dry_run => {
            local_audit::unrecorded(&data_dir(&args.dir), || repair(args))
        }
        StoreCommand::Repair(args) => {
            let about = serde_json::json!({"refill": args.refill});
            local_audit::around(&data_dir(&args.dir), "store repair", about, || repair(args))
        }
        StoreCommand::Address(args) => {
            let about = serde_json::json!({"nodes": args.nodes});
            local_audit::around(&data_dir(&args.dir), "store address", about, || {
                address(args)
            })
        }
        StoreCommand::Certificate(args) => {
            let about = serde_json::json!({"authority": args.authority});
            local_audit::around(&data_dir(&args.dir), "store certificate", about, || {
                certificate(args)
            })
        }
        StoreCommand::Backup(args) => {
            let about = serde_json::json!({"to": args.to});
            local_audit::around(&data_dir(&args.dir), "store backup", about, || backup(args))
        }
    }
}

/// What `store address --json` prints.
#[derive(Debug, Serialize)]
struct MovedNodes<'a> {
    nodes: &'a BTreeMap<u64, SocketAddr>,
}

fn address(args: &StoreAddressArgs) -> Result<(), Failure> {
    let dir = data_dir(&args.dir);
    // Its own id, and that there is a node.
    let own = identity::load(&dir)?.node_id;
    let nodes: BTreeMap<u64, SocketAddr> = args.nodes.iter().copied().collect();
    if nodes.contains_key(&own) {
        let message = format!(
            "node {own} is this node: set its address with listen.raft in its configuration"
        );
        return Err(Failure::new(DATA, message));
    }
    moved::write(&dir, &nodes)?;
    if args.json {
        return say_json(&MovedNodes { nodes: &nodes });
    }
    let list: Vec<String> = nodes
        .iter()
        .map(|(id, at)| format!("node {id} at {at}"))
        .collect();
    say(&format!(
        "from its next start, this node connects to {}",
        list.join(", ")
    ));
    Ok(())
}

/// The records below a node's data directory, also when they are gone; or the directory itself.
fn records(dir: &Path) -> PathBuf {
    if is_data_dir(dir) {
        dir.join(RECORDS)
    } else {
        dir.to_owned()
    }
}

/// The data directory; the argument may be the folder `records` in it.
fn data_dir(dir: &Path) -> PathBuf {
    if is_data_dir(dir) {
        dir.to_owned()
    } else {
        dir.join("..")
    }
}

fn is_data_dir(dir: &Path) -> bool {
    dir.join(RECORDS).is_dir() || identity::exists(dir)
}

fn failure(error: OfflineError) -> Failure {
    let code = match &error {
        OfflineError::Missing(_) | OfflineError::Lost(_) => NO_INPUT,
        OfflineError::InUse(_) => UNAVAILABLE,
        OfflineError::Io { source, .. }
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            NO_PERMISSION
        }
        OfflineError::Io { .. } => IO,
        _ => DATA,
    };
    Failure::new(code, error.to_string())
}

fn word(kind: FileKind) -> &'static str {
    match kind {
        FileKind::Identity => "identity",
        FileKind::ShutdownMarker => "mark of the last run",
        FileKind::Log => "log",
        FileKind::State => "state",
        FileKind::Snapshot => "snapshot",
    }
}

const NO_CORRUPTION: &str = "all data was read; no corruption was found";

/// What `store check --json` prints.
#[derive(Debug, Serialize)]
struct Checked<'a> {
    #[serde(flatten)]
    report: &'a Report,
    #[serde(flatten)]
    log_end: Option<LogEnd>,
}

fn check(args: &StoreDir) -> Result<(), Failure> {
    let dir = records(&args.dir);
    let bar = if args.json {
        ProgressBar::hidden()
    } else {
        ProgressBar::new_spinner()
    };
    let report = offline::check(&dir, |file| {
        bar.set_message(file.path.display().to_string());
        bar.tick();
    });
    bar.finish_and_clear();
    let mut report = report.map_err(failure)?;
    let (is_sound, keys) = (report.is_sound(), check_keys(&data_dir(&args.dir), &report));
    report.problems.extend(keys.iter().map(Failure::to_string));
    let state = offline::read(&dir);
    let log_end = state.as_ref().ok().map(LogEnd::of);
    if args.json {
        let report = &report;
        say_json(&Checked { report, log_end })?;
    } else {
        print_report(&report);
        log_end.iter().for_each(LogEnd::print);
    }
    match state {
        _ if !is_sound => {}
        // A node that is about to resynchronize has no state.
        Ok(_) | Err(OfflineError::NoState { .. }) => {
            keys.map_or(Ok(()), Err)?;
            if !args.json {
                say(NO_CORRUPTION);
            }
            return Ok(());
        }
        Err(error) => return Err(failure(error)),
    }
    Err(Failure::new(
        DATA,
        format!(
            "{} is corrupt; `holdfast store repair {} --dry-run` shows the repair",
            dir.display(),
            args.dir.display()
        ),
    ))
}

/// The problem of the node's identity or CA key, if the directory has them.
fn check_keys(data_dir: &Path, report: &Report) -> Option<Failure> {
    if !identity::exists(data_dir) {
        return None;
    }
    let own = match identity::load(data_dir) {
        Ok(own) => own,
        Err(failure) => return Some(failure),
    };
    let owner = report.cluster.zip(report.node);
    if owner.is_some_and(|owner| owner != (own.cluster, own.node_id)) {
        let message = format!(
            "identity.toml is that of node {} of cluster {}, but the database is another node's; \
             restore the files of one node",
            own.node_id, own.cluster
        );
        return Some(Failure::new(DATA, message));
    }
    identity::load_authority(data_dir).err()
}

fn print_report(report: &Report) {
    let number = |value: Option<u64>| value.map_or("none".to_owned(), |value| value.to_string());
    let cluster = report
        .cluster
        .map_or("unknown".to_owned(), |cluster| cluster.to_string());
    say(&format!(
        "{}: node {} of cluster {cluster}",
        report.dir.display(),
        number(report.node)
    ));
    say(&format!(
        "  vote: term {} for node {}",
        number(report.term),
        number(report.voted_for)
    ));
    say(&format!(
        "  log {} to {}, purged up to {}, committed {}",
        number(report.first),
        number(report.last),
        number(report.purged),
        number(report.committed)
    ));
    say(&format!(
        "  state database at entry {}, snapshot at {}",
        number(report.applied),
        number(report.snapshot)
    ));
    let end = if report.clean_stop {
        "stopped cleanly"
    } else {
        "did not stop cleanly"
    };
    say(&format!(
        "  the last run {end}{}",
        report.doubt.as_ref().map_or(String::new(), |doubt| format!(
            "; it does not vote at first: {doubt}"
        ))
    ));
    for FileReport {
        path,
        kind,
        bytes,
        records,
        problems,
    } in &report.files
    {
        say(&format!(
            "  {:<20} {bytes:>12} bytes {records:>10} records  {}",
            word(*kind),
            path.display()
        ));
        problems
            .iter()
            .for_each(|problem| say(&format!("      DAMAGED: {problem}")));
    }
    report
        .problems
        .iter()
        .for_each(|problem| say(&format!("  PROBLEM: {problem}")));
}

/// What `repair --json` prints.
#[derive(Debug, Serialize)]
struct Repaired<'a> {
    is_done: bool,
    #[serde(flatten)]
    plan: &'a Plan,
}

fn repair(args: &RepairArgs) -> Result<(), Failure> {
    let dir = records(&args.dir);
    let plan = if args.dry_run {
        offline::plan(&dir).map_err(failure)?.1
    } else {
        offline::repair(&dir, args.refill).map_err(failure)?
    };
    if args.json {
        return say_json(&Repaired {
            is_done: !args.dry_run,
            plan: &plan,
        });
    }
    if plan.steps.is_empty() {
        say("there is nothing to repair");
        return Ok(());
    }
    let (would, did) = (args.dry_run, if args.dry_run { "would be" } else { "was" });
    for step in &plan.steps {
        say(&match step {
            RepairStep::SetAside { path } => {
                format!("{} {did} set aside: it is not needed", path.display())
            }
            RepairStep::MakeStateAnew { path } => {
                format!(
                    "{} {did} set aside: the node rebuilds its state from the Raft snapshot and log when it starts",
                    path.display()
                )
            }
            RepairStep::Refill if would => {
                "with --refill, the node would discard its database and resynchronize from the \
                 other nodes; its vote is kept"
                    .to_owned()
            }
            RepairStep::Refill => {
                "the node has discarded its database, except its vote: start it to resynchronize \
                 from the other nodes"
                    .to_owned()
            }
            RepairStep::Distrust => format!(
                "the marker of the last run {did} rewritten: the node does not vote until it has caught up"
            ),
            RepairStep::WriteIdentity => {
                format!("the file identity {did} rewritten from the Raft log")
            }
        });
    }
    if let Some(kept_in) = &plan.kept_in {
        say(&format!(
            "the corrupt files are kept in {}; delete them when the node runs again",
            kept_in.display()
        ));
    }
    Ok(())
}
