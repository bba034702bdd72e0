//! Speed and receive queues of this machine's interfaces, by the kernel's ethtool netlink, unless
//! the configuration says otherwise.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use holdfast_base::config::InterfaceConfig;
use parking_lot::Mutex;
use smb_server::links::{Link, Links};

use crate::netlink::{Socket, attribute, attributes, number};

/// Every new session may ask, and some drivers answer slowly.
const KEPT: Duration = Duration::from_secs(10);

// linux/genetlink.h
const CONTROL: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
// linux/ethtool_netlink.h
const NESTED_HEADER: u16 = 0x8001;
const HEADER_INDEX: u16 = 1;
const LINKMODES_GET: u8 = 4;
const LINKMODES_SPEED: u16 = 5;
const CHANNELS_GET: u8 = 17;
const CHANNELS_RX_COUNT: u16 = 6;
const CHANNELS_COMBINED_COUNT: u16 = 9;

/// The interfaces of this machine.
#[derive(Debug)]
pub struct SystemLinks {
    configured: BTreeMap<String, InterfaceConfig>,
    known: Mutex<BTreeMap<IpAddr, (Instant, Option<Link>)>>,
}

impl SystemLinks {
    /// Takes the settings of `smb.interfaces`.
    pub fn new(configured: BTreeMap<String, InterfaceConfig>) -> Self {
        Self {
            configured,
            known: Mutex::default(),
        }
    }

    fn find(&self, address: IpAddr) -> Option<Link> {
        let label = crate::interfaces::usable()
            .ok()?
            .into_iter()
            .find(|other| other.address == address)?
            .name;
        let name = label.split(':').next()?;
        let index = nix::net::if_::if_nametoindex(name).ok()?;
        let configured = self.configured.get(name).copied().unwrap_or_default();
        let speed = || {
            ethtool(index, LINKMODES_GET, &[LINKMODES_SPEED])
                .filter(|mbit| (1..u32::MAX).contains(mbit))
        };
        let has_queues = || {
            ethtool(
                index,
                CHANNELS_GET,
                &[CHANNELS_RX_COUNT, CHANNELS_COMBINED_COUNT],
            ) > Some(1)
        };
        let mbit = configured.speed_mbit.map(u32::from).or_else(speed);
        Some(Link {
            index,
            bits_per_second: mbit.map(|mbit| u64::from(mbit) * 1_000_000),
            rss: configured.rss.unwrap_or_else(has_queues),
        })
    }
}

impl Links for SystemLinks {
    fn of(&self, address: IpAddr) -> Option<Link> {
        let mut known = self.known.lock();
        known.retain(|_, (at, _)| at.elapsed() < KEPT);
        known
            .entry(address)
            .or_insert_with(|| (Instant::now(), self.find(address)))
            .1
    }
}

/// The sum of some numbers about an interface; None where its driver does not tell.
fn ethtool(index: u32, command: u8, kinds: &[u16]) -> Option<u32> {
    let mut socket = Socket::open(Some(rustix::net::netlink::GENERIC)).ok()?;
    let mut ask = |family, command, kind, value: &[u8]| {
        let mut body = vec![command, 1, 0, 0];
        attribute(&mut body, kind, value);
        socket.send(family, 0, &body).ok()?;
        let (_, answer) = socket
            .receive()
            .ok()?
            .into_iter()
            .find(|(kind, _)| *kind == family)?;
        answer.get(4..).map(<[u8]>::to_vec)
    };
    let about = ask(CONTROL, GET_FAMILY, FAMILY_NAME, b"ethtool\0")?;
    let (_, family) = attributes(&about).find(|(kind, _)| *kind == FAMILY_ID)?;
    let mut header = Vec::new();
    attribute(&mut header, HEADER_INDEX, &index.to_ne_bytes());
    let answer = ask(
        u16::from_ne_bytes(number(family, 0)?),
        command,
        NESTED_HEADER,
        &header,
    )?;
    let wanted = attributes(&answer).filter(|(kind, _)| kinds.contains(kind));
    wanted
        .filter_map(|(_, value)| number(value, 0).map(u32::from_ne_bytes))
        .reduce(u32::saturating_add)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    /// A veth says 10 Gbit/s, a bridge without ports nothing.
    const NETWORK: &str = "
        ip link add many index 71 numrxqueues 4 numtxqueues 4 type veth \
            peer name one index 72 numrxqueues 1 numtxqueues 1
        ip link add silent index 73 type bridge
        ip address add 192.0.2.1/32 dev many
        ip address add 192.0.2.2/32 dev one label one:alias
        ip address add 192.0.2.3/32 dev silent
        for link in many one silent; do ip link set $link up; done";

    #[test]
    fn the_kernel_tells_unless_the_configuration_does() {
        if lab::isolated(lab::Namespaces::Network, NETWORK).is_none() {
            return;
        }
        let all = |configured| {
            let links = SystemLinks::new(configured);
            [1, 2, 3, 4].map(|last| {
                let link = links.of(IpAddr::from([192, 0, 2, last]))?;
                Some((link.index, link.bits_per_second, link.rss))
            })
        };
        let (ten, other) = (Some(10_000_000_000), Some(25_000_000_000));
        assert_eq!(
            all(BTreeMap::new()),
            [
                Some((71, ten, true)),
                Some((72, ten, false)),
                Some((73, None, false)),
                None
            ]
        );
        let config = |name: &str, mbit, rss| {
            let speed_mbit = NonZeroU32::new(mbit);
            (name.to_owned(), InterfaceConfig { speed_mbit, rss })
        };
        let configured = [
            config("many", 0, Some(false)),
            config("one", 25_000, None),
            config("silent", 25_000, Some(true)),
        ];
        assert_eq!(
            all(configured.into()),
            [
                Some((71, ten, false)),
                Some((72, other, false)),
                Some((73, other, true)),
                None
            ]
        );
    }
}
