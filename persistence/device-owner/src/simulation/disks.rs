//! The simulated devices: a LUN with persistent reservations (SPC-4), and a pair of DRBD disks.
//!
//! A file system is the number of its last write. Each write follows another one, so they form a tree.

use crate::{DrbdLink, DrbdStatus, Grant, StepResult};

pub(super) type Write = usize;

/// The write that each one follows. Write 0 is the empty file system.
pub(super) struct Writes(pub(super) Vec<Write>);

impl Writes {
    pub(super) fn after(&mut self, last: Write) -> Write {
        self.0.push(last);
        self.0.len() - 1
    }

    pub(super) fn includes(&self, mut last: Write, earlier: Write) -> bool {
        while last > earlier {
            last = self.0[last];
        }
        last == earlier
    }
}

/// Its reservation has the type Write Exclusive, Registrants Only.
#[derive(Default)]
pub(super) struct Lun {
    pub(super) last: Write,
    /// By machine.
    pub(super) keys: [Option<Grant>; 3],
    pub(super) holder: Option<usize>,
}

impl Lun {
    pub(super) fn admits(&self, machine: usize) -> bool {
        self.holder.is_none() || self.keys[machine].is_some()
    }

    pub(super) fn reserve(&mut self, machine: usize, key: Grant) -> StepResult {
        if self.keys[machine] != Some(key) || self.holder.is_some_and(|it| it != machine) {
            return StepResult::Conflict;
        }
        self.holder = Some(machine);
        StepResult::Done
    }

    /// Gives the machine that has lost its registration.
    pub(super) fn preempt(&mut self, machine: usize, key: Grant, victim: Grant) -> Option<usize> {
        let loser = self.keys.iter().position(|it| *it == Some(victim));
        let loser = loser.filter(|_| self.keys[machine] == Some(key))?;
        self.keys[loser] = None;
        if self.holder == Some(loser) {
            self.holder = Some(machine);
        }
        Some(loser)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Connection {
    #[default]
    StandAlone,
    Connecting {
        discards: bool,
    },
    Connected,
}

#[derive(Default)]
pub(super) struct Disk {
    pub(super) last: Write,
    pub(super) is_primary: bool,
    /// A resynchronization has begun to overwrite it.
    pub(super) is_inconsistent: bool,
    /// Kept on disk until the next connection.
    pub(super) is_peer_outdated: bool,
    pub(super) connection: Connection,
}

/// Protocol C, one primary, and `fencing resource-and-stonith`.
#[derive(Default)]
pub(super) struct Drbd {
    pub(super) disks: [Disk; 2],
    /// The connections so far. DRBD ignores the handler's answer about an earlier one.
    pub(super) connections: u64,
}

impl Drbd {
    pub(super) fn is_connected(&self) -> bool {
        self.disks[0].connection == Connection::Connected
    }

    pub(super) fn admits(&self, machine: usize) -> bool {
        let disk = &self.disks[machine];
        disk.is_primary && (self.is_connected() || disk.is_peer_outdated)
    }

    pub(super) fn status(&self, machine: usize) -> DrbdStatus {
        let (own, peer) = (&self.disks[machine], &self.disks[1 - machine]);
        DrbdStatus {
            is_primary: own.is_primary,
            is_up_to_date: !own.is_inconsistent,
            is_frozen: own.is_primary && !self.admits(machine),
            link: match own.connection {
                Connection::StandAlone => DrbdLink::StandAlone,
                Connection::Connecting { .. } => DrbdLink::Connecting,
                Connection::Connected => DrbdLink::Connected {
                    is_peer_primary: peer.is_primary,
                    is_peer_up_to_date: !peer.is_inconsistent,
                },
            },
        }
    }

    pub(super) fn break_link(&mut self) {
        if self.is_connected() {
            self.set_both(Connection::Connecting { discards: false });
        }
    }

    fn set_both(&mut self, connection: Connection) {
        for disk in &mut self.disks {
            disk.connection = connection;
        }
    }

    pub(super) fn promote(&mut self, machine: usize) -> StepResult {
        let is_second = self.is_connected() && self.disks[1 - machine].is_primary;
        let disk = &mut self.disks[machine];
        if is_second || disk.is_inconsistent {
            return StepResult::Failed;
        }
        disk.is_primary = true;
        if let Connection::Connecting { discards } = &mut disk.connection {
            *discards = false;
        }
        StepResult::Done
    }

    /// Connects two disks that wait for each other, or ends a resynchronization.
    pub(super) fn work(&mut self, writes: &Writes) {
        let [a, b] = &self.disks;
        let inconsistent = self.disks.iter().position(|it| it.is_inconsistent);
        let discards = match (a.connection, b.connection) {
            (Connection::Connecting { discards: a }, Connection::Connecting { discards: b }) => {
                [a, b]
            }
            (Connection::Connected, _) => {
                if let Some(target) = inconsistent {
                    self.disks[target].last = self.disks[1 - target].last;
                    self.disks[target].is_inconsistent = false;
                }
                return;
            }
            _ => return,
        };
        let is_behind = |it: &usize| writes.includes(self.disks[1 - it].last, self.disks[*it].last);
        let loser = (0..2).find(|it| discards[*it] && !discards[1 - it]);
        let target = inconsistent.or((0..2).find(is_behind)).or(loser);
        let is_equal = a.last == b.last && inconsistent.is_none();
        let is_possible = is_equal || target.is_some_and(|it| !self.disks[it].is_primary);
        if !is_possible || (a.is_primary && b.is_primary) {
            return self.set_both(Connection::StandAlone);
        }
        self.set_both(Connection::Connected);
        self.connections += 1;
        for (machine, disk) in self.disks.iter_mut().enumerate() {
            disk.is_peer_outdated = false;
            disk.is_inconsistent = !is_equal && target == Some(machine);
        }
    }
}
