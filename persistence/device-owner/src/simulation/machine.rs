//! A simulated machine: its node, its steps and its mount.

use super::disks::Write;
use super::drbd::{Connection, Role};
use super::{Bug, Message, World};
use crate::{Activity, Agent, DeviceStatus, DrbdDisk, Fence, MountStatus, Node, Step, StepResult};

/// Ticks after which a step is overdue.
const STEP_MAX: u64 = 150;

pub(super) struct Mount {
    /// What its caches say that the device holds.
    pub(super) last: Write,
    /// A write that the device has admitted, and not completed.
    pub(super) queued: Option<Write>,
    pub(super) has_failed: bool,
}

pub(super) struct Running {
    step: Step,
    began: u64,
    /// Some: it has had its effect, and the node does not know yet.
    result: Option<StepResult>,
}

#[derive(Default)]
pub(super) struct Machine {
    /// None: it has no process.
    pub(super) agent: Option<Agent>,
    /// The incarnation that has a lease.
    pub(super) lease: Option<u64>,
    pub(super) incarnation: u64,
    /// The last version of the record that it has applied.
    pub(super) applied: usize,
    pub(super) running: Option<Running>,
    pub(super) mount: Option<Mount>,
    /// The ticks at which its faults end.
    pub(super) off_until: u64,
    pub(super) frozen_until: u64,
    pub(super) hung_until: u64,
    pub(super) pathless_until: u64,
    pub(super) partitioned_until: u64,
}

pub(super) const fn node(machine: usize) -> Node {
    Node(machine as u64)
}

impl World {
    fn status(&self, index: usize) -> DeviceStatus {
        let machine = &self.machines[index];
        let mount = match &machine.mount {
            // The bug: a node knows only the mounts of its own incarnation.
            Some(_) if self.has(Bug::ForgetsMount) && !self.has_mounted[index] => {
                MountStatus::Absent
            }
            Some(mount) if mount.has_failed => MountStatus::Failed,
            Some(_) => MountStatus::Working,
            None => MountStatus::Absent,
        };
        let mut drbd = (self.fence == Fence::Drbd).then(|| self.drbd.status(index));
        if self.has(Bug::TrustsConsistentDisk)
            && let Some(drbd) = drbd.as_mut().filter(|it| it.disk == DrbdDisk::Consistent)
        {
            drbd.disk = DrbdDisk::UpToDate;
        }
        DeviceStatus {
            is_reachable: machine.pathless_until <= self.now,
            activity: match &machine.running {
                Some(it) if it.began + STEP_MAX < self.now => Activity::Overdue,
                Some(_) => Activity::Busy,
                None => Activity::Idle,
            },
            mount,
            drbd,
        }
    }

    pub(super) fn serves(&self, index: usize) -> bool {
        let machine = &self.machines[index];
        let serves = |agent: &Agent| agent.serves(&self.records[machine.applied]);
        machine.lease.is_some() && machine.agent.as_ref().is_some_and(serves)
    }

    /// Tells whether a write of this machine would change the file system now.
    pub(super) fn can_write(&self, index: usize) -> bool {
        let works = (self.machines[index].mount.as_ref()).is_some_and(|it| !it.has_failed);
        works
            && match self.fence {
                Fence::Reservations => self.lun.admits(index),
                Fence::Drbd => self.drbd.admits(index),
                Fence::PowerOff => true,
            }
    }

    pub(super) fn decide(&mut self, index: usize) {
        let (status, reports) = (self.status(index), self.random.one_in(3));
        let machine = &mut self.machines[index];
        let (Some(agent), record) = (&mut machine.agent, &self.records[machine.applied]) else {
            return;
        };
        if let Some(step) = agent.step(record, &status) {
            let (began, result) = (self.now, None);
            machine.running = Some(Running {
                step,
                began,
                result,
            });
            return;
        }
        if status.drbd.is_some_and(|it| it.is_frozen) && agent.fails_frozen_io(record) {
            self.drbd.refuse(index);
        }
        let command = agent.report(record, &status);
        if let Some(command) = command.filter(|_| reports && machine.partitioned_until <= self.now)
        {
            let (by, connections) = (Some((index, machine.incarnation)), self.drbd.connections);
            self.send(Message::Command(command, by, connections));
        }
    }

    pub(super) fn run_step(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(running) = machine
            .running
            .as_ref()
            .filter(|_| machine.hung_until <= self.now)
        else {
            return;
        };
        let (step, result) = (running.step, running.result);
        if let Some(result) = result {
            machine.running = None;
            if let Some(agent) = &mut machine.agent {
                agent.finish(&self.records[machine.applied], result);
            }
            return;
        }
        if step == Step::Unmount && machine.mount.as_ref().is_some_and(|it| it.queued.is_some()) {
            return;
        }
        let is_drbd = self.fence == Fence::Drbd;
        let needs_path = if is_drbd {
            step == Step::Attach
        } else {
            step != Step::Unmount
        };
        let is_cut_off = machine.pathless_until > self.now && needs_path;
        let has_begun =
            is_drbd && matches!(self.drbd.disks[index].role, Role::Asking | Role::Refused);
        let fails = self.has_faults() && self.random.one_in(25);
        let has_effect = has_begun || (!is_cut_off && (!fails || self.random.one_in(2)));
        let result = if has_effect {
            self.take_effect(index, step)
        } else {
            Some(StepResult::Failed)
        };
        self.machines[index].running.as_mut().unwrap().result =
            result.map(|it| if fails { StepResult::Failed } else { it });
    }

