//! A share.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use smb_types::{Guid, Sid};

use super::UnixUser;
use crate::id::{NodeId, ShareId};

/// What tells a share's directory, and the file system that it is on, from all others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Volume {
    /// The UUID in the marker that the directory carries. Zero: none is asked for (a file system in
    /// memory).
    pub marker: Guid,
    /// The volume in the keys of its files: the same for all shares on one file system.
    pub id: u64,
}

/// Why a node does not serve a share as it should.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum ShareTrouble {
    /// The directory does not exist.
    NoDirectory,
    /// The directory has no marker: the file system that belongs there is not mounted.
    NoMarker,
    /// The directory has the marker of another share, belongs to another cluster, or is a copy:
    /// see [`crate::State::volume_refusal`].
    OtherVolume,
    /// The file system answers with errors.
    Failing,
    /// The file system does not answer.
    Hung,
    /// Nothing can be written.
    ReadOnly,
    /// No space is left.
    Full,
    /// Only one node can serve the share, because the mounts are not known to be coherent: see
    /// [`crate::State::volume_refusal`]. From level 9.
    Standby,
    /// The share is on failover storage, which the node does not own. From level 9.
    NotOwner,
}

impl ShareTrouble {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::NoDirectory,
        Self::NoMarker,
        Self::OtherVolume,
        Self::Failing,
        Self::Hung,
        Self::ReadOnly,
        Self::Full,
        Self::Standby,
        Self::NotOwner,
    ];

    /// Tells whether the node serves the share in spite of it.
    #[must_use]
    pub const fn is_served(self) -> bool {
        matches!(self, Self::ReadOnly | Self::Full)
    }

    /// The word for programs.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::NoDirectory => "no_directory",
            Self::NoMarker => "no_marker",
            Self::OtherVolume => "other_volume",
            Self::Failing => "failing",
            Self::Hung => "hung",
            Self::ReadOnly => "read_only",
            Self::Full => "full",
            Self::Standby => "standby",
            Self::NotOwner => "not_owner",
        }
    }
}

impl fmt::Display for ShareTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoDirectory => "the directory does not exist",
            Self::NoMarker => "the directory has no marker: is its file system mounted?",
            Self::OtherVolume => {
                "the directory belongs to another share or cluster, or is a copy: is the right file system mounted?"
            }
            Self::Failing => "the file system answers with errors",
            Self::Hung => "the file system does not answer",
            Self::ReadOnly => "nothing can be written: the file system is read-only, or the node's user may not write the directory",
            Self::Full => "the file system is full",
            Self::NotOwner => "only the owner of its storage serves the share",
            Self::Standby => "only one node serves the share, because the mounts are not known to be coherent",
        })
    }
}

/// What the operator can choose.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ShareSettings {
    /// Directory under the share, on every node.
    pub path: String,
    /// What that directory is known by.
    pub volume: Volume,
    /// For people.
    pub comment: String,
    /// Continuously available: persistent handles are granted.
    pub ca: bool,
    /// Announced as SCALEOUT: leases are limited to R, newcomers never disturb a disconnected
    /// persistent open.
    pub scaleout: bool,
    /// Sessions must encrypt.
    pub encrypt: bool,
    /// Timeout of persistent opens that ask for none; 0 means 60 s.
    pub ca_timeout_ms: u32,
    /// Self-relative security descriptor of the share itself; None: every user may do everything
    /// that the files allow.
    pub security: Option<Vec<u8>>,
    /// Nothing is changed through it.
    pub read_only: bool,
    /// Users and groups that may connect; empty: all.
    pub valid_users: Vec<Sid>,
    /// Networks from which clients may connect; empty: all.
    pub hosts_allow: Vec<Network>,
    /// Listings leave out what the client may not read.
    pub access_based_enumeration: bool,
    /// Files belong on disk to the user who makes them, where that user has a number there.
    pub map: bool,
    /// To whom the other files belong on disk; None: to the daemon's user.
    pub force_user: Option<UnixUser>,
    /// What becomes of the opens of a client that does not answer a break in its time.
    pub on_break_timeout: OnBreakTimeout,
    /// Whether nodes see each other's changes of its files, as they last found; None: never looked
    /// at.
    pub coherence: Option<Coherence>,
}

/// What becomes of the opens of a client that does not answer a break in its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum OnBreakTimeout {
    /// Revoked on a continuously available share, kept on others.
    #[default]
    ByShare,
    /// Kept, with nothing left to cache.
    Downgrade,
    /// Closed: data from a cache that comes back late is refused.
    Revoke,
}

impl ShareSettings {
    /// Tells whether a break that is not answered in time closes the opens behind it.
    #[must_use]
    pub const fn revokes_on_break_timeout(&self) -> bool {
        match self.on_break_timeout {
            OnBreakTimeout::ByShare => self.ca,
            OnBreakTimeout::Downgrade => false,
            OnBreakTimeout::Revoke => true,
        }
    }
}

