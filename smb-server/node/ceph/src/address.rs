//! Reads the addresses of mounts and OSDs, which Ceph prints as `[PROTOCOL:]IP:PORT/NONCE`.

use std::net::SocketAddr;

use serde::de::Error as _;

/// An address without the protocol that Ceph prints before some of them.
pub(super) fn plain(address: &str) -> &str {
    let typeless = ["v1:", "v2:", "any:"].map(|kind| address.strip_prefix(kind));
    typeless.into_iter().flatten().next().unwrap_or(address)
}

/// The IP address and the port.
pub(super) fn parse(address: &str) -> serde_json::Result<SocketAddr> {
    let parts = plain(address).split_once('/');
    let parts = parts.filter(|(_, nonce)| nonce.parse::<u32>().is_ok());
    let socket = parts.and_then(|(socket, _)| socket.parse().ok());
    socket.ok_or_else(|| serde_json::Error::custom(format!("{address:?} is not an address")))
}

/// Tells whether Ceph has printed an address that was never set, which belongs to no mount.
pub(super) fn is_blank(address: &str) -> bool {
    address == "-" || plain(address).starts_with("(unrecognized address family 0)")
}
