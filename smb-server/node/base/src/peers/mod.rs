//! Typed calls between nodes, over the authenticated connections of the replication.
//!
//! Each feature declares its calls as types. A reply may have any length, and a node that gives no
//! reply is named in the result.

mod call;
mod client;
mod long_replies;
mod router;

pub use call::{PAGE_BYTES, PagedCall, PeerCall, PeerError, encode, first_page};
pub use client::{Replies, ask, ask_all, ask_pages, live_others};
pub use router::Router;
