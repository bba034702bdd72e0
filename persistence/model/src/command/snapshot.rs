//! The commands about snapshots. A snapshot has its record before any of it is on disk, and until
//! all of it is gone.

use serde::{Deserialize, Serialize};

use crate::effects::{CommandResult, Effects, live, reject};
use crate::id::ShareId;
use crate::outcome::{Outcome, Rejection};
use crate::record::{
    Retention, ShadowStatus, ShareSnapshots, Snapshot, SnapshotContent, SnapshotMethod,
    SnapshotOrigin, SnapshotState,
};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// Most snapshots of a share, as on Windows.
pub const SNAPSHOTS_MAX: usize = 512;
/// Most that a schedule keeps: the rest is for operators and backups.
pub const SCHEDULED_MAX: usize = 448;
/// With these limits the record of a share stays below the largest payload.
const LOCATION_BYTES_MAX: usize = 1024;
const FLAWS_MAX: usize = 10;
const TEXT_BYTES_MAX: usize = 400;

/// A change of a share's snapshots, which are named by their time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Sets method and schedule.
    Configure(Option<SnapshotMethod>, Retention),
    /// Adds one. `Exists`: the time is taken; `Changed`: its schedule or set does not want one.
    Add(u64, Snapshot),
    /// Its maker has finished, or says why not.
    Finish(u64, Result<SnapshotContent, String>),
    /// Clients see it no more; it is to be removed from its disk.
    Remove(u64),
    /// It is gone from its disk.
    Forget(u64),
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    command: &SnapshotCommand,
) -> CommandResult {
    if state.share(share).is_none() || state.exposed_by(share).is_some() {
        return reject(Rejection::NoSuchShare);
    }
    let known = |time_s: &u64| {
        state
            .snapshot_at(share, *time_s)
            .map_or(reject(Rejection::NoSuchRecord), Ok)
    };
    match command {
        SnapshotCommand::Configure(_, keep) if keep.total() > SCHEDULED_MAX => {
            return reject(Rejection::LimitReached);
        }
        SnapshotCommand::Configure(method, keep) => {
            edit(state, share, |all| {
                (all.method, all.keep, all.failure) = (*method, *keep, None)
            });
        }
        SnapshotCommand::Add(time_s, snapshot) => add(state, fx, share, *time_s, snapshot.clone())?,
        SnapshotCommand::Finish(time_s, result) => {
            let SnapshotState::Making(node, by) = known(time_s)?.state else {
                return reject(Rejection::Changed);
            };
            live(state, fx, node, by)?;
            finish(state, share, *time_s, result)?;
        }
        SnapshotCommand::Remove(time_s) => {
            let snapshot = known(time_s)?;
            if let (SnapshotOrigin::Backup(set), Some(_)) = (snapshot.origin, snapshot.content()) {
                super::shadow::remove_copies(state, fx, set, |copy| copy.share == share);
            }
            condemn(state, share, *time_s);
        }
        SnapshotCommand::Forget(time_s) if known(time_s)?.state != SnapshotState::Removing => {
            return reject(Rejection::Changed);
        }
        SnapshotCommand::Forget(time_s) => {
            edit(state, share, |all| drop(all.snapshots.remove(time_s)))
        }
    }
    Ok(Outcome::Done)
}

fn add(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    time_s: u64,
    mut snapshot: Snapshot,
) -> CommandResult<()> {
    let all = state.snapshots_of(share);
    let is_wanted = match snapshot.origin {
        SnapshotOrigin::Operator => true,
        SnapshotOrigin::Schedule => all.is_some_and(|all| all.is_due(time_s)),
        SnapshotOrigin::Backup(id) => {
            let set = state
                .shadow_set(id)
                .filter(|set| set.status == ShadowStatus::Added);
            set.is_some_and(|set| set.copies.iter().any(|copy| copy.share == share))
                && state.snapshot_for(id, share).is_none()
        }
    };
    if !is_wanted {
        return reject(Rejection::Changed);
    }
    if state.snapshot_at(share, time_s).is_some() {
        return reject(Rejection::Exists);
    }
    if all.is_some_and(|all| all.snapshots.len() >= SNAPSHOTS_MAX) {
        return reject(Rejection::LimitReached);
    }
    match &mut snapshot.state {
        SnapshotState::Making(node, by) => live(state, fx, *node, *by)?,
        SnapshotState::Ready(content) => *content = bounded(content)?,
        SnapshotState::Removing => {}
    }
    edit(state, share, |all| {
        drop(all.snapshots.insert(time_s, snapshot))
    });
    Ok(())
}

fn finish(
    state: &mut State,
    share: ShareId,
    time_s: u64,
    result: &Result<SnapshotContent, String>,
) -> CommandResult<()> {
    let (next, failure) = match result {
        Ok(content) => (SnapshotState::Ready(bounded(content)?), None),
        Err(because) => (SnapshotState::Removing, Some((time_s, cut(because)))),
    };
    // Nodes of earlier versions count snapshots that are dated in the future.
    let now_s = if state.level() >= level::FUTURE_SNAPSHOTS {
        time_s
    } else {
        u64::MAX
    };
    edit(state, share, |all| {
        set_state(all, time_s, next);
        for old in failure
            .is_none()
            .then(|| all.surplus(now_s))
            .into_iter()
            .flatten()
        {
            set_state(all, old, SnapshotState::Removing);
        }
        all.failure = failure;
    });
    Ok(())
}

pub(super) fn condemn(state: &mut State, share: ShareId, time_s: u64) {
    edit(state, share, |all| {
        set_state(all, time_s, SnapshotState::Removing)
    });
}

fn set_state(all: &mut ShareSnapshots, time_s: u64, next: SnapshotState) {
    all.snapshots
        .entry(time_s)
        .and_modify(|snapshot| snapshot.state = next);
}

fn edit(state: &mut State, share: ShareId, change: impl FnOnce(&mut ShareSnapshots)) {
    change(
        state
            .snapshots
            .entry(share)
            .or_insert_with(|| ShareSnapshots {
                share,
                ..ShareSnapshots::default()
            }),
    );
    state.touch(RecordKey::Snapshots(share));
}

fn bounded(content: &SnapshotContent) -> CommandResult<SnapshotContent> {
    if !(1..=LOCATION_BYTES_MAX).contains(&content.location.len()) {
        return reject(Rejection::InvalidName);
    }
    let flaws = content
        .flaws
        .iter()
        .take(FLAWS_MAX)
        .map(|flaw| cut(flaw))
        .collect();
    Ok(SnapshotContent {
        flaws,
        ..content.clone()
    })
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
