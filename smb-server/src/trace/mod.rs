//! Records the messages of chosen clients for `holdfast trace`. While no trace runs, a message
//! costs one atomic load.
//!
//! Knows nothing of the file format, nor of other nodes.

mod redact;

use std::{
    collections::{BTreeSet, VecDeque},
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use persistence_model::SessionId;
use smb_proto::{Command, Header};
use smb_types::{ClientGuid, Guid, NtStatus};

pub(crate) use self::redact::Redacted;
use crate::state::Connection;

/// Memory for records that are not collected yet. Further ones are counted as lost.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// What a record costs beside its bytes.
const RECORD_OVERHEAD: usize = 256;
/// Only the start of a longer message is recorded.
pub const MESSAGE_BYTES_MAX: usize = 24 << 10;
/// A trace ends when its records are not collected for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// Limit of the machines and of the unanswered pipe reads that a trace remembers.
const REMEMBERED_MAX: usize = 4096;

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static TRACE: Mutex<Option<Trace>> = Mutex::new(None);

/// One message, or the end of an SMB connection.
#[derive(Debug)]
#[non_exhaustive]
pub struct Record {
    /// When the node received or sent it.
    pub time: SystemTime,
    /// The addresses of the client and the server.
    pub ends: (SocketAddr, SocketAddr),
    /// It is DCE/RPC over TCP, not SMB.
    pub is_rpc: bool,
    /// Its direction.
    pub is_from_client: bool,
    /// The start of the message.
    pub bytes: Vec<u8>,
    /// The length of the whole message; 0 at the end of a connection.
    pub length: usize,
}

/// Another trace is running.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("another trace is running: wait for its end")]
pub struct Busy;

struct Trace {
    id: NonZeroU32,
    clients: Vec<IpAddr>,
    /// The machines at those addresses, whose channels from other addresses are recorded too.
    machines: BTreeSet<ClientGuid>,
    /// The READs of pipes that are not answered yet, by client and message id.
    pipe_reads: BTreeSet<(SocketAddr, u64)>,
    collected: Instant,
    records: VecDeque<Record>,
    bytes: usize,
    lost: u64,
}

impl Trace {
    fn new(id: NonZeroU32, clients: &[IpAddr]) -> Self {
        Self {
            id,
            clients: clients.iter().map(IpAddr::to_canonical).collect(),
            machines: BTreeSet::new(),
            pipe_reads: BTreeSet::new(),
            collected: Instant::now(),
            records: VecDeque::new(),
            bytes: 0,
            lost: 0,
        }
    }

    fn wants(&mut self, client: SocketAddr, machine: ClientGuid) -> bool {
        let is_named = self.clients.contains(&client.ip().to_canonical());
        if is_named && machine != Guid::ZERO && self.machines.len() < REMEMBERED_MAX {
            self.machines.insert(machine);
        }
        is_named || self.machines.contains(&machine)
    }

    fn push(
        &mut self,
        ends: (SocketAddr, SocketAddr),
        is_rpc: bool,
        is_from_client: bool,
        message: Redacted,
    ) {
        let cost = RECORD_OVERHEAD + message.bytes.len();
        if self.bytes + cost > BUFFER_BYTES_MAX {
            self.lost += 1;
            return;
        }
        self.bytes += cost;
        self.records.push_back(Record {
            time: SystemTime::now(),
            ends,
            is_rpc,
            is_from_client,
            bytes: message.bytes,
            length: message.length,
        });
        self.report_backlog();
    }

    fn report_backlog(&self) {
        metrics::gauge!(crate::metrics::TRACE_BACKLOG).set(self.records.len() as f64);
    }

    fn take(&mut self, bytes_max: usize) -> (Vec<Record>, u64) {
        // This call proves that the records of the last one have arrived.
        self.report_backlog();
        let (mut taken, least) = (Vec::new(), self.bytes.saturating_sub(bytes_max));
        while let Some(next) = self.records.front() {
            let left = self.bytes - RECORD_OVERHEAD - next.bytes.len();
            if left < least && !taken.is_empty() {
                break;
            }
            self.bytes = left;
            taken.extend(self.records.pop_front());
        }
        self.collected = Instant::now();
        (taken, std::mem::take(&mut self.lost))
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.records.clear();
        self.report_backlog();
    }
}

fn with_trace<T>(work: impl FnOnce(&mut Trace) -> T) -> Option<T> {
    if !IS_RUNNING.load(Relaxed) {
        return None;
    }
    let mut trace = TRACE.lock();
    if (trace.take_if(|it| it.collected.elapsed() > ABANDONED_AFTER)).is_some() {
        IS_RUNNING.store(false, Relaxed);
    }
    trace.as_mut().map(work)
}

/// Starts a trace or keeps it running. Takes its oldest records, about `bytes_max` of them, and the
/// number of those that were lost.
///
/// # Errors
/// A node runs one trace at a time.
pub fn collect(
    id: NonZeroU32,
    clients: &[IpAddr],
    bytes_max: usize,
) -> Result<(Vec<Record>, u64), Busy> {
    let mut running = TRACE.lock();
    running.take_if(|it| it.id != id && it.collected.elapsed() > ABANDONED_AFTER);
    let trace = running.get_or_insert_with(|| Trace::new(id, clients));
    IS_RUNNING.store(true, Relaxed);
    (trace.id == id).then(|| trace.take(bytes_max)).ok_or(Busy)
}

/// Ends a trace, and drops the records that are left.
pub fn stop(id: NonZeroU32) {
    let mut trace = TRACE.lock();
    trace.take_if(|it| it.id == id);
    IS_RUNNING.store(trace.is_some(), Relaxed);
}

/// An empty message to add elements to, if the connection is traced.
pub(crate) fn begin(connection: &Connection) -> Option<Redacted> {
    with_trace(|trace| trace.wants(connection.peer, connection.client_guid()))?
        .then(Redacted::default)
}

/// Adds a request or a response to a message.
pub(crate) fn add(
    message: &mut Redacted,
    connection: &Connection,
    header: &Header,
    element: &[u8],
) {
    let is_of_pipe = || {
        let session = connection.session(SessionId(header.session_id))?;
        let open = session.open(redact::file_id(header, element)?)?;
        // A change of password is encrypted with nothing but the old password.
        Some(open.pipe()?.name != "samr" || header.command == Command::Read)
    };
    let read = (connection.peer, header.message_id);
    let is_rpc = match (header.is_response(), header.command) {
        (true, Command::Read) if header.status() != NtStatus::PENDING => {
            with_trace(|trace| trace.pipe_reads.remove(&read))
        }
        (true, command) => Some(command == Command::Ioctl),
        (false, _) if header.is_related() => None,
        (false, Command::Read) if is_of_pipe() == Some(true) => with_trace(|trace| {
            trace.pipe_reads.len() < REMEMBERED_MAX && trace.pipe_reads.insert(read)
        }),
        (false, _) => is_of_pipe(),
    };
    message.add(header, element, is_rpc == Some(true));
}

/// Records a message. One without elements stands for the end of the connection.
pub(crate) fn record(message: Redacted, connection: &Connection, is_from_client: bool) {
    let ends = (connection.peer, connection.local);
    with_trace(|trace| {
        if message.length == 0 {
            trace.pipe_reads.retain(|(client, _)| *client != ends.0);
        }
        trace.push(ends, false, is_from_client, message);
    });
}

/// The tracer for [`dcerpc_rs::trace::set_tracer`].
#[derive(Debug)]
pub struct RpcTracer;

impl dcerpc_rs::trace::Tracer for RpcTracer {
    fn trace_of(&self, client: SocketAddr) -> Option<NonZeroU32> {
        with_trace(|trace| trace.wants(client, Guid::ZERO).then_some(trace.id))?
    }

    fn record(&self, ends: (SocketAddr, SocketAddr), is_from_client: bool, pdu: Vec<u8>) {
        let mut message = Redacted::default();
        message.append(&pdu, pdu.len());
        with_trace(|trace| trace.push(ends, true, is_from_client, message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: u8) -> SocketAddr {
        ([192, 0, 2, host], 445).into()
    }

    #[test]
    fn records_beyond_the_buffer_are_counted() {
        let mut trace = Trace::new(NonZeroU32::MIN, &[]);
        for _ in 0..BUFFER_BYTES_MAX / RECORD_OVERHEAD + 5 {
            trace.push((address(1), address(2)), false, true, Redacted::default());
        }
        let (records, lost) = trace.take(3 * RECORD_OVERHEAD);
        assert_eq!((records.len(), lost), (3, 5));
    }

    #[test]
    fn a_second_network_card_is_traced_and_another_machine_is_not() {
        let mut trace = Trace::new(NonZeroU32::MIN, &[address(1).ip()]);
        assert!(trace.wants(address(1), Guid::ZERO) && trace.wants(address(1), Guid([1; 16])));
        assert!(trace.wants(address(2), Guid([1; 16])));
        assert!(!trace.wants(address(3), Guid([3; 16])) && !trace.wants(address(3), Guid::ZERO));
    }
}
