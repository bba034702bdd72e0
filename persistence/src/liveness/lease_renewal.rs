//! This node's incarnations: joins, renews its lease, and begins anew when it was declared dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{Command, Incarnation, NodeAddresses, NodeId, Outcome, Rejection, State};
use raftstore::{Passed, Point};
use tokio::sync::watch;

use crate::barrier::propose::Proposer;
use crate::liveness::evidence::Evidence;
use crate::liveness::exclusive::{Exclusive, ExclusiveThings};
use crate::liveness::fence::Watchdog;
use crate::liveness::lease_grantor::LeaseGrantor;
use crate::liveness::node_end::{NodeEnd, first_part};
use crate::liveness::node_lease::NodeLease;
use crate::liveness::own_end::OwnEnd;
use crate::peer::rpc::{Answer, Call};
use crate::replica::log_entry::Entry;

/// Pause before a renewal that got no answer is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Pause before joining is tried again.
const JOIN_PAUSE: Duration = Duration::from_millis(50);
/// Longest wait for one try to join.
const JOIN_MAX: Duration = Duration::from_secs(10);
/// Longest wait for one try to catch up; after it the node that has authority is told how far this
/// one is.
const CATCH_UP_MAX: Duration = Duration::from_millis(1000);
/// Longest wait until the end of an incarnation that applies nothing is in the log.
const END_MAX: Duration = Duration::from_millis(1000);
/// Longest pause before joining is tried again while another node has an address of this one.
const TAKEN_PAUSE: Duration = Duration::from_secs(2);
/// A node that no member has reached for so long after its start says so.
const UNKNOWN_LONG: Duration = Duration::from_secs(10);

/// Registers this node's incarnations and keeps the lease of each.
pub(crate) struct LeaseRenewal {
    proposer: Arc<Proposer>,
    grantor: Arc<LeaseGrantor>,
    node_end: Arc<NodeEnd>,
    lease: Arc<NodeLease>,
    pub(crate) own_end: OwnEnd,
    watchdog: Option<Watchdog>,
    /// What another node gets when an incarnation of this one ends.
    exclusive: ExclusiveThings,
    /// Where clients reach this node; set when it shall serve.
    addresses: watch::Sender<Option<NodeAddresses>>,
    /// Why this node applies nothing, as the others see it.
    stalled: Mutex<Option<String>>,
    /// Nothing of an earlier incarnation can touch a file any more: the machine need not be reset.
    is_idle: AtomicBool,
    /// An incarnation that a join has registered, and that this process has not begun.
    unused: Mutex<Option<Incarnation>>,
    /// Why this node does not serve yet, for people.
    hindrance: Mutex<Option<String>>,
}

