//! The machine that the log drives: the model's state, the holder of authority, and the
//! notifications due after each entry.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use persistence_model::codec::DecodeError;
use persistence_model::{
    Applied, Barrier, Class, Command, Event, FileKey, LogTime, Node, NodeAddresses, NodeId,
    Outcome, Rejection, State, Subject,
};
use raftstore::environment::Clock;
use raftstore::{KeyChange, Machine};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::barrier::inflight_io::InflightIo;
use crate::barrier::unconfirmed_revocations::{UnconfirmedRevocations, also_awaited};
use crate::cluster::config_record::{CLUSTER_CONFIG_KEY, ClusterConfig, ConfigChange};
use crate::cluster::member_rules::{Seat, taken};
use crate::events::history::{EventPosition, History};
use crate::events::observers::{Observer, Observers};
use crate::replica::authority::{AUTHORITY_KEY, Authority};
use crate::replica::load;
use crate::replica::log_entry::{Entry, EntryOutcome};
use crate::replica::snapshot_events;

/// Tells whether a key is the state machine's own rather than a record's.
pub(crate) fn is_own_key(key: &[u8]) -> bool {
    key == AUTHORITY_KEY || key == CLUSTER_CONFIG_KEY
}

/// The replica of this node.
pub(crate) struct StateMachine {
    node: NodeId,
    newest_level: u16,
    clock: Clock,
    placed: RwLock<PlacedState>,
    side: Mutex<Side>,
    observers: Observers,
    pub(crate) history: Arc<History>,
    unconfirmed: Mutex<UnconfirmedRevocations>,
    pub(crate) inflight: Arc<InflightIo>,
    /// This node may have `LateWriter` records to look after.
    pub(crate) has_late_writers: Notify,
    /// This node may have got a delegation, which it has to give back in time.
    pub(crate) has_delegations: Arc<Notify>,
    authority: watch::Sender<Option<Authority>>,
    cluster_config: watch::Sender<ClusterConfig>,
    /// Counts changes of which incarnations are live.
    incarnations: watch::Sender<u64>,
    applied: watch::Sender<u64>,
}

/// The records, and how far in the log they are.
#[derive(Default)]
struct PlacedState {
    state: State,
    /// Everything told up to here is in the state, and nothing after it.
    position: EventPosition,
}

#[derive(Default)]
struct Side {
    authority_changed: bool,
    cluster_config_changed: bool,
    loaded: bool,
    /// The state was replaced, and it is not known yet by that of which index.
    replaced: bool,
    /// Log time of the newest entry, and when it was applied here.
    newest: Option<(u64, Instant)>,
}

impl StateMachine {
    /// `newest_level`: the newest format level that this node knows.
    pub(crate) fn new(node: NodeId, newest_level: u16, clock: Clock) -> Self {
        let cluster_config = ClusterConfig::default();
        let mut placed = PlacedState::default();
        placed.state.set_level(cluster_config.level);
        Self {
            node,
            newest_level,
            clock,
            placed: RwLock::new(placed),
            side: Mutex::default(),
            observers: Observers::default(),
            history: Arc::new(History::new()),
            unconfirmed: Mutex::default(),
            inflight: Arc::default(),
            has_late_writers: Notify::new(),
            has_delegations: Arc::default(),
            authority: watch::Sender::new(None),
            cluster_config: watch::Sender::new(cluster_config),
            incarnations: watch::Sender::new(0),
            applied: watch::Sender::new(0),
        }
    }

