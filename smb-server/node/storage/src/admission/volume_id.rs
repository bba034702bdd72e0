//! Whether all shares of a file system have one volume id, and the repair if they do not.
//!
//! A node never chooses the id of a file system: it serves a share with the id of the share's
//! record, or not at all. Why: docs/design/files.md, One file system, one volume id.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use holdfast_base::may_hang;
use persistence_model::{Command, Outcome, ShareId, State, VolumeCommand, VolumeRefusal};
use smb_backend::FileSystem;
use tokio::time::Instant;

use super::{Admission, Entry, RECORD_MAX};

/// How long the shares of a file system use the result of one search.
const SEARCH_VALID: Duration = Duration::from_secs(5);

/// A file system whose volume id is not settled at this node.
#[derive(Default)]
pub(super) struct Unsettled {
    /// The shares on it, and when they were found.
    found: Option<(Instant, BTreeSet<ShareId>)>,
    /// Another node has grouped its shares differently, because it has other mounts.
    is_contested: bool,
}

/// The shares that this node refuses because of two volume ids.
pub fn refused_shares() -> Vec<ShareId> {
    let entries = Admission::current().map(|admission| admission.shares.lock().clone());
    let refused = entries.into_iter().flatten().filter(|(_, entry)| {
        let state = entry.state.lock();
        state.phase.is_serving() && matches!(state.id_refusal, Some(VolumeRefusal::TwoIds { .. }))
    });
    refused.map(|(share, _)| share).collect()
}

impl Admission {
    /// The reason not to serve a share whose directory has passed the other checks.
    pub(super) async fn check_volume_id(
        &self,
        share: ShareId,
        entry: &Entry,
        file_system: FileSystem,
    ) -> Option<VolumeRefusal> {
        let own = self.settle(share, entry, file_system).await.err();
        entry.state.lock().has_unsettled_id = own.is_some();
        own.or_else(|| self.refusal_within(share)).or_else(|| {
            let recorded = self
                .store
                .with_state(|s| s.volume_id_conflict(share).cloned());
            // This node's own finding about this share is outdated.
            recorded.filter(|refusal| {
                !matches!(refusal, VolumeRefusal::TwoIds { found_by, shares }
                    if *found_by == self.store.node() && shares[0] == share)
            })
        })
    }

    /// The refusal of a share inside this one, whose files this share reaches too.
    fn refusal_within(&self, share: ShareId) -> Option<VolumeRefusal> {
        let inner: Vec<ShareId> = self.store.with_state(|state| {
            let nested = state.nested_with(share);
            nested
                .filter(|it| state.path_in(*it, "", share).is_some())
                .collect()
        });
        inner.into_iter().find_map(|inner| {
            let entry = self.entry(inner);
            let state = entry.state.lock();
            let counts = state.phase.is_serving() && state.has_unsettled_id;
            state.id_refusal.clone().filter(|_| counts)
        })
    }

    /// Gives the file system the volume id of the share, if its other shares have that id too.
    async fn settle(
        &self,
        share: ShareId,
        entry: &Entry,
        file_system: FileSystem,
    ) -> Result<(), VolumeRefusal> {
        let is_settled = || {
            let id = self.store.with_state(|state| id_of(state, share));
            let is_settled = id.is_none() || id == file_system.assigned();
            if is_settled {
                entry.state.lock().settled_id = id;
            }
            is_settled
        };
        if is_settled() {
            return Ok(());
        }
        let unsettled = Arc::clone(self.unsettled.lock().entry(file_system).or_default());
        let mut unsettled = unsettled.lock().await;
        while !is_settled() {
            let ids = self.neighbours(share, file_system, &mut unsettled).await?;
            let own = *ids.get(&share).ok_or(VolumeRefusal::IdNotChecked)?;
            let Some((other, _)) = ids.iter().find(|(_, id)| **id != own) else {
                file_system.assign(own);
                continue;
            };
            if entry.state.lock().settled_id.is_some_and(|id| id != own) {
                unsettled.is_contested = true;
                file_system.unassign();
            }
            let id = self.store.with_state(|state| {
                let others = state.shares().filter(|it| !ids.contains_key(&it.id));
                let elsewhere = others.map(|it| it.settings.volume.id).collect();
                choose(
                    &ids,
                    file_system.assigned(),
                    &elsewhere,
                    unsettled.is_contested,
                )
            });
            if !self.unify(share, &ids, id.unwrap_or(own)).await {
                return Err(VolumeRefusal::TwoIds {
                    found_by: self.store.node(),
                    shares: [share, *other],
                });
            }
        }
        self.unsettled.lock().remove(&file_system);
        Ok(())
    }