impl LeaseRenewal {
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        grantor: Arc<LeaseGrantor>,
        node_end: Arc<NodeEnd>,
        lease: Arc<NodeLease>,
        boot_id: String,
        watchdog: Option<Watchdog>,
    ) -> Self {
        Self {
            own_end: OwnEnd::new(proposer.node.clone(), grantor.clone(), boot_id),
            proposer,
            grantor,
            node_end,
            lease,
            watchdog,
            exclusive: ExclusiveThings::default(),
            addresses: watch::Sender::new(None),
            stalled: Mutex::default(),
            is_idle: AtomicBool::new(false),
            unused: Mutex::default(),
            hindrance: Mutex::default(),
        }
    }

    /// Takes note of something that this node alone has.
    pub(crate) fn begin_exclusive(&self) -> Exclusive {
        self.exclusive.begin()
    }

    /// Returns when nothing is left that another node would get by the end of an incarnation.
    async fn exclusive_ended(&self) {
        let config = &self.proposer.node.config;
        self.exclusive.ended(config.lease + config.margin).await;
    }

    /// Why this node does not serve yet, if an operator has to do something about it.
    pub(crate) fn hindrance(&self) -> Option<String> {
        let too_old = self.proposer.node.with_state(State::check_level).err();
        (too_old.map(|error| error.to_string())).or_else(|| self.hindrance.lock().clone())
    }

    /// Tells the log when it is news: it is found again and again.
    fn hindered(&self, because: String) {
        let mut known = self.hindrance.lock();
        if known.as_ref() != Some(&because) {
            tracing::warn!(
                node = self.proposer.node.id.0,
                because,
                "node not in service yet"
            );
            *known = Some(because);
        }
    }

    /// Why this node applies nothing of what the others decide, if that is so.
    pub(crate) fn stalled(&self) -> Option<String> {
        self.stalled.lock().clone()
    }

    /// Has this node serve at these addresses from now on.
    pub(crate) fn serve(&self, addresses: NodeAddresses) {
        let inflight = &self.proposer.node.replica.inflight;
        inflight.set_incomplete(self.own_end.has_abandoned_change());
        self.addresses.send_replace(Some(addresses));
    }

    /// Stops serving for good, and waits for the I/O in progress. Returns the incarnation whose end
    /// remains to be declared.
    pub(crate) async fn stop_serving(&self) -> Option<(Incarnation, Evidence)> {
        self.addresses.send_replace(None);
        self.lease.end();
        let drained = async {
            let incarnation = self.own_end.served()?;
            Some((incarnation, self.own_end.drain(incarnation).await?))
        };
        let drained = self.proposer.node.stop.run_until_cancelled(drained).await;
        // Not earlier: while I/O hangs, the other nodes count on the reset.
        self.release_watchdog().await;
        drained.flatten()
    }

    /// Ends the present incarnation and has its end declared; no other one follows.
    pub(crate) async fn leave(&self, timeout: Duration) {
        let Some((incarnation, evidence)) = self.stop_serving().await else {
            return;
        };
        self.exclusive_ended().await;
        assert!(
            !self.lease.valid(),
            "a node declares its own end after it has stopped serving"
        );
        let end = Entry::Plain(first_part(self.proposer.node.id, incarnation, evidence));
        let declared = tokio::time::timeout(timeout, self.proposer.propose(end, timeout)).await;
        if !matches!(declared, Ok(Ok(_))) {
            tracing::warn!(
                "shutdown not announced: the other nodes declare this node dead when its node \
                 lease expires"
            );
        }
    }

    /// Tells the watchdog that it will not be fed any more, and that this is well.
    pub(crate) async fn release_watchdog(&self) {
        if let Some(watchdog) = &self.watchdog {
            watchdog.release().await;
        }
    }

    /// One incarnation after the other.
    pub(crate) async fn run(self: Arc<Self>) {
        let node = &self.proposer.node;
        let mut addresses = self.addresses.subscribe();
        loop {
            let Ok(wanted) = addresses
                .wait_for(Option::is_some)
                .await
                .map(|wanted| wanted.clone())
            else {
                return;
            };
            let Some(mut wanted) = wanted else { continue };
            // What clients were told while this process lives holds until it ends.
            if self.own_end.served().is_some()
                && let Some(smb) = node
                    .with_state(|state| state.node(node.id).map(|node| node.addresses.smb.clone()))
            {
                wanted.smb = smb;
            }
            if node.stop.is_cancelled() {
                return;
            }
            let Some(incarnation) = self.join(wanted).await else {
                tokio::time::sleep(JOIN_PAUSE).await;
                continue;
            };
            self.is_idle.store(false, Ordering::Relaxed);
            self.own_end.begin(incarnation);
            self.lease.start_incarnation(incarnation);
            tracing::info!(
                node = node.id.0,
                incarnation = incarnation.0,
                "new incarnation started"
            );
            self.keep_lease(incarnation).await;
            self.lease.revoke(incarnation);
            if node.stop.is_cancelled() || self.addresses.borrow().is_none() {
                continue;
            }
            tracing::warn!(
                node = node.id.0,
                incarnation = incarnation.0,
                "node lease lost: this incarnation stops serving, and the next one starts \
                 automatically"
            );
        }
    }

    /// Registers a new incarnation.
    async fn join(&self, addresses: NodeAddresses) -> Option<Incarnation> {
        self.exclusive_ended().await;
        let catch_up = async {
            self.wait_known().await;
            self.has_caught_up().await && self.passes_gate().await
        };
        if !self.while_announcing(|| self.idle_former(), catch_up).await {
            return None;
        }
        // A join ends the former incarnation.
        let evidence = self.own_end.of_former().await;
        // From here on the live incarnation may be the new one.
        let former = self.idle_former();
        self.while_announcing(|| former, self.register(addresses, evidence))
            .await
    }

    /// A cluster that is older than the last release serves no client. Waits until its level has
    /// risen, and returns false then, because this node may have fallen behind meanwhile.
    async fn passes_gate(&self) -> bool {
        let node = &self.proposer.node;
        let mut changes = node.replica.watch_cluster_config();
        let Err(error) = node.with_state(State::check_level) else {
            return true;
        };
        tracing::warn!(node = node.id.0, %error, "node not in service yet");
        while node.with_state(State::check_level).is_err() && changes.changed().await.is_ok() {}
        false
    }

    /// Keeps telling the leader of an incarnation that has stopped. Otherwise this machine would be
    /// fenced for that incarnation's silence while it catches up.
    async fn while_announcing<T>(
        &self,
        former: impl Fn() -> Option<(Incarnation, Evidence)>,
        work: impl Future<Output = T>,
    ) -> T {
        let announce = async {
            loop {
                tokio::time::sleep(self.proposer.node.config.lease / 4).await;
                if let Some((former, evidence)) = former() {
                    self.announce_end(former, evidence).await;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = announce => never,
        }
    }

    /// An incarnation of this node that counts as live, and cannot touch a file any more.
    fn idle_former(&self) -> Option<(Incarnation, Evidence)> {
        let node = &self.proposer.node;
        let live = node.writing_incarnation(node.id);
        let (is_idle, evidence) = match self.own_end.served() {
            Some(_) => (self.is_idle.load(Ordering::Relaxed), Evidence::Drained),
            None => (self.own_end.restart_is_evidence(), Evidence::Restarted),
        };
        let former = live.filter(|_| is_idle).max(*self.unused.lock());
        former.map(|former| (former, evidence))
    }

    async fn register(
        &self,
        addresses: NodeAddresses,
        of_former: Option<Evidence>,
    ) -> Option<Incarnation> {
        self.node_end.end_own_former(of_former).await;
        let node = &self.proposer.node;
        let mut incarnations = node.replica.watch_incarnations();
        incarnations.mark_unchanged();
        let join = Command::NodeJoin {
            node: node.id,
            name: node.config.name.clone(),
            addresses: addresses.clone(),
            boot_id: self.own_end.boot_id.clone(),
        };
        let before = node.live_incarnation(node.id);
        let answer = tokio::select! {
            biased;
            answer = self.proposer.propose(Entry::Plain(join), JOIN_MAX) => answer,
            () = self.renew_successor_of(before) => return None,
        };
        match answer {
            Ok(Outcome::Joined { incarnation }) => {
                *self.hindrance.lock() = None;
                *self.unused.lock() = None;
                self.tell_other_name();
                Some(incarnation)
            }
            Ok(Outcome::Rejected(Rejection::Exists)) => {
                self.hindered(self.whose_address(addresses));
                // The other one may end, or start at another address.
                drop(tokio::time::timeout(TAKEN_PAUSE, incarnations.changed()).await);
                None
            }
            Ok(outcome) => {
                tracing::debug!(?outcome, "the node cannot join yet");
                None
            }
            Err(error) => {
                tracing::debug!(%error, "the node cannot join yet");
                None
            }
        }
    }

    /// Renews a new incarnation as soon as it is in the log. The answer to its join can wait for a
    /// third node for longer than a lease, and this machine would be fenced for its silence.
    /// Returns when the log does not reach this node: that incarnation is given up.
    async fn renew_successor_of(&self, before: Option<Incarnation>) {
        let node = &self.proposer.node;
        let before = before.max(*self.unused.lock());
        loop {
            tokio::time::sleep(node.config.lease / 4).await;
            let mut live = node.live_incarnation(node.id);
            if live <= before
                && let Some(leader) = node
                    .raft
                    .leader()
                    .filter(|leader| leader.node_id != node.id.0)
                && let Ok(Answer::Live(known)) = node
                    .call(
                        NodeId(leader.node_id),
                        &Call::LiveIncarnation,
                        node.config.lease / 4,
                    )
                    .await
            {
                live = known;
            }
            if let Some(new) = live.filter(|_| live > before) {
                *self.unused.lock() = live;
                if let Some(Answer::Stalled(_)) = self.ask_renewal(new).await {
                    return;
                }
            }
        }
    }

    /// Whether this replica holds what was decided before the call. Without that the node could not
    /// serve, and every change that concerns it would wait for it.
    async fn has_caught_up(&self) -> bool {
        let node = &self.proposer.node;
        if node.raft.read_barrier(CATCH_UP_MAX).await.is_ok() {
            self.note_stalled(None);
            return true;
        }
        if let Some(watchdog) = &self.watchdog
            && self.is_idle.load(Ordering::Relaxed)
        {
            watchdog.feed().await;
        }
        if let Some(leader) = node.raft.leader() {
            let applied = node.raft.applied();
            let call = Call::CatchingUp { applied };
            let answer = node.call(NodeId(leader.node_id), &call, CATCH_UP_MAX).await;
            // After any other answer, what was said before holds until this node has caught up.
            if let Ok(Answer::Stalled(because)) = answer {
                self.note_stalled(Some(because));
            }
        }
        false
    }

    /// Has the end of an idle incarnation declared. The leader is told beside the log, which may
    /// stand still for longer than it waits before a fence.
    async fn announce_end(&self, incarnation: Incarnation, evidence: Evidence) {
        let node = &self.proposer.node;
        let Some(leader) = node.raft.leader() else {
            return;
        };
        if leader.node_id != node.id.0 {
            let (leader, call) = (NodeId(leader.node_id), Call::Stopped { incarnation });
            _ = node.call(leader, &call, node.config.lease / 4).await;
            return;
        }
        // This node may not apply it, and then hears of no outcome.
        let end = Entry::Plain(first_part(node.id, incarnation, evidence));
        drop(self.proposer.propose(end, END_MAX).await);
    }

    fn note_stalled(&self, because: Option<String>) {
        let mut stalled = self.stalled.lock();
        if *stalled != because
            && let Some(because) = &because
        {
            tracing::warn!(
                node = self.proposer.node.id.0,
                because,
                "this node is out of service: replication has stalled"
            );
        }
        *stalled = because;
    }

    /// Stops serving before the lease expires, and has that declared: no node has to wait for the
    /// lease, nor to close a fence behind a node that says that it has stopped.
    async fn give_up(&self, incarnation: Incarnation) {
        self.lease.revoke(incarnation);
        let Some(evidence) = self.own_end.drain(incarnation).await else {
            return;
        };
        self.exclusive_ended().await;
        // Work that is not counted as I/O gets the time that it has when a lease runs out.
        tokio::time::sleep(self.proposer.node.config.margin).await;
        self.is_idle.store(true, Ordering::Relaxed);
        self.announce_end(incarnation, evidence).await;
    }

    /// Which living node has an address at which this one wants to serve.
    fn whose_address(&self, addresses: NodeAddresses) -> String {
        let owner = self.proposer.node.replica.owner_of(addresses);
        let (whose, what) = owner.map_or_else(
            || ("another node's".to_owned(), "an address".to_owned()),
            |(other, what)| (format!("that of node {other}"), what),
        );
        format!(
            "{what} is {whose}, which is alive: choose another one in the configuration of this node, or stop the other one"
        )
    }

    /// The cluster gives no name twice; a fence program or a hook may go by names.
    fn tell_other_name(&self) {
        let node = &self.proposer.node;
        let wanted = &node.config.name;
        let name = node.with_state(|state| state.node(node.id).map(|own| own.name.clone()));
        if let Some(name) = name.filter(|name| name != wanted) {
            tracing::warn!(
                node = node.id.0,
                wanted,
                name,
                "the configured node name belongs to another node, so this node keeps its previous name: configure an unused name"
            );
        }
    }

    /// Waits until the cluster exists and knows where this node is reached. Before that, a refused
    /// connection to an address of a former process could be taken for the death of this one.
    async fn wait_known(&self) {
        let node = &self.proposer.node;
        let own = node
            .config
            .advertise
            .clone()
            .unwrap_or_else(|| node.raft.local_addr().to_string());
        let mut applied = node.replica.watch_applied();
        let began = tokio::time::Instant::now();
        loop {
            applied.mark_unchanged();
            let is_known = node
                .raft
                .status()
                .members
                .get(&node.id.0)
                .is_some_and(|member| member.address == own);
            if is_known && node.with_state(|state| state.cluster().is_some()) {
                return;
            }
            if began.elapsed() > UNKNOWN_LONG {
                let id = node.id;
                self.hindered(format!(
                    "no member has reached this node at {own} since it started: open that port for the other nodes in all firewalls, or run `holdfast node address {id} {own}` on one of them"
                ));
            }
            // The membership becomes known beside the log, so it is looked at again without being
            // told.
            drop(tokio::time::timeout(JOIN_PAUSE, applied.changed()).await);
        }
    }

    /// Renews until this incarnation ends.
    async fn keep_lease(&self, incarnation: Incarnation) {
        let config = &self.proposer.node.config;
        let clock = &self.lease.clock;
        let mut service = self.lease.watch();
        let mut leader = self.proposer.node.raft.watch_leader();
        loop {
            let sent = clock.now();
            let began = std::time::Instant::now();
            let answer = self.ask_renewal(incarnation).await;
            metrics::histogram!("holdfast_lease_renewal_seconds").record(began.elapsed());
            tracing::trace!(incarnation = incarnation.0, ?answer, "node lease renewal");
            let pause = match answer {
                Some(Answer::Renewed { lease_ms }) => {
                    config
                        .faults
                        .reach(self.proposer.node.id.0, Point::RenewAfterAnswer)
                        .await;
                    let granted = Duration::from_millis(lease_ms);
                    self.extend_lease(incarnation, sent, granted.min(config.lease))
                        .await;
                    (sent + config.lease / 4).saturating_sub(clock.now())
                }
                Some(Answer::Over) => return,
                Some(Answer::Stalled(because)) => {
                    self.note_stalled(Some(because).filter(|because| !because.is_empty()));
                    return self.give_up(incarnation).await;
                }
                Some(_) | None => RETRY_PAUSE,
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                over = service.wait_for(|service| service.incarnation != Some(incarnation)) => {
                    drop(over);
                    return;
                }
                changed = leader.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Takes a lease that was granted, unless the machine would not be reset if this node fell
    /// silent with it although the others count on that.
    async fn extend_lease(&self, incarnation: Incarnation, sent: Duration, granted: Duration) {
        let Some(watchdog) = &self.watchdog else {
            return self.lease.extend(incarnation, sent, granted);
        };
        if watchdog.arm().await {
            self.lease.extend(incarnation, sent, granted);
            // Never after the lease: a node that waits for the reset counts from its end.
            if self.lease.valid() {
                watchdog.feed().await;
            }
            watchdog.record(&self.proposer, incarnation);
        }
    }

    async fn ask_renewal(&self, incarnation: Incarnation) -> Option<Answer> {
        let node = &self.proposer.node;
        if matches!(
            node.config
                .faults
                .reach(node.id.0, Point::RenewBeforeSend)
                .await,
            Passed::Lost | Passed::Failed
        ) {
            return None;
        }
        let leader = node.raft.leader()?;
        if leader.node_id == node.id.0 {
            return Some(self.grantor.renew(node.id, incarnation, None).await);
        }
        let (leader, own, wait) = (NodeId(leader.node_id), node.id, node.config.lease / 4);
        let call = Call::RenewAt {
            node: own,
            incarnation,
            applied: node.raft.applied(),
        };
        node.call(leader, &call, wait).await.ok()
    }
}