    pub(crate) fn with_state<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        look(&self.placed.read().state)
    }

    /// Decides something that concerns this node alone.
    pub(crate) fn decide<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        act(&mut self.placed.write().state)
    }

    /// Whether nothing that was allowed before can still touch a file, here or at another node.
    pub(crate) fn is_settled(&self, file: FileKey) -> bool {
        self.inflight.is_idle(file) && !self.unconfirmed.lock().concerns(file)
    }

    /// As [`StateMachine::with_state`], with the position of the events that the state holds.
    pub(crate) fn with_state_at<R>(&self, look: impl FnOnce(&State, EventPosition) -> R) -> R {
        let placed = self.placed.read();
        look(&placed.state, placed.position)
    }

    /// Has `observer` called inside apply with every event.
    pub(crate) fn observe(&self, observer: Observer) {
        self.observers.add(observer);
    }

    pub(crate) fn authority(&self) -> Option<Authority> {
        *self.authority.borrow()
    }

    pub(crate) fn watch_authority(&self) -> watch::Receiver<Option<Authority>> {
        self.authority.subscribe()
    }

    pub(crate) fn cluster_config(&self) -> ClusterConfig {
        self.cluster_config.borrow().clone()
    }

    /// The format level that the cluster has agreed on.
    pub(crate) fn level(&self) -> u16 {
        self.cluster_config.borrow().level
    }

    pub(crate) fn watch_cluster_config(&self) -> watch::Receiver<ClusterConfig> {
        self.cluster_config.subscribe()
    }

    pub(crate) fn watch_incarnations(&self) -> watch::Receiver<u64> {
        self.incarnations.subscribe()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Log time now, as far as this node can tell; never later than what the leader would stamp.
    pub(crate) fn log_time(&self) -> LogTime {
        let newest = self.side.lock().newest;
        newest.map_or(LogTime(0), |(time_ms, at)| {
            LogTime(time_ms)
                .plus(u64::try_from(self.clock.since(at).as_millis()).unwrap_or(u64::MAX))
        })
    }

    fn run(&self, index: u64, time_ms: u64, command: &Command) -> EntryOutcome {
        let (
            class,
            Applied {
                outcome,
                events,
                mut interested,
            },
        ) = {
            let mut placed = self.placed.write();
            placed.position = EventPosition::behind(index);
            placed.state.apply_in_class(LogTime(time_ms), command)
        };
        // From the announcement on no node opens anything beneath the directory by itself.
        if outcome == Outcome::Done
            && let Subject::Rename { open, .. } = command.footprint().subject
        {
            interested.extend(self.with_state(|state| {
                let is_directory = state.open(open).is_some_and(|open| open.is_directory);
                if is_directory {
                    state.other_holders(self.node)
                } else {
                    Vec::new()
                }
            }));
        }
        if matches!(command, Command::Delegate { node, .. } if *node == self.node) {
            self.has_delegations.notify_one();
        }
        if command.footprint().barrier == Barrier::AllNodes {
            interested = self.live_nodes();
        }
        // Something of a dead node may still be in the records: no command waits for it, and it has
        // nothing to confirm.
        interested.retain(|node| {
            self.with_state(|state| state.node(*node).is_some_and(|node| node.is_live()))
        });
        let events: Vec<Arc<Event>> = events.into_iter().map(Arc::new).collect();
        let awaited = self.with_state(|state| also_awaited(state, command, &outcome));
        self.track_revocations(index, command, &events, awaited, &mut interested);
        self.hold_for_inflight_io(index, command, &events, awaited);
        self.notify(&events);
        self.history.add(index, &events);
        let news = events
            .iter()
            .any(|event| !matches!(**event, Event::FileChanged { .. }));
        let applied = Box::new(Applied {
            outcome,
            events: Vec::new(),
            interested,
        });
        EntryOutcome::Applied {
            applied,
            class,
            news,
        }
    }

    fn live_nodes(&self) -> Vec<NodeId> {
        self.with_state(|state| {
            let live = state.nodes().filter(|node| node.is_live());
            live.map(|node| node.id).collect()
        })
    }

    /// Remembers the nodes that lose something by this entry, and adds to `interested` the nodes
    /// that may not know of such a loss yet.
    fn track_revocations(
        &self,
        index: u64,
        command: &Command,
        events: &[Arc<Event>],
        awaited: [Option<FileKey>; 2],
        interested: &mut Vec<NodeId>,
    ) {
        let mut unconfirmed = self.unconfirmed.lock();
        // A flush changes a file only if it ends a local open whose session is gone.
        let flush = command.flush().filter(|_| !events.is_empty());
        let flusher = flush.map(|it| it.node).filter(|node| *node != self.node);
        // `interested` lacks the proposer, which may have taken an open from its own client.
        let taken = events.iter().filter_map(|event| match **event {
            Event::OpenTaken { node, .. } if node != self.node => Some(node),
            _ => None,
        });
        let is_live =
            |node: &NodeId| self.with_state(|it| it.node(*node).is_some_and(Node::is_live));
        let losers: Vec<NodeId> = taken.filter(is_live).chain(flusher).collect();
        if interested.is_empty() && unconfirmed.is_empty() && losers.is_empty() {
            return;
        }
        let changed = |event: &Arc<Event>| {
            if let Event::FileChanged { file } = &**event {
                Some(*file)
            } else {
                None
            }
        };
        let files: Vec<FileKey> = events.iter().filter_map(changed).collect();
        let lost = self.with_state(|state| {
            let has = |node: NodeId, file: &FileKey| {
                let mut owners = state.profiles(*file).filter_map(|open| open.owner);
                owners.any(|(owner, _)| owner == node)
            };
            // What else it has open of the file it may close before an access through what it lost
            // is done.
            let lost_an_open =
                |node: NodeId| events.iter().any(|event| taken_from(event) == Some(node));
            let lost = |node: &NodeId| {
                *node != self.node
                    && (lost_an_open(*node) || files.iter().any(|file| !has(*node, file)))
            };
            interested
                .iter()
                .copied()
                .filter(lost)
                .chain(losers)
                .collect::<Vec<_>>()
        });
        if command.footprint().barrier == Barrier::HoldersAndIo {
            unconfirmed.add_unconfirmed(files.iter().chain(awaited.iter().flatten()), interested);
        }
        if !lost.is_empty() {
            unconfirmed.record(index, &files, &lost);
        }
    }

    /// What clients do here to the entry's files at this moment has to land before any client hears
    /// of the entry.
    fn hold_for_inflight_io(
        &self,
        index: u64,
        command: &Command,
        events: &[Arc<Event>],
        awaited: [Option<FileKey>; 2],
    ) {
        let files = events.iter().filter_map(|event| {
            if let Event::FileChanged { file } = &**event {
                Some(*file)
            } else {
                None
            }
        });
        let is_open = |open| {
            self.with_state(|state| {
                state
                    .open(open)
                    .is_some_and(|open| open.owner.is_some_and(|owner| owner.node == self.node))
            })
        };
        self.inflight.applied(
            index,
            command,
            files.chain(awaited.into_iter().flatten()),
            is_open,
        );
    }

    /// Another node has applied everything up to `index`, and nothing goes on there that did not
    /// know of it.
    pub(crate) fn confirmed(&self, node: NodeId, index: u64) {
        let mut unconfirmed = self.unconfirmed.lock();
        if !unconfirmed.is_empty() {
            unconfirmed.confirmed(node, index);
        }
    }

    /// Consequences for this node first, then observers.
    fn notify(&self, events: &[Arc<Event>]) {
        if events.is_empty() {
            return;
        }
        let mut incarnations_changed = false;
        for event in events {
            match &**event {
                Event::NodeDown { node, .. } => {
                    incarnations_changed = true;
                    self.unconfirmed.lock().forget_node(*node);
                    if *node == self.node {
                        self.decide(State::forget_all_local);
                    }
                }
                Event::NodeUp { .. } | Event::FilesBlocked { .. } => incarnations_changed = true,
                _ => {}
            }
        }
        self.observers.notify(events);
        if incarnations_changed {
            self.incarnations.send_modify(|count| *count += 1);
        }
    }

    fn change_cluster_config(&self, change: &ConfigChange) -> EntryOutcome {
        let mut cluster_config = self.cluster_config();
        if let ConfigChange::Give { node, seat } = change
            && let Some((other, what)) = taken(seat, self.seats(&cluster_config))
        {
            tracing::info!(
                node = node.0,
                other = other.0,
                what,
                "node not admitted: it conflicts with another node"
            );
            return configured(Outcome::Rejected(Rejection::Exists), Vec::new());
        }
        let outcome = match cluster_config.apply(change) {
            Ok(()) => {
                self.side.lock().cluster_config_changed = true;
                self.placed.write().state.set_level(cluster_config.level);
                self.cluster_config.send_replace(cluster_config);
                Outcome::Done
            }
            Err(because) => {
                tracing::debug!(
                    ?change,
                    because,
                    "a change of the cluster configuration is passed over, as it is on every node"
                );
                Outcome::Rejected(Rejection::NoSuchRecord)
            }
        };
        // A node that is removed, or shows a certificate of an authority that was retired, is
        // turned away by all nodes from the answer on.
        configured(outcome, self.live_nodes())
    }

    /// Names and addresses of all nodes: by their records, and of those that have none yet by what
    /// they were given.
    pub(crate) fn seats(&self, cluster_config: &ClusterConfig) -> Vec<(NodeId, Seat)> {
        self.with_state(|state| {
            let expected = cluster_config
                .seats
                .iter()
                .map(|(id, seat)| (NodeId(*id), seat.clone()))
                .filter(|(id, _)| state.node(*id).is_none());
            state
                .nodes()
                .map(|node| (node.id, Seat::of(node)))
                .chain(expected)
                .collect()
        })
    }

    /// The living node that has one of the addresses at which this one wants to serve, and which
    /// that is.
    pub(crate) fn owner_of(&self, addresses: NodeAddresses) -> Option<(NodeId, String)> {
        let wanted = Seat {
            serves: Some(addresses),
            ..Seat::default()
        };
        self.with_state(|state| {
            let others = state
                .nodes()
                .filter(|node| node.id != self.node && node.is_live());
            taken(&wanted, others.map(|node| (node.id, Seat::of(node))))
        })
    }

    fn take_authority(&self, authority: Option<Authority>) {
        self.side.lock().authority_changed = true;
        self.authority.send_replace(authority);
    }
}

