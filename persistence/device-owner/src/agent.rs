//! What one node does to a device, and what it reports.
//!
//! Steps and reports do not wait for each other: a step can hang, or need DRBD's handler answered.
//! No step relies on the node's lease or on a recent record, because a machine can freeze between any
//! check and its step.

use crate::device::{Activity, DeviceStatus, DrbdDisk, DrbdLink, MountStatus, Step, StepResult};
use crate::record::{Command, Fence, Grant, Node, Phase, Record};

/// What is next in an ownership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// An earlier mount goes first: the registration or promotion would let it write again.
    Clean,
    Register,
    /// Of this key, and then of the earlier ones.
    Preempt(Grant),
    Reserve,
    Promote,
    Mount,
    Mounted,
    /// It never serves again with this grant.
    LetGo,
    /// It could not let go, so the next owner must fence it.
    Stuck,
}

#[derive(Clone, Copy, Debug)]
struct Ownership {
    grant: Grant,
    stage: Stage,
    /// The step in progress, if it was started for this grant.
    awaited: Option<Step>,
}

/// A node's part. Each incarnation has a new one.
#[derive(Debug)]
pub struct Agent {
    node: Node,
    ownership: Option<Ownership>,
}

impl Agent {
    /// The agent of a node that has applied the start of its incarnation.
    #[must_use]
    pub const fn new(node: Node) -> Self {
        Self {
            node,
            ownership: None,
        }
    }

    /// Tells whether the node serves the device's shares. It needs its lease too.
    #[must_use]
    pub fn serves(&self, record: &Record) -> bool {
        let is_mounted = |it: Ownership| it.grant == record.grant && it.stage == Stage::Mounted;
        record.phase_of(self.node) == Some(Phase::Serving) && self.ownership.is_some_and(is_mounted)
    }

    /// Tells whether DRBD's handler is refused, and the frozen I/O must fail. Otherwise the I/O resumes
    /// when [`Command::Outdate`] has been accepted.
    ///
    /// The caller detaches the disk by force, and only then resumes the I/O. A step in progress may
    /// wait for that, and no new one starts before its end.
    #[must_use]
    pub fn fails_frozen_io(&self, record: &Record) -> bool {
        record.phase_of(self.node).is_none()
    }

    /// The step to start now. The caller tells [`Self::finish`] its end, and pauses after a failure.
    pub fn step(&mut self, record: &Record, device: &DeviceStatus) -> Option<Step> {
        self.follow(record, device);
        if device.activity != Activity::Idle {
            return None;
        }
        let connect = (device.link() == Some(DrbdLink::StandAlone)).then(|| Step::Connect {
            discards_own_data: record.is_outdated(self.node),
        });
        let Some(own) = &mut self.ownership else {
            let can_attach = device.is_reachable && device.disk() == Some(DrbdDisk::Diskless);
            let attach = can_attach.then_some(Step::Attach);
            return device.step_to_let_go().or(attach).or(connect);
        };
        let key = own.grant;
        own.awaited = match own.stage {
            Stage::Clean | Stage::LetGo | Stage::Stuck => device.step_to_let_go(),
            Stage::Register => Some(Step::Register(key)),
            Stage::Preempt(victim) => Some(Step::PreemptAndAbort { key, victim }),
            Stage::Reserve => Some(Step::Reserve(key)),
            Stage::Promote => Some(match device.link() {
                Some(DrbdLink::Connected {
                    is_peer_primary: true,
                    ..
                }) => Step::Disconnect,
                _ => Step::Promote,
            }),
            Stage::Mount => Some(Step::Mount),
            Stage::Mounted => connect,
        };
        own.awaited
    }

    /// Takes the result of the step in progress.
    pub fn finish(&mut self, record: &Record, result: StepResult) {
        let Some(own) = &mut self.ownership else {
            return;
        };
        let Some(step) = own.awaited.take() else {
            return;
        };
        let before = |key: Grant| match Grant(key.0 - 1) {
            victim if victim >= record.oldest_key => Stage::Preempt(victim),
            _ => Stage::Reserve,
        };
        own.stage = match (own.stage, step, result) {
            (Stage::Register, _, StepResult::Done) => before(own.grant),
            // That key is not registered, or the own one no longer is. RESERVE tells which.
            (Stage::Preempt(victim), _, StepResult::Done | StepResult::Conflict) => before(victim),
            (Stage::Reserve, _, StepResult::Done)
            | (Stage::Promote, Step::Promote, StepResult::Done) => Stage::Mount,
            (Stage::Mount, _, StepResult::Done) => Stage::Mounted,
            (stage, _, StepResult::Done) | (stage @ Stage::Mounted, ..) => stage,
            (_, Step::Unmount | Step::Demote, _) => Stage::Stuck,
            _ => Stage::LetGo,
        };
    }

