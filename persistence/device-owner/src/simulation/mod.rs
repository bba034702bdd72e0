//! Machines take a device from each other under faults. One seed decides the order of all events.
//!
//! A step has its effect at any time after it was started, and a command at any time after it was
//! proposed, or never. After each event, at most one mount can write, and a node that serves has all
//! acknowledged writes. When the faults end, one node must serve and all others become standbys.

mod disks;
mod drbd;
mod machine;

use self::disks::{History, Lun, Write};
use self::drbd::Drbd;
use self::machine::{Machine, node};
use crate::{Agent, Command, Fence, Record};

const SEEDS: u64 = 2000;
const FAULTY_TICKS: u64 = 4000;
/// Most ticks until everything has healed.
const HEALING_MAX: u64 = 20_000;
/// The longest fault.
const FAULT_MAX: u64 = 600;

/// What the code around the state machine could do wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    PreemptsWithoutAbort,
    ReleasesReservation,
    IgnoresConflict,
    ForgetsMount,
    ResumesWithoutLog,
    AcceptsLateInSync,
    PromotesOutdated,
    AlwaysDiscards,
    TrustsConsistentDisk,
    AssumesPowerOff,
}

#[derive(Clone, Copy)]
enum Message {
    /// With the machine and incarnation that have proposed it, and DRBD's connections then.
    Command(Command, Option<(usize, u64)>, u64),
    /// The answer to DRBD's handler, with those connections.
    Resume(usize, u64),
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005))
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

struct World {
    fence: Fence,
    bug: Option<Bug>,
    random: Random,
    now: u64,
    /// Each version of the record.
    records: Vec<Record>,
    /// With the tick of their arrival.
    messages: Vec<(u64, Message)>,
    machines: Vec<Machine>,
    /// By machine: its present incarnation has mounted the device.
    has_mounted: [bool; 3],
    lun: Lun,
    drbd: Drbd,
    link_down_until: u64,
    writes: History,
    acknowledged: Write,
}

impl World {
    fn new(fence: Fence, bug: Option<Bug>, seed: u64) -> Self {
        let count = if fence == Fence::Drbd {
            2
        } else {
            2 + seed % 2
        };
        Self {
            fence,
            bug,
            random: Random(seed),
            now: 0,
            records: vec![Record::new(fence)],
            messages: Vec::new(),
            machines: (0..count).map(|_| Machine::default()).collect(),
            has_mounted: [false; 3],
            lun: Lun::default(),
            drbd: Drbd::new(),
            link_down_until: 0,
            writes: History::new(),
            acknowledged: 0,
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    const fn has_faults(&self) -> bool {
        self.now < FAULTY_TICKS
    }

    fn record(&self) -> &Record {
        self.records.last().unwrap()
    }

    fn send(&mut self, message: Message) {
        // This one does harm only if a second loss of the link overtakes it, which is rare.
        let is_in_sync = matches!(message, Message::Command(Command::InSync(..), ..));
        let is_troubled = self.has_faults() && self.random.one_in(if is_in_sync { 1 } else { 8 });
        if !is_troubled || self.random.one_in(2) {
            let delay = self.random.below(if is_troubled { FAULT_MAX } else { 8 });
            self.messages.push((self.now + delay, message));
        }
    }

    fn apply(&mut self, mut command: Command) -> bool {
        let mut record = self.record().clone();
        match (self.bug, &mut command) {
            (Some(Bug::AcceptsLateInSync), Command::InSync(_, count)) => *count = record.outdatings,
            (Some(Bug::PromotesOutdated), Command::Ended(_)) => record.only_current = None,
            (Some(Bug::AssumesPowerOff), Command::Ended(_)) => record.unfenced = None,
            _ => {}
        }
        let is_accepted = record.apply(command).is_ok();
        if record != *self.record() {
            self.records.push(record);
        }
        is_accepted
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Command(command, by, connections) => {
                let is_live = by.is_none_or(|(index, it)| self.machines[index].lease == Some(it));
                let is_accepted = is_live && self.apply(command);
                if let (Command::Outdate(_), Some((index, _))) = (command, by)
                    && (is_accepted || self.has(Bug::ResumesWithoutLog))
                {
                    self.send(Message::Resume(index, connections));
                }
            }
            Message::Resume(index, connections) => self.drbd.resume(index, connections),
        }
    }

    fn make_fault(&mut self, index: usize) {
        let until = self.now + 1 + self.random.below(FAULT_MAX);
        let machine = &mut self.machines[index];
        let is_drbd = self.fence == Fence::Drbd;
        match self.random.below(12) {
            0 => self.power_off(index, until),
            1 => machine.agent = None,
            2 | 3 => machine.frozen_until = until,
            4 => machine.hung_until = until,
            5 => {
                machine.pathless_until = until;
                if is_drbd {
                    self.drbd.detach(index);
                }
            }
            6 => machine.partitioned_until = until,
            7 | 8 if is_drbd => {
                self.drbd.break_link();
                self.link_down_until = self.now + self.random.below(FAULT_MAX / 4);
            }
            9 if is_drbd => self.drbd.leave_in_order(index),
            10 if self.random.one_in(3) => _ = self.apply(Command::Pause),
            _ => _ = self.apply(Command::Move(node(index))),
        }
    }

    /// The leader ends a silent node, whose process does not learn of that, and powers one off.
    fn lead(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let is_silent = machine.agent.is_none()
            || machine.frozen_until.max(machine.partitioned_until) > self.now;
        if is_silent && machine.lease.take().is_some() {
            self.apply(Command::Ended(node(index)));
        }
        let Record {
            owner,
            unfenced,
            grant,
            ..
        } = *self.record();
        if self.record().is_paused && self.random.one_in(3) {
            let takes_keys = self.random.one_in(2) && self.apply(Command::TakeKeys(grant, 3));
            if !takes_keys {
                self.apply(Command::Resume(grant));
            }
        }
        if owner.is_none() && unfenced == Some(node(index)) && self.random.one_in(4) {
            self.power_off(index, self.now + 50);
            self.send(Message::Command(Command::PoweredOff(grant), None, 0));
        }
    }

    /// Applies the log, or begins a new incarnation.
    fn follow_log(&mut self, index: usize) {
        let (machine, last) = (&mut self.machines[index], self.records.len() - 1);
        if machine.partitioned_until > self.now {
            return;
        }
        if machine.lease.is_some() {
            machine.applied = last.min(machine.applied + 2);
        } else if self.random.one_in(4) {
            machine.incarnation += 1;
            (machine.lease, machine.applied) = (Some(machine.incarnation), last);
            machine.agent = Some(Agent::new(node(index)));
            self.has_mounted[index] = false;
        }
    }

    fn tick(&mut self) -> Result<(), &'static str> {
        self.now += 1;
        if let Some(due) = self.messages.iter().position(|(at, _)| *at <= self.now) {
            let (_, message) = self.messages.swap_remove(due);
            self.deliver(message);
        }
        let index = usize::try_from(self.random.below(self.machines.len() as u64)).unwrap();
        let machine = &self.machines[index];
        let runs = machine.off_until.max(machine.frozen_until) <= self.now;
        match self.random.below(80) {
            0 if self.has_faults() && self.random.one_in(2) => self.make_fault(index),
            1..=4 => self.lead(index),
            5..=8 => self.complete_write(index)?,
            9..=12 if self.link_down_until <= self.now => self.drbd.work(),
            13..=18 if runs => self.begin_write(index),
            19..=34 if runs => self.follow_log(index),
            35..=56 if runs => self.decide(index),
            57.. if runs => self.run_step(index),
            _ => {}
        }
        self.check()
    }

