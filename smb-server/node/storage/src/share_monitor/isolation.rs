//! Finds out whether this node alone has lost a share's storage, and leaves a CephFS mount then.
//!
//! The only evidence that the storage works elsewhere is a write that another node has just made
//! while it held its lease. The records are none: a dead node reports no trouble.

mod hang;
mod objects;
mod standstill;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use holdfast_base::{
    may_hang,
    peers::{self, PeerCall},
};
use holdfast_ceph::Ceph;
use persistence::Store;
use persistence_model::{NodeId, NodeState, Share, ShareId, ShareTrouble};
use serde::{Deserialize, Serialize};
use smb_backend::StorageProbe;
use smb_server::{Server, connection_loss};
use tokio::{
    sync::oneshot::Receiver,
    time::{sleep, timeout},
};

use self::hang::Hang;
use super::{
    ShareMonitor,
    check::{Check, probe_of},
};

/// Pause between two looks at the calls in progress; the longer one without the ceph fence.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// A call of this age starts a probe.
const SLOW_CALL: Duration = Duration::from_millis(1500);
/// How long that probe may take before the other nodes are asked.
const OWN_PROBE_MAX: Duration = Duration::from_secs(1);
/// How long their probes may take.
const OTHER_PROBE_MAX: Duration = Duration::from_secs(2);
/// After another node's evidence, this node gets this time to reach Ceph too: an outage of Ceph does
/// not end for all its clients at the same moment.
const CONTACT_MAX: Duration = Duration::from_millis(2500);
/// The node asks the monitors itself when the mount has not reached them in this time.
const MOUNT_CONTACT_MAX: Duration = Duration::from_millis(500);
/// Pause after an eviction that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(45);

/// What a mount is judged by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    OwnFile,
    Objects,
}

