//! A client that knows one floating IP, and speaks QUIC: no kernel ends a dead node's connections.

use std::net::SocketAddr;
use std::time::Duration;

use chaos::client::ClientIdentity;
use chaos::client::quic::{self, SERVER_NAME, TRUSTED};
use chaos::cluster::{PASSWORD, USER};
use quinn::ConnectionError;

use super::{FOUR, NODES, Writer, answered, holder, operator, smb, start};

const KILLS: usize = 5;

pub(super) async fn connections_follow_the_address() {
    let mut switch = start(NODES).await;
    let issued = TRUSTED.issue(SERVER_NAME, Duration::from_secs(90 * 24 * 3600));
    let [certificate, key] = ["quic.pem", "quic.key"].map(|name| switch.home(0).join(name));
    std::fs::write(&certificate, issued.certificate.pem()).unwrap();
    std::fs::write(&key, issued.key.serialize_pem()).unwrap();
    let (certificate, key) = (certificate.display(), key.display());
    let set = format!("quic set --certificate {certificate} --key {key}");
    operator(&switch, 0, &set);
    operator(&switch, 0, &format!("ip add {FOUR}/24"));
    answered(smb(FOUR));

    let address = SocketAddr::new(smb(FOUR).ip(), 443);
    let identity = ClientIdentity {
        dialer: quic::dialer(),
        ..ClientIdentity::new(USER, PASSWORD)
    };
    let writer = Writer::start_as(address, identity);
    let (endpoint, mut pauses) = (quic::endpoint(None, None).unwrap(), Vec::new());
    for _ in 0..KILLS {
        writer.pause().await;
        let idle = loop {
            // On a busy machine a node may lose its lease, and the address, at any time.
            if let Ok(idle) = endpoint.connect(address, SERVER_NAME).unwrap().await {
                break idle;
            }
        };
        let node = holder(&switch, 0, FOUR);
        switch.kill(node).unwrap();
        pauses.push(writer.pause().await);
        let ended = idle.closed().await;
        assert_ne!(ended, ConnectionError::TimedOut, "node {}", node + 1);
        eprintln!("an idle connection: {ended}");
        switch.serve(node).unwrap();
        switch.wait_up(node, NODES).await.unwrap();
    }
    eprintln!("pauses of the client after a kill: {pauses:?}");
    writer.finish(&switch).await;
}
