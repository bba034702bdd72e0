//! One node's part of a bug report. Knows nothing of the admin API's routes, nor of other nodes.

pub(crate) mod files;
pub(crate) mod pcapng;
pub(crate) mod redact;
pub(crate) mod trace;
