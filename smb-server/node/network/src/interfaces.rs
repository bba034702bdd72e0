//! The addresses of this machine that clients and other nodes may use.

use std::{collections::BTreeSet, net::IpAddr};

use holdfast_base::exit::{Failure, UNAVAILABLE};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use persistence_model::Node;

/// An address and the interface that has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// As `ip address` calls it.
    pub name: String,
    /// The address.
    pub address: IpAddr,
}

/// Addresses of interfaces that are up, IPv4 first. Leaves out those that mean something on this
/// machine or link only.
///
/// # Errors
/// The system does not tell.
pub fn usable() -> Result<Vec<Interface>, Failure> {
    let all = getifaddrs()
        .map_err(|e| Failure::new(UNAVAILABLE, format!("the interfaces cannot be listed: {e}")))?;
    let up = all.filter(|found| {
        let flags = found.flags;
        flags.contains(InterfaceFlags::IFF_UP) && !flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let mut usable: Vec<Interface> = up
        .filter_map(|found| {
            let at = found.address?;
            let v4 = at.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            let address = v4.or_else(|| at.as_sockaddr_in6().map(|v6| v6.ip().into()))?;
            Some(Interface {
                name: found.interface_name,
                address,
            })
        })
        .filter(|found| !is_of_link(found.address))
        .collect();
    usable.sort_by_key(|found| found.address.is_ipv6());
    Ok(usable)
}

const fn is_of_link(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// The addresses at which clients reach a node.
pub fn addresses(node: &Node) -> BTreeSet<IpAddr> {
    node.addresses
        .smb
        .iter()
        .map(|address| address.ip().to_canonical())
        .collect()
}
