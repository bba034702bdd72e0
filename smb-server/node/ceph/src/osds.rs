//! Finds an OSD that stands still. Such an OSD reports no slow operations, and Ceph marks it down
//! only when OSDs on two other hosts miss it, so Ceph's health may show nothing.

use std::{net::SocketAddr, time::Duration};

use futures::StreamExt as _;
use serde::Deserialize;
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};

use super::address;

/// Longest wait for a connection, and then for the OSD's first byte.
const STEP_MAX: Duration = Duration::from_secs(2);
const CONNECTIONS_MAX: usize = 64;

/// The output of `osd dump`.
#[derive(Debug, Deserialize)]
pub(super) struct OsdMap {
    osds: Vec<Osd>,
    flags: String,
}

#[derive(Debug, Deserialize)]
struct Osd {
    up: u8,
    /// `IP:PORT/NONCE`.
    public_addr: String,
}

impl OsdMap {
    /// Tells whether a flag stops I/O, or keeps a dead OSD in use. Others, such as `noout`, do not.
    pub(super) fn has_stalling_flag(&self) -> bool {
        self.flags
            .split(',')
            .any(|flag| ["pauserd", "pausewr", "nodown", "full"].contains(&flag))
    }

    /// The addresses of the OSDs that are up. None: one of them is unreadable.
    pub(super) fn addresses(&self) -> Option<Vec<SocketAddr>> {
        let address = |osd: &Osd| address::parse(&osd.public_addr).ok();
        let up = self.osds.iter().filter(|osd| osd.up != 0);
        up.map(address).collect()
    }
}

/// Tells whether the machine of an OSD accepts a connection, and the OSD does not send its banner.
/// An OSD that cannot be reached does not count: that may be this node's fault.
pub(super) async fn is_any_stalled(addresses: Vec<SocketAddr>) -> bool {
    let asked = futures::stream::iter(addresses).map(is_stalled);
    let mut answers = asked.buffer_unordered(CONNECTIONS_MAX);
    while let Some(is_stalled) = answers.next().await {
        if is_stalled {
            return true;
        }
    }
    false
}

async fn is_stalled(address: SocketAddr) -> bool {
    match timeout(STEP_MAX, TcpStream::connect(address)).await {
        Ok(Ok(mut stream)) => timeout(STEP_MAX, stream.read_u8()).await.is_err(),
        Ok(Err(_)) | Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_osd_that_is_up_and_silent_is_stalled() {
        // Nobody accepts, so only the kernel answers, as for a stopped process.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let map = |up: u8| {
            let address = format!("{}/4711", silent.local_addr().unwrap());
            let dump = serde_json::json!({"flags": "", "osds": [{"osd": 1, "up": up, "public_addr": address}]});
            serde_json::from_value::<OsdMap>(dump).unwrap()
        };
        let (up, down) = (map(1), map(0));
        assert!(is_any_stalled(up.addresses().unwrap()).await);
        assert!(!is_any_stalled(down.addresses().unwrap()).await);
    }
}
