//! Reads every byte of a directory and changes nothing.

use std::io;
use std::path::Path;

use uuid::Uuid;

use crate::codec::{self, Kind};
use crate::storage::completeness::{self, Marked, Part};
use crate::storage::log::scan::{Contents, ScanError};
use crate::storage::records::{Records, RecordsError, Table};
use crate::storage::shutdown_marker::{self, Doubt, Mark};
use crate::storage::state::{Fit, Progress, explained, fit};
use crate::storage::state_owner::state_of_other_cluster;
use crate::storage::{DATABASE, IDENTITY, copy_check, key, log, snapshot};
use crate::types::LogId;

use super::{
    DataDirectory, FileKind, FileReport, OfflineError, Report, failed, folder_length, length,
    owner_of,
};

/// Reads a whole directory. `progress` is told each file when it is read.
///
/// # Errors
/// There is no such directory, a node works on it, or it cannot be read at all. What is damaged is
/// in the report.
pub fn check(dir: &Path, mut progress: impl FnMut(&FileReport)) -> Result<Report, OfflineError> {
    let place = DataDirectory::open(dir)?;
    examine(&place, &mut progress).map(|(report, _)| report)
}

pub(super) fn examine(
    place: &DataDirectory,
    progress: &mut dyn FnMut(&FileReport),
) -> Result<(Report, Option<Contents>), OfflineError> {
    let mut report = Report {
        dir: place.dir.clone(),
        ..Report::default()
    };
    let mut add = |report: &mut Report, file: FileReport| {
        progress(&file);
        report.files.push(file);
    };
    let identity = place.identity();
    let path = place.dir.join(IDENTITY);
    match &identity {
        Ok(Some((identity, bytes))) => {
            (report.cluster, report.node) = (
                Some(Uuid::from_u128(identity.cluster)),
                Some(identity.node_id),
            );
            add(
                &mut report,
                FileReport {
                    path,
                    kind: FileKind::Identity,
                    bytes: *bytes,
                    records: 1,
                    problems: Vec::new(),
                },
            );
        }
        Ok(None) => {}
        Err(because) => {
            let (bytes, problems) = (length(&path), vec![because.to_string()]);
            add(
                &mut report,
                FileReport {
                    path,
                    kind: FileKind::Identity,
                    bytes,
                    records: 0,
                    problems,
                },
            );
        }
    }
    let mark = shutdown_marker::read(place.disk.as_ref(), &place.dir);
    let path = shutdown_marker::path(&place.dir);
    match &mark {
        Ok(Some(mark)) => {
            report.clean_stop = matches!(mark, Mark::Clean { .. });
            report.doubt = doubt(place, mark).map(|doubt| format!("{doubt:?}"));
            add(
                &mut report,
                FileReport {
                    bytes: length(&path),
                    path,
                    kind: FileKind::ShutdownMarker,
                    records: 1,
                    problems: Vec::new(),
                },
            );
        }
        Ok(None) => {}
        Err(err) => {
            let problems = vec![err.to_string()];
            add(
                &mut report,
                FileReport {
                    bytes: length(&path),
                    path,
                    kind: FileKind::ShutdownMarker,
                    records: 0,
                    problems,
                },
            );
        }
    }
    examine_parts(
        place,
        &mut report,
        mark.as_ref().ok().and_then(Option::as_ref),
    )?;
    let contents = if report.missing.contains(&Part::Log) {
        None
    } else {
        examine_log(
            place,
            &mut report,
            mark.as_ref().ok().and_then(Option::as_ref),
            &mut add,
        )?
    };
    let heads = examine_snapshots(place, &mut report, &mut add)?;
    report.snapshot = heads.iter().flatten().map(|log_id| log_id.index).max();
    let applied = examine_state(place, &mut report, &mut add);
    if let (Some(contents), Some(applied)) = (&contents, applied) {
        examine_fit(
            place,
            &mut report,
            contents,
            applied,
            &heads,
            mark.ok().flatten().as_ref(),
        );
    }
    Ok((report, contents))
}

fn doubt(place: &DataDirectory, mark: &Mark) -> Option<Doubt> {
    let last_run = shutdown_marker::judge(Some(mark), &place.boot_id);
    match copy_check::is_copy(place.disk.as_ref(), &place.dir) {
        Ok(false) => last_run.doubt,
        Ok(true) | Err(_) => Some(last_run.doubt_of_copy()),
    }
}

