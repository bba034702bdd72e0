//! One node's part of a bug report. Knows nothing of the admin API's routes, nor of other nodes.

pub mod files;
pub mod pcapng;
pub mod redact;
pub mod trace;
