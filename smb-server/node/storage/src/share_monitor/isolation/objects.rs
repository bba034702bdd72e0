//! Judges a mount by the requests that hang in it. The fault is local if another node reaches the
//! object of such a request again and again, while one probe of this node stays unanswered.
//!
//! The other node's success alone proves nothing: the request may wait for the MDS, or for another
//! object.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use holdfast_base::{may_hang, peers};
use holdfast_ceph::objects::{ANSWER_MAX, CephObject, ProbeObjects};
use persistence_model::{NodeId, Share, State};
use smb_backend::CephLayout;
use smb_server::{Server, journal, state::StalledCall};
use smb_types::AccessMask;
use tokio::time::sleep;

use super::{SLOW_CALL, ShareMonitor};

/// How long this node's probe must stay unanswered after the other node's first success.
const SILENCE_MIN: Duration = Duration::from_secs(4);
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Pause between two judgements.
const PAUSE: Duration = Duration::from_secs(2);
/// The oldest requests that are probed.
const CALLS_MAX: usize = 64;
/// With ten OSD hosts, such a sample misses one of them once in 800 times.
const SAMPLE_OBJECTS: u64 = 64;
/// The offsets of a sample lie in different objects with any usual layout.
const SAMPLE_STEP_BYTES: u64 = 1 << 32;

impl ShareMonitor {
    /// Returns when no local fault was found, or when it has ended.
    pub(super) async fn judge_objects(&self, server: &Arc<Server>, share: Share) {
        let (volume, clients) = (
            share.settings.volume.id,
            self.ceph.own_sessions_under(&share),
        );
        let (calls, asked) = (
            self.stalled_calls(server, volume, SLOW_CALL),
            Arc::clone(server),
        );
        let find =
            move || &objects_of(&asked, &calls) | &sample_for_journals(&asked, volume, &calls);
        let objects = may_hang::start(find).await.unwrap_or_default();
        if let Some((other, lost)) = self.lost_objects(&share, objects).await
            && !self.stalled_calls(server, volume, SILENCE_MIN).is_empty()
            && self.serves_elsewhere(&share, true).await.is_some()
        {
            tracing::error!(
                share = share.name,
                object = lost.first().map(|it| format!("{}/{}", it.pool, it.name)),
                "this node cannot reach an OSD that node {other} reaches: check its storage network and MTU; `ceph osd map POOL OBJECT` names the OSD"
            );
            if self.give_up(server, &share, other, clients).await {
                // A new mount would pass the checks of the share, and its clients would hang again.
                let _excluded = Excluded::new(self, volume);
                while self.lost_objects(&share, lost.clone()).await.is_some() {
                    sleep(PAUSE).await;
                }
            }
        }
        sleep(PAUSE).await;
    }

    fn stalled_calls(&self, server: &Server, volume: u64, age: Duration) -> Vec<StalledCall> {
        let mut calls = server.config.share_ios.stalled_calls(age);
        let volume_of = |state: &State, share| Some(state.share(share)?.settings.volume.id);
        // The calls of a merge belong to no handle.
        let has_journal = !journal::held_on(server, volume).is_empty();
        calls.retain(|call| call.open.is_some() || has_journal);
        self.store
            .with_state(|state| calls.retain(|call| volume_of(state, call.share) == Some(volume)));
        calls.truncate(CALLS_MAX);
        calls
    }

    /// Another node that serves the share, with the objects that only that node reaches.
    async fn lost_objects(
        &self,
        share: &Share,
        objects: BTreeSet<CephObject>,
    ) -> Option<(NodeId, BTreeSet<CephObject>)> {
        objects.first()?;
        let mut own = self.ceph.probe_objects(share.id, objects).await.ok()?;
        own.wait(ROUND_PAUSE).await.ok()?;
        let mut others = peers::live_others(&self.store);
        self.store.with_state(|state| {
            others.retain(|id| state.node(*id).is_some_and(|it| it.serves(share.id)))
        });
        let mut first_success = None;
        loop {
            own.silent.first()?;
            let call = ProbeObjects {
                share: share.id,
                objects: own.silent.clone(),
            };
            let replies = peers::ask_all(&self.store, others, &call, 2 * ANSWER_MAX).await;
            let (other, reached) = replies
                .answered
                .into_iter()
                .max_by_key(|(_, reached)| reached.len())?;
            let since = *first_success.get_or_insert_with(Instant::now);
            own.silent.retain(|object| reached.contains(object));
            own.wait(ROUND_PAUSE).await.ok()?;
            if !own.silent.is_empty() && since.elapsed() >= SILENCE_MIN {
                return Some((other, own.silent));
            }
            others = vec![other];
        }
    }
}

/// The shares of a volume count as hung until this is dropped.
struct Excluded<'a>(&'a ShareMonitor, u64);

impl<'a> Excluded<'a> {
    fn new(monitor: &'a ShareMonitor, volume: u64) -> Self {
        monitor.unreachable_volumes.lock().insert(volume);
        Self(monitor, volume)
    }
}

impl Drop for Excluded<'_> {
    fn drop(&mut self) {
        self.0.unreachable_volumes.lock().remove(&self.1);
    }
}

/// A request without an offset, such as a FLUSH, counts for the handle's last transfer. Blocks.
fn objects_of(server: &Server, calls: &[StalledCall]) -> BTreeSet<CephObject> {
    let mut layouts = BTreeMap::new();
    let object = |call: &StalledCall| {
        let open = server.open(call.open?)?;
        let file = open
            .file_with(AccessMask::READ_DATA | AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
            .ok()?;
        // The eviction of the share's own mount would not stop a write to a mount inside it.
        let layout = || {
            file.inner_mount()
                .is_none()
                .then(|| CephLayout::of_file(&**file))?
        };
        let layout = layouts.entry(open.file).or_insert_with(layout).as_ref()?;
        let offset = call
            .offset
            .unwrap_or_else(|| open.position.load(Ordering::Relaxed).saturating_sub(1));
        Some(CephObject::at(layout, offset))
    };
    calls.iter().filter_map(object).collect()
}

/// With a journal, a call may wait for any object of the journal or of its file. So this names
/// objects all over their pool, others each time. They need not exist. Blocks.
fn sample_for_journals(
    server: &Server,
    volume: u64,
    calls: &[StalledCall],
) -> BTreeSet<CephObject> {
    let journals = journal::held_on(server, volume);
    let sample = || {
        let first = calls.first()?.age.as_secs() * SAMPLE_OBJECTS;
        let layout = journals.iter().find_map(|it| it.ceph_layout())?;
        let offsets = (first..first + SAMPLE_OBJECTS).map(|n| n.wrapping_mul(SAMPLE_STEP_BYTES));
        Some(offsets.map(|at| CephObject::at(&layout, at)).collect())
    };
    sample().unwrap_or_default()
}
