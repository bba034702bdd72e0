//! The snapshots of a removed share stay on disk. Their list goes to the next share of the same
//! directory.

use smb_types::{Guid, upcase::eq_ignore_case};

use crate::id::ShareId;
use crate::record::removed_share::RemovedShare;
use crate::record::{Share, ShareSnapshots, SnapshotState};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// The lists of earlier shares are dropped.
const REMOVED_MAX: usize = 1000;

fn directory(share: &Share) -> (Guid, u32) {
    let path = share.settings.path.trim_end_matches('/');
    (
        share.settings.volume.marker,
        crc32fast::hash(path.as_bytes()),
    )
}

fn take_list(state: &mut State, share: ShareId) -> Option<ShareSnapshots> {
    let list = state.snapshots.remove(&share)?;
    state.touch(RecordKey::Snapshots(share));
    Some(list)
}

/// Stores snapshots without a schedule.
fn put_list(state: &mut State, share: ShareId, list: ShareSnapshots) {
    let list = ShareSnapshots {
        share,
        snapshots: list.snapshots,
        ..ShareSnapshots::default()
    };
    state.snapshots.insert(share, list);
    state.touch(RecordKey::Snapshots(share));
}

/// After the removal of a share.
pub(super) fn keep_snapshots(state: &mut State, share: &Share) {
    let list = take_list(state, share.id).filter(|list| !list.snapshots.is_empty());
    let Some(mut list) = list.filter(|_| state.level() >= level::REMOVED_SHARES) else {
        return;
    };
    for unfinished in list
        .snapshots
        .values_mut()
        .filter(|it| it.content().is_none())
    {
        unfinished.state = SnapshotState::Removing;
    }
    put_list(state, share.id, list);
    state.removed_shares.push(RemovedShare {
        id: share.id,
        name: share.name.clone(),
        directory: directory(share),
    });
    if state.removed_shares.len() > REMOVED_MAX {
        let oldest = state.removed_shares.remove(0);
        take_list(state, oldest.id);
    }
    state.touch(RecordKey::RemovedShares);
}

/// Gives a new share the list of its directory. Among several, that of the same name is preferred,
/// and then the latest.
pub(super) fn inherit_snapshots(state: &mut State, id: ShareId) {
    let (all, Some(share)) = (&state.removed_shares, state.share(id)) else {
        return;
    };
    let wanted = directory(share);
    let same = (0..all.len()).filter(|at| all[*at].directory == wanted);
    let Some(at) = same.max_by_key(|at| eq_ignore_case(&all[*at].name, &share.name)) else {
        return;
    };
    let removed = state.removed_shares.remove(at);
    state.touch(RecordKey::RemovedShares);
    if let Some(list) = take_list(state, removed.id) {
        put_list(state, id, list);
    }
}