/// Looks whether everything is there that a member has.
fn examine_parts(
    place: &DataDirectory,
    report: &mut Report,
    mark: Option<&Mark>,
) -> Result<(), OfflineError> {
    let is_member = place.owner().map_or(place.marked != Marked::No, |owner| {
        place.marked.speaks_of(owner)
    });
    match mark {
        Some(Mark::InDoubt { because, .. }) if because.is_void() => return Ok(()),
        Some(Mark::InDoubt {
            because: Doubt::HoldsMore,
            ..
        }) => {
            report.holds_more = true;
            let because = "the cluster's leader lacks entries that were acknowledged and that this \
                node holds: the node does not start until you decide; save its data with `holdfast \
                store backup`, then create a new cluster from the backup (`holdfast restore`), or \
                discard the data (`holdfast serve --refill`)";
            report.problems.push(because.to_owned());
        }
        _ => {}
    }
    report.missing = completeness::missing(place.disk.as_ref(), &place.dir, is_member)
        .map_err(failed("list", &place.dir))?;
    if !report.missing.is_empty() {
        report
            .problems
            .push(format!("missing: {}", completeness::names(&report.missing)));
    }
    Ok(())
}

/// Compares the state with the log. One that a loss of power left is made anew by the node itself,
/// if it can be.
fn examine_fit(
    place: &DataDirectory,
    report: &mut Report,
    log: &Contents,
    applied: Option<LogId>,
    snapshots: &[Option<LogId>],
    mark: Option<&Mark>,
) {
    let can_begin = |head: &Option<LogId>| explained(*head, log).is_ok() || *head > log.last();
    match fit(applied, snapshots.iter().max().copied(), log) {
        Fit::Ahead
            if mark.is_some_and(|mark| {
                shutdown_marker::judge(Some(mark), &place.boot_id).pages_kept
            }) =>
        {
            report.missing.push(Part::LogEnd);
            let (applied, last) = (
                applied.map_or(0, |applied| applied.index),
                log.last().map_or(0, |last| last.index),
            );
            report.problems.push(format!(
                "missing: {} (it is at entry {applied}, the log ends with {last})",
                Part::LogEnd
            ));
        }
        Fit::Ahead | Fit::Behind if log.purged.is_some() && !snapshots.iter().any(can_begin) => {
            report.has_unfit_state = true;
            report.problems.push(
                "the state does not match the Raft log, and there is no Raft snapshot to rebuild \
                 it from"
                    .to_owned(),
            );
        }
        _ => {}
    }
}

fn examine_log(
    place: &DataDirectory,
    report: &mut Report,
    mark: Option<&Mark>,
    add: &mut dyn FnMut(&mut Report, FileReport),
) -> Result<Option<Contents>, OfflineError> {
    let folder = place.dir.join(log::FOLDER);
    let Some(owner) = report
        .cluster
        .zip(report.node)
        .map(|(cluster, node)| (cluster.as_u128(), node))
        .or_else(|| owner_of(place))
    else {
        report
            .problems
            .push("the log cannot be read: its owner is unknown".to_owned());
        return Ok(None);
    };
    let (contents, damage) = match place.scan_log(owner, mark) {
        Ok(contents) => (contents, None),
        Err(ScanError::Damage(damage)) => {
            let text = damage.text();
            (*damage.before, Some((damage.path, text)))
        }
        Err(ScanError::Io(err)) => return Err(failed("read the log in", &folder)(err)),
    };
    report.term = contents.vote.map(|vote| vote.leader_id.term);
    report.voted_for = contents.vote.map(|vote| vote.leader_id.node_id);
    let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
    (report.purged, report.committed) = (index(contents.purged), index(contents.committed));
    report.first = contents.entries.front().map(|entry| entry.log_id.index);
    report.last = index(contents.last());
    for path in place.disk.list(&folder).map_err(failed("list", &folder))? {
        let segment = contents
            .segments
            .iter()
            .find(|segment| segment.path == path);
        let problems = damage
            .iter()
            .filter(|(bad, _)| *bad == path)
            .map(|(_, text)| text.clone())
            .collect();
        let records = segment.map_or(0, |segment| segment.records);
        add(
            report,
            FileReport {
                bytes: length(&path),
                path,
                kind: FileKind::Log,
                records,
                problems,
            },
        );
    }
    match damage {
        Some((path, text)) => {
            if !report.files.iter().any(|file| file.path == path) {
                report.problems.push(text);
            }
            Ok(None)
        }
        None => Ok(Some(contents)),
    }
}