    /// The volume ids of the shares that this node may serve from a file system.
    async fn neighbours(
        &self,
        share: ShareId,
        file_system: FileSystem,
        unsettled: &mut Unsettled,
    ) -> Result<BTreeMap<ShareId, u64>, VolumeRefusal> {
        let (_, found) = match unsettled.found.take() {
            Some((at, found)) if at.elapsed() < SEARCH_VALID && found.contains(&share) => {
                unsettled.found.insert((at, found))
            }
            _ => {
                let found = self.search(share, file_system).await;
                let found = found.ok_or(VolumeRefusal::IdNotChecked)?;
                unsettled.found.insert((Instant::now(), found))
            }
        };
        let mut admitted = Vec::new();
        for other in found.iter().copied() {
            let entry = self.entry(other);
            let state = entry.state.lock();
            match state.refusal {
                _ if state.phase.is_serving() && state.is_on(file_system) => admitted.push(other),
                None | Some(VolumeRefusal::NotCompared(_) | VolumeRefusal::TakingOver) => {
                    self.request_check(other);
                    return Err(VolumeRefusal::IdNotChecked);
                }
                // A copy says nothing about the file system of the share.
                Some(_) => {}
            }
        }
        Ok(self.store.with_state(|state| {
            let with_id = |share| Some((share, id_of(state, share)?));
            admitted.into_iter().filter_map(with_id).collect()
        }))
    }

    /// The shares whose markers are on the file system of `share`; only `share` itself if they all
    /// have its id. None: the file system does not answer.
    async fn search(&self, share: ShareId, file_system: FileSystem) -> Option<BTreeSet<ShareId>> {
        let (own, mut all) = self.store.with_state(|state| {
            let all = state.shares().filter(|it| it.id != share);
            let all = all.map(|it| (it.id, PathBuf::from(&it.settings.path), it.settings.volume));
            Some((id_of(state, share)?, all.collect::<Vec<_>>()))
        })?;
        if all.iter().all(|(.., volume)| volume.id == own) {
            return Some([share].into());
        }
        // A share that was last seen here may be in service, whatever its path leads to now.
        let is_seen = |share: &ShareId| self.entry(*share).state.lock().is_on(file_system);
        let seen: BTreeSet<ShareId> = all.iter().map(|it| it.0).filter(is_seen).collect();
        may_hang::briefly(move || {
            let is_on_it = file_system.path_test();
            all.retain(|(id, path, _)| seen.contains(id) || is_on_it(path));
            let (same, other): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.2.id == own);
            let mut found = BTreeSet::from([share]);
            for group in [other, same] {
                for (id, path, volume) in group {
                    // The path of an unmounted share leads to an unrelated file system.
                    let marker = || smb_backend::inspect_root(&path).ok()?.marker;
                    if seen.contains(&id) || marker() == Some(volume.marker) {
                        found.insert(id);
                    }
                }
                if found.len() == 1 {
                    break;
                }
            }
            found
        })
        .await
    }

    /// Gives the shares this id in the Raft log. False: not yet; the next check retries.
    async fn unify(&self, share: ShareId, ids: &BTreeMap<ShareId, u64>, id: u64) -> bool {
        let shares: BTreeSet<ShareId> = ids.keys().copied().collect();
        let is_possible = |state: &State| state.can_unify_volume(&shares, id);
        if !self.store.with_state(is_possible) {
            return false;
        }
        let command = Command::Volume(share, VolumeCommand::Unify { shares, id });
        let result = self.store.propose_within(command, RECORD_MAX).await;
        let is_done = matches!(result, Ok(Outcome::Done));
        if is_done {
            tracing::info!(
                volume = id,
                "the shares of a file system have one volume id now"
            );
        } else {
            tracing::debug!(?result, "volume ids not repaired; retrying");
        }
        is_done
    }
}

fn id_of(state: &State, share: ShareId) -> Option<u64> {
    Some(state.share(share)?.settings.volume.id)
}

/// The id to propose: the one that clients are using, or else one that no other file system has.
/// Nodes with different mounts would undo each other's choice, so they take the lowest id.
fn choose(
    ids: &BTreeMap<ShareId, u64>,
    in_use: Option<u64>,
    elsewhere: &BTreeSet<u64>,
    is_contested: bool,
) -> Option<u64> {
    let ids = ids.values().copied();
    if is_contested {
        return ids.min();
    }
    ids.min_by_key(|id| (Some(*id) != in_use, elsewhere.contains(id), *id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_that_disturbs_fewest_clients_is_proposed() {
        let ids = [(ShareId(1), 30), (ShareId(2), 10), (ShareId(3), 20)].into();
        let elsewhere = [10].into();
        assert_eq!(choose(&ids, Some(30), &elsewhere, false), Some(30));
        assert_eq!(choose(&ids, Some(99), &elsewhere, false), Some(20));
        assert_eq!(choose(&ids, Some(30), &elsewhere, true), Some(10));
    }
}
