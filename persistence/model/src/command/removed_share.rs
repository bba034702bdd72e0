//! The snapshots of a removed share stay on disk. Their list goes to the next share of the same
//! directory.

use smb_types::{Guid, upcase::eq_ignore_case};

use super::share_option::set_of_cluster;
use crate::effects::Effects;
use crate::id::ShareId;
use crate::level;
use crate::record::cluster_options::RemovedShare;
use crate::record::{ClusterOption, Share, ShareSnapshots, SnapshotState};
use crate::state::{RecordKey, State};

/// The lists of earlier shares are dropped.
const REMOVED_MAX: usize = 1000;

fn directory(share: &Share) -> (Guid, u32) {
    let path = share.settings.path.trim_end_matches('/');
    (
        share.settings.volume.marker,
        crc32fast::hash(path.as_bytes()),
    )
}

fn removed(state: &State) -> Vec<RemovedShare> {
    let all = state.cluster_options().find_map(|option| match option {
        ClusterOption::RemovedShares(all) => Some(all.clone()),
        _ => None,
    });
    all.unwrap_or_default()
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
pub(super) fn keep_snapshots(state: &mut State, fx: &mut Effects, share: &Share) {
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
    let mut all = removed(state);
    all.push(RemovedShare {
        id: share.id,
        name: share.name.clone(),
        directory: directory(share),
    });
    if all.len() > REMOVED_MAX {
        take_list(state, all.remove(0).id);
    }
    set_of_cluster(state, fx, &ClusterOption::RemovedShares(all), true);
}

/// Gives a new share the list of its directory. Among several, that of the same name is preferred,
/// and then the latest.
pub(super) fn inherit_snapshots(state: &mut State, fx: &mut Effects, id: ShareId) {
    let (mut all, Some(share)) = (removed(state), state.share(id)) else {
        return;
    };
    let wanted = directory(share);
    let same = (0..all.len()).filter(|at| all[*at].directory == wanted);
    let Some(at) = same.max_by_key(|at| eq_ignore_case(&all[*at].name, &share.name)) else {
        return;
    };
    set_of_cluster(state, fx, &ClusterOption::RemovedShares(all.clone()), false);
    if let Some(list) = take_list(state, all.remove(at).id) {
        put_list(state, id, list);
    }
    if !all.is_empty() {
        set_of_cluster(state, fx, &ClusterOption::RemovedShares(all), true);
    }
}