impl ShareMonitor {
    /// Watches the CephFS mounts of one incarnation.
    pub(super) async fn watch_isolation(&self, server: &Arc<Server>) {
        let (mut volumes, mut judged) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let evicts = self.ceph.evicts();
            let suspects = if evicts {
                self.suspects(server)
            } else {
                Vec::new()
            };
            for share in suspects {
                let volume = share.settings.volume.id;
                if self.ceph.own_sessions_under(&share).is_empty() {
                    continue;
                }
                let [probe, objects] =
                    [Evidence::OwnFile, Evidence::Objects].map(|by| (volume, by));
                if volumes.insert(probe) {
                    judged.push(
                        self.judge(server, share.clone())
                            .map(move |()| probe)
                            .boxed(),
                    );
                }
                if volumes.insert(objects) {
                    judged.push(
                        self.judge_objects(server, share)
                            .map(move |()| objects)
                            .boxed(),
                    );
                }
            }
            let mut pause = std::pin::pin!(sleep(if evicts { PAUSE } else { IDLE_PAUSE }));
            loop {
                tokio::select! {
                    () = &mut pause => break,
                    Some(volume) = judged.next() => drop(volumes.remove(&volume)),
                }
            }
        }
    }

    /// The shares that have a slow call, or that a check has found to hang.
    fn suspects(&self, server: &Server) -> Vec<Share> {
        let slow = server.config.share_ios.with_call_older_than(SLOW_CALL);
        self.store.with_state(|state| {
            let troubles = state
                .node(self.store.node())
                .into_iter()
                .flat_map(|own| &own.troubles);
            let hung = troubles.filter(|(_, trouble)| **trouble == ShareTrouble::Hung);
            let ids = slow.iter().chain(hung.map(|(id, _)| id));
            ids.filter_map(|id| state.share(*id).cloned()).collect()
        })
    }

    /// Returns when a write to this node's own file in the share has returned.
    async fn judge(&self, server: &Arc<Server>, share: Share) {
        let (clients, began) = (self.ceph.own_sessions_under(&share), Instant::now());
        let probe = may_hang::start(probe_of(server, &share));
        let mut probe = std::pin::pin!(probe.map(drop));
        let isolated = async {
            let (mut statfs, mut hang) = (None, Hang::new(began));
            let mut daemon = standstill::Daemon::watch(&self.store, &clients);
            loop {
                sleep(OWN_PROBE_MAX).await;
                let stands_still = daemon.stands_still();
                let Some(other) = self.serves_elsewhere(&share, true).await else {
                    hang.explain(Instant::now());
                    continue;
                };
                if (stands_still && !hang.is_recovering(Instant::now()))
                    || self.is_alone(&share, &mut statfs, &mut hang).await
                {
                    return other;
                }
            }
        };
        let other = tokio::select! {
            biased;
            () = &mut probe => return sleep(OWN_PROBE_MAX).await,
            other = isolated => other,
        };
        if self.give_up(server, &share, other, clients).await {
            // It returns when the mount has learned of its eviction, or is replaced.
            probe.await;
        } else {
            // The next probe would hang too, and keep another thread.
            drop(timeout(RETRY_PAUSE, probe).await);
        }
    }

    /// Has another node evict these sessions, and moves the clients. Tells whether that worked.
    async fn give_up(
        &self,
        server: &Arc<Server>,
        share: &Share,
        other: NodeId,
        clients: Vec<u64>,
    ) -> bool {
        if clients.is_empty() {
            return false;
        }
        smb_server::failed_writers::announce_eviction(server, share.settings.volume.id).await;
        if let Err(error) = self.ceph.evict_own(other, clients).await {
            tracing::error!(
                share = share.name,
                error = error.to_string(),
                "this node's CephFS session was not evicted: handles with a write in progress stay blocked until the storage answers"
            );
            return false;
        }
        self.leave_volume(server, share.settings.volume.id).await;
        true
    }

    /// Tells whether the writes that hang do so through a fault of this node.
    async fn is_alone(
        &self,
        share: &Share,
        statfs: &mut Option<Receiver<()>>,
        hang: &mut Hang,
    ) -> bool {
        if !self.reaches_monitors(share, statfs).await {
            return true;
        }
        // It may still have lost an OSD or the MDS.
        if hang.may_be_reported(Instant::now()) && !self.ceph.ceph_reports_no_stall().await {
            hang.explain(Instant::now());
        }
        hang.is_own_fault(Instant::now())
    }

    /// `statfs`: a question to the monitors through the mount that has not returned yet.
    async fn reaches_monitors(&self, share: &Share, statfs: &mut Option<Receiver<()>>) -> bool {
        let path = share.settings.path.clone();
        let ask = move || _ = rustix::fs::statfs(Path::new(&path));
        let asked = statfs.get_or_insert_with(|| may_hang::start(ask));
        // All threads of `ceph-fuse` may wait for an OSD, and the mount's own monitor may be the one
        // that has died. A new connection takes long on a busy machine.
        let by_own_connections = async {
            sleep(MOUNT_CONTACT_MAX).await;
            tokio::select! {
                true = self.ceph.monitors_answer() => {}
                true = Ceph::reaches_a_monitor() => {}
                else => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = asked => *statfs = None,
            () = by_own_connections => {}
            () = sleep(CONTACT_MAX) => return false,
        }
        true
    }

    /// No write of this node can arrive any more, so other nodes may take its handles over.
    async fn leave_volume(&self, server: &Arc<Server>, volume: u64) {
        let shares: Vec<Share> = self.store.with_state(|state| {
            let on_volume = state.shares().filter(|s| s.settings.volume.id == volume);
            on_volume.cloned().collect()
        });
        self.store.abandon_io(volume);
        let leave = |share| async move {
            self.apply(server, share, &Check::hung()).await;
            let clients = connection_loss::drop_share(server, share.id);
            self.send_away(share, ShareTrouble::Hung, clients);
        };
        futures::future::join_all(shares.iter().map(leave)).await;
    }

    /// Another node that has just written to the share, if there is one.
    pub(super) async fn serves_elsewhere(&self, share: &Share, must_evict: bool) -> Option<NodeId> {
        let (own, share) = (self.store.node(), share.id);
        let others: Vec<NodeId> = self.store.with_state(|state| {
            let up = state.nodes().filter(|node| node.state == NodeState::Up);
            let others = up.filter(|node| node.id != own && !node.is_voter_only());
            others.map(|node| node.id).collect()
        });
        let request = &ProbeStorage { share, must_evict };
        let ask = |other| async move {
            let answer = peers::ask(&self.store, other, request, 2 * OTHER_PROBE_MAX).await;
            (answer == Ok(true)).then_some(other)
        };
        let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    }
}

/// Answers another node's [`ProbeStorage`].
pub async fn answer_probe(
    server: Option<Arc<Server>>,
    store: &Store,
    ceph: &Ceph,
    ProbeStorage { share, must_evict }: ProbeStorage,
) -> bool {
    let (Some(server), Some(share)) = (server, store.with_state(|s| s.share(share).cloned()))
    else {
        return false;
    };
    // A share that is known to hang gets no further thread.
    let trouble = server.share_health.trouble(share.id);
    if trouble.is_some_and(|trouble| trouble != ShareTrouble::Full) {
        return false;
    }
    let works = async {
        let probed = may_hang::start(probe_of(&server, &share)).await;
        let is_unwritable = share.settings.read_only && probed == Ok(StorageProbe::Unknown);
        (probed == Ok(StorageProbe::Answers) || is_unwritable)
            && (!must_evict || ceph.monitors_answer().await)
    };
    timeout(OTHER_PROBE_MAX, works).await == Ok(true) && store.lease_valid()
}

/// Has a node write to a share's storage now.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProbeStorage {
    share: ShareId,
    /// Ceph's monitors must answer too.
    must_evict: bool,
}

impl PeerCall for ProbeStorage {
    const NAME: &str = "probe_storage";
    type Reply = bool;
}
