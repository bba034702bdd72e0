//! A simulated DRBD resource: protocol C, one primary, and `fencing resource-and-stonith`.
//!
//! `chaos/scripts/linux/drbd.sh` checks its rules against the kernel's DRBD.

use super::disks::{History, Write};
use crate::{DrbdDisk, DrbdLink, DrbdStatus, StepResult};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    StandAlone,
    Connecting { discards: bool },
    Connected,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Secondary,
    /// A promotion waits for the fence-peer handler.
    Asking,
    /// The handler has refused it.
    Refused,
    Primary,
}

pub(super) struct Disk {
    pub(super) last: Write,
    pub(super) role: Role,
    pub(super) connection: Connection,
    /// What its metadata says.
    stored: DrbdDisk,
    is_attached: bool,
    /// In the metadata too.
    is_peer_outdated: bool,
    /// Its generation identifier, in [`Drbd::generations`].
    generation: usize,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            last: 0,
            role: Role::Secondary,
            connection: Connection::StandAlone,
            stored: DrbdDisk::UpToDate,
            is_attached: true,
            is_peer_outdated: false,
            generation: 0,
        }
    }
}

impl Disk {
    const fn state(&self) -> DrbdDisk {
        if self.is_attached {
            self.stored
        } else {
            DrbdDisk::Diskless
        }
    }

    fn is_up_to_date(&self) -> bool {
        self.state() == DrbdDisk::UpToDate
    }

    fn is_primary(&self) -> bool {
        self.role == Role::Primary
    }

    /// It meets no other disk. DRBD would admit one with exactly the data that it has shown.
    fn is_primary_without_disk(&self) -> bool {
        self.is_primary() && !self.is_attached
    }
}

pub(super) struct Drbd {
    pub(super) disks: [Disk; 2],
    /// The connections so far. DRBD ignores the handler's answer about an earlier one.
    pub(super) connections: u64,
    generations: History,
}

impl Drbd {
    pub(super) fn new() -> Self {
        Self {
            disks: Default::default(),
            connections: 0,
            generations: History::new(),
        }
    }

    fn is_connected(&self) -> bool {
        self.disks[0].connection == Connection::Connected
    }

    /// The disk that a machine reads from.
    pub(super) fn source(&self, machine: usize) -> Option<&Disk> {
        let peer = self.is_connected().then_some(&self.disks[1 - machine]);
        std::iter::once(&self.disks[machine])
            .chain(peer)
            .find(|it| it.is_up_to_date())
    }

    /// Tells whether the handler waits for an answer.
    pub(super) fn is_frozen(&self, machine: usize) -> bool {
        let disk = &self.disks[machine];
        let needs_answer = disk.role == Role::Asking || (disk.is_primary() && disk.is_up_to_date());
        needs_answer && !self.is_connected() && !disk.is_peer_outdated
    }

    pub(super) fn admits(&self, machine: usize) -> bool {
        self.disks[machine].is_primary()
            && self.source(machine).is_some()
            && !self.is_frozen(machine)
    }

    pub(super) fn status(&self, machine: usize) -> DrbdStatus {
        let (own, peer) = (&self.disks[machine], &self.disks[1 - machine]);
        DrbdStatus {
            is_primary: own.is_primary(),
            disk: own.state(),
            is_frozen: self.is_frozen(machine),
            link: match own.connection {
                Connection::StandAlone => DrbdLink::StandAlone,
                Connection::Connecting { .. } => DrbdLink::Connecting,
                Connection::Connected => DrbdLink::Connected {
                    is_peer_primary: peer.is_primary(),
                    is_peer_up_to_date: peer.is_up_to_date(),
                },
            },
        }
    }

    /// A write reaches the own disk first, and the peer's when it completes.
    pub(super) fn write(&mut self, machine: usize, write: Write, is_complete: bool) {
        let is_replicated = is_complete && self.is_connected();
        for (index, disk) in self.disks.iter_mut().enumerate() {
            if disk.is_attached && (index == machine || is_replicated) {
                disk.last = write;
            }
        }
    }

    /// The handler answers that the peer is outdated.
    pub(super) fn resume(&mut self, machine: usize, connections: u64) {
        if connections == self.connections && self.is_frozen(machine) {
            self.disks[machine].is_peer_outdated = true;
            self.begin_generation();
        }
    }

    /// The handler refuses a promotion, or the frozen I/O is made to fail.
    pub(super) fn refuse(&mut self, machine: usize) {
        match self.disks[machine].role {
            Role::Asking => self.disks[machine].role = Role::Refused,
            _ => self.detach(machine),
        }
    }

    pub(super) fn break_link(&mut self) {
        if self.is_connected() {
            self.set_both(Connection::Connecting { discards: false });
        }
    }

    /// An operator or a shutdown disconnects a secondary. The primary calls no handler.
    pub(super) fn leave_in_order(&mut self, machine: usize) {
        if self.is_connected()
            && self.disks[1 - machine].is_primary()
            && self.disks.iter().all(Disk::is_up_to_date)
        {
            self.break_link();
            self.disks[machine].stored = DrbdDisk::Outdated;
            self.disks[machine].connection = Connection::StandAlone;
            self.disks[1 - machine].is_peer_outdated = true;
            self.begin_generation();
        }
    }

