//! The transports (MS-SMB2 2.1): TCP, QUIC and SMB Direct. Each accepts connections, frames their
//! messages, and reports what its client has acknowledged. Nothing else in this crate imports them.

mod connection;
pub mod direct;
pub mod listener;
pub mod outgoing;
pub mod quic;
mod reader;
mod stream;

pub use listener::{listen, listen_on, serve};
pub use reader::SMALL_BYTES;
