//! Makes a directory usable again, if that is safe.

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::codec::{self, Kind};
use crate::storage::completeness::{Part, write_synced};
use crate::storage::log::scan::Contents;
use crate::storage::refill::refill_into;
use crate::storage::shutdown_marker::{self, Doubt, Mark};
use crate::storage::{DATABASE, DirectoryIdentity, IDENTITY};

use super::check::examine;
use super::replay::is_only_member;
use super::{DataDirectory, FileKind, OfflineError, Report, failed, owner_of};

/// What a repair does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "step")]
pub enum RepairStep {
    /// Moves something damaged out of the way that is not needed.
    SetAside {
        /// What.
        path: PathBuf,
    },
    /// Moves the database out of the way; the node makes the state anew from snapshot and log when
    /// it starts.
    MakeStateAnew {
        /// The database.
        path: PathBuf,
    },
    /// Has the node forget what it holds, except its vote, and get everything from the others;
    /// keeps a copy.
    Refill,
    /// Writes the mark of the last run anew: the node does not vote before it has caught up.
    Distrust,
    /// Writes cluster and node anew, as the log has them.
    WriteIdentity,
}

/// What a repair will do, or has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Its steps, in order.
    pub steps: Vec<RepairStep>,
    /// Where what is taken out of the way is kept.
    pub kept_in: Option<PathBuf>,
}

/// Finds out what would make a directory usable again. Changes nothing.
///
/// # Errors
/// As [`check`].
pub fn plan(dir: &Path) -> Result<(Report, Plan), OfflineError> {
    let place = DataDirectory::open(dir)?;
    let (report, contents) = examine(&place, &mut |_| {})?;
    let plan = plan_for(&report, contents.as_ref(), &place);
    Ok((report, plan))
}

fn plan_for(report: &Report, contents: Option<&Contents>, place: &DataDirectory) -> Plan {
    let mut steps = Vec::new();
    let lacks = |part| report.missing.contains(&part);
    if (report.is_bad(FileKind::Identity) || lacks(Part::Identity)) && owner_of(place).is_some() {
        steps.push(RepairStep::WriteIdentity);
    }
    let bad_snapshots = report
        .files
        .iter()
        .filter(|file| file.kind == FileKind::Snapshot && !file.problems.is_empty());
    steps.extend(bad_snapshots.map(|file| RepairStep::SetAside {
        path: file.path.clone(),
    }));
    let log_is_bad = contents.is_none() || lacks(Part::LogEnd);
    // Only if the log goes on where a good snapshot, or nothing, ends.
    let makeable = contents.is_some_and(|contents| {
        contents.purged.is_none_or(|purged| {
            report
                .snapshot
                .is_some_and(|snapshot| snapshot >= purged.index)
        })
    });
    let state_is_bad = report.is_bad(FileKind::State) || report.has_unfit_state;
    if log_is_bad || report.holds_more || state_is_bad && !makeable {
        steps.push(RepairStep::Refill);
    } else {
        if state_is_bad {
            steps.push(RepairStep::MakeStateAnew {
                path: place.dir.join(DATABASE),
            });
        }
        if report.is_bad(FileKind::ShutdownMarker) || lacks(Part::LastRun) {
            steps.push(RepairStep::Distrust);
        }
    }
    Plan {
        steps,
        kept_in: None,
    }
}

