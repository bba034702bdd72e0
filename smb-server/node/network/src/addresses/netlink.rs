//! Addresses of interfaces, changed over the kernel's route netlink.
//!
//! Every address that is added here carries [`PROTOCOL`] and a lifetime, after which the kernel
//! removes it by itself. No other address is ever changed: adding one that is there fails, and
//! [`Netlink::remove`] looks at the mark first.

use std::{io, net::IpAddr, time::Duration};

use rustix::net::AddressFamily;

use crate::netlink::{ERROR, Socket, attribute, attributes, number, result};

/// Says whose address it is, as `ip -details address` shows it ("proto"): a number that no other
/// program has.
const PROTOCOL: u8 = 0x48;

const SET_LINK: u16 = 19;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;
const GET_ADDRESS: u16 = 22;
const DONE: u16 = 3;

const ACKNOWLEDGE: u16 = 0x4;
const DUMP: u16 = 0x300;
const REPLACE: u16 = 0x100;
const EXCLUSIVE: u16 = 0x200;
const CREATE: u16 = 0x400;

const ATTRIBUTE_ADDRESS: u16 = 1;
const ATTRIBUTE_LOCAL: u16 = 2;
const ATTRIBUTE_LIFETIMES: u16 = 6;
const ATTRIBUTE_FLAGS: u16 = 8;
const ATTRIBUTE_PROTOCOL: u16 = 11;

/// `IFLA_AF_SPEC`, `IFLA_INET_CONF` and `IPV4_DEVCONF_PROMOTE_SECONDARIES`.
const LINK_OF_FAMILY: u16 = 26;
const LINK_INET_SETTINGS: u16 = 1;
const PROMOTE_SECONDARIES: u16 = 20;

/// No duplicate address detection: its second of silence would be one without the address. The
/// caller has looked.
const NO_DETECTION: u32 = 0x02;

/// An address with its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct At {
    /// The address.
    pub(super) address: IpAddr,
    /// Length of its subnet's prefix.
    pub(super) prefix: u8,
    /// Index of the interface.
    pub(super) interface: u32,
}

/// An address that an interface has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Present {
    at: At,
    /// Who has added it; None: the kernel does not tell.
    protocol: Option<u8>,
    has_lifetime: bool,
}

impl Present {
    /// Kernels before 5.18 keep no mark: then a lifetime must do, which no address has that is
    /// configured by hand.
    fn is_ours(&self) -> bool {
        self.protocol
            .map_or(self.has_lifetime, |protocol| protocol == PROTOCOL)
    }
}

/// A connection to the kernel.
#[derive(Debug)]
pub(super) struct Netlink {
    socket: Socket,
}

