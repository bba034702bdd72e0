//! Shows the program the PDUs of servers on TCP: decrypted, and without their security trailers.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::OnceLock;

/// Records the connections of some clients.
pub trait Tracer: Send + Sync {
    /// The number of the trace that records this client now.
    fn trace_of(&self, client: SocketAddr) -> Option<NonZeroU32>;

    /// Records a PDU between a client and a server.
    fn record(&self, ends: (SocketAddr, SocketAddr), is_from_client: bool, pdu: Vec<u8>);
}

pub(crate) static TRACER: OnceLock<&'static dyn Tracer> = OnceLock::new();

/// Sets the tracer of all servers in this process. The first one stays.
pub fn set_tracer(tracer: &'static dyn Tracer) {
    _ = TRACER.set(tracer);
}
