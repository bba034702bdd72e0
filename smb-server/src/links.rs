//! Network interfaces as clients are told of them: they choose their channels by speed and RSS.

use std::net::IpAddr;

/// The interface that has an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its index.
    pub index: u32,
    /// None: it does not tell.
    pub bits_per_second: Option<u64>,
    /// It has several receive queues, so that several connections are faster than one.
    pub rss: bool,
}

/// The interfaces of this machine.
pub trait Links: Send + Sync + std::fmt::Debug {
    /// None: no interface has exactly this address. May block for a moment.
    fn of(&self, address: IpAddr) -> Option<Link>;
}