    pub(super) fn detach(&mut self, machine: usize) {
        let disk = &mut self.disks[machine];
        disk.is_attached = false;
        if disk.stored == DrbdDisk::UpToDate && !disk.is_peer_outdated {
            disk.stored = DrbdDisk::Consistent;
        }
        self.begin_generation();
    }

    pub(super) fn attach(&mut self, machine: usize) -> StepResult {
        if self.is_connected() && self.disks[1 - machine].is_primary_without_disk() {
            return StepResult::Failed;
        }
        self.disks[machine].is_attached = true;
        if self.is_connected() {
            self.compare([false; 2]);
        }
        StepResult::Done
    }

    pub(super) fn power_off(&mut self, machine: usize) {
        self.break_link();
        self.detach(machine);
        let disk = &mut self.disks[machine];
        (disk.role, disk.connection) = (Role::Secondary, Connection::StandAlone);
    }

    fn set_both(&mut self, connection: Connection) {
        for disk in &mut self.disks {
            disk.connection = connection;
        }
    }

    /// A disk that may get writes which the other one lacks begins a generation.
    fn begin_generation(&mut self) {
        let is_connected = self.is_connected();
        for (own, peer) in [(0, 1), (1, 0)] {
            let is_written = self.admits(own) || (is_connected && self.admits(peer));
            let is_mirrored = is_connected && self.disks[peer].is_attached;
            let disk = &mut self.disks[own];
            if disk.is_up_to_date() && is_written && !is_mirrored {
                disk.generation = self.generations.after(disk.generation);
            }
        }
    }

    /// None: it waits for the handler.
    pub(super) fn promote(&mut self, machine: usize) -> Option<StepResult> {
        let is_connected = self.is_connected();
        let is_possible = if is_connected {
            !self.disks[1 - machine].is_primary() && self.source(machine).is_some()
        } else {
            matches!(
                self.disks[machine].state(),
                DrbdDisk::Consistent | DrbdDisk::UpToDate
            )
        };
        let disk = &mut self.disks[machine];
        if !is_possible || disk.role == Role::Refused {
            disk.role = Role::Secondary;
            return Some(StepResult::Failed);
        }
        if !is_connected {
            if !disk.is_peer_outdated {
                disk.role = Role::Asking;
                return None;
            }
            disk.stored = DrbdDisk::UpToDate;
        }
        disk.role = Role::Primary;
        if let Connection::Connecting { discards } = &mut disk.connection {
            *discards = false;
        }
        self.begin_generation();
        Some(StepResult::Done)
    }

    /// Connects two machines that wait for each other, or ends a resynchronization.
    pub(super) fn work(&mut self) {
        let [a, b] = &self.disks;
        match (a.connection, b.connection) {
            (Connection::Connecting { discards: a }, Connection::Connecting { discards: b }) => {
                if self.disks.iter().all(Disk::is_primary)
                    || self.disks.iter().any(Disk::is_primary_without_disk)
                {
                    return self.set_both(Connection::StandAlone);
                }
                self.set_both(Connection::Connected);
                self.compare([a, b]);
                self.connections += u64::from(self.is_connected());
                self.begin_generation();
            }
            (Connection::Connected, _) if a.is_attached && b.is_attached => {
                if let Some(source) = self.disks.iter().position(Disk::is_up_to_date) {
                    self.equalize(source);
                }
            }
            _ => {}
        }
    }

    fn equalize(&mut self, source: usize) {
        let Disk {
            last, generation, ..
        } = self.disks[source];
        for disk in &mut self.disks {
            (disk.last, disk.generation) = (last, generation);
            (disk.stored, disk.is_peer_outdated) = (DrbdDisk::UpToDate, false);
        }
    }

    /// Two disks meet: one begins to take the other's data, or they disconnect.
    fn compare(&mut self, discards: [bool; 2]) {
        let disks = &self.disks;
        if !disks.iter().all(|it| it.is_attached) {
            return;
        }
        let inconsistent = disks
            .iter()
            .position(|it| it.stored == DrbdDisk::Inconsistent);
        let is_one_generation = disks[0].generation == disks[1].generation;
        if is_one_generation && disks[0].last == disks[1].last && inconsistent.is_none() {
            return self.equalize(0);
        }
        // Within a generation, they differ only in a write that was not acknowledged.
        let is_behind = |it: &usize| {
            self.generations
                .includes(disks[1 - it].generation, disks[*it].generation)
                && !(is_one_generation && disks[*it].is_primary())
        };
        let loser = (0..2).find(|it| discards[*it] && !discards[1 - it]);
        let target = inconsistent.or((0..2).find(is_behind)).or(loser);
        let Some(target) = target.filter(|it| !disks[*it].is_primary()) else {
            return self.set_both(Connection::StandAlone);
        };
        for (machine, disk) in self.disks.iter_mut().enumerate() {
            (disk.stored, disk.is_peer_outdated) = if machine == target {
                (DrbdDisk::Inconsistent, false)
            } else {
                (DrbdDisk::UpToDate, true)
            };
        }
    }
}