/// The result of a change of the cluster configuration.
fn configured(outcome: Outcome, interested: Vec<NodeId>) -> EntryOutcome {
    let applied = Applied {
        outcome,
        events: Vec::new(),
        interested,
    };
    EntryOutcome::Applied {
        applied: Box::new(applied),
        class: Class::Persistent,
        news: true,
    }
}

impl Machine for StateMachine {
    fn apply(&self, index: u64, time_ms: u64, command: &[u8]) -> Vec<u8> {
        self.side.lock().newest = Some((time_ms, self.clock.now()));
        let began = std::time::Instant::now();
        let outcome = match Entry::decode(command) {
            Ok(Entry::Plain(command)) => self.run(index, time_ms, &command),
            Ok(Entry::Guarded { authority, command }) => match self.authority() {
                Some(present) if present.index == authority => self.run(index, time_ms, &command),
                _ => EntryOutcome::Void,
            },
            Ok(Entry::TakeAuthority { node }) => {
                self.take_authority(Some(Authority { index, node }));
                EntryOutcome::Taken
            }
            Ok(Entry::ClusterConfig(change)) => self.change_cluster_config(&change),
            // Going on without it would make this replica differ from those that understand it.
            Err(DecodeError::Version(version)) => panic!(
                "the log entry {index} has format version {version}: this program is too old"
            ),
            // Its proposer could decode it, so the other replicas may have applied it.
            Err(error) if !self.with_state(State::skips_invalid_entries) => {
                panic!("the log entry {index} cannot be decoded: {error}")
            }
            // The release that wrote it skipped it too.
            Err(error) => {
                tracing::error!(index, %error, "Raft log entry cannot be decoded and is skipped on \
                    every node: report this bug");
                EntryOutcome::Nonsense
            }
        };
        metrics::histogram!("holdfast_apply_seconds").record(began.elapsed());
        outcome.encode()
    }

