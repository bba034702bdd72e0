//! One storage at one node: tells its agent what the node sees, and starts what the agent asks for.
//! Never waits for the device or for the log.

mod backoff;
mod state;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use admin_api::storage::MountState;
use device_owner::{
    Activity, Agent, Command, DeviceStatus, DrbdStatus, Grant, MountStatus, Node, Phase, Record,
    Step, StepResult,
};
use persistence_model::{Device, DeviceCommand, Incarnation, NodeId, Outcome};

use self::backoff::Backoff;
use super::{
    DeviceError, Devices, drbd::Resource, fence_peer::Handlers, mount, probes::Probes, slot::Slot,
    steps,
};
use crate::fence::Fencer;

/// A standby that cannot read the device for so long is none.
const STANDBY_READ_MAX: Duration = Duration::from_millis(2500);
/// An owner leaves when it could not read for so long, and a standby could all that time. It is
/// longer than a standby needs to report the same, so an outage of the target moves nothing.
const OWNER_READ_MAX: Duration = Duration::from_secs(5);
/// DRBD's handler must have asked within this time after the freeze.
const HANDLER_MAX: Duration = Duration::from_secs(10);
/// A step is overdue when its device has done no work for so long; the shorter time if it is lost.
const STEP_MAX: Duration = Duration::from_secs(15);
const LOST_STEP_MAX: Duration = Duration::from_millis(500);
/// Pause after a step that has failed, or that DRBD may undo at once.
const STEP_PAUSE: Duration = Duration::from_secs(1);
const PROPOSE_MAX: Duration = Duration::from_secs(5);
const PROPOSE_PAUSE: Duration = Duration::from_millis(100);
/// With a power fence: the time in which a former owner can restart, and unmount by itself.
const POWER_OFF_AFTER: Duration = Duration::from_secs(10);

/// How a step has ended, and the mount after it.
struct StepEnd {
    step: Step,
    result: Result<(), DeviceError>,
    mount: MountStatus,
}

pub(super) struct Keeper {
    devices: Arc<Devices>,
    fencer: Arc<Fencer>,
    node: Node,
    /// The record of the present round. Without an incarnation, this node is never its owner.
    storage: Device,
    incarnation: Option<Incarnation>,
    agent: Agent,
    probes: Probes,
    handlers: Option<Result<Handlers, DeviceError>>,
    step: Slot<StepEnd>,
    /// Why the last step has failed.
    failure: Option<String>,
    /// The command, and whether the log has accepted it.
    proposal: Slot<(Command, bool)>,
    failing_io: Slot<()>,
    power_off: Slot<()>,
    backoff: Backoff,
    activity: Activity,
    /// The last grant of this node, or the last one at its start.
    last_grant: Grant,
    has_successor_since: Option<Instant>,
    lacks_handler_since: Option<Instant>,
    is_unfenced_since: Option<Instant>,
}

/// Tells for how long a condition has held.
fn lasted(since: &mut Option<Instant>, holds: bool) -> Duration {
    *since = holds.then(|| since.unwrap_or_else(Instant::now));
    since.map_or(Duration::ZERO, |it| it.elapsed())
}

impl Keeper {
    pub(super) fn new(devices: &Arc<Devices>, fencer: &Arc<Fencer>, storage: &Device) -> Self {
        let (node, wake) = (Node(devices.store.node().0), &devices.wake);
        let probes = Probes::new(storage, devices.lock_of(&storage.name), wake);
        Self {
            devices: Arc::clone(devices),
            fencer: Arc::clone(fencer),
            node,
            storage: storage.clone(),
            incarnation: None,
            agent: Agent::new(node),
            handlers: (probes.locator.resource()).map(|it| Handlers::listen(it, wake)),
            probes,
            step: Slot::new(wake),
            failure: None,
            proposal: Slot::new(wake),
            failing_io: Slot::new(wake),
            power_off: Slot::new(wake),
            backoff: Backoff::default(),
            activity: Activity::Busy,
            last_grant: storage.ownership.grant,
            has_successor_since: None,
            lacks_handler_since: None,
            is_unfenced_since: None,
        }
    }

    /// Tells whether a record is still about this keeper's device.
    pub(super) fn is_for(&self, storage: &Device) -> bool {
        let [new, old] = [storage, &self.storage].map(|it| (&it.name, it.key_prefix));
        new == old && storage.config.source.is_same(&self.storage.config.source)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.activity == Activity::Busy && self.step.began().is_some() || !self.proposal.is_free()
    }

    /// Tells whether a node that stops should wait: for its unmount, or for the log.
    pub(super) fn is_handing_over(&self) -> bool {
        let is_unmounting = self.activity == Activity::Busy && self.failure.is_none();
        self.phase().is_some() && (is_unmounting || self.devices.store.lease_valid())
    }

