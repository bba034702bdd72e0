//! Why a node is no standby, and its state for the operator.

use admin_api::storage::MountState;
use device_owner::{Activity, DrbdDisk, MountStatus, Phase};

use super::{DeviceError, Keeper, STANDBY_READ_MAX};

impl Keeper {
    /// Why this node could not take the device, apart from its mount and DRBD's disk.
    pub(super) fn hindrance(&mut self) -> Option<String> {
        if !self.is_member() {
            let name = &self.storage.name;
            return Some(format!(
                "the device is not checked here: run `holdfast storage renew {name}`"
            ));
        }
        if self.probes.unreadable_for() >= STANDBY_READ_MAX
            && self.probes.last_read().is_none_or(|it| it.is_ok())
        {
            return Some("the device does not answer".to_owned());
        }
        let errors = [
            self.probes.last_read().and_then(Result::err),
            self.probes.drbd.as_ref().and_then(|it| it.as_ref().err()),
            self.handlers.as_ref().and_then(|it| it.as_ref().err()),
            self.probes.wrong_settings.as_ref(),
        ];
        let error = errors.into_iter().flatten().next();
        (error.map(ToString::to_string)).or_else(|| Some(self.backoff.reason()?.to_owned()))
    }

    pub(super) fn state(&mut self) -> MountState {
        match self.phase() {
            Some(Phase::Serving) if self.agent.serves(self.record()) => {
                let wrong = self.probes.wrong_settings.as_ref();
                wrong.map_or(MountState::Mounted, |it| {
                    MountState::Outdated(it.to_string())
                })
            }
            Some(Phase::Taking) => MountState::Mounting,
            Some(_) => MountState::NotReady("it is unmounting the storage".to_owned()),
            None if self.record().successors().any(|it| it == self.node) => MountState::Standby,
            None => self
                .obstacle()
                .map_or(MountState::Mounting, MountState::NotReady),
        }
    }

    /// None: the node is about to be a standby.
    fn obstacle(&mut self) -> Option<String> {
        let (hindrance, failure) = (self.hindrance(), self.failure.clone());
        let is_behind = |disk| disk != DrbdDisk::UpToDate || self.record().is_outdated(self.node);
        let drbd = self
            .probes
            .resource()
            .filter(|it| is_behind(it.status.disk));
        let drbd = drbd.map(|it| match it.status.disk {
            DrbdDisk::UpToDate => format!("its disk lacks the latest writes; {}", it.text),
            _ => it.text.clone(),
        });
        let held = match self.probes.mount {
            _ if self.activity == Activity::Overdue => {
                Some("an operation on the device hangs".to_owned())
            }
            None => Some(DeviceError::Locked.to_string()),
            Some(MountStatus::Absent) => None,
            Some(_) => Some(
                failure
                    .clone()
                    .unwrap_or("it is dropping its former mount".to_owned()),
            ),
        };
        hindrance.or(held).or(failure).or(drbd)
    }
}