    fn check(&self) -> Result<(), &'static str> {
        let mut writers = 0;
        for (index, machine) in self.machines.iter().enumerate() {
            let Some(mount) = &machine.mount else {
                continue;
            };
            writers += usize::from(self.can_write(index));
            if self.serves(index) && !self.writes.includes(mount.last, self.acknowledged) {
                return Err("a node serves without an acknowledged write");
            }
        }
        if writers > 1 {
            return Err("two mounts can write");
        }
        Ok(())
    }

    fn is_healed(&self, acknowledged_before: Write) -> bool {
        let record = self.record();
        self.acknowledged > acknowledged_before
            && record.owner.is_some()
            && record.only_current.is_none()
            && record.standbys.len() + 1 == self.machines.len()
    }

    /// Gives the number of grants.
    fn run(mut self) -> Result<u64, &'static str> {
        while self.now < FAULTY_TICKS + FAULT_MAX {
            self.tick()?;
        }
        let before = self.acknowledged;
        while !self.is_healed(before) {
            self.tick()?;
            if self.now > FAULTY_TICKS + HEALING_MAX {
                return Err("it has not healed");
            }
        }
        Ok(self.record().grant.0)
    }
}

fn assert_all_seeds_pass(fence: Fence) {
    let run = |seed| World::new(fence, None, seed).run();
    let grants = (1..=SEEDS).map(|seed| run(seed).unwrap_or_else(|it| panic!("seed {seed}: {it}")));
    let grants: u64 = grants.sum();
    assert!(grants > 4 * SEEDS, "only {grants} grants");
}

#[test]
fn reservations_admit_one_mount() {
    assert_all_seeds_pass(Fence::Reservations);
}

#[test]
fn drbd_admits_one_mount_and_loses_no_acknowledged_write() {
    assert_all_seeds_pass(Fence::Drbd);
}

#[test]
fn a_power_fence_admits_one_mount() {
    assert_all_seeds_pass(Fence::PowerOff);
}

#[test]
fn planted_bugs_are_found() {
    for (fence, bug) in [
        (Fence::Reservations, Bug::PreemptsWithoutAbort),
        (Fence::Reservations, Bug::ReleasesReservation),
        (Fence::Reservations, Bug::IgnoresConflict),
        (Fence::Reservations, Bug::ForgetsMount),
        (Fence::Drbd, Bug::ResumesWithoutLog),
        (Fence::Drbd, Bug::AcceptsLateInSync),
        (Fence::Drbd, Bug::PromotesOutdated),
        (Fence::Drbd, Bug::AlwaysDiscards),
        (Fence::Drbd, Bug::TrustsConsistentDisk),
        (Fence::PowerOff, Bug::AssumesPowerOff),
    ] {
        let fails = |seed| World::new(fence, Some(bug), seed).run().is_err();
        assert!((1..=SEEDS).any(fails), "{bug:?}");
    }
}
