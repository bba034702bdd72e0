//! The end of a run: without faults, the cluster must come together again and agree.

use std::time::Duration;

use raftstore::Status;

use super::super::order::Order;
use super::super::service::Service;
use super::{AFTER_HEALING, Driver, HEAL_MAX, LAST_WORDS, votes};

/// After the last request, delegations and abandoned handles end within this time.
const SETTLING: Duration = Duration::from_secs(4);

impl Driver {
    /// Mends all faults, and has every node read all.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.mend_everything();
        self.shared
            .with(|world| world.say("everything is mended".to_owned()));
        let begin = self.now();
        let (all, deadline) = (self.nodes(), HEAL_MAX);
        // A removal that is under way must be over before its node is let in again.
        self.until(
            HEAL_MAX * 2,
            "end of a change of the membership",
            |driver| driver.leaving_is_settled(),
        )?;
        // A node that was taken out hears from no other before it is let in again.
        for &node in &all {
            self.insist(Order::AddLearner(node), deadline)?;
            self.insist(Order::Promote(node), deadline)?;
        }
        let voters = all.clone();
        self.until(deadline, "complete group of voters", move |driver| {
            driver.everybody_is_well()
                && driver.shared.with(|world| {
                    world
                        .hosts
                        .values()
                        .all(|host| votes(host.status.as_ref()) == Some(voters.clone()))
                })
        })?;
        self.healing = self.now() - begin;
        let before = self.acknowledged();
        self.until(deadline, "progress", |driver| {
            driver.acknowledged() >= before + AFTER_HEALING
        })?;
        self.shared.with(|world| world.clients_go_on = false);
        match self.service.clone() {
            None => self.for_a_while(LAST_WORDS)?,
            Some(service) => self.until(deadline, "end of all clients", |_| service.has_ended())?,
        }
        let end = self.now() + SETTLING;
        loop {
            self.read_all()?;
            if self.now() >= end || self.service.as_ref().is_none_or(Service::is_empty) {
                return Ok(());
            }
            self.for_a_while(SETTLING / 16)?;
        }
    }

    fn read_all(&mut self) -> Result<(), String> {
        let (all, deadline) = (self.nodes(), HEAL_MAX);
        // A piece of a snapshot that a cut has swallowed is sent again after ten seconds.
        let committed = self.index_among(|status| status.committed, u64::max);
        self.until(deadline, "catching up of all nodes", |driver| {
            driver.index_among(|status| status.applied, u64::min) >= committed
        })?;
        for &node in &all {
            let number = self
                .order(node, Order::ReadAll)
                .ok_or("a healed node takes no orders")?;
            self.until(deadline, "read of everything", |driver| {
                driver
                    .shared
                    .with(|world| world.answers.contains_key(&number))
            })?;
            let answer = self.shared.with(|world| world.answers.remove(&number));
            if let Some(Err(because)) = answer {
                return Err(format!("node {node} cannot read after healing: {because}"));
            }
        }
        Ok(())
    }

    /// The index that `pick` prefers among those of all nodes; one that does not run is at 0.
    fn index_among(&self, index: fn(&Status) -> u64, pick: fn(u64, u64) -> u64) -> u64 {
        self.shared.with(|world| {
            let hosts = world.hosts.values();
            let indexes = hosts.map(|host| host.status.as_ref().map_or(0, index));
            indexes.reduce(pick).unwrap_or_default()
        })
    }

    /// Everybody runs, follows the same leader, and is in no doubt.
    pub(super) fn everybody_is_well(&self) -> bool {
        self.shared.with(|world| {
            let statuses: Option<Vec<_>> = world
                .hosts
                .values()
                .map(|host| host.status.as_ref())
                .collect();
            let Some(statuses) = statuses else {
                return false;
            };
            let leader = statuses[0].leader;
            leader.is_some()
                && statuses.iter().all(|status| {
                    status.leader == leader && !status.in_doubt && status.stopped.is_none()
                })
        })
    }
}
