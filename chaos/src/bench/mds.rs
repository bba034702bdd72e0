//! Counts the requests that a Ceph MDS has had, through its admin socket.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::Context as _;

/// Since it started; 0 without a socket.
pub(super) fn requests(socket: Option<&Path>) -> anyhow::Result<u64> {
    let Some(socket) = socket else {
        return Ok(0);
    };
    let mut stream = UnixStream::connect(socket).with_context(|| socket.display().to_string())?;
    stream.write_all(b"{\"prefix\": \"perf dump\", \"logger\": \"mds_server\"}\0")?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::try_from(u32::from_be_bytes(length))?];
    stream.read_exact(&mut answer)?;
    let counters: serde_json::Value = serde_json::from_slice(&answer)?;
    (counters["mds_server"]["handle_client_request"].as_u64()).context("the MDS counts no requests")
}
