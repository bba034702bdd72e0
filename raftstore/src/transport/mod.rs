//! How nodes reach each other: TLS connections with framed requests and responses.
//!
//! [`peers`] is the calling side, [`server`] the answering side, [`network`] lets Raft use them,
//! [`join`] admits new nodes, after [`both_ways`] has tried them out. Knows nothing of what is
//! replicated.

pub(crate) mod admission;
pub(crate) mod answer_times;
pub(crate) mod append_window;
pub(crate) mod both_ways;
pub(crate) mod commit_notice;
pub(crate) mod framing;
pub(crate) mod join;
pub(crate) mod messenger;
pub(crate) mod moved;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod server;
pub(crate) mod tls;
pub(crate) mod traffic;