    const fn record(&self) -> &Record {
        &self.storage.ownership
    }

    fn phase(&self) -> Option<Phase> {
        self.record().phase_of(self.node)
    }

    fn is_member(&self) -> bool {
        self.storage.members.contains(&NodeId(self.node.0))
    }

    /// Makes one round. `incarnation` is this node's, if the record is from within it.
    pub(super) fn reconcile(
        &mut self,
        storage: Device,
        incarnation: Option<Incarnation>,
    ) -> MountState {
        self.storage = storage;
        if std::mem::replace(&mut self.incarnation, incarnation) != incarnation {
            self.agent = Agent::new(self.node);
            self.proposal.forget();
        }
        if incarnation.is_none() {
            (self.storage.ownership.owner).take_if(|it| it.node == self.node);
        }
        if self.phase().is_some() {
            self.last_grant = self.record().grant;
        }
        self.collect();
        self.refuse_frozen_io();
        let status = self.status();
        let report = self.agent.report(&self.storage.ownership, &status);
        // Before the unmount, and before the log hears that this node serves no more.
        (self.devices).set_served(&self.storage, self.agent.serves(self.record()));
        self.start_step(&status);
        if let Some(command) = report {
            self.propose(command);
        }
        self.abandon_fenced_io();
        self.power_off_former_owner();
        if self.is_member() {
            self.probes.probe_device();
        }
        let is_watched = self.is_member() || status.mount != MountStatus::Absent;
        if is_watched && self.step.began().is_none() {
            self.probes.probe_mount(&self.storage);
        }
        self.state()
    }

    /// Takes the results that have arrived.
    fn collect(&mut self) {
        if let Some(ended) = self.step.take() {
            self.finish_step(ended);
        }
        self.probes.collect(&self.storage);
        match (self.proposal.take(), &mut self.handlers) {
            (Some(Ok((Command::Outdate(_), true))), Some(Ok(handlers))) => handlers.consent(),
            (Some(Ok((_, true))) | None, _) => {}
            (Some(_), _) => self.proposal.pause(PROPOSE_PAUSE),
        }
        let name = &self.storage.name;
        for slot in [&mut self.failing_io, &mut self.power_off] {
            if let Some(Err(error)) = slot.take() {
                tracing::error!(storage = name, %error, "former owner not stopped; retrying");
                slot.pause(STEP_PAUSE);
            }
        }
    }

