//! What of a backup a new cluster begins with, and why: docs/design/upgrades.md, Restore is a new
//! cluster.
//!
//! A backup is a past moment. Accounts, shares and the cluster's name are as good as they were;
//! nodes, sessions, join tokens and admin tokens belong to the old cluster; handles are only as
//! good as the moment is the last one. Nothing that the old cluster was about to remove is removed:
//! its client may have thought better of it after the backup was made.

use smb_types::Guid;

use crate::arbiter::close;
use crate::command::{Command, node::end_part};
use crate::effects::Effects;
use crate::envelope::DecodeError;
use crate::id::{LogTime, OpenId};
use crate::invariant::BrokenInvariant;
use crate::record::{
    Cluster, ClusterOption, Node, Open, OpenState, ShareVolume, SmallList, VolumeOwnership,
};
use crate::state::State;

/// Incarnations, shares and accounts that the old cluster may have begun after the backup. What a
/// new one gives out lies above them, so that no id that a client or a file may still carry names
/// something else.
const INCARNATIONS_AHEAD: u64 = 1 << 16;
const SHARES_AHEAD: u64 = 1 << 10;
const RIDS_AHEAD: u32 = 1 << 16;

/// How a new cluster differs from the one of the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Another name and ServerGuid, when the old cluster goes on; the old ones when `None`.
    pub renamed: Option<(String, Guid)>,
    /// Keep persistent handles for their clients. True only when nothing happened after the backup.
    pub keep_handles: bool,
}

/// The records that a restore leaves behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeftBehind {
    /// Node records.
    pub nodes: usize,
    /// Sessions.
    pub sessions: usize,
    /// Opens that are gone.
    pub opens: usize,
    /// Persistent opens that wait for their clients.
    pub opens_kept: usize,
    /// Files that the old cluster was about to remove, and that stay.
    pub deletes: usize,
    /// Managed storages, with their keys: a copy has none.
    pub storages: usize,
}

/// Why no cluster can begin with a backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The backup is of a cluster that never began.
    #[error("it holds no cluster record: that cluster was never initialised")]
    NotInitialised,
    /// No ids are left for the new cluster.
    #[error("a counter is at its end")]
    CounterExhausted,
    /// The restored records cannot be read again.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The restored records contradict each other.
    #[error(transparent)]
    Invariant(#[from] BrokenInvariant),
}

impl State {
    /// The state with which a new cluster begins; `now` is the log time of the backup.
    ///
    /// # Errors
    /// The backup is of a cluster that was never initialised, or its counters are at their end.
    pub fn restored(
        mut self,
        now: LogTime,
        options: &RestoreOptions,
    ) -> Result<(Self, LeftBehind), RestoreError> {
        let mut left = LeftBehind {
            nodes: self.nodes.len(),
            sessions: self.sessions.len(),
            opens: self.opens.len(),
            opens_kept: 0,
            storages: (options.renamed.as_ref())
                .map_or(0, |_| self.storages().len() + self.devices.len()),
            deletes: self.pending_deletes.len()
                + self
                    .files
                    .values()
                    .map(|file| file.marked.len())
                    .sum::<usize>(),
        };
        self.forget_deletes();
        let mut fx = Effects::new(now);
        self.end_nodes(&mut fx);
        self.end_backups(&mut fx, options.renamed.is_some());
        let kept = self.close_opens(&mut fx, options.keep_handles);
        (left.opens_kept, left.opens) = (kept, left.opens - kept);
        self.nodes.clear();
        self.forget_run_time_state(options.keep_handles);
        self.node_fences.clear();
        self.node_mounts.clear();
        self.late_writers.clear();
        self.unfenced.clear();
        self.watchdogs.clear();
        self.sessions.clear();
        self.tokens.clear();
        self.dates.join_tokens.clear();
        // Log time begins anew with the nodes.
        let names: Vec<String> = self.users.keys().cloned().collect();
        names
            .into_iter()
            .for_each(|name| drop(self.apply(now, &Command::UserUnlock { name })));
        // Their holders need the new cluster's authority anyway.
        self.admin_tokens.clear();
        self.delegations.clear();
        self.index.ended_delegations.clear();
        self.flush_marks.clear();
        self.free_addresses(options.renamed.is_some());
        self.inherit_volumes(options.renamed.is_some());
        crate::command::storage::device::restore(&mut self, options.renamed.is_some());
        self.pending_deletes.clear();
        self.blocks.values_mut().for_each(|block| block.since = now);
        let cluster = self.cluster.as_mut().ok_or(RestoreError::NotInitialised)?;
        if let Some((net_name, server_guid)) = &options.renamed {
            (cluster.net_name, cluster.server_guid) = (net_name.clone(), *server_guid);
            // The account in the domain is the old cluster's, which goes on to renew its password.
            self.domain = None;
            // The storage and its keys are the old cluster's too, and so are its offload tokens.
            (self.cluster_options).retain(|it| !matches!(it, ClusterOption::Storages(_)));
            self.cluster_key = None;
        }
        move_ahead(cluster).ok_or(RestoreError::CounterExhausted)?;
        let restored = Self::load(self.all_records())?;
        restored.check_invariants()?;
        assert!(
            restored.nodes.is_empty()
                && restored.sessions.is_empty()
                && restored.pending_deletes.is_empty(),
            "the old incarnation has ended"
        );
        Ok((restored, left))
    }