/// What nodes found when one after the other changed files of a share and the others looked at
/// once.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Coherence {
    /// When, in seconds since 1970.
    pub checked_unix_s: u64,
    /// The nodes that took part.
    pub nodes: Vec<NodeId>,
    /// How often a node looked at what another had changed.
    pub looks: u32,
    /// Looks that saw old data.
    pub old_data: u32,
    /// Looks that saw an old name, or did not see the new one.
    pub old_names: u32,
    /// Looks that saw old extended attributes.
    pub old_attributes: u32,
    /// Looks that saw another inode number than the one who changed the file.
    pub other_inodes: u32,
    /// Looks that got a lock which another node had.
    pub open_locks: u32,
    /// The largest difference between clocks, ms.
    pub clocks_ms: u32,
}

impl Coherence {
    /// Tells whether every node saw everything as it was.
    #[must_use]
    pub const fn is_good(&self) -> bool {
        self.old_data == 0
            && self.old_names == 0
            && self.old_attributes == 0
            && self.other_inodes == 0
            && self.open_locks == 0
    }
}

/// A range of addresses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Network {
    /// An address of it.
    pub address: IpAddr,
    /// How many leading bits are common to all its addresses.
    pub prefix: u8,
}

impl Network {
    /// Tells whether an address belongs to it. An IPv4 address that came mapped into IPv6 counts as
    /// IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let bits = |address: IpAddr| match address.to_canonical() {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()) << 96, 32_u8),
            IpAddr::V6(v6) => (v6.to_bits(), 128),
        };
        let ((own, width), (other, other_width)) = (bits(self.address), bits(address));
        let prefix = self.prefix.min(width);
        width == other_width && (prefix == 0 || (own ^ other) >> (128 - u32::from(prefix)) == 0)
    }
}

impl Network {
    /// The same range, written in the one way that two equal ranges share: canonical address, no
    /// bit beyond the prefix.
    #[must_use]
    pub fn normal(&self) -> Self {
        let mapped = matches!(self.address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some())
            && self.prefix >= 96;
        let (address, prefix) = if mapped {
            (self.address.to_canonical(), self.prefix - 96)
        } else {
            (self.address, self.prefix)
        };
        match address {
            IpAddr::V4(v4) => {
                let prefix = prefix.min(32);
                let mask = u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0);
                Self {
                    address: IpAddr::V4((v4.to_bits() & mask).into()),
                    prefix,
                }
            }
            IpAddr::V6(v6) => {
                let prefix = prefix.min(128);
                let mask = u128::MAX.checked_shl(128 - u32::from(prefix)).unwrap_or(0);
                Self {
                    address: IpAddr::V6((v6.to_bits() & mask).into()),
                    prefix,
                }
            }
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

/// Why a text is not a [`Network`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidNetwork {
    /// This is not an IP address.
    #[error("{0:?} is no IP address: write ADDRESS or ADDRESS/BITS")]
    Address(String),
    /// This is not the length of a prefix of an address with so many bits.
    #[error("{0:?} is not 0 to {1} bits")]
    Prefix(String, u8),
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let (address, prefix) = text
            .split_once('/')
            .map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let address: IpAddr = address
            .parse()
            .map_err(|_| InvalidNetwork::Address(address.to_owned()))?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix {
            None => width,
            Some(bits) => bits
                .parse()
                .ok()
                .filter(|bits| *bits <= width)
                .ok_or_else(|| InvalidNetwork::Prefix(bits.to_owned(), width))?,
        };
        Ok(Self { address, prefix })
    }
}

/// A share; found by name without regard to case.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Share {
    /// Its id, also the volume id clients see.
    pub id: ShareId,
    /// Its name as the operator wrote it.
    pub name: String,
    /// The rest.
    pub settings: ShareSettings,
    /// The node where its clients should be, if it is asymmetric. Every node serves it all the
    /// same.
    pub owner: Option<NodeId>,
}

/// Where the clients of a new share should be. Every node serves it all the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SharePlacement {
    /// At any node.
    #[default]
    AllNodes,
    /// At one node, its owner: a node that serves, or None for the one with the fewest shares.
    Owner(Option<NodeId>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks() {
        let network = |text: &str| text.parse::<Network>().unwrap();
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        assert!(network("192.0.2.0/24").contains(address("192.0.2.77")));
        assert!(
            network("192.0.2.0/24").contains(address("::ffff:192.0.2.77")),
            "as it comes in on a socket for both"
        );
        assert!(!network("192.0.2.0/25").contains(address("192.0.2.128")));
        assert!(
            network("0.0.0.0/0").contains(address("203.0.113.9"))
                && !network("0.0.0.0/0").contains(address("2001:db8::1"))
        );
        assert!(network("2001:db8::/33").contains(address("2001:db8:7fff::1")));
        assert!(!network("2001:db8::/33").contains(address("2001:db8:8000::1")));
        assert!(
            network("192.0.2.1").contains(address("192.0.2.1"))
                && !network("192.0.2.1").contains(address("192.0.2.2"))
        );
        for bad in [
            "",
            "192.0.2.0/33",
            "192.0.2/24",
            "2001:db8::/129",
            "192.0.2.1/",
        ] {
            assert!(bad.parse::<Network>().is_err(), "{bad:?}");
        }
    }
}