    fn finish_step(&mut self, ended: Result<StepEnd, DeviceError>) {
        let (step, result, mount) = match ended {
            Ok(StepEnd {
                step,
                result,
                mount,
            }) => (Some(step), result, mount),
            Err(error) => (None, Err(error), MountStatus::Failed),
        };
        let (outcome, failure) = match result {
            Ok(()) => (StepResult::Done, None),
            Err(DeviceError::Conflict) if matches!(step, Some(Step::PreemptAndAbort { .. })) => {
                (StepResult::Conflict, None)
            }
            Err(error @ DeviceError::Conflict) => (StepResult::Conflict, Some(error.to_string())),
            Err(error) => (StepResult::Failed, Some(error.to_string())),
        };
        let storage = &self.storage.name;
        if let Some(error) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::error!(storage, ?step, error, "step of a failover storage failed");
        }
        if failure.is_some() || matches!(step, Some(Step::Connect { .. })) {
            self.step.pause(STEP_PAUSE);
        }
        self.backoff.note(step, failure.as_deref());
        (self.failure, self.probes.mount) = (failure, Some(mount));
        self.agent.finish(&self.storage.ownership, outcome);
    }

    /// A node without the grant refuses DRBD's handler, and makes its frozen I/O fail.
    fn refuse_frozen_io(&mut self) {
        if !self.agent.fails_frozen_io(self.record()) {
            return;
        }
        if let Some(Ok(handlers)) = &mut self.handlers {
            handlers.refuse();
        }
        let is_frozen = |it: &Resource| it.status.is_frozen && it.status.is_primary;
        if self.probes.resource().is_some_and(is_frozen) && self.failing_io.is_free() {
            let (storage, locator) = (&self.storage.name, Arc::clone(&self.probes.locator));
            tracing::warn!(
                storage,
                "DRBD is frozen at a former owner: its I/O is made to fail"
            );
            let point = self.storage.config.mount_point.clone();
            self.failing_io
                .on_thread(move || steps::fail_frozen_io(&point, &locator));
        }
    }

    fn status(&mut self) -> DeviceStatus {
        let is_asked = matches!(&self.handlers, Some(Ok(it)) if it.are_waiting());
        let drbd = self
            .probes
            .resource()
            .map_or(Resource::UNKNOWN, |it| it.status);
        let has_successor = self.record().successors().next().is_some();
        let has_successor_for = lasted(&mut self.has_successor_since, has_successor);
        let lacks_handler_for = lasted(&mut self.lacks_handler_since, drbd.is_frozen && !is_asked);
        let is_lost = self.probes.unreadable_for().min(has_successor_for) >= OWNER_READ_MAX
            || lacks_handler_for >= HANDLER_MAX;
        let limit = if is_lost { LOST_STEP_MAX } else { STEP_MAX };
        self.activity = match self.step.began() {
            Some(began) if self.probes.standstill(began) >= limit => Activity::Overdue,
            None if self.probes.mount.is_some() && self.failing_io.began().is_none() => {
                Activity::Idle
            }
            _ => Activity::Busy,
        };
        let is_fit = match self.phase() {
            Some(_) => !is_lost,
            None => self.probes.last_read().is_some() && self.hindrance().is_none(),
        };
        DeviceStatus {
            is_reachable: is_fit && !self.devices.is_stopping(),
            activity: self.activity,
            mount: match self.probes.mount {
                Some(MountStatus::Working) if self.devices.has_failed(&self.storage) => {
                    MountStatus::Failed
                }
                mount => mount.unwrap_or(MountStatus::Failed),
            },
            drbd: (self.handlers.is_some()).then_some(DrbdStatus {
                is_frozen: is_asked,
                ..drbd
            }),
        }
    }

    fn start_step(&mut self, status: &DeviceStatus) {
        if !self.step.is_free() {
            return;
        }
        let Some(step) = self.agent.step(&self.storage.ownership, status) else {
            return;
        };
        // The record of a node that has not caught up may call the only current disk outdated.
        let is_current = self.incarnation.is_some() && self.is_member();
        if !is_current && !matches!(step, Step::Unmount | Step::Demote) {
            return;
        }
        self.probes.begin_step();
        self.activity = Activity::Busy;
        let (storage, locator) = (self.storage.clone(), Arc::clone(&self.probes.locator));
        let (lock, began) = (self.probes.lock.clone(), Instant::now());
        self.step.on_thread(move || {
            let lock = steps::lock(&lock)?;
            let result = steps::run(&storage, &locator, &lock, step);
            let mount = mount::status(&storage.config, &locator)?;
            if result.is_ok() {
                let took_ms = began.elapsed().as_millis();
                tracing::info!(
                    storage = storage.name,
                    ?step,
                    took_ms,
                    "step of a failover storage done"
                );
            }
            Ok(StepEnd {
                step,
                result,
                mount,
            })
        });
    }

    fn propose(&mut self, change: Command) {
        let Some(by) = self.incarnation.filter(|_| self.proposal.is_free()) else {
            return;
        };
        match (change, &mut self.handlers) {
            (Command::Outdate(_), Some(Ok(handlers))) => handlers.begin_proposal(),
            (Command::Released { grant, .. }, _) => {
                let is_asked = self.phase() == Some(Phase::Leaving) || self.devices.is_stopping();
                self.backoff.release(&self.storage.name, grant, is_asked);
            }
            _ => {}
        }
        let (store, node) = (self.devices.store.clone(), NodeId(self.node.0));
        let command = DeviceCommand::Change { node, by, change }.of(&self.storage.name);
        self.proposal.spawn(async move {
            let outcome = store.propose_within(command, PROPOSE_MAX).await?;
            Ok((change, outcome == Outcome::Done))
        });
    }

    /// When a later owner has mounted, no write of this node can arrive. The handles whose I/O hangs
    /// in the old mount are then free.
    fn abandon_fenced_io(&self) {
        let is_fenced = self.phase().is_none() && self.record().oldest_key > self.last_grant;
        if !is_fenced || self.probes.mount == Some(MountStatus::Absent) {
            return;
        }
        let store = &self.devices.store;
        let volumes = store.with_state(|state| state.volumes_on(&self.storage));
        volumes.into_iter().for_each(|it| store.abandon_io(it));
    }

    /// With a power fence, the next owner switches a machine off that keeps its mount.
    fn power_off_former_owner(&mut self) {
        let record = &self.storage.ownership;
        let is_next = record.owner.is_none() && record.successors().next() == Some(self.node);
        let former = (record.unfenced).filter(|_| is_next && !record.is_paused);
        let former = former.filter(|_| self.devices.store.lease_valid());
        let waited = lasted(&mut self.is_unfenced_since, former.is_some());
        if let Some(former) =
            former.filter(|_| waited >= POWER_OFF_AFTER && self.power_off.is_free())
        {
            let fencer = Arc::clone(&self.fencer);
            self.power_off.pause(POWER_OFF_AFTER);
            self.power_off.spawn(async move {
                let done = fencer.power_off(NodeId(former.0)).await;
                done.map_err(|error| DeviceError::Refused(error.to_string()))
            });
        }
    }
}
