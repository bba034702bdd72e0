//! An accepted connection: its queues, and the memory that they use.

use std::{
    collections::VecDeque,
    io, mem,
    os::fd::RawFd,
    ptr::null_mut,
    task::{Context, Poll, ready},
};

use rdma_mummy_sys::{self as sys, ibv_access_flags as access, ibv_wr_opcode as opcode};
use smb_direct::{
    Completion, DESCRIPTORS_MAX, Descriptor, Direction, Error, PACKET_BYTES, QueuePair, RECEIVES,
    SENDS_MAX, TRANSFERS_MAX,
};
use tokio::io::unix::AsyncFd;

use crate::{
    listener::{Request, is_iwarp},
    resources::{Owned, Region, done, poll_read, watch},
};

/// The memory that a connection locks for its packets.
pub const REGISTERED_BYTES: usize = (RECEIVES + SENDS_MAX) * PACKET_BYTES;
const SEND_QUEUE: usize = SENDS_MAX + TRANSFERS_MAX * DESCRIPTORS_MAX;
/// The ids of work requests; that of a receive is its slot.
const SEND: u64 = u64::MAX;
const TRANSFER: u64 = u64::MAX - 1;

/// A connection to a client. The fields are in the order of their destruction: the queue pair goes
/// first, so that the device has ended its work before any memory is freed.
pub struct Connection {
    /// The id again, as the owner of its queue pair.
    queue_pair: Owned<sys::rdma_cm_id>,
    transfers: VecDeque<Region>,
    /// The slots of receives, then those of sends.
    packets: Region,
    completions: Owned<sys::ibv_cq>,
    notified: AsyncFd<RawFd>,
    notifications: Owned<sys::ibv_comp_channel>,
    domain: Owned<sys::ibv_pd>,
    request: Request,
    /// The slot and the length of the packet that is being read.
    received: Option<(usize, usize)>,
    sends_begun: usize,
    sends_complete: usize,
    is_armed: bool,
    /// The device has SEND WITH INVALIDATE.
    can_invalidate: bool,
}

fn broken(error: io::Error) -> Error {
    Error::Device(error.to_string())
}

impl Connection {
    pub(crate) fn accept(request: Request) -> io::Result<Self> {
        let (id, device) = (request.id.as_ptr(), request.id.get().verbs);
        // SAFETY: each object gets its destructor, and is dropped before those that it uses, here
        // and in the struct. A zeroed attribute struct is valid.
        let mut connection = unsafe {
            let domain = Owned::new(sys::ibv_alloc_pd(device), |pd| _ = sys::ibv_dealloc_pd(pd))?;
            let notifications = Owned::new(sys::ibv_create_comp_channel(device), |channel| {
                sys::ibv_destroy_comp_channel(channel);
            })?;
            let notified = watch(notifications.get().fd)?;
            let entries = (SEND_QUEUE + RECEIVES) as i32;
            let queue = sys::ibv_create_cq(device, entries, null_mut(), notifications.as_ptr(), 0);
            let completions = Owned::new(queue, |queue| _ = sys::ibv_destroy_cq(queue))?;
            let local = access::IBV_ACCESS_LOCAL_WRITE;
            let packets = Region::new(&domain, vec![0; REGISTERED_BYTES], local)?;
            let mut wanted: sys::ibv_qp_init_attr = mem::zeroed();
            (wanted.send_cq, wanted.recv_cq) = (queue, queue);
            (wanted.cap.max_send_wr, wanted.cap.max_recv_wr) = (SEND_QUEUE as u32, RECEIVES as u32);
            (wanted.cap.max_send_sge, wanted.cap.max_recv_sge) = (1, 1);
            wanted.qp_type = sys::ibv_qp_type::IBV_QPT_RC;
            done(sys::rdma_create_qp(id, domain.as_ptr(), &raw mut wanted))?;
            Self {
                queue_pair: Owned::new(id, |id| {
                    sys::rdma_disconnect(id);
                    sys::rdma_destroy_qp(id);
                })?,
                transfers: VecDeque::new(),
                packets,
                completions,
                notified,
                notifications,
                domain,
                request,
                received: None,
                sends_begun: 0,
                sends_complete: 0,
                is_armed: false,
                can_invalidate: false,
            }
        };
        // The first packet can arrive before the connection counts as established.
        (0..RECEIVES).try_for_each(|slot| connection.post_receive(slot))?;
        connection.answer()?;
        Ok(connection)
    }