    fn forget_run_time_state(&mut self, keep_handles: bool) {
        self.keytabs.clear();
        self.incidents = Default::default();
        self.storage_history = Default::default();
        // A kept handle must not get its file without the writes in the file's journal. Otherwise
        // the new cluster finds the journals on the storage.
        if !keep_handles {
            self.journals.clear();
            self.journals_begun.clear();
        }
    }

    fn end_nodes(&mut self, fx: &mut Effects) {
        let live: Vec<_> = self
            .nodes()
            .filter(|node| Node::is_live(node))
            .map(|node| (node.id, node.incarnation))
            .collect();
        for (node, incarnation) in live {
            let end = Command::NodeEnd {
                node,
                incarnation,
                at_most: u32::MAX,
            };
            self.apply(fx.now, &end);
        }
        let nodes: Vec<_> = self.nodes.keys().copied().collect();
        for node in nodes {
            end_part(self, fx, node, usize::MAX);
        }
    }

    /// Closes all opens but the persistent ones if those are kept; says how many are.
    fn close_opens(&mut self, fx: &mut Effects, keep_handles: bool) -> usize {
        let is_kept =
            |open: &Open| keep_handles && open.is_persistent() && open.state == OpenState::Open;
        let (kept, gone): (Vec<&Open>, Vec<&Open>) = self.opens().partition(|open| is_kept(open));
        let ids = |opens: Vec<&Open>| opens.iter().map(|open| open.id).collect::<Vec<_>>();
        let (kept, gone) = (ids(kept), ids(gone));
        for open in gone {
            close::close(self, fx, open, None);
        }
        // Their time begins anew: no client could come back while there was no cluster.
        for open in &kept {
            self.edit_open(*open, |open| {
                open.away.iter_mut().for_each(|away| away.since = fx.now)
            });
        }
        kept.len()
    }

    /// The old cluster may go on beside a copy with another name: it keeps its addresses.
    fn free_addresses(&mut self, is_copy: bool) {
        self.public_addresses
            .retain(|_, record| !is_copy && !record.is_removed);
        for record in self.public_addresses.values_mut() {
            (record.holder, record.next, record.pinned) = (None, None, None);
            record.findings.clear();
        }
    }

    /// A restore takes the volumes from the old cluster. A copy with another name leaves them to
    /// that cluster, and so does the restore of such a copy.
    fn inherit_volumes(&mut self, is_copy: bool) {
        self.share_servers.clear();
        for share in self.shares.keys().copied().collect::<Vec<_>>() {
            let was_copy = self.share_volume(share).ownership == VolumeOwnership::NotAdopted;
            let mut volume = ShareVolume::new(share);
            volume.ownership = if is_copy || was_copy {
                VolumeOwnership::NotAdopted
            } else {
                VolumeOwnership::TakingOver
            };
            self.share_volumes.insert(share, volume);
        }
    }

    /// Backups under way have ended with the old cluster. A copy with another name must not remove
    /// the snapshots of a cluster that goes on.
    fn end_backups(&mut self, fx: &mut Effects, is_copy: bool) {
        let ended = self
            .shadow_sets()
            .filter(|set| is_copy || set.expires.is_some());
        for set in ended.map(|set| set.id).collect::<Vec<_>>() {
            crate::command::shadow::remove_copies(self, fx, set, |_| true);
        }
        self.snapshots.retain(|_, _| !is_copy);
    }

    fn forget_deletes(&mut self) {
        let opens: Vec<OpenId> = self
            .opens()
            .filter(|open| open.delete_on_close)
            .map(|open| open.id)
            .collect();
        for open in opens {
            self.edit_open(open, |open| open.delete_on_close = false);
        }
        let files: Vec<_> = self
            .files()
            .filter(|file| !file.marked.is_empty())
            .map(|file| file.key)
            .collect();
        for file in files {
            self.edit_marks(file, |marks| *marks = SmallList::default());
        }
        self.pending_deletes.clear();
    }
}
/// Moves the counters beyond what the old cluster may have given out after the backup. None: one is
/// at its end.
fn move_ahead(cluster: &mut Cluster) -> Option<()> {
    let ahead = |counter: u64, by: u64| counter.checked_add(by).filter(|next| *next < 1 << 31);
    cluster.next_incarnation = ahead(cluster.next_incarnation, INCARNATIONS_AHEAD)?;
    cluster.next_share = ahead(cluster.next_share, SHARES_AHEAD)?;
    cluster.next_rid = cluster.next_rid.checked_add(RIDS_AHEAD)?;
    // The first node's joining lifts it above every id of an earlier incarnation.
    assert!(
        cluster.next_open <= cluster.next_incarnation << 32,
        "the ids of opens follow the incarnations"
    );
    Some(())
}
