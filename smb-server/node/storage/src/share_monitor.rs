//! Monitor of the file systems under this node's shares. Reports their health to the cluster, moves
//! clients away from shares that the node cannot serve, and triggers hooks.
//!
//! A share is checked at start, after changes of the mount table that concern it, on request, and
//! periodically. A file system that hangs keeps the thread that asks it, and delays no other share.
//! A share hangs when a write to this node's own file there does: other files may be waiting for a
//! dead machine.

mod check;
mod isolation;
mod moving;
mod owner;
mod places;
mod schedule;
mod triggers;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use holdfast_base::hooks::{HookEvent, Hooks, KnownNodes};
use holdfast_ceph::Ceph;
use holdfast_network::registrations::Registrations;
use parking_lot::Mutex;
use persistence::{Scope, Store, WatchError};
use persistence_model::{Command, Event, Node, Outcome, Share, ShareId, ShareTrouble};
use smb_server::{Server, connection_loss, events};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::{
    check::{Check, CheckState, Running, calls_hang},
    moving::Ailing,
    places::Places,
    schedule::{Due, Schedule},
    triggers::shares_to_check,
};
use super::{admission, device::Devices};

pub use self::isolation::{ProbeStorage, answer_probe};
pub(super) use self::schedule::check_interval;

/// Shares that are opened at one time before a client asks for them.
const OPENING_MAX: usize = 4;
/// Time between two writes that find out whether a CephFS data pool is full.
const SPACE_TEST_INTERVAL: Duration = Duration::from_secs(15);
/// Timeout for recording a share's health in the cluster.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Monitors the shares of one node.
pub struct ShareMonitor {
    store: Store,
    registrations: Arc<Registrations>,
    hooks: Arc<Hooks>,
    ceph: Arc<Ceph>,
    devices: Arc<Devices>,
    /// Limits the shares that are opened at one time before a client asks for them.
    opening: Arc<Semaphore>,
    /// Shares that hang or became read-only.
    ailing: Mutex<BTreeMap<ShareId, Ailing>>,
    /// When shares were last tested for a full data pool.
    space_tested: Mutex<BTreeMap<ShareId, Instant>>,
    /// Volumes with an OSD that only this node cannot reach.
    unreachable_volumes: Mutex<BTreeSet<u64>>,
}

/// What has come of something that was due.
enum Progress {
    /// A file system has answered.
    Answered(Box<Share>, Check),
    /// A check waits for a single file, and the storage answers.
    Waits(Box<Share>, Running),
    /// A check has had its consequences.
    Done(ShareId),
    /// This node only votes, and has reported that it does not serve the share.
    Declined(ShareId),
    /// This node does not own the share's failover storage.
    Skipped(ShareId),
    /// A share was found to hang without a check of its own.
    Reported,
}

