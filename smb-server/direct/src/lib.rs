//! SMB Direct (MS-SMBD) as a state machine: negotiation, credits, fragments and keepalive.
//!
//! It is given packets and the time, and gives packets and messages. [`QueuePair`] is what its
//! caller needs of an RDMA device.

mod connection;
mod negotiate;
mod queue_pair;

pub use connection::{Connection, Packet};
pub use negotiate::{Rejected, Settings};
pub use queue_pair::{
    Completion, DESCRIPTORS_MAX, Descriptor, Direction, PACKET_BYTES, QueuePair, RECEIVES,
    SENDS_MAX, TRANSFERS_MAX,
};

/// Why a connection ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The peer has broken the protocol.
    #[error("{0}")]
    Protocol(&'static str),
    /// The peer does not answer a keepalive.
    #[error("the peer does not answer")]
    Silent,
    /// The device reports an error, or the peer has disconnected.
    #[error("{0}")]
    Device(String),
}