    /// None: the step waits for DRBD's handler.
    fn take_effect(&mut self, index: usize, step: Step) -> Option<StepResult> {
        match step {
            Step::Register(key) => self.lun.keys[index] = Some(key),
            Step::PreemptAndAbort { key, victim } => {
                let Some(loser) = self.lun.preempt(index, key, victim) else {
                    return Some(StepResult::Conflict);
                };
                if !self.has(Bug::PreemptsWithoutAbort)
                    && let Some(mount) = &mut self.machines[loser].mount
                {
                    mount.has_failed |= mount.queued.take().is_some();
                }
            }
            Step::Reserve(key) if self.has(Bug::IgnoresConflict) => {
                _ = self.lun.reserve(index, key)
            }
            Step::Reserve(key) => return Some(self.lun.reserve(index, key)),
            Step::Attach => return Some(self.drbd.attach(index)),
            Step::Disconnect => {
                self.drbd.break_link();
                self.drbd.disks[index].connection = Connection::StandAlone;
            }
            Step::Connect { discards_own_data } => {
                let discards = discards_own_data || self.has(Bug::AlwaysDiscards);
                self.drbd.disks[index].connection = Connection::Connecting { discards };
            }
            Step::Promote => return self.drbd.promote(index),
            Step::Demote if self.machines[index].mount.is_some() => {
                return Some(StepResult::Failed);
            }
            Step::Demote => self.drbd.disks[index].role = Role::Secondary,
            Step::Mount => {
                let last = match self.fence {
                    Fence::Drbd => match self.drbd.source(index) {
                        Some(disk) => disk.last,
                        None => return Some(StepResult::Failed),
                    },
                    Fence::Reservations | Fence::PowerOff => self.lun.last,
                };
                // A second mount on one machine shares the caches of the first.
                let (queued, has_failed) = (None, false);
                (self.machines[index].mount).get_or_insert(Mount {
                    last,
                    queued,
                    has_failed,
                });
                self.has_mounted[index] = true;
            }
            Step::Unmount => {
                self.machines[index].mount = None;
                if self.has(Bug::ReleasesReservation) && self.lun.holder == Some(index) {
                    (self.lun.holder, self.lun.keys[index]) = (None, None);
                }
            }
        }
        Some(StepResult::Done)
    }

    /// A client or the kernel's write-back begins a write.
    pub(super) fn begin_write(&mut self, index: usize) {
        let (is_admitted, is_drbd) = (self.can_write(index), self.fence == Fence::Drbd);
        let machine = &mut self.machines[index];
        let Some(mount) = machine.mount.as_mut().filter(|it| it.queued.is_none()) else {
            return;
        };
        if is_admitted && (is_drbd || machine.pathless_until <= self.now) {
            let write = self.writes.after(mount.last);
            mount.queued = Some(write);
            if is_drbd {
                self.drbd.write(index, write, false);
            }
        } else {
            mount.has_failed |= !(is_drbd && self.drbd.is_frozen(index));
        }
    }

    /// The device completes a write, also of a machine that is frozen.
    pub(super) fn complete_write(&mut self, index: usize) -> Result<(), &'static str> {
        let is_served = self.serves(index);
        let Some(mount) = &mut self.machines[index].mount else {
            return Ok(());
        };
        let is_drbd = self.fence == Fence::Drbd;
        let waits = is_drbd && self.drbd.is_frozen(index);
        let Some(write) = mount.queued.take_if(|_| !waits) else {
            return Ok(());
        };
        if is_drbd && !self.drbd.admits(index) {
            mount.has_failed = true;
            return Ok(());
        }
        if !is_drbd && std::mem::replace(&mut self.lun.last, write) != mount.last {
            return Err("a mount has written over the writes of another one");
        }
        if is_drbd {
            self.drbd.write(index, write, true);
        }
        mount.last = write;
        if is_served {
            self.acknowledged = write;
        }
        Ok(())
    }

    pub(super) fn power_off(&mut self, index: usize, until: u64) {
        let Machine {
            lease, incarnation, ..
        } = self.machines[index];
        self.machines[index] = Machine {
            lease,
            incarnation,
            off_until: until,
            ..Machine::default()
        };
        if self.fence == Fence::Drbd {
            self.drbd.power_off(index);
        }
    }
}