impl Netlink {
    /// Opens it.
    ///
    /// # Errors
    /// The system refuses.
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            socket: Socket::open(None)?,
        })
    }

    /// Adds an address that the interface does not have.
    ///
    /// # Errors
    /// It has it already (`AlreadyExists`), or the kernel refuses.
    pub(super) fn add(&mut self, at: At, lifetime: Duration) -> io::Result<()> {
        if at.address.is_ipv4() {
            self.promote_secondaries(at.interface)?;
        }
        self.set(at, lifetime, CREATE | EXCLUSIVE)
    }

    /// The first IPv4 address of a subnet is its primary one, and Linux removes all the others with
    /// it unless this is set. A floating IP is the first if the machine's own address comes late.
    fn promote_secondaries(&mut self, interface: u32) -> io::Result<()> {
        let nested = |kind, value: Vec<u8>| {
            let mut outer = Vec::new();
            attribute(&mut outer, kind, &value);
            outer
        };
        let setting = nested(PROMOTE_SECONDARIES, 1_u32.to_ne_bytes().to_vec());
        let settings = nested(LINK_INET_SETTINGS, setting);
        let families = nested(
            LINK_OF_FAMILY,
            nested(AddressFamily::INET.as_raw(), settings),
        );
        let link = [0, interface, 0, 0].map(u32::to_ne_bytes).concat();
        self.order(SET_LINK, 0, &[link, families].concat())
    }

    /// Lets an address that was added here live on; adds it if the kernel has removed it.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(super) fn renew(&mut self, at: At, lifetime: Duration) -> io::Result<()> {
        self.set(at, lifetime, CREATE | REPLACE)
    }

    fn set(&mut self, at: At, lifetime: Duration, flags: u16) -> io::Result<()> {
        let mut body = head(at);
        // Preferred for no second: the node's own connections begin at its fixed addresses.
        let seconds = u32::try_from(lifetime.as_secs().max(1)).unwrap_or(u32::MAX - 1);
        let lifetimes: Vec<u8> = [0, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        attribute(&mut body, ATTRIBUTE_LIFETIMES, &lifetimes);
        attribute(&mut body, ATTRIBUTE_FLAGS, &NO_DETECTION.to_ne_bytes());
        attribute(&mut body, ATTRIBUTE_PROTOCOL, &[PROTOCOL]);
        self.order(NEW_ADDRESS, flags, &body)
    }

    /// Removes an address that was added here. One that is gone, or another program's, is left
    /// alone.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(super) fn remove(&mut self, at: At) -> io::Result<()> {
        let is_there = |present: &Present| {
            (present.at.address, present.at.interface) == (at.address, at.interface)
                && present.is_ours()
        };
        let Some(present) = self.list()?.into_iter().find(is_there) else {
            return Ok(());
        };
        self.order(DELETE_ADDRESS, 0, &head(present.at))
    }

    /// Moves these addresses behind the machine's own IPv4 address in their subnet, if that was
    /// added later. The first address of a subnet is the source of new connections. Existing
    /// connections survive the moment without their address.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(super) fn make_secondary(&mut self, floating: &[At], lifetime: Duration) -> io::Result<()> {
        let subnet = |at: &At| match at.address {
            IpAddr::V4(v4) => Some((
                at.interface,
                at.prefix,
                u64::from(v4.to_bits()) >> 32_u8.saturating_sub(at.prefix),
            )),
            IpAddr::V6(_) => None,
        };
        // Within a subnet, the kernel lists addresses in the order in which it promotes them.
        let all: Vec<At> = self.list()?.into_iter().map(|present| present.at).collect();
        for (position, at) in all.iter().enumerate() {
            let is_static = |other: &At| subnet(other) == subnet(at) && !floating.contains(other);
            if at.address.is_ipv4()
                && floating.contains(at)
                && all.iter().position(is_static) > Some(position)
            {
                self.promote_secondaries(at.interface)?;
                self.order(DELETE_ADDRESS, 0, &head(*at))?;
                self.renew(*at, lifetime)?;
            }
        }
        Ok(())
    }

    /// The addresses that were added here, by this program or an earlier one.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub(super) fn marked(&mut self) -> io::Result<Vec<At>> {
        let all = self.list()?.into_iter();
        Ok(all
            .filter(Present::is_ours)
            .map(|present| present.at)
            .collect())
    }

    fn list(&mut self) -> io::Result<Vec<Present>> {
        self.socket.send(GET_ADDRESS, DUMP, &[0; 8])?;
        let mut all = Vec::new();
        loop {
            let mut is_done = false;
            for (kind, body) in self.socket.receive()? {
                match kind {
                    NEW_ADDRESS => all.extend(present(&body)),
                    DONE => is_done = true,
                    ERROR => result(&body)?,
                    _ => {}
                }
            }
            if is_done {
                return Ok(all);
            }
        }
    }

    /// Has the kernel carry something out.
    fn order(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.socket.send(kind, flags | ACKNOWLEDGE, body)?;
        loop {
            for (kind, body) in self.socket.receive()? {
                if kind == ERROR {
                    return result(&body);
                }
            }
        }
    }
}

/// The machine's addresses that expire, as those from DHCP do; floating IPs among them.
pub fn with_lifetime() -> io::Result<Vec<IpAddr>> {
    let all = Netlink::open()?.list()?.into_iter();
    Ok(all
        .filter(|present| present.has_lifetime)
        .map(|present| present.at.address)
        .collect())
}

