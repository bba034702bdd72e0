//! The commands about public addresses. Which node gets one is decided in `arbiter/addresses.rs`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::arbiter::addresses::assign_after;
use crate::class::Class;
use crate::effects::{CommandResult, Effects, live, reject};
use crate::id::{Incarnation, NodeId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{AddressFinding, AddressHolder, PublicAddress};
use crate::state::{RecordKey, State};

/// Most public addresses of a cluster.
const ADDRESSES_MAX: usize = 256;
/// Longest name of an interface on Linux.
const INTERFACE_CHARS_MAX: usize = 15;
/// Longest reason why a node cannot have an address.
const HINDRANCE_CHARS_MAX: usize = 400;

/// A change of the public addresses.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AddressCommand {
    /// Adds one.
    Add {
        /// The address.
        address: IpAddr,
        /// Length of its subnet's prefix.
        prefix: u8,
        /// The interface that gets it; None: one whose subnet it belongs to.
        interface: Option<String>,
        /// The node that should have it; None: whichever.
        node: Option<NodeId>,
    },
    /// An operator wants it at another node.
    Move {
        /// The address.
        address: IpAddr,
        /// The node; None: whichever the cluster chooses.
        to: Option<NodeId>,
    },
    /// Removes one. Its record goes when its holder has released it.
    Remove {
        /// The address.
        address: IpAddr,
    },
    /// A node says which addresses it can have, which ones it has added to its interfaces, and
    /// which ones it has removed from there.
    Report {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// Addresses, and why it cannot have them.
        findings: Vec<(IpAddr, Option<String>)>,
        /// Addresses that it has added, each with its grant.
        taken: Vec<(IpAddr, u64)>,
        /// Addresses that it had, each with its grant.
        released: Vec<(IpAddr, u64)>,
    },
}

impl AddressCommand {
    /// A forgotten release would leave an address with two nodes. What a node can have, it says
    /// again in its next incarnation.
    pub(crate) fn class(&self) -> Class {
        match self {
            Self::Report { released, .. } if released.is_empty() => Class::Volatile,
            Self::Add { .. } | Self::Move { .. } | Self::Remove { .. } | Self::Report { .. } => {
                Class::Persistent
            }
        }
    }
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    command: &AddressCommand,
) -> CommandResult {
    let before = state.public_addresses.clone();
    match command {
        AddressCommand::Add {
            address,
            prefix,
            interface,
            node,
        } => add(state, fx, *address, *prefix, interface.as_deref(), *node)?,
        AddressCommand::Move { address, to } => {
            known_node(state, *to)?;
            edit(state, *address, |record| record.pinned = *to)?;
        }
        AddressCommand::Remove { address } => {
            edit(state, *address, |record| record.is_removed = true)?;
            super::storage::device::forget_address(state, fx, address.to_canonical());
        }
        AddressCommand::Report {
            node,
            by,
            findings,
            taken,
            released,
        } => {
            live(state, fx, *node, *by)?;
            find(state, (*node, *by), findings);
            for (address, grant) in taken {
                edit_held(state, (*node, *by), *address, *grant, |holder| {
                    holder.iter_mut().for_each(|holder| holder.is_there = true);
                });
            }
            for (address, grant) in released {
                edit_held(state, (*node, *by), *address, *grant, |holder| {
                    *holder = None
                });
            }
        }
    }
    assign_after(state, fx, &before);
    Ok(Outcome::Done)
}

fn add(
    state: &mut State,
    fx: &Effects,
    address: IpAddr,
    prefix: u8,
    interface: Option<&str>,
    node: Option<NodeId>,
) -> CommandResult<()> {
    let address = address.to_canonical();
    if !is_of_a_host(address) || prefix == 0 || prefix > if address.is_ipv4() { 32 } else { 128 } {
        return reject(Rejection::NotAHostAddress);
    }
    if interface.is_some_and(|name| !is_interface_name(name)) {
        return reject(Rejection::InvalidName);
    }
    let own = state.nodes().flat_map(|node| &node.addresses.smb);
    if state.public_addresses.contains_key(&address)
        || own
            .into_iter()
            .any(|own| own.ip().to_canonical() == address)
    {
        return reject(Rejection::Exists);
    }
    if state.public_addresses.len() >= ADDRESSES_MAX {
        return reject(Rejection::LimitReached);
    }
    known_node(state, node)?;
    let record = PublicAddress {
        address,
        prefix,
        interface: interface.map(str::to_owned),
        pinned: node,
        holder: None,
        next: None,
        is_removed: false,
        waits_since: Some(fx.now),
        findings: std::collections::BTreeMap::new(),
    };
    state.public_addresses.insert(address, record);
    state.touch(RecordKey::PublicAddress(address));
    Ok(())
}

fn is_of_a_host(address: IpAddr) -> bool {
    let is_of_link = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_of_link || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}

fn is_interface_name(name: &str) -> bool {
    let is_printed = |c: char| c.is_ascii_graphic() && c != '/';
    !name.is_empty() && name.len() <= INTERFACE_CHARS_MAX && name.chars().all(is_printed)
}

fn known_node(state: &State, node: Option<NodeId>) -> CommandResult<()> {
    match node {
        Some(node) if state.node(node).is_none() => reject(Rejection::NoSuchNode),
        _ => Ok(()),
    }
}

fn edit(
    state: &mut State,
    address: IpAddr,
    change: impl FnOnce(&mut PublicAddress),
) -> CommandResult<()> {
    let address = address.to_canonical();
    let present = state.public_addresses.get_mut(&address);
    let Some(record) = present.filter(|record| !record.is_removed) else {
        return reject(Rejection::NoSuchAddress);
    };
    change(record);
    state.touch(RecordKey::PublicAddress(address));
    Ok(())
}

fn find(
    state: &mut State,
    (node, incarnation): (NodeId, Incarnation),
    findings: &[(IpAddr, Option<String>)],
) {
    for (address, hindrance) in findings {
        let Some(record) = state.public_addresses.get_mut(address) else {
            continue;
        };
        let hindrance = hindrance
            .as_ref()
            .map(|text| text.chars().take(HINDRANCE_CHARS_MAX).collect());
        let finding = AddressFinding {
            incarnation,
            hindrance,
        };
        record.findings.insert(node, finding);
        state.touch(RecordKey::PublicAddress(*address));
    }
}

/// Changes the holder of an address if it has it by this very grant.
fn edit_held(
    state: &mut State,
    (node, incarnation): (NodeId, Incarnation),
    address: IpAddr,
    grant: u64,
    change: impl FnOnce(&mut Option<AddressHolder>),
) {
    let Some(record) = state.public_addresses.get_mut(&address) else {
        return;
    };
    let is_that = |holder: AddressHolder| {
        (holder.node, holder.incarnation, holder.grant) == (node, incarnation, grant)
    };
    if record.holder.is_some_and(is_that) {
        change(&mut record.holder);
        state.touch(RecordKey::PublicAddress(address));
    }
}