/// Makes a directory usable again, if that is safe. With `refill` also by having the node forget
/// what it holds: only when other nodes hold it too. Everything that is taken away is kept in a
/// folder beside it.
///
/// # Errors
/// As [`check`]; or nothing safe can be done without `refill`.
pub fn repair(dir: &Path, refill: bool) -> Result<Plan, OfflineError> {
    let place = DataDirectory::open(dir)?;
    let (report, contents) = examine(&place, &mut |_| {})?;
    let mut plan = plan_for(&report, contents.as_ref(), &place);
    if plan.steps.is_empty() {
        return Ok(plan);
    }
    if plan.steps.contains(&RepairStep::Refill) && !refill {
        let because = "the corrupt data cannot be rebuilt from this directory. If other nodes of the cluster run, run this again with --refill: the node discards its database and resynchronizes. If this was the only node, restore a backup";
        return Err(OfflineError::Refused(because.to_owned()));
    }
    // The only member has no leader to wait for, and no other node to give a second vote to.
    let doubt = match contents.filter(|_| plan.steps.contains(&RepairStep::Distrust)) {
        Some(log) if is_only_member(&place, &log)? => Doubt::PowerLost,
        _ => Doubt::Repaired,
    };
    let keep = set_up_keep(&place)?;
    for step in &plan.steps {
        carry_out(&place, step, &keep, doubt)?;
    }
    plan.kept_in = Some(keep);
    Ok(plan)
}

fn set_up_keep(place: &DataDirectory) -> Result<PathBuf, OfflineError> {
    for number in 1..10_000 {
        let keep = place.dir.join(format!("damaged-{number}"));
        match std::fs::create_dir(&keep) {
            Ok(()) => return Ok(keep),
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
            Err(err) => return Err(failed("make", &keep)(err)),
        }
    }
    Err(OfflineError::Refused(format!(
        "{} contains too many directories named damaged-N: remove some",
        place.dir.display()
    )))
}

fn carry_out(
    place: &DataDirectory,
    step: &RepairStep,
    keep: &Path,
    doubt: Doubt,
) -> Result<(), OfflineError> {
    match step {
        RepairStep::SetAside { path } | RepairStep::MakeStateAnew { path } => set_aside(path, keep),
        RepairStep::Refill => {
            let whose = || {
                OfflineError::Refused(format!(
                    "no file in {} identifies its node: use `holdfast serve --refill`",
                    place.dir.display()
                ))
            };
            let node = place.owner().ok_or_else(whose)?;
            refill_into(place.disk.as_ref(), &place.dir, node, &place.boot_id, keep)
                .map_err(failed("refill", &place.dir))
        }
        RepairStep::Distrust => {
            copy_file_aside(&shutdown_marker::path(&place.dir), keep)?;
            // Of no boot: the power may have been lost since, and the end of the log with it.
            let mark = Mark::InDoubt {
                boot_id: String::new(),
                because: doubt,
            };
            shutdown_marker::write(place.disk.as_ref(), &place.dir, &mark)
                .map_err(failed("write", &shutdown_marker::path(&place.dir)))
        }
        RepairStep::WriteIdentity => {
            let path = place.dir.join(IDENTITY);
            copy_file_aside(&path, keep)?;
            let Some((cluster, node_id)) = owner_of(place) else {
                return Ok(());
            };
            let bytes = codec::encode(Kind::Identity, &DirectoryIdentity { cluster, node_id })
                .map_err(io::Error::other);
            bytes
                .and_then(|bytes| write_synced(place.disk.as_ref(), &path, &bytes))
                .map_err(failed("write", &path))
        }
    }
}

fn set_aside(path: &Path, keep: &Path) -> Result<(), OfflineError> {
    let Some(name) = path.file_name() else {
        return Ok(());
    };
    std::fs::rename(path, keep.join(name)).map_err(failed("set aside", path))?;
    let sync = |dir: &Path| std::fs::File::open(dir).and_then(|dir| dir.sync_all());
    sync(keep)
        .and_then(|()| path.parent().map_or(Ok(()), sync))
        .map_err(failed("set aside", path))
}

fn copy_file_aside(path: &Path, keep: &Path) -> Result<(), OfflineError> {
    let Some(name) = path.file_name() else {
        return Ok(());
    };
    match std::fs::copy(path, keep.join(name)) {
        // It is missing: that is why it is written anew.
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        copied => copied.map_err(failed("copy", path)).map(drop),
    }
}
