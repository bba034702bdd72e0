//! Makes faults and mends them.

use std::collections::BTreeSet;
use std::time::Duration;

use raftstore::Point;

use super::super::network::host_name;
use super::super::order::Order;
use super::super::plan::{Cut, Fault};
use super::super::world::End;
use super::{Driver, LATENCY, Leaving};

impl Driver {
    pub(super) fn make(&mut self, fault: Fault, time: Duration) {
        *self.faults.entry(fault.kind().to_owned()).or_default() += 1;
        self.shared
            .with(|world| world.say(format!("fault: {fault:?}")));
        let until = self.now() + time;
        match &fault {
            Fault::Partition { .. }
            | Fault::Outage(_)
            | Fault::OneWay { .. }
            | Fault::Deaf(_)
            | Fault::Narrow(_) => {
                self.mends.push((until, fault));
                self.cut_again();
                return;
            }
            Fault::StuckDisk(node) => self.watch.hold(*node, Point::LogWait, true),
            Fault::DiskStall(nodes) => self.stall_disks(nodes, true),
            Fault::StuckMachine(node) => self.watch.hold(*node, Point::ApplyWait, true),
            Fault::Slow { node, longest } => self.set_latency(*node, *longest),
            Fault::Kill(nodes) => {
                let running = self.running(nodes);
                return self.shared.with(|world| world.end(&running, End::Killed));
            }
            Fault::PowerLoss(nodes) => {
                return self.shared.with(|world| world.end(nodes, End::PowerLost));
            }
            Fault::ClockRate { node, ppm } => {
                self.order(*node, Order::ClockRate(*ppm));
            }
            Fault::ClockJump { node, ahead } => {
                let ahead = self.run.program.jump(*ahead);
                self.order(*node, Order::ClockJump(ahead));
                return;
            }
            Fault::Transfer(node) => {
                if let Some(leader) = self.leader() {
                    self.order(leader, Order::Transfer(*node));
                }
                return;
            }
            Fault::Snapshot(node) => {
                self.order(*node, Order::Snapshot);
                return;
            }
            // The members of a file service stay, and so does the quorum for a refill.
            Fault::Leave(_) if self.service.is_some() || self.rotting.is_drawn => return,
            // No operator refills the nodes of a file service.
            Fault::BitRot { .. } if self.service.is_some() => return,
            Fault::BitRot { node, part } => self.rot(*node, *part),
            Fault::Leave(node) => {
                if self.leaving.is_none() && self.leader() != Some(*node) {
                    self.leaving = Some(Leaving {
                        node: *node,
                        waiting: None,
                        out: false,
                    });
                }
                return;
            }
            Fault::DiskFull(node) => self.shared.with(|world| {
                let disk = &world.host(*node).disk;
                disk.set_capacity(Some(disk.allocated()));
            }),
            Fault::DiskError {
                node,
                operation,
                nth,
            } => {
                return self
                    .shared
                    .with(|world| world.host(*node).disk.fail(*operation, *nth));
            }
            Fault::SlowDisk { node, longest } => {
                self.shared.with(|world| {
                    world
                        .host(*node)
                        .disk
                        .set_sync_time(*longest / 10, *longest)
                });
            }
            Fault::Trap(trap) => return self.watch.set(*trap),
        }
        self.mends.push((until, fault));
    }

    pub(super) fn running(&self, nodes: &BTreeSet<u64>) -> BTreeSet<u64> {
        self.shared.with(|world| {
            nodes
                .iter()
                .copied()
                .filter(|node| world.host(*node).run.is_some())
                .collect()
        })
    }

    pub(super) fn set_latency(&mut self, node: u64, longest: Duration) {
        for other in self.nodes() {
            if other != node {
                self.sim
                    .set_link_max_message_latency(host_name(node), host_name(other), longest);
            }
        }
    }

    pub(super) fn mend_what_is_due(&mut self, now: Duration) {
        let (due, left): (Vec<_>, Vec<_>) = std::mem::take(&mut self.mends)
            .into_iter()
            .partition(|(when, _)| *when <= now);
        self.mends = left;
        for (_, fault) in due {
            self.mend(&fault);
        }
    }

