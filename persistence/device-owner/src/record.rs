//! The replicated record of one device, and the commands that change it. The positions of fields
//! and variants are part of the format.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A file server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Node(pub u64);

/// Numbers the ownerships of a device, from 1. It is also the owner's reservation key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Grant(pub u64);

/// What keeps a former owner from writing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fence {
    /// The persistent reservations of a LUN.
    Reservations,
    /// DRBD has one primary, which freezes when it loses its peer.
    Drbd,
    /// Nothing in the device: the former owner unmounts it, or is powered off.
    PowerOff,
}

/// How far an ownership has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// The owner fences the former one, and mounts.
    Taking,
    /// No former owner can write any more.
    Serving,
    /// The owner is to hand the device over.
    Leaving,
}

/// The node that has the last grant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    /// Which one.
    pub node: Node,
    /// How far it has come.
    pub phase: Phase,
}

/// A change of the record. The caller drops those of an incarnation that has ended. Any other one
/// may be late, or come twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// The node could take over, and has no mount. The grant is the last one that it has seen.
    Standby(Node, Grant),
    /// The node could not take over.
    Unfit(Node),
    /// The owner has fenced all former ones, and has mounted the device.
    Mounted(Grant),
    /// The owner serves no more.
    Released {
        /// Its grant.
        grant: Grant,
        /// It has no mount, and no step in progress.
        is_unmounted: bool,
    },
    /// An operator, a drain or a stop hands the device to this standby.
    Move(Node),
    /// The node's incarnation has ended. It serves no more, but may still write.
    Ended(Node),
    /// The machine of this grant has been powered off since it got the grant.
    PoweredOff(Grant),
    /// DRBD: the owner has lost its peer, and wants to write alone.
    Outdate(Grant),
    /// DRBD: both disks are up to date. The number is [`Record::outdatings`] before the owner saw
    /// that.
    InSync(Grant, u64),
    /// The owner leaves, and no node gets a grant.
    Pause,
    /// A check of a paused device takes so many keys after this grant, which must be the last one.
    TakeKeys(Grant, u32),
    /// Ends the pause, unless another check has taken keys after this grant.
    Resume(Grant),
    /// DRBD: an operator chooses this node's disk, and gives up the writes that it lacks.
    Trust(Node),
}

/// Why a command has changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The record has changed since the command was made.
    #[error("the device's owner or its disks have changed since this report was made")]
    Stale,
    /// The target of a move is not ready.
    #[error("that node is no standby of the device")]
    NoStandby,
    /// The target of a move lacks acknowledged writes.
    #[error("the disk of that node is outdated: wait for its resynchronization")]
    Outdated,
    /// The command is only for a device without an owner.
    #[error("the device has an owner")]
    Owned,
}

/// Who owns a device, and who may be next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// What keeps a former owner from writing.
    pub fence: Fence,
    /// The last grant; 0 before the first.
    pub grant: Grant,
    /// None: the last grant has ended.
    pub owner: Option<Owner>,
    /// The nodes that could take over.
    pub standbys: BTreeSet<Node>,
    /// The target of a move in progress.
    pub next: Option<Node>,
    /// No earlier grant can hold the reservation.
    pub oldest_key: Grant,
    /// With [`Fence::PowerOff`]: the node that may have a mount. Without an owner, the leader powers
    /// it off.
    pub unfenced: Option<Node>,
    /// With DRBD: the only node whose disk has all acknowledged writes.
    pub only_current: Option<Node>,
    /// How often a disk was declared outdated.
    pub outdatings: u64,
    /// No node gets a grant, because the device is being checked or removed.
    pub is_paused: bool,
}

impl Record {
    /// The record of a new device. With DRBD, both disks must be up to date.
    #[must_use]
    pub const fn new(fence: Fence) -> Self {
        Self {
            fence,
            grant: Grant(0),
            owner: None,
            standbys: BTreeSet::new(),
            next: None,
            oldest_key: Grant(1),
            unfenced: None,
            only_current: None,
            outdatings: 0,
            is_paused: false,
        }
    }

    /// The phase of a node's ownership; None if it is not the owner.
    #[must_use]
    pub fn phase_of(&self, node: Node) -> Option<Phase> {
        (self.owner.filter(|it| it.node == node)).map(|it| it.phase)
    }

    /// Tells whether a node's disk lacks acknowledged writes.
    #[must_use]
    pub fn is_outdated(&self, node: Node) -> bool {
        self.only_current.is_some_and(|it| it != node)
    }

    /// The standbys that could get the next grant.
    pub fn successors(&self) -> impl Iterator<Item = Node> {
        (self.standbys.iter().copied()).filter(|node| !self.is_outdated(*node))
    }

