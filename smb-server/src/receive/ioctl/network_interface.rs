//! FSCTL_QUERY_NETWORK_INTERFACE_INFO (MS-SMB2 3.3.5.15.11): the addresses over which this node,
//! and no other, can be reached.

use std::net::IpAddr;

use smb_proto::{
    fsctl::{NetworkInterface, network_interface::InterfaceCapability},
    message::{ioctl::IoctlRequest, negotiate::Capabilities},
};
use smb_types::NtStatus;

use super::output::Output;
use crate::{error::Refusal, receive::RequestContext, store::StoreExt as _};

/// What is said of a link whose speed is unknown.
const LINK_BITS_PER_SECOND: u64 = 10_000_000_000;

/// Numbers of unknown interfaces begin above the kernel's.
const UNKNOWN_INDEX_FIRST: u32 = 1 << 23;

/// Lists the addresses.
pub(super) fn query(ctx: &RequestContext, request: &IoctlRequest) -> Result<Output, Refusal> {
    if !ctx.negotiated().has(Capabilities::MULTI_CHANNEL) {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "multichannel was not negotiated",
        ));
    }
    let store = &ctx.server.store;
    let node = store.node();
    let listed: Vec<IpAddr> = store
        .with_state(|state| {
            state.node(node).map(|node| {
                node.addresses
                    .smb
                    .iter()
                    .map(|address| address.ip())
                    .collect()
            })
        })
        .unwrap_or_default();
    let came_to = ctx.connection.local.ip().to_canonical();
    // The address the client came to works, whatever the configuration says. A public one may be
    // another node's before the client has connected again.
    let is_public = store.with_state(|state| state.public_address(came_to).is_some());
    let mut addresses = Vec::from_iter((!is_public).then_some(came_to));
    for address in listed {
        let address = address.to_canonical();
        if is_reachable(address)
            && !addresses.contains(&address)
            && address.is_loopback() == came_to.is_loopback()
        {
            addresses.push(address);
        }
    }
    // A client behind a port forwarding would look for a loopback address on its own machine.
    if !ctx.connection.peer.ip().to_canonical().is_loopback() {
        addresses.retain(|address| !address.is_loopback());
    }
    let interfaces: Vec<NetworkInterface> = addresses
        .into_iter()
        .zip(UNKNOWN_INDEX_FIRST..)
        .map(|(address, index)| describe(ctx, address, index))
        .collect();
    let output = NetworkInterface::encode_list(&interfaces);
    if output.len() > usize::try_from(request.max_output_response).unwrap_or(usize::MAX) {
        return Err(Refusal::new(
            NtStatus::BUFFER_TOO_SMALL,
            "no room for the addresses",
        ));
    }
    Ok((output, NtStatus::SUCCESS))
}

fn describe(ctx: &RequestContext, address: IpAddr, spare_index: u32) -> NetworkInterface {
    let link = crate::blocking(|| ctx.server.config.links.as_ref()?.of(address));
    let mut capability = InterfaceCapability::NONE;
    capability.set(InterfaceCapability::RSS, link.is_some_and(|link| link.rss));
    let has_rdma = ctx.server.config.listeners.rdma.lock().contains(&address);
    capability.set(InterfaceCapability::RDMA, has_rdma);
    NetworkInterface {
        if_index: link.map_or(spare_index, |link| link.index),
        capability,
        link_speed: link
            .and_then(|link| link.bits_per_second)
            .unwrap_or(LINK_BITS_PER_SECOND),
        address,
    }
}

// MS-SMB2 3.3.5.15.11
// An address without meaning for others is not told.
fn is_reachable(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !address.is_unspecified() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_unicast_link_local(),
    }
}
