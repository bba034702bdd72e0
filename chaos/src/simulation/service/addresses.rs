//! The interfaces of simulated machines: no two may ever have one public address.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdfast_network::addresses::{Interfaces, Refusal};
use persistence_model::{AddressCommand, PublicAddress};
use raftstore::environment::Clock;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::super::Bug;
use super::super::process::Process;
use super::super::world::ProcessRun;
use super::Service;

/// Last numbers of the cluster's public addresses.
const ADDRESSES: [u8; 2] = [1, 2];

/// An address on an interface.
pub(super) struct Presence {
    address: IpAddr,
    node: u64,
    /// Ends with the process: another one beside it removes the address then.
    run: Arc<ProcessRun>,
    clock: Clock,
    /// Each host counts its own time, from its last start: a clock is read with that of its host.
    host: Handle,
    until: Instant,
}

impl Presence {
    fn is_there(&self) -> bool {
        let _host = self.host.enter();
        !self.run.is_over() && self.clock.now() < self.until
    }
}

/// The interfaces of one machine.
pub(super) struct SimulatedInterfaces {
    service: Service,
    process: Process,
}

/// The commands that make the public addresses.
pub(super) fn made() -> [AddressCommand; 2] {
    ADDRESSES.map(|last| AddressCommand::Add {
        address: IpAddr::from([203, 0, 113, last]),
        prefix: 24,
        interface: None,
        node: None,
    })
}

impl SimulatedInterfaces {
    pub(super) fn of(service: &Service, process: &Process) -> Self {
        Self {
            service: service.clone(),
            process: process.clone(),
        }
    }
}

impl Interfaces for SimulatedInterfaces {
    fn hindrance(&mut self, _: &PublicAddress) -> Option<String> {
        None
    }

    async fn add(&mut self, record: &PublicAddress, until: Instant) -> Result<(), Refusal> {
        let (address, node) = (record.address, self.process.node);
        let others = self.service.with(|state| {
            let present = state.addresses.iter();
            let is_rival = |other: &&Presence| {
                other.address == address && other.node != node && other.is_there()
            };
            let others: Vec<u64> = present.filter(is_rival).map(|other| other.node).collect();
            state.addresses.push(Presence {
                address,
                node,
                run: self.process.run.clone(),
                clock: self.process.clock.clone(),
                host: Handle::current(),
                until,
            });
            others
        });
        self.process.say(&format!("has {address}"));
        if !others.is_empty() && !self.process.run.is_over() {
            self.service.shared.with(|world| {
                world.broke(format!(
                    "nodes {others:?} and {node} have {address} at once"
                ));
            });
        }
        Ok(())
    }

    async fn remove(&mut self, address: IpAddr) {
        if self.service.bug == Some(Bug::Address) {
            return;
        }
        let node = self.process.node;
        self.service.with(|state| {
            let is_other = |other: &Presence| (other.node, other.address) != (node, address);
            state.addresses.retain(is_other);
        });
    }

    fn disconnect(&mut self, _: IpAddr) {}

    async fn extend(&mut self, until: Instant) -> BTreeSet<IpAddr> {
        let node = self.process.node;
        self.service.with(|state| {
            let own = state.addresses.iter_mut().filter(|own| own.node == node);
            own.filter(|own| own.is_there())
                .map(|own| {
                    own.until = until;
                    own.address
                })
                .collect()
        })
    }

    async fn reset(&mut self, _: IpAddr, _: Vec<SocketAddr>) {}
}