    /// Carries a command out, and grants a free device to a standby.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn apply(&mut self, command: Command) -> Result<(), Refusal> {
        self.apply_preferring(command, |_| true)
    }

    /// The same, with the standbys that come before the others.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn apply_preferring(
        &mut self,
        command: Command,
        is_preferred: impl Fn(Node) -> bool,
    ) -> Result<(), Refusal> {
        self.change(command)?;
        self.grant_if_free(is_preferred);
        assert!(
            self.owner.is_none_or(|it| !self.is_outdated(it.node)),
            "an outdated disk has the grant"
        );
        Ok(())
    }

    fn change(&mut self, command: Command) -> Result<(), Refusal> {
        match command {
            Command::Standby(node, seen) => {
                if seen != self.grant || self.phase_of(node).is_some() {
                    return Err(Refusal::Stale);
                }
                self.standbys.insert(node);
                self.unfenced.take_if(|it| *it == node);
            }
            Command::Unfit(node) => _ = self.standbys.remove(&node),
            Command::Mounted(grant) => {
                let owner = self.owner_of(grant)?;
                if owner.phase == Phase::Taking {
                    owner.phase = Phase::Serving;
                }
                self.oldest_key = grant;
            }
            Command::Released {
                grant,
                is_unmounted,
            } => {
                self.owner_of(grant)?;
                self.owner = None;
                self.unfenced.take_if(|_| is_unmounted);
            }
            Command::Move(to) => self.begin_move(to)?,
            Command::Ended(node) => {
                self.standbys.remove(&node);
                self.owner.take_if(|it| it.node == node);
            }
            Command::PoweredOff(grant) if grant == self.grant && self.owner.is_none() => {
                self.unfenced = None;
            }
            Command::Outdate(grant) => {
                self.only_current = Some(self.owner_of(grant)?.node);
                self.outdatings += 1;
            }
            Command::InSync(grant, outdatings) if outdatings == self.outdatings => {
                self.owner_of(grant)?;
                self.only_current = None;
            }
            Command::Pause => {
                self.is_paused = true;
                self.ask_owner_to_leave();
            }
            Command::TakeKeys(..) | Command::Trust(_) if self.owner.is_some() => {
                return Err(Refusal::Owned);
            }
            Command::TakeKeys(last, count) if self.is_paused && last == self.grant => {
                self.grant.0 += u64::from(count);
            }
            Command::Resume(last) if last == self.grant => self.is_paused = false,
            Command::Trust(node) => {
                self.only_current = Some(node);
                self.outdatings += 1;
            }
            Command::PoweredOff(_)
            | Command::InSync(..)
            | Command::TakeKeys(..)
            | Command::Resume(_) => return Err(Refusal::Stale),
        }
        Ok(())
    }

    const fn ask_owner_to_leave(&mut self) {
        if let Some(owner) = &mut self.owner {
            owner.phase = Phase::Leaving;
        }
    }

    fn owner_of(&mut self, grant: Grant) -> Result<&mut Owner, Refusal> {
        let is_last = grant == self.grant;
        (self.owner.as_mut().filter(|_| is_last)).ok_or(Refusal::Stale)
    }

    fn begin_move(&mut self, to: Node) -> Result<(), Refusal> {
        if self.phase_of(to).is_some_and(|it| it != Phase::Leaving) {
            return Ok(());
        }
        if self.is_outdated(to) {
            return Err(Refusal::Outdated);
        }
        if !self.standbys.contains(&to) {
            return Err(Refusal::NoStandby);
        }
        self.next = Some(to);
        self.ask_owner_to_leave();
        Ok(())
    }

    fn grant_if_free(&mut self, is_preferred: impl Fn(Node) -> bool) {
        if self.owner.is_some() || self.unfenced.is_some() || self.is_paused {
            return;
        }
        let rank = |node: &Node| (Some(*node) != self.next, !is_preferred(*node));
        let Some(node) = self.successors().min_by_key(rank) else {
            return;
        };
        let phase = Phase::Taking;
        (self.owner, self.next) = (Some(Owner { node, phase }), None);
        self.grant.0 += 1;
        self.standbys.remove(&node);
        self.unfenced = (self.fence == Fence::PowerOff).then_some(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Node = Node(1);
    const B: Node = Node(2);
    const C: Node = Node(3);

    fn served_by_a(fence: Fence, standbys: &[Node]) -> Record {
        let mut record = Record::new(fence);
        record.apply(Command::Standby(A, Grant(0))).unwrap();
        record.apply(Command::Mounted(Grant(1))).unwrap();
        for node in standbys {
            record.apply(Command::Standby(*node, Grant(1))).unwrap();
        }
        record
    }

    #[test]
    fn a_move_goes_to_its_target_when_the_owner_has_released_the_device() {
        let mut record = served_by_a(Fence::Reservations, &[B, C]);
        assert_eq!(
            record.apply(Command::Move(Node(4))),
            Err(Refusal::NoStandby)
        );
        record.apply(Command::Move(A)).unwrap();
        assert_eq!(record.phase_of(A), Some(Phase::Serving));
        record.apply(Command::Move(C)).unwrap();
        assert_eq!(record.phase_of(A), Some(Phase::Leaving));
        let released = Command::Released {
            grant: Grant(1),
            is_unmounted: false,
        };
        record.apply(released).unwrap();
        assert_eq!(record.phase_of(C), Some(Phase::Taking));
        assert_eq!(record.apply(released), Err(Refusal::Stale));
    }

    #[test]
    fn an_outdated_disk_gets_no_grant_even_if_there_is_no_other() {
        let mut record = served_by_a(Fence::Drbd, &[B]);
        record.apply(Command::Outdate(Grant(1))).unwrap();
        assert_eq!(record.apply(Command::Move(B)), Err(Refusal::Outdated));
        record.apply(Command::Ended(A)).unwrap();
        assert_eq!(record.owner, None);
        record.apply(Command::Standby(A, Grant(1))).unwrap();
        assert_eq!(record.phase_of(A), Some(Phase::Taking));
    }

    #[test]
    fn a_device_without_a_fence_of_its_own_waits_for_the_power_off() {
        let mut record = served_by_a(Fence::PowerOff, &[B]);
        record.apply(Command::Ended(A)).unwrap();
        for late in [Command::Standby(A, Grant(0)), Command::PoweredOff(Grant(0))] {
            assert_eq!(record.apply(late), Err(Refusal::Stale));
        }
        assert_eq!(record.owner, None);
        record.apply(Command::PoweredOff(Grant(1))).unwrap();
        assert_eq!(record.phase_of(B), Some(Phase::Taking));
    }
}
