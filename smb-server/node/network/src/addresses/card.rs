//! A card of this machine: what its neighbours are told and asked without the kernel's help.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsRawFd as _, OwnedFd},
    time::{Duration, Instant},
};

use nix::{
    ifaddrs::getifaddrs,
    net::if_::InterfaceFlags,
    sys::socket::{LinkAddr, MsgFlags, sendto},
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, eth, ipproto, recv,
        socket_with, sockopt,
    },
};

use super::frames;

/// Probes before an address is taken, and the wait for answers to each. Kernels answer at once,
/// however busy their machine is.
const PROBES: u32 = 2;
const PROBE_WAIT: Duration = Duration::from_millis(10);
/// Longest frame that is looked at.
const FRAME_BYTES_MAX: usize = 2048;

/// A card by the name of its interface.
#[derive(Debug, Clone, Copy)]
pub(super) struct Card {
    link: LinkAddr,
    /// Some interfaces have no neighbours to ask.
    has_neighbours: bool,
}

impl Card {
    /// Finds it.
    ///
    /// # Errors
    /// There is no such interface.
    pub(super) fn find(name: &str) -> io::Result<Self> {
        let mut all = getifaddrs()?.filter(|found| found.interface_name == name);
        let found = all.find_map(|found| {
            let link = *found.address.as_ref()?.as_link_addr()?;
            let alone = InterfaceFlags::IFF_LOOPBACK
                | InterfaceFlags::IFF_NOARP
                | InterfaceFlags::IFF_POINTOPOINT;
            Some(Self {
                link,
                has_neighbours: !found.flags.intersects(alone) && link.halen() == 6,
            })
        });
        found.ok_or_else(|| io::Error::other(format!("there is no interface {name}")))
    }

    /// Index of the interface.
    #[must_use]
    pub(super) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or_default()
    }

    fn mac(&self) -> frames::Mac {
        self.link.addr().unwrap_or_default()
    }

    /// Tells all neighbours that this card has the address, through a [`sending_socket`].
    ///
    /// # Errors
    /// The system refuses.
    pub(super) fn announce(&self, socket: &OwnedFd, address: IpAddr) -> io::Result<()> {
        if !self.has_neighbours {
            return Ok(());
        }
        let all = frames::announcements(address, self.mac());
        all.iter().try_for_each(|frame| self.send(socket, frame))
    }

    /// The card of another machine that has the address.
    ///
    /// # Errors
    /// The system refuses.
    pub(super) fn other_owner(&self, address: IpAddr) -> io::Result<Option<frames::Mac>> {
        if !self.has_neighbours {
            return Ok(None);
        }
        let socket = socket_of(address)?;
        let owner = self.probe(&socket, address);
        // The kernel takes tens of milliseconds to close a packet socket, and clients wait. Without
        // a thread it is closed here.
        drop(std::thread::Builder::new().spawn(move || drop(socket)));
        owner
    }

    fn probe(&self, socket: &OwnedFd, address: IpAddr) -> io::Result<Option<frames::Mac>> {
        let mut buffer = [0; FRAME_BYTES_MAX];
        for _ in 0..PROBES {
            self.send(socket, &frames::probe(address, self.mac()))?;
            let until = Instant::now() + PROBE_WAIT;
            while let Some(left) = until.checked_duration_since(Instant::now()) {
                let wait = Timespec::try_from(left).map_err(io::Error::other)?;
                if poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&wait))? == 0 {
                    break;
                }
                let (length, _) = recv(socket, &mut buffer[..], RecvFlags::DONTWAIT)?;
                let frame = buffer.get(..length).unwrap_or_default();
                if let Some(owner) = frames::owner(frame, address, self.mac()) {
                    return Ok(Some(owner));
                }
            }
        }
        Ok(None)
    }

    fn send(&self, socket: &OwnedFd, frame: &[u8]) -> io::Result<()> {
        sendto(socket.as_raw_fd(), frame, &self.link, MsgFlags::empty())?;
        Ok(())
    }
}

/// A socket that sends whole frames, and gets none.
///
/// # Errors
/// The system refuses.
pub(super) fn sending_socket() -> io::Result<OwnedFd> {
    let (kind, flags) = (SocketType::RAW, SocketFlags::CLOEXEC);
    Ok(socket_with(AddressFamily::PACKET, kind, flags, None)?)
}

/// A socket for whole frames, which gets those that concern such an address.
fn socket_of(address: IpAddr) -> io::Result<OwnedFd> {
    let protocol = if address.is_ipv4() {
        eth::ARP
    } else {
        eth::IPV6
    };
    let (kind, flags) = (SocketType::RAW, SocketFlags::CLOEXEC);
    Ok(socket_with(
        AddressFamily::PACKET,
        kind,
        flags,
        Some(protocol),
    )?)
}

/// Ends the connections that clients had to a former holder of the address: their systems answer a
/// stray segment, and that answer is reset.
///
/// # Errors
/// The system refuses.
pub(super) fn reset_clients(own: SocketAddr, clients: &[SocketAddr]) -> io::Result<()> {
    let family = match own {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let (kind, flags) = (SocketType::RAW, SocketFlags::CLOEXEC);
    let socket = socket_with(family, kind, flags, Some(ipproto::TCP))?;
    rustix::net::bind(&socket, &SocketAddr::new(own.ip(), 0))?;
    // Nothing is read here; what arrives would take room.
    sockopt::set_socket_recv_buffer_size(&socket, 0)?;
    for client in clients {
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        if client.is_ipv4() != own.is_ipv4() {
            continue;
        }
        let segment =
            frames::stray_acknowledgement((own.ip(), own.port()), (client.ip(), client.port()));
        let to = SocketAddr::new(client.ip(), 0);
        // One client that has no route is no reason to leave the others waiting.
        if let Err(error) = rustix::net::sendto(&socket, &segment, SendFlags::DONTWAIT, &to) {
            tracing::debug!(%error, "a client's old connection could not be reset");
        }
    }
    Ok(())
}