impl ShareMonitor {
    /// Creates the monitor; [`Self::run`] starts it.
    #[must_use]
    pub fn new(
        store: Store,
        registrations: Arc<Registrations>,
        hooks: Arc<Hooks>,
        ceph: Arc<Ceph>,
        devices: Arc<Devices>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store,
            registrations,
            hooks,
            ceph,
            devices,
            opening: Arc::new(Semaphore::new(OPENING_MAX)),
            ailing: Mutex::default(),
            space_tested: Mutex::default(),
            unreachable_volumes: Mutex::default(),
        })
    }

    /// The node's use of Ceph.
    pub fn ceph(&self) -> Arc<Ceph> {
        Arc::clone(&self.ceph)
    }

    /// Runs for one incarnation of the node.
    pub async fn run(self: Arc<Self>, server: Arc<Server>, ended: CancellationToken) {
        tokio::select! {
            () = self.check_shares(Arc::clone(&server), ended) => {}
            () = self.watch_isolation(&server) => {}
        }
    }

    async fn check_shares(&self, server: Arc<Server>, ended: CancellationToken) {
        let own = self.store.node();
        let (mut nodes, position) =
            (self.store).with_state_at(|it, at| (KnownNodes::new(own, it), at));
        let mut events = self.store.watch(position, Scope::News);
        let mut hung = server.config.share_ios.hung();
        let mut hung_before = BTreeSet::new();
        let (mut schedule, mut places) = (Schedule::default(), Places::watch());
        let mut steps = FuturesUnordered::new();
        self.read_shares(&mut schedule, &mut places);
        // Whose check something has made necessary.
        let mut concerned: Vec<ShareId> = Vec::new();
        loop {
            let now = Instant::now();
            for share in concerned.drain(..) {
                schedule.ask(share, now);
            }
            while let Some(due) = schedule.next(now, |share| places.mount_of(share)) {
                steps.push(self.begin(&server, due));
            }
            tokio::select! {
                () = ended.cancelled() => return,
                () = sleep_until(schedule.wakes_at(now)) => {}
                Some(step) = steps.next() => match step {
                    Progress::Answered(share, check) => {
                        schedule.answered(share.id, Instant::now());
                        places.seen(share.id, check.path.clone());
                        steps.push(self.finish(&server, *share, check));
                    }
                    Progress::Waits(share, running) => {
                        schedule.answered(share.id, Instant::now());
                        steps.push(self.wait_for(&server, *share, running).boxed());
                    }
                    Progress::Done(share) => schedule.done(share, Instant::now()),
                    Progress::Declined(share) => schedule.declined(share, Instant::now()),
                    Progress::Skipped(share) => schedule.skipped(share, Instant::now()),
                    Progress::Reported => {}
                },
                () = places.changed() => concerned = places.concerned(),
                share = server.share_health.share_to_check() => concerned.push(share),
                () = server.share_health.check_requested() => concerned = places.shares(),
                Ok(()) = hung.changed() => {
                    let now: BTreeSet<ShareId> = hung.borrow_and_update().keys().copied().collect();
                    concerned.extend(now.symmetric_difference(&hung_before));
                    hung_before = now;
                }
                event = events.next() => match event.as_ref().map(|placed| &*placed.event) {
                    Ok(event) => {
                        self.trigger(nodes.follow(event));
                        self.follow_owner(&server, event);
                        if let Event::PublicAddress { .. } = event {
                            self.trigger(self.store.with_state(|s| nodes.compare_addresses(s)));
                        }
                        if let Event::ShareChanged { .. } = event {
                            self.read_shares(&mut schedule, &mut places);
                        }
                        concerned.extend(self.store.with_state(|it| shares_to_check(it, event, own)));
                    }
                    Err(WatchError::Gap { .. }) => {
                        let (missed, position) = self.store.with_state_at(|it, at| (nodes.compare(it), at));
                        self.trigger(missed);
                        events = self.store.watch(position, Scope::News);
                        concerned.extend(self.read_shares(&mut schedule, &mut places));
                    }
                    Err(WatchError::Stopped) => return,
                },
            }
        }
    }

    /// Takes over which shares there are; new ones are due.
    fn read_shares(&self, schedule: &mut Schedule, places: &mut Places) -> BTreeSet<ShareId> {
        let shares = self
            .store
            .with_state(|state| places.set_shares(state.shares()));
        places::set_roots(&self.store);
        schedule.set_shares(&shares, Instant::now());
        shares
    }

    fn trigger(&self, events: impl IntoIterator<Item = HookEvent>) {
        for event in events {
            self.hooks.trigger(event);
        }
    }

    /// Does what is due.
    fn begin<'a>(&'a self, server: &'a Arc<Server>, due: Due) -> BoxFuture<'a, Progress> {
        let (Due::Look(id) | Due::HangsWithOthers(id)) = due;
        let Some(share) = self.store.with_state(|state| state.share(id).cloned()) else {
            return ready(Progress::Done(id)).boxed();
        };
        let own = self.store.node();
        if self
            .store
            .with_state(|state| state.node(own).is_some_and(Node::is_voter_only))
        {
            let decline = async move {
                let trouble = Some(ShareTrouble::NoDirectory);
                server.share_health.record_check(id, trouble);
                self.report(server, &share, trouble).await;
                Progress::Declined(id)
            };
            return decline.boxed();
        }
        if due == Due::HangsWithOthers(id) {
            let tell = async move {
                self.apply(server, &share, &Check::hung()).await;
                Progress::Reported
            };
            return tell.boxed();
        }
        if !self.devices.admits(&share.settings.path) {
            return self.stand_by(server, share).boxed();
        }
        let hangs_somewhere = self.store.with_state(|state| {
            state
                .nodes()
                .any(|node| node.is_live() && node.troubles.get(&id) == Some(&ShareTrouble::Hung))
        });
        // What is only read may come from a cache.
        let probes = server.share_health.take_probe_request(id)
            || hangs_somewhere
            || calls_hang(server, id)
            || self.is_space_test_due(server, id);
        match Running::start(server, &share, probes) {
            Ok(running) => self.wait_for(server, share, running).boxed(),
            Err(error) => {
                tracing::warn!(share = share.name, %error, "share not checked: no thread could be started");
                ready(Progress::Done(id)).boxed()
            }
        }
    }

    /// Only a write shows that the data pool of a CephFS has reached its quota, or that its MDS is
    /// read-only. One share of each mount is tested, and every share that is known to take no writes.
    fn is_space_test_due(&self, server: &Server, share: ShareId) -> bool {
        let own = self.store.node();
        let (is_first_of_mount, has_ceph) = self.store.with_state(|state| {
            let sessions = state
                .last_node_storage(own)
                .map(|storage| &storage.ceph[..]);
            let sessions = sessions.unwrap_or_default();
            (
                sessions.iter().any(|s| s.share == share),
                !sessions.is_empty(),
            )
        });
        if has_ceph
            && server
                .share_health
                .trouble(share)
                .is_some_and(ShareTrouble::is_served)
        {
            return true;
        }
        let mut tested = self.space_tested.lock();
        tested.retain(|_, at| at.elapsed() < SPACE_TEST_INTERVAL);
        let is_due = is_first_of_mount && !tested.contains_key(&share);
        if is_due {
            tested.insert(share, Instant::now());
        }
        is_due
    }

    /// Waits for the file system. While it does not answer, the share hangs.
    async fn wait_for(&self, server: &Arc<Server>, share: Share, mut running: Running) -> Progress {
        loop {
            match running.next(server, &share).await {
                CheckState::Done(check) => return Progress::Answered(Box::new(share), check),
                CheckState::Lost => return Progress::Done(share.id),
                CheckState::Hung => self.apply(server, &share, &Check::hung()).await,
                CheckState::Waits => {
                    let before = server.share_health.trouble(share.id);
                    self.apply(server, &share, &Check::waiting(before)).await;
                    return Progress::Waits(Box::new(share), running);
                }
            }
        }
    }

    /// Opens a continuously available share on shared storage before a client asks for it. That
    /// writes to its root, which would wait for a dead machine just when its clients come.
    fn open_early(&self, server: &Arc<Server>, share: &Share) {
        if !share.settings.ca
            || server.share_in_use(share.id).is_some()
            || server.share_io(share).oldest().is_some()
        {
            return;
        }
        let (server, name) = (Arc::clone(server), share.name.clone());
        let opening = Arc::clone(&self.opening);
        tokio::spawn(async move {
            let _turn = opening.acquire().await;
            // A failure is logged, and the next check tries again.
            drop(server.share(&name).await);
        });
    }

    fn finish<'a>(
        &'a self,
        server: &'a Arc<Server>,
        share: Share,
        mut check: Check,
    ) -> BoxFuture<'a, Progress> {
        let finish = async move {
            check.trouble = admission::judge(&share, check.volume.as_deref(), check.trouble).await;
            self.apply(server, &share, &check).await;
            admission::record(share.id).await;
            Progress::Done(share.id)
        };
        finish.boxed()
    }

    /// Acts on the result of a check.
    async fn apply(&self, server: &Arc<Server>, share: &Share, check: &Check) {
        let volume = share.settings.volume.id;
        let is_cut_off = self.unreachable_volumes.lock().contains(&volume);
        let now = is_cut_off.then_some(ShareTrouble::Hung).or(check.trouble);
        let (before, now) = self.devices.record_check(server, share, now);
        if now == Some(ShareTrouble::NotOwner) {
            return self.leave_to_owner(server, share).await;
        }
        let was_served = before.is_none_or(ShareTrouble::is_served);
        let is_served = now.is_none_or(ShareTrouble::is_served);
        // What hangs may go on.
        let is_gone = |trouble: Option<ShareTrouble>| {
            trouble.is_some_and(|trouble| !trouble.is_served() && trouble != ShareTrouble::Hung)
        };
        let has_other_rules = is_served && admission::acl_store::take_reopening(share.id);
        let is_remounted = (has_other_rules && !is_gone(before))
            || check.has_lost_descriptors
            || (check.root).is_some_and(|root| !server.is_root_of(share.id, root));
        // A tree connect may have opened it just when the node began to stand by.
        let is_kept = now == Some(ShareTrouble::Standby) && server.share_in_use(share.id).is_some();
        if (!is_gone(before) && is_gone(now)) || (is_served && is_remounted) || is_kept {
            let clients = connection_loss::drop_share(server, share.id);
            let (name, path, count) = (&share.name, &share.settings.path, clients.len());
            match now {
                Some(trouble) if !is_served => {
                    server.share_health.note_dropped(share.id, &clients);
                    let trouble = admission::acl_store::refusal_of(share.id)
                        .map_or_else(|| trouble.to_string(), |refusal| refusal.to_string());
                    tracing::error!(
                        share = name,
                        path,
                        clients = count,
                        "share not served at this node: {trouble}"
                    );
                }
                _ => tracing::warn!(
                    share = name,
                    path,
                    clients = count,
                    "share reopened: its file system was remounted, has reconnected or has new options, or its ACLs have moved"
                ),
            }
            self.move_clients(share, clients);
        }
        if before.filter(|it| *it != ShareTrouble::NotOwner) != now {
            self.trigger_share_hook(share, before, now);
        }
        if !was_served && is_served {
            tracing::info!(
                share = share.name,
                path = share.settings.path,
                "share served again at this node"
            );
            events::start_due_deletions(server);
        }
        if is_served && check.is_shared {
            self.open_early(server, share);
        }
        self.report(server, share, now).await;
        self.leave_to_others(server, share, now).await;
    }

    fn trigger_share_hook(
        &self,
        share: &Share,
        before: Option<ShareTrouble>,
        now: Option<ShareTrouble>,
    ) {
        let is_unmounted = |trouble: ShareTrouble| {
            matches!(
                trouble,
                ShareTrouble::NoDirectory | ShareTrouble::NoMarker | ShareTrouble::OtherVolume
            )
        };
        if let Some(trouble) = now.filter(|trouble| trouble.is_served()) {
            tracing::warn!(
                share = share.name,
                path = share.settings.path,
                "share degraded at this node: {trouble}"
            );
        }
        let share = Box::new(share.clone());
        self.hooks.trigger(match (before, now) {
            (_, Some(trouble)) if is_unmounted(trouble) => HookEvent::Unmount(share, trouble),
            (_, Some(trouble)) => HookEvent::Unhealthy(share, trouble),
            (Some(trouble), None) if is_unmounted(trouble) => HookEvent::Mount(share),
            (_, None) => HookEvent::Healthy(share),
        });
    }

    /// Records the trouble in the cluster unless it is recorded. The next check retries on failure.
    async fn report(&self, server: &Server, share: &Share, trouble: Option<ShareTrouble>) {
        let (node, Some(by)) = (self.store.node(), self.store.incarnation()) else {
            return;
        };
        let recorded = self.store.with_state(|state| {
            state
                .node(node)
                .and_then(|node| node.troubles.get(&share.id).copied())
        });
        if !server.share_health.take_handover(share.id) && recorded == trouble {
            return;
        }
        let command = Command::ShareReport {
            node,
            by,
            share: share.id,
            trouble,
        };
        match tokio::time::timeout(REPORT_TIMEOUT, self.store.propose(command)).await {
            Ok(Ok(Outcome::Done)) => {}
            Ok(Ok(outcome)) => {
                tracing::debug!(share = share.name, ?outcome, "share health not recorded")
            }
            Ok(Err(error)) => {
                tracing::debug!(share = share.name, %error, "share health not recorded; retrying")
            }
            Err(_) => tracing::debug!(
                share = share.name,
                "share health not recorded in time; retrying"
            ),
        }
    }
}

async fn sleep_until(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant.into()).await,
        None => std::future::pending().await,
    }
}