    fn take_changes(&self) -> Vec<KeyChange> {
        let mut changes = self.placed.write().state.take_changes();
        if std::mem::take(&mut self.side.lock().authority_changed) {
            changes.push((
                AUTHORITY_KEY.to_vec(),
                self.authority().map(Authority::encode),
            ));
        }
        if std::mem::take(&mut self.side.lock().cluster_config_changed) {
            changes.push((
                CLUSTER_CONFIG_KEY.to_vec(),
                Some(self.cluster_config().encode()),
            ));
        }
        changes
    }

    fn load(&self, entries: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<(), String> {
        let mut authority = None;
        let mut cluster_config = ClusterConfig::default();
        let mut damaged = None;
        let records = entries.filter(|(key, value)| {
            if !is_own_key(key) {
                return true;
            }
            if key == AUTHORITY_KEY {
                authority = Authority::decode(value);
                if authority.is_none() {
                    damaged = Some("the lease authority record is invalid".to_owned());
                }
            } else {
                match ClusterConfig::decode(value, self.newest_level) {
                    Ok(read) => cluster_config = read,
                    Err(because) => damaged = Some(because),
                }
            }
            false
        });
        // A simulation has only one thread.
        let mut new = if self.clock.can_be_set() {
            State::load(records).map_err(|error| error.to_string())?
        } else {
            load::load(records)?
        };
        if let Some(because) = damaged {
            return Err(because);
        }
        new.set_level(cluster_config.level);
        let first = {
            let mut side = self.side.lock();
            side.replaced = true;
            !std::mem::replace(&mut side.loaded, true)
        };
        self.history.forget();
        let old = {
            let mut placed = self.placed.write();
            new.adopt_local(&placed.state, self.node);
            std::mem::replace(&mut placed.state, new)
        };
        self.authority.send_replace(authority);
        self.cluster_config.send_replace(cluster_config);
        {
            let mut side = self.side.lock();
            (side.authority_changed, side.cluster_config_changed) = (false, false);
        }
        if !first {
            let events: Vec<_> = self
                .with_state(|new| snapshot_events::events_between(&old, new))
                .into_iter()
                .map(Arc::new)
                .collect();
            tracing::info!(
                events = events.len(),
                "cluster database replaced by a Raft snapshot"
            );
            self.notify(&events);
        }
        self.incarnations.send_modify(|count| *count += 1);
        Ok(())
    }

    fn applied(&self, index: u64) {
        self.placed.write().position = EventPosition::behind(index);
        self.history.reached(index);
        if std::mem::take(&mut self.side.lock().replaced) {
            let live = self.live_nodes();
            self.unconfirmed
                .lock()
                .record_all(index, live.into_iter().filter(|node| *node != self.node));
            self.inflight.replaced(index);
            self.has_delegations.notify_one();
        }
        self.applied.send_replace(index);
        if self.with_state(|state| state.late_writers_of(self.node).next().is_some()) {
            self.has_late_writers.notify_one();
        }
    }

    fn settled(&self, index: u64) -> Option<BoxFuture<'static, ()>> {
        if self.inflight.is_incomplete() {
            // The request times out, and is repeated.
            return Some(std::future::pending().boxed());
        }
        let inflight = self.inflight.clone();
        inflight
            .hold_up(index)
            .then(|| async move { inflight.drained(index).await }.boxed())
    }

