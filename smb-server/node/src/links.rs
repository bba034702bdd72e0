//! Speed and receive queues of this machine's interfaces, by the kernel's ethtool netlink, unless
//! the configuration says otherwise.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use smb_server::links::{Link, Links};

use crate::config::InterfaceConfig;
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
pub(crate) struct SystemLinks {
    configured: BTreeMap<String, InterfaceConfig>,
    known: Mutex<BTreeMap<IpAddr, (Instant, Option<Link>)>>,
}

impl SystemLinks {
    pub(crate) fn new(configured: BTreeMap<String, InterfaceConfig>) -> Self {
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
