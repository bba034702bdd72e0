//! Listening at an address of an RDMA device.

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    ptr::{null, null_mut},
    task::{Poll, ready},
};

use nix::sys::socket::{SockaddrLike as _, SockaddrStorage};
use rdma_mummy_sys::{self as sys, rdma_cm_event_type as event_type};

use crate::{
    Connection,
    resources::{Events, Owned, done},
};

/// The port on RoCE and InfiniBand. These are not TCP's ports.
const PORT: u16 = 445;
/// iWARP shares its ports with TCP.
const IWARP_PORT: u16 = 5445;
const BACKLOG: i32 = 128;

/// A listener for SMB Direct.
pub struct Listener {
    _id: Owned<sys::rdma_cm_id>,
    events: Events,
    address: SocketAddr,
}

/// A client that wants to connect. It is rejected unless it is accepted.
pub struct Request {
    pub(crate) id: Owned<sys::rdma_cm_id>,
    pub(crate) events: Events,
    peer: SocketAddr,
    /// RDMA READs that the client serves at once, and that it makes.
    pub(crate) depths: (u8, u8),
}

/// Tells whether an id that has a device is on iWARP.
pub(crate) fn is_iwarp(id: &sys::rdma_cm_id) -> bool {
    // SAFETY: librdmacm keeps the device open while an id uses it.
    let transport = unsafe { (*(*id.verbs).device).transport_type };
    transport == sys::ibv_transport_type::IBV_TRANSPORT_IWARP
}

fn bound(events: &Events, address: SocketAddr) -> io::Result<Owned<sys::rdma_cm_id>> {
    let (mut id, address) = (null_mut(), SockaddrStorage::from(address));
    let (channel, ports) = (events.channel.as_ptr(), sys::rdma_port_space::RDMA_PS_TCP);
    // SAFETY: the caller keeps the channel longer than the id; the address is only read.
    let id = unsafe {
        done(sys::rdma_create_id(channel, &raw mut id, null_mut(), ports))?;
        let id = Owned::new(id, |id| _ = sys::rdma_destroy_id(id))?;
        done(sys::rdma_bind_addr(
            id.as_ptr(),
            address.as_ptr().cast_mut(),
        ))?;
        id
    };
    // A loopback address is bound without a device.
    if id.get().verbs.is_null() {
        return Err(io::Error::from_raw_os_error(libc::ENODEV));
    }
    Ok(id)
}

impl Listener {
    /// Listens at the port that the device of an address has for SMB Direct.
    ///
    /// # Errors
    /// ENODEV: no RDMA device has the address. EOPNOTSUPP: the libraries are missing.
    pub fn bind(address: IpAddr) -> io::Result<Self> {
        let events = Events::new()?;
        let is_iwarp = is_iwarp(bound(&events, (address, 0).into())?.get());
        let address = SocketAddr::new(address, if is_iwarp { IWARP_PORT } else { PORT });
        let id = bound(&events, address)?;
        // SAFETY: the id is valid and bound.
        done(unsafe { sys::rdma_listen(id.as_ptr(), BACKLOG) })?;
        Ok(Self {
            _id: id,
            events,
            address,
        })
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next client.
    ///
    /// # Errors
    /// The device or the address is gone, or the process has no descriptors.
    pub async fn accept(&mut self) -> io::Result<Request> {
        let events = &mut self.events;
        poll_fn(move |cx| {
            loop {
                let event = ready!(events.poll(cx))?;
                match event.get().event {
                    event_type::RDMA_CM_EVENT_CONNECT_REQUEST => {
                        return Poll::Ready(Request::of(event));
                    }
                    event_type::RDMA_CM_EVENT_DEVICE_REMOVAL
                    | event_type::RDMA_CM_EVENT_ADDR_CHANGE => {
                        return Poll::Ready(Err(io::Error::other("the device has changed")));
                    }
                    _ => {}
                }
            }
        })
        .await
    }
}

/// Rejects a request, or disconnects; whichever does not apply fails without effect.
unsafe fn end(id: *mut sys::rdma_cm_id) {
    // SAFETY: the caller owns the id, and has acknowledged its events.
    unsafe {
        sys::rdma_reject(id, null(), 0);
        sys::rdma_destroy_id(id);
    }
}

impl Request {
    fn of(event: Owned<sys::rdma_cm_event>) -> io::Result<Self> {
        let events = Events::new();
        // SAFETY: a connect request has these parameters, and brings a new id that is ours.
        let (id, wanted) = unsafe { (Owned::new(event.get().id, end)?, event.get().param.conn) };
        drop(event);
        let events = events?;
        // SAFETY: the id has a peer, and no unacknowledged event; the channel outlives it.
        let peer = unsafe {
            done(sys::rdma_migrate_id(id.as_ptr(), events.channel.as_ptr()))?;
            let storage = &raw const id.get().route.addr.dst_addr_union;
            SockaddrStorage::from_raw(storage.cast(), None)
        };
        let peer = peer.and_then(|peer| match peer.as_sockaddr_in() {
            Some(v4) => Some(SocketAddr::from(*v4)),
            None => peer.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)),
        });
        Ok(Self {
            id,
            events,
            peer: peer.unwrap_or(([0; 4], 0).into()),
            depths: (wanted.initiator_depth, wanted.responder_resources),
        })
    }

    /// The client's address.
    #[must_use]
    pub const fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Accepts the client.
    ///
    /// # Errors
    /// The device has no resources, or memory cannot be locked.
    pub fn accept(self) -> io::Result<Connection> {
        Connection::accept(self)
    }
}
