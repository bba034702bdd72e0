//! The steps of a shadow copy set (MS-FSRVP 3.1.4). A step may be repeated: its answer may have
//! been lost with a node.

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use super::{share, snapshot};
use crate::effects::{CommandResult, Effects, reject};
use crate::id::ShareId;
use crate::outcome::{Outcome, Rejection};
use crate::record::ShadowStatus::{Added, Committed, ContextSet, Exposed, Recovered, Started};
use crate::record::{ShadowCopy, ShadowSet, SharePlacement, ShareSettings};
use crate::state::{RecordKey, State};

const SETS_MAX: usize = 1024;
/// As many as VSS puts into a set.
const COPIES_MAX: usize = 64;
// MS-FSRVP 3.1.2
const SHORT_MS: u64 = 180_000;
const LONG_MS: u64 = 1_800_000;
/// A backup has a week to read a set.
const RECOVERED_MS: u64 = 7 * 24 * 3_600_000;

/// A step of a set. `NoSuchRecord`: there is no such set; `Changed`: not in its status.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ShadowCommand {
    /// Makes the set, in the place of one that this client has not started.
    SetContext {
        /// As [`ShadowSet::client`].
        client: String,
        /// As [`ShadowSet::is_writable`].
        is_writable: bool,
        /// As [`ShadowSet::is_kept`].
        is_kept: bool,
    },
    /// Its client learns the id.
    Start,
    /// Adds a copy with this id.
    Add(Guid, ShareId),
    /// Its client is still there.
    Renew,
    /// All its snapshots are ready.
    Commit,
    /// Adds a share for each copy.
    Expose,
    /// Makes these read-only.
    Recover,
    /// Removes a copy, and the set with the last one.
    Delete(Guid),
    /// Removes it.
    Abort,
    /// Removes it if it has expired.
    Expire,
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    id: Guid,
    command: &ShadowCommand,
) -> CommandResult {
    if let ShadowCommand::SetContext {
        client,
        is_writable,
        is_kept,
    } = command.clone()
    {
        let expires = Some(fx.now.plus(SHORT_MS));
        return begin(
            state,
            fx,
            ShadowSet {
                id,
                client,
                is_writable,
                is_kept,
                status: ContextSet,
                expires,
                copies: Vec::new(),
            },
        );
    }
    let Some(mut set) = state.shadow_set(id).cloned() else {
        return reject(Rejection::NoSuchRecord);
    };
    let is_ready = |copy: &ShadowCopy| {
        state
            .snapshot_for(id, copy.share)
            .is_some_and(|(_, one)| one.content().is_some())
    };
    let has_expired = set.expires.is_some_and(|at| at <= fx.now);
    set.status = match (command, set.status) {
        (ShadowCommand::Start, ContextSet) => Started,
        (ShadowCommand::Add(copy, share), Started | Added) => {
            add(state, &mut set, *copy, *share).map(|()| Added)?
        }
        (ShadowCommand::Commit, Added | Committed) if set.copies.iter().all(is_ready) => Committed,
        (ShadowCommand::Expose, Committed) => expose(state, fx, &mut set).map(|()| Exposed)?,
        (ShadowCommand::Recover, Exposed) => recover(state, fx, &mut set).map(|()| Recovered)?,
        (ShadowCommand::Renew, _)
        | (ShadowCommand::Expose, Exposed)
        | (ShadowCommand::Recover, Recovered) => set.status,
        (ShadowCommand::Delete(gone), Exposed | Recovered) => {
            return Ok(remove_copies(state, fx, id, |copy| copy.id == *gone));
        }
        (ShadowCommand::Abort, _) => return Ok(remove_copies(state, fx, id, |_| true)),
        (ShadowCommand::Expire, _) if has_expired => {
            return Ok(remove_copies(state, fx, id, |_| true));
        }
        _ => return reject(Rejection::Changed),
    };
    set.expires = match set.status {
        ContextSet | Started | Committed => Some(fx.now.plus(SHORT_MS)),
        Added | Exposed => Some(fx.now.plus(LONG_MS)),
        Recovered => (!set.is_kept).then(|| fx.now.plus(RECOVERED_MS)),
    };
    put(state, set)
}

fn put(state: &mut State, set: ShadowSet) -> CommandResult {
    state.touch(RecordKey::ShadowSet(set.id));
    state.shadow_sets.insert(set.id, set);
    Ok(Outcome::Done)
}