    pub(super) fn mend(&mut self, fault: &Fault) {
        self.shared
            .with(|world| world.say(format!("mended: {fault:?}")));
        match fault {
            Fault::Partition { .. }
            | Fault::Outage(_)
            | Fault::OneWay { .. }
            | Fault::Deaf(_)
            | Fault::Narrow(_) => self.cut_again(),
            Fault::StuckDisk(node) => self.watch.hold(*node, Point::LogWait, false),
            Fault::DiskStall(nodes) => self.stall_disks(nodes, false),
            Fault::StuckMachine(node) => self.watch.hold(*node, Point::ApplyWait, false),
            Fault::Slow { node, .. } => self.set_latency(*node, LATENCY.1),
            Fault::ClockRate { node, .. } => {
                self.order(*node, Order::ClockRate(0));
            }
            Fault::DiskFull(node) => self
                .shared
                .with(|world| world.host(*node).disk.set_capacity(None)),
            Fault::SlowDisk { node, .. } => {
                self.shared.with(|world| {
                    world
                        .host(*node)
                        .disk
                        .set_sync_time(Duration::ZERO, Duration::ZERO)
                });
            }
            _ => {}
        }
    }

    /// Makes the links what the present faults say.
    pub(super) fn cut_again(&mut self) {
        let all = self.nodes();
        for (&from, &to) in all
            .iter()
            .flat_map(|from| all.iter().map(move |to| (from, to)))
            .filter(|(from, to)| from < to)
        {
            self.sim.repair(host_name(from), host_name(to));
            self.sim.release(host_name(from), host_name(to));
        }
        self.shared.faults.heal();
        let mut cut = BTreeSet::new();
        for (_, fault) in &self.mends {
            match fault {
                Fault::Partition { side, how } => {
                    for &one in side {
                        for &other in all.difference(side) {
                            cut.extend([(one, other), (other, one)]);
                            self.cut_link(one, other, *how);
                        }
                    }
                }
                Fault::Outage(how) => {
                    for &one in &all {
                        for &other in all.range(one + 1..) {
                            cut.extend([(one, other), (other, one)]);
                            self.cut_link(one, other, *how);
                        }
                    }
                }
                Fault::OneWay { from, to } => {
                    cut.insert((*from, *to));
                    self.shared.faults.cut(*from, *to);
                }
                Fault::Deaf(node) => {
                    for &other in all.iter().filter(|other| *other != node) {
                        cut.insert((other, *node));
                        self.shared.faults.cut(other, *node);
                    }
                }
                Fault::Narrow(node) => {
                    let bytes_max = self.run.program.small_message();
                    for &other in all.iter().filter(|other| *other != node) {
                        self.shared.faults.narrow(other, *node, bytes_max);
                        self.shared.faults.narrow(*node, other, bytes_max);
                    }
                }
                _ => {}
            }
        }
        self.shared.with(|world| world.cut = cut);
    }

    fn cut_link(&self, one: u64, other: u64, how: Cut) {
        match how {
            Cut::Held => self.sim.hold(host_name(one), host_name(other)),
            Cut::Dropped => self.sim.partition(host_name(one), host_name(other)),
            Cut::Vanished => self.shared.faults.isolate(one, &[other]),
        }
    }

    fn stall_disks(&self, nodes: &BTreeSet<u64>, on: bool) {
        for node in nodes {
            self.watch.hold(*node, Point::LogWait, on);
        }
    }

    /// Notes which nodes are in trouble of their own now.
    pub(super) fn note_impaired(&self) {
        let faults = self.mends.iter();
        let singled_out: Vec<u64> = faults.flat_map(|(_, fault)| fault.singles_out()).collect();
        self.shared.with(|world| {
            for (node, host) in &mut world.hosts {
                let is_up = host.status.as_ref().is_some_and(|status| !status.in_doubt);
                if !is_up || singled_out.contains(node) {
                    host.impaired_until = host.impaired_until.max(world.now);
                }
            }
        });
    }

    pub(super) fn mend_everything(&mut self) {
        self.watch.set_active(false);
        for (_, fault) in std::mem::take(&mut self.mends) {
            self.mend(&fault);
        }
        self.shared
            .with(|world| world.hosts.values().for_each(|host| host.disk.mend()));
        let now = self.now();
        self.restarts
            .values_mut()
            .for_each(|when| *when = (*when).min(now));
    }
}