    /// The command to propose now, if the record lacks something that this node knows.
    pub fn report(&mut self, record: &Record, device: &DeviceStatus) -> Option<Command> {
        self.follow(record, device);
        let Some(Ownership { grant, stage, .. }) = self.ownership else {
            return self.report_of_standby(record, device);
        };
        if device.is_usable() && device.drbd.is_some_and(|it| it.is_frozen) {
            return Some(Command::Outdate(grant));
        }
        let is_in_sync = matches!(
            device.link(),
            Some(DrbdLink::Connected {
                is_peer_up_to_date: true,
                ..
            })
        );
        let is_unmounted = device.has_let_go();
        match stage {
            Stage::LetGo if !is_unmounted => None,
            Stage::LetGo | Stage::Stuck => Some(Command::Released {
                grant,
                is_unmounted,
            }),
            Stage::Mounted if !self.serves(record) => Some(Command::Mounted(grant)),
            Stage::Mounted if is_in_sync && record.only_current.is_some() => {
                Some(Command::InSync(grant, record.outdatings))
            }
            _ => None,
        }
    }

    fn report_of_standby(&self, record: &Record, device: &DeviceStatus) -> Option<Command> {
        let is_fit = device.has_let_go() && device.is_usable();
        let is_listed = record.standbys.contains(&self.node);
        if is_fit && !is_listed {
            return Some(Command::Standby(self.node, record.grant));
        }
        (!is_fit && is_listed && device.activity != Activity::Busy)
            .then_some(Command::Unfit(self.node))
    }

    /// Begins and ends ownerships as the record does, and gives one up that has failed.
    fn follow(&mut self, record: &Record, device: &DeviceStatus) {
        let Some(phase) = record.phase_of(self.node) else {
            self.ownership = None;
            return;
        };
        self.ownership.take_if(|it| it.grant != record.grant);
        let own = self.ownership.get_or_insert(Ownership {
            grant: record.grant,
            stage: Stage::Clean,
            awaited: None,
        });
        let has_lost_mount = own.stage == Stage::Mounted && device.mount != MountStatus::Working;
        own.stage = match own.stage {
            _ if device.activity == Activity::Overdue => Stage::Stuck,
            Stage::Stuck => Stage::Stuck,
            _ if phase == Phase::Leaving || !device.is_usable() || has_lost_mount => Stage::LetGo,
            Stage::Clean if device.has_let_go() => match record.fence {
                Fence::Reservations => Stage::Register,
                Fence::Drbd => Stage::Promote,
                Fence::PowerOff => Stage::Mount,
            },
            stage => stage,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DrbdStatus;

    /// The node was a standby, and has lost and attached its disk before the record heard of that.
    #[test]
    fn a_disk_that_is_only_consistent_gives_its_grant_back() {
        let (node, grant) = (Node(1), Grant(1));
        let mut record = Record::new(Fence::Drbd);
        record.apply(Command::Standby(node, Grant(0))).unwrap();
        let device = |disk| DeviceStatus {
            is_reachable: true,
            activity: Activity::Idle,
            mount: MountStatus::Absent,
            drbd: Some(DrbdStatus {
                is_primary: false,
                disk,
                is_frozen: false,
                link: DrbdLink::Connecting,
            }),
        };
        assert_eq!(
            Agent::new(node).step(&record, &device(DrbdDisk::UpToDate)),
            Some(Step::Promote)
        );

        let (mut agent, device) = (Agent::new(node), device(DrbdDisk::Consistent));
        assert_eq!(agent.step(&record, &device), None);
        let is_unmounted = true;
        assert_eq!(
            agent.report(&record, &device),
            Some(Command::Released {
                grant,
                is_unmounted
            })
        );
    }
}