    fn answer(&mut self) -> io::Result<()> {
        let id = &self.request.id;
        // SAFETY: zeroed structs of numbers and pointers are valid; the calls keep no pointer.
        unsafe {
            let mut device: sys::ibv_device_attr = mem::zeroed();
            done(sys::ibv_query_device(id.get().verbs, &raw mut device))?;
            let extensions = sys::ibv_device_cap_flags::IBV_DEVICE_MEM_MGT_EXTENSIONS;
            self.can_invalidate = device.device_cap_flags & extensions.0 != 0;
            let within = |wanted: u8, most: i32| wanted.min(u8::try_from(most).unwrap_or(u8::MAX));
            let mut answer: sys::rdma_conn_param = mem::zeroed();
            answer.initiator_depth = within(self.request.depths.0, device.max_qp_init_rd_atom);
            answer.responder_resources = within(self.request.depths.1, device.max_qp_rd_atom);
            (answer.retry_count, answer.rnr_retry_count) = (6, 6);
            // MS-SMBD 6
            // iWARP clients expect IRD and ORD in the private data.
            let depths = [answer.responder_resources, answer.initiator_depth];
            let depths = depths.map(|depth| u32::from(depth).to_be_bytes());
            if is_iwarp(id.get()) {
                (answer.private_data, answer.private_data_len) = (depths.as_ptr().cast(), 8);
            }
            done(sys::rdma_accept(id.as_ptr(), &raw mut answer))
        }
    }

    fn post_receive(&mut self, slot: usize) -> io::Result<()> {
        let mut element = self.packets.element(slot * PACKET_BYTES, PACKET_BYTES);
        let mut work = sys::ibv_recv_wr {
            wr_id: slot as u64,
            next: null_mut(),
            sg_list: &raw mut element,
            num_sge: 1,
        };
        // SAFETY: the slot is registered, and is not read again before its completion.
        done(unsafe {
            sys::ibv_post_recv(self.queue_pair.get().qp, &raw mut work, &mut null_mut())
        })
    }

    /// Posts a request to the send queue. Without an id it has no completion of its own.
    fn post(
        &mut self,
        id: Option<u64>,
        mut element: sys::ibv_sge,
        describe: impl FnOnce(&mut sys::ibv_send_wr),
    ) -> Result<(), Error> {
        // SAFETY: a zeroed request is valid.
        let mut work: sys::ibv_send_wr = unsafe { mem::zeroed() };
        (work.sg_list, work.num_sge) = (&raw mut element, 1);
        if let Some(id) = id {
            (work.wr_id, work.send_flags) = (id, sys::ibv_send_flags::IBV_SEND_SIGNALED.0);
        }
        describe(&mut work);
        // SAFETY: the element's memory belongs to `self` until the completion, or the queue pair's end.
        let posted =
            unsafe { sys::ibv_post_send(self.queue_pair.get().qp, &raw mut work, &mut null_mut()) };
        done(posted).map_err(broken)
    }