    fn settled_up_to(&self, index: u64) -> u64 {
        self.inflight.settled_up_to(index)
    }
}

/// The node that something was taken from by another node's command.
fn taken_from(event: &Event) -> Option<NodeId> {
    match event {
        Event::OpenTaken { node, .. } | Event::SessionEnded { node, .. } => Some(*node),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> StateMachine {
        StateMachine::new(NodeId(1), 1, Clock::default())
    }

    #[test]
    fn a_declaration_under_a_former_authority_is_void() {
        let machine = machine();
        let take = |node| Entry::TakeAuthority { node: NodeId(node) }.encode();
        let guarded = |authority| {
            Entry::Guarded {
                authority,
                command: Command::Expire { at_most: u32::MAX },
            }
            .encode()
        };
        let run =
            |index, bytes: &[u8]| EntryOutcome::decode(&machine.apply(index, 5, bytes)).unwrap();
        assert_eq!(run(1, &guarded(0)), EntryOutcome::Void);
        assert_eq!(run(2, &take(1)), EntryOutcome::Taken);
        assert!(matches!(run(3, &guarded(2)), EntryOutcome::Applied { .. }));
        assert_eq!(run(4, &take(2)), EntryOutcome::Taken);
        assert_eq!(run(5, &guarded(2)), EntryOutcome::Void);
        assert_eq!(run(6, &[1, 2, 3]), EntryOutcome::Nonsense);
    }

    #[test]
    #[should_panic(expected = "the log entry 1 cannot be decoded")]
    fn an_entry_that_other_replicas_may_apply_is_not_skipped() {
        let machine = machine();
        machine
            .placed
            .write()
            .state
            .set_level(persistence_model::upgrade::NEWEST);
        machine.apply(1, 5, &[1, 2, 3]);
    }

    /// Two nodes that join at once may both have been let pass: the log takes the first.
    #[test]
    fn a_name_or_address_is_given_once() {
        let machine = machine();
        let give = |node, seat: &Seat| {
            Entry::ClusterConfig(ConfigChange::Give {
                node: NodeId(node),
                seat: seat.clone(),
            })
            .encode()
        };
        let run = |index, bytes: &[u8]| match EntryOutcome::decode(&machine.apply(index, 5, bytes))
            .unwrap()
        {
            EntryOutcome::Applied { applied, .. } => applied.outcome,
            other => panic!("{other:?}"),
        };
        let seat = |name: &str, raft: &str| Seat {
            name: name.into(),
            raft: raft.into(),
            serves: None,
        };
        assert_eq!(
            run(1, &give(2, &seat("a", "192.0.2.2:7450"))),
            Outcome::Done
        );
        assert_eq!(
            run(2, &give(3, &seat("b", "192.0.2.2:7450"))),
            Outcome::Rejected(Rejection::Exists)
        );
        assert_eq!(
            run(3, &give(3, &seat("A", "192.0.2.3:7450"))),
            Outcome::Rejected(Rejection::Exists)
        );
        assert_eq!(
            run(4, &give(3, &seat("b", "192.0.2.3:7450"))),
            Outcome::Done
        );
        let remove = Entry::ClusterConfig(ConfigChange::Remove { node: NodeId(2) }).encode();
        assert_eq!(run(5, &remove), Outcome::Done);
        assert_eq!(
            run(6, &give(4, &seat("a", "192.0.2.2:7450"))),
            Outcome::Done
        );
    }

    #[test]
    fn authority_survives_and_is_no_record_of_the_model() {
        let machine = machine();
        machine.apply(9, 5, &Entry::TakeAuthority { node: NodeId(3) }.encode());
        let changes = machine.take_changes();
        assert_eq!(changes.len(), 1);
        assert!(machine.take_changes().is_empty());
        let again = self::machine();
        let mut entries = changes
            .into_iter()
            .map(|(key, value)| (key, value.unwrap()));
        again.load(&mut entries).unwrap();
        assert_eq!(
            again.authority(),
            Some(Authority {
                index: 9,
                node: NodeId(3)
            })
        );
        assert!(
            again
                .load(&mut [(AUTHORITY_KEY.to_vec(), vec![9])].into_iter())
                .is_err()
        );
    }
}