fn examine_snapshots(
    place: &DataDirectory,
    report: &mut Report,
    add: &mut dyn FnMut(&mut Report, FileReport),
) -> Result<Vec<Option<LogId>>, OfflineError> {
    let folder = place.dir.join(snapshot::FOLDER);
    let mut heads = Vec::new();
    for path in place.disk.list(&folder).map_err(failed("list", &folder))? {
        // The next start removes an incomplete one.
        if path.extension().is_some() {
            continue;
        }
        let mut records = 0;
        let mut read = || -> io::Result<Option<LogId>> {
            let (mut reader, head) = snapshot::SnapshotReader::open(place.disk.as_ref(), &path)?;
            while let Some(piece) = reader.piece()? {
                records += piece.len() as u64;
            }
            if let Some(owner) = place.owner() {
                reader.check_cluster(owner.cluster)?;
            }
            Ok(head.meta.last_log_id)
        };
        let problems = match read() {
            Ok(head) => {
                heads.push(head);
                Vec::new()
            }
            Err(err) => vec![err.to_string()],
        };
        add(
            report,
            FileReport {
                bytes: length(&path),
                path,
                kind: FileKind::Snapshot,
                records,
                problems,
            },
        );
    }
    Ok(heads)
}

/// Reads every value of the state. Returns how far it is, if that can be read.
fn examine_state(
    place: &DataDirectory,
    report: &mut Report,
    add: &mut dyn FnMut(&mut Report, FileReport),
) -> Option<Option<LogId>> {
    let path = place.dir.join(DATABASE);
    if !path.is_dir() {
        return Some(None);
    }
    let (mut records, mut problems) = (0, Vec::new());
    let progress = match Records::open_to_read(&path) {
        Ok(database) => read_state(place, &database, &mut records, &mut problems),
        Err(err) => {
            problems.push(format!("the database cannot be opened: {}", words(&err)));
            None
        }
    };
    report.applied = progress
        .as_ref()
        .and_then(|progress| progress.log_id)
        .map(|log_id| log_id.index);
    add(
        report,
        FileReport {
            bytes: folder_length(&path),
            path,
            kind: FileKind::State,
            records,
            problems,
        },
    );
    progress.map(|progress| progress.log_id)
}

/// Problems of the state that are listed; one is enough to have it made anew.
const PROBLEMS_MAX: usize = 20;

pub(super) fn read_state(
    place: &DataDirectory,
    database: &Records,
    records: &mut u64,
    problems: &mut Vec<String>,
) -> Option<Progress> {
    if let (Some(owner), Ok(Some(named))) = (place.owner(), database.get(Table::Meta, key::CLUSTER))
    {
        problems.extend(match codec::decode(Kind::Cluster, &named) {
            Ok(found) => state_of_other_cluster(found, owner.cluster),
            Err(err) => Some(format!("the state's cluster is {err}")),
        });
    }
    for item in database.scan(Table::State) {
        *records += 1;
        let bad = match item {
            Ok((key, value)) => codec::unwrap(Kind::Value, &value)
                .err()
                .map(|err| format!("the value of key {} is {err}", key.escape_ascii())),
            // Nothing can be read after this.
            Err(err) => {
                problems.push(words(&err));
                return None;
            }
        };
        if let Some(bad) = bad.filter(|_| problems.len() < PROBLEMS_MAX) {
            problems.push(bad);
        }
    }
    match database.get(Table::Meta, key::APPLIED) {
        Ok(Some(bytes)) => match codec::decode::<Progress>(Kind::Applied, &bytes) {
            Ok(progress) => Some(progress),
            Err(err) => {
                problems.push(format!("the applied mark is {err}"));
                None
            }
        },
        Ok(None) => Some(Progress::default()),
        Err(err) => {
            problems.push(words(&err));
            None
        }
    }
}

pub(super) fn words(err: &RecordsError) -> String {
    match err {
        RecordsError::InUse => "another process is using it".to_owned(),
        RecordsError::Full => "no space is left on its disk".to_owned(),
        RecordsError::Denied(text) | RecordsError::Failed(text) => text.clone(),
    }
}