/// `ifaddrmsg` with the address.
fn head(at: At) -> Vec<u8> {
    let (family, octets) = match at.address {
        IpAddr::V4(v4) => (AddressFamily::INET, v4.octets().to_vec()),
        IpAddr::V6(v6) => (AddressFamily::INET6, v6.octets().to_vec()),
    };
    let family = u8::try_from(family.as_raw()).expect("both families are small numbers");
    let mut body = vec![family, at.prefix, 0, 0];
    body.extend(at.interface.to_ne_bytes());
    attribute(&mut body, ATTRIBUTE_LOCAL, &octets);
    attribute(&mut body, ATTRIBUTE_ADDRESS, &octets);
    body
}

fn present(body: &[u8]) -> Option<Present> {
    let (mut address, mut protocol, mut has_lifetime) = (None, None, false);
    for (kind, value) in attributes(body.get(8..)?) {
        match kind {
            // On a link between two points, ADDRESS is the other end's.
            ATTRIBUTE_LOCAL => address = address_of(value),
            ATTRIBUTE_ADDRESS => address = address.or_else(|| address_of(value)),
            ATTRIBUTE_PROTOCOL => protocol = value.first().copied(),
            ATTRIBUTE_LIFETIMES => {
                has_lifetime = number(value, 4).is_some_and(|valid| valid != [0xFF; 4]);
            }
            _ => {}
        }
    }
    let at = At {
        address: address?,
        prefix: *body.get(1)?,
        interface: u32::from_ne_bytes(number(body, 4)?),
    };
    Some(Present {
        at,
        protocol,
        has_lifetime,
    })
}

fn address_of(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_sent_can_be_read() {
        for (address, prefix) in [("192.0.2.7", 24), ("2001:db8::7", 64)] {
            let at = At {
                address: address.parse().unwrap(),
                prefix,
                interface: 3,
            };
            let mut body = head(at);
            assert!(
                !present(&body).unwrap().is_ours(),
                "an address without a mark"
            );
            let forever = [[0; 4], [0xFF; 4], [0; 4], [0; 4]].concat();
            attribute(&mut body, ATTRIBUTE_LIFETIMES, &forever);
            assert!(!present(&body).unwrap().is_ours());
            attribute(&mut body, ATTRIBUTE_PROTOCOL, &[PROTOCOL]);
            let read = present(&body).unwrap();
            assert!(read.at == at && read.is_ours());
            (0..body.len()).for_each(|cut| _ = present(&body[..cut]));
        }
    }

    #[test]
    fn a_static_address_that_comes_late_becomes_the_source() {
        use std::process::Command;
        let run = |line: &str| {
            Command::new("sh")
                .args(["-c", line])
                .status()
                .unwrap()
                .success()
        };
        if lab::isolated(lab::Namespaces::Network, "").is_none() {
            return;
        }
        assert!(run(
            "ip link add one index 70 type veth peer name two && ip link set one up && ip link set two up"
        ));
        let (mut netlink, lifetime) = (Netlink::open().unwrap(), Duration::from_secs(3600));
        let floating = [100, 101].map(|host| At {
            address: [192, 0, 2, host].into(),
            prefix: 24,
            interface: 70,
        });
        floating
            .iter()
            .for_each(|at| netlink.add(*at, lifetime).unwrap());
        assert!(run(
            "ip address add 192.0.2.1/24 dev one && ip route add default via 192.0.2.254"
        ));
        let is_source =
            |of: &str, source: &str| run(&format!("ip route get {of} | grep -qw 'src {source}'"));
        assert!(is_source("192.0.2.9", "192.0.2.100"));
        netlink.make_secondary(&floating, lifetime).unwrap();
        assert!(is_source("192.0.2.9", "192.0.2.1") && is_source("198.51.100.9", "192.0.2.1"));
        assert_eq!(netlink.marked().unwrap(), floating);
    }

    #[test]
    fn the_kernel_tells_its_addresses_and_none_is_marked() {
        let mut netlink = Netlink::open().unwrap();
        let all = netlink.list().unwrap();
        let is_loopback = |present: &Present| present.at.address.is_loopback();
        assert!(all.iter().filter(|p| is_loopback(p)).all(|p| !p.is_ours()));
    }
}