// deviation: one set at a time would have the hosts of a cluster fail each other's backups.
fn begin(state: &mut State, fx: &mut Effects, set: ShadowSet) -> CommandResult {
    if state.shadow_set(set.id).is_some() || state.shadow_sets.len() >= SETS_MAX {
        return reject(Rejection::LimitReached);
    }
    let former = state
        .shadow_sets()
        .find(|other| other.client == set.client && other.status == ContextSet);
    if let Some(former) = former.map(|former| former.id) {
        remove_copies(state, fx, former, |_| true);
    }
    put(state, set)
}

fn add(state: &State, set: &mut ShadowSet, id: Guid, share: ShareId) -> CommandResult<()> {
    if set
        .copies
        .iter()
        .any(|copy| copy.share == share || copy.id == id)
    {
        return reject(Rejection::Exists);
    }
    if set.copies.len() >= COPIES_MAX {
        return reject(Rejection::LimitReached);
    }
    let copy = ShadowCopy {
        id,
        share,
        exposed: None,
    };
    share_for(state, &copy)?;
    set.copies.push(copy);
    Ok(())
}

/// Name and settings of the share that is to show a copy. The path stays that of its origin.
// MS-FSRVP 3.1.4.6
fn share_for(state: &State, copy: &ShadowCopy) -> CommandResult<(String, ShareSettings)> {
    let Some(origin) = state
        .share(copy.share)
        .filter(|_| state.exposed_by(copy.share).is_none())
    else {
        return reject(Rejection::NoSuchShare);
    };
    let hidden = if origin.name.ends_with('$') { "$" } else { "" };
    let name = format!("{}@{{{}}}{hidden}", origin.name, copy.id);
    share::check_new(state, &name, COPIES_MAX)?;
    Ok((
        name,
        ShareSettings {
            comment: format!("Shadow copy of {}", origin.name),
            ..origin.settings.clone()
        },
    ))
}

fn expose(state: &mut State, fx: &mut Effects, set: &mut ShadowSet) -> CommandResult<()> {
    let shares: Vec<_> = set
        .copies
        .iter()
        .map(|copy| share_for(state, copy))
        .collect::<CommandResult<_>>()?;
    for (copy, (name, mut settings)) in set.copies.iter_mut().zip(shares) {
        settings.read_only |= !set.is_writable;
        copy.exposed = Some(add_share(state, fx, &name, &settings)?);
    }
    Ok(())
}

/// The shares are made anew, so that no open that may write is left at any node.
fn recover(state: &mut State, fx: &mut Effects, set: &mut ShadowSet) -> CommandResult<()> {
    for copy in set.copies.iter_mut().filter(|_| set.is_writable) {
        if let Some(old) = copy.exposed.and_then(|id| state.share(id)).cloned() {
            share::discard(state, fx, old.id);
            copy.exposed = Some(add_share(
                state,
                fx,
                &old.name,
                &ShareSettings {
                    read_only: true,
                    ..old.settings
                },
            )?);
        }
    }
    Ok(())
}

fn add_share(
    state: &mut State,
    fx: &mut Effects,
    name: &str,
    settings: &ShareSettings,
) -> CommandResult<ShareId> {
    match share::add(state, fx, name, settings, SharePlacement::AllNodes)? {
        Outcome::ShareAdded { share } => Ok(share),
        other => Err(other),
    }
}

/// Removes copies with their shares and snapshots, and the set if it has none left.
pub(crate) fn remove_copies(
    state: &mut State,
    fx: &mut Effects,
    id: Guid,
    goes: impl Fn(&ShadowCopy) -> bool,
) -> Outcome {
    let Some(mut set) = state.shadow_sets.remove(&id) else {
        return Outcome::Done;
    };
    for copy in set.copies.extract_if(.., |copy| goes(copy)) {
        if let Some(exposed) = copy.exposed {
            share::discard(state, fx, exposed);
        }
        if let Some((time_s, _)) = state.snapshot_for(id, copy.share) {
            snapshot::condemn(state, copy.share, time_s);
        }
    }
    state.touch(RecordKey::ShadowSet(id));
    if !set.copies.is_empty() {
        state.shadow_sets.insert(id, set);
    }
    Outcome::Done
}

/// A share goes, and with it its copies or the copy that it shows. Its snapshots stay on disk, as
/// its files do.
pub(super) fn forget_share(state: &mut State, fx: &mut Effects, share: ShareId) {
    let goes = |copy: &ShadowCopy| copy.share == share || copy.exposed == Some(share);
    let sets: Vec<Guid> = state
        .shadow_sets()
        .filter(|set| set.copies.iter().any(goes))
        .map(|set| set.id)
        .collect();
    for id in sets {
        remove_copies(state, fx, id, goes);
    }
}