    fn next_completion(&mut self) -> io::Result<Option<Completion>> {
        // SAFETY: a zeroed completion is valid, and the call writes at most one.
        let (count, work) = unsafe {
            let mut work: sys::ibv_wc = mem::zeroed();
            let count = sys::ibv_poll_cq(self.completions.as_ptr(), 1, &raw mut work);
            (count, work)
        };
        if count == 0 {
            return Ok(None);
        }
        if count < 0 || work.status != sys::ibv_wc_status::IBV_WC_SUCCESS {
            let status = work.status;
            return Err(io::Error::other(format!("work completion status {status}")));
        }
        Ok(Some(match work.wr_id {
            SEND => {
                self.sends_complete += 1;
                Completion::Sent
            }
            TRANSFER => {
                let region = self.transfers.pop_front().expect("a transfer was posted");
                Completion::Transferred(region.into_bytes())
            }
            slot => {
                self.received = Some((slot as usize, PACKET_BYTES.min(work.byte_len as usize)));
                Completion::Received
            }
        }))
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Completion>> {
        if let Some((slot, _)) = self.received.take() {
            self.post_receive(slot)?;
        }
        loop {
            if let Some(completion) = self.next_completion()? {
                return Poll::Ready(Ok(completion));
            }
            let (queue, channel) = (self.completions.as_ptr(), self.notifications.as_ptr());
            if !mem::replace(&mut self.is_armed, true) {
                // SAFETY: the queue is valid. What came before this call is found by polling again.
                done(unsafe { sys::ibv_req_notify_cq(queue, 0) })?;
                continue;
            }
            while let Poll::Ready(event) = self.request.events.poll(cx) {
                let kind = event?.get().event;
                if kind != sys::rdma_cm_event_type::RDMA_CM_EVENT_ESTABLISHED {
                    let why = format!("disconnected by the connection manager's event {kind}");
                    return Poll::Ready(Err(io::Error::other(why)));
                }
            }
            // SAFETY: the channel has this one queue, and each of its events is acknowledged.
            ready!(poll_read(&self.notified, cx, || unsafe {
                done(sys::ibv_get_cq_event(
                    channel,
                    &mut null_mut(),
                    &mut null_mut(),
                ))?;
                sys::ibv_ack_cq_events(queue, 1);
                Ok(())
            }))?;
            self.is_armed = false;
        }
    }

    /// Where the slot of the next send starts.
    fn free_slot(&self) -> usize {
        assert!(self.sends_begun - self.sends_complete < SENDS_MAX);
        (RECEIVES + self.sends_begun % SENDS_MAX) * PACKET_BYTES
    }
}

impl QueuePair for Connection {
    fn poll_completion(&mut self, cx: &mut Context<'_>) -> Poll<Result<Completion, Error>> {
        self.poll(cx).map_err(broken)
    }

    fn received(&self) -> &[u8] {
        let Some((slot, length)) = self.received else {
            return &[];
        };
        // SAFETY: its receive is complete, and is posted again only through `&mut self`.
        unsafe { self.packets.part(slot * PACKET_BYTES, length) }
    }

    fn send_buffer(&mut self) -> &mut [u8] {
        // SAFETY: sends complete in order, so the last send of this slot is complete.
        unsafe { self.packets.part_mut(self.free_slot(), PACKET_BYTES) }
    }

    fn send(&mut self, length: usize, invalidate: Option<u32>) -> Result<(), Error> {
        let element = (self.packets).element(self.free_slot(), length.min(PACKET_BYTES));
        self.sends_begun += 1;
        let invalidate = invalidate.filter(|_| self.can_invalidate);
        self.post(Some(SEND), element, |work| {
            work.opcode = opcode::IBV_WR_SEND;
            if let Some(key) = invalidate {
                work.opcode = opcode::IBV_WR_SEND_WITH_INV;
                work.imm_data_invalidated_rkey_union.invalidated_rkey = key;
            }
        })
    }

    fn transfer(
        &mut self,
        direction: Direction,
        buffer: Vec<u8>,
        mut start: usize,
        remote: &[Descriptor],
    ) -> Result<(), Error> {
        assert!(self.transfers.len() < TRANSFERS_MAX && !remote.is_empty());
        let local = access::IBV_ACCESS_LOCAL_WRITE;
        let (operation, rights) = match direction {
            Direction::ToPeer => (opcode::IBV_WR_RDMA_WRITE, access(0)),
            // iWARP delivers what is read as a write of the peer.
            Direction::FromPeer if is_iwarp(self.request.id.get()) => (
                opcode::IBV_WR_RDMA_READ,
                local | access::IBV_ACCESS_REMOTE_WRITE,
            ),
            Direction::FromPeer => (opcode::IBV_WR_RDMA_READ, local),
        };
        let region = Region::new(&self.domain, buffer, rights).map_err(broken)?;
        self.transfers.push_back(region);
        for (place, part) in (1..).zip(remote) {
            let region = self.transfers.back().expect("it was just added");
            let element = region.element(start, part.length as usize);
            start += part.length as usize;
            let id = (place == remote.len()).then_some(TRANSFER);
            self.post(id, element, |work| {
                work.opcode = operation;
                work.wr.rdma = sys::rdma_t {
                    remote_addr: part.offset,
                    rkey: part.token,
                };
            })?;
        }
        Ok(())
    }
}
