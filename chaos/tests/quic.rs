//! SMB over QUIC on real nodes: certificates, addresses, lease breaks and the death of a node.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chaos::client::quic::{self, Authority, Issued, SERVER_NAME, TRUSTED};
use chaos::client::{
    ClientIdentity, Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try,
};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use smb_types::{Guid, LeaseState};

use crate::samba_tools::{has, node_log, operator, until};

const DAY: Duration = Duration::from_secs(24 * 3600);

async fn start(loopback: &str, nodes: usize) -> Cluster {
    let options = ClusterOptions {
        loopback: Some(loopback.to_owned()),
        nodes,
        quic: true,
        // Only a reset, or an unacknowledged break, ends a connection within a test.
        silence_ms: Some((600_000, 2000)),
        ..ClusterOptions::default()
    };
    Cluster::start(&options).await.unwrap()
}

async fn log_on(cluster: &Cluster, endpoint: quinn::Endpoint) -> Option<Session> {
    let identity = ClientIdentity {
        dialer: quic::dialer_of(endpoint),
        ..cluster.identity()
    };
    let connected = Session::connect(cluster.nodes[0].smb, &identity, 0).await;
    connected.ok().map(|(session, _)| session)
}

async fn with(cluster: &Cluster, own: Option<&Issued>) -> Option<Session> {
    log_on(cluster, quic::endpoint(None, own).unwrap()).await
}

async fn set(cluster: &Cluster, valid: Duration, options: &[&str]) -> String {
    let issued = TRUSTED.issue(SERVER_NAME, valid);
    let (code, said) = cluster.set_quic(&issued, options).await.unwrap();
    assert_eq!(code, Some(0), "{said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_required_and_denied_without_a_restart() {
    let cluster = start("127.0.151", 1).await;
    let early = with(&cluster, None).await.unwrap();
    has(&operator(&cluster, 0, "sessions").await, "channels 1 quic");
    let mismatch = Issued {
        key: TRUSTED.issue(SERVER_NAME, DAY).key,
        ..TRUSTED.issue(SERVER_NAME, DAY)
    };
    has(
        &cluster.set_quic(&mismatch, &[]).await.unwrap().1,
        "does not fit",
    );
    has(&set(&cluster, 21 * DAY / 2, &[]).await, "10 days left");
    has(
        &cluster.command(0, &["status"]).await.unwrap().1,
        "quic_certificate_expiring",
    );
    pipes_are_closed_until_an_operator_opens_them(&cluster, &early).await;
    let deny = ["cluster", "set", "quic-deny=issuer:CN=Laptops"];
    has(&cluster.command(0, &deny).await.unwrap().1, "denies nobody");

    let [laptops, phones, strangers] = ["Laptops", "Phones", "Strangers"].map(Authority::new);
    let file = cluster.directory().join("clients.pem");
    // As `cat` joins a file that lacks its last line break.
    let joined = laptops.certificate.pem().trim_end().to_owned() + &phones.certificate.pem();
    std::fs::write(&file, joined).unwrap();
    set(&cluster, 90 * DAY, &["--client-ca", file.to_str().unwrap()]).await;
    early.connection.closed().await;
    has(
        &set(&cluster, 90 * DAY, &[]).await,
        "required, issued by CN=Laptops",
    );
    let [kept, lost, phone, stranger] =
        [&laptops, &laptops, &phones, &strangers].map(|ca| ca.issue("client.test", DAY));
    until(async || with(&cluster, Some(&kept)).await.is_some()).await;
    assert!(
        with(&cluster, None).await.is_none() && with(&cluster, Some(&stranger)).await.is_none()
    );
    let mut sessions = Vec::new();
    for own in [&kept, &lost, &phone] {
        sessions.push(with(&cluster, Some(own)).await.unwrap());
    }
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, lost.certificate.der());
    let digits: Vec<String> = digest.as_ref().iter().map(|b| format!("{b:02X}")).collect();
    let lists = format!(
        "cluster set quic-allow=issuer:laptops quic-deny={}",
        digits.join(":")
    );
    operator(&cluster, 0, &lists).await;
    for (session, own) in sessions[1..].iter().zip([&lost, &phone]) {
        session.connection.closed().await;
        assert!(with(&cluster, Some(own)).await.is_none());
    }
    until(async || node_log(&cluster).contains(&digits.concat().to_lowercase())).await;
    sessions[0].echo().await.unwrap();
    assert!(
        !operator(&cluster, 0, "audit --json")
            .await
            .contains("PRIVATE KEY")
    );
    operator(&cluster, 0, "quic off").await;
    sessions[0].connection.closed().await;
    cluster.stop().await.unwrap();
}

// MS-SMB2 3.3.5.9
async fn pipes_are_closed_until_an_operator_opens_them(cluster: &Cluster, session: &Session) {
    let tree = Tree::connect(session, SERVER_NAME, "IPC$").await.unwrap();
    let request = OpenPlan::read_write("srvsvc").request();
    let refused = tree.create(&request, Try::default()).await.unwrap_err();
    assert_eq!(refused.status(), Some(smb_types::NtStatus::ACCESS_DENIED));
    operator(cluster, 0, "cluster set quic-pipes=on").await;
    tree.create(&request, Try::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_keeps_its_connection_on_a_new_port_but_not_at_a_new_address() {
    let cluster = start("127.0.152", 1).await;
    let socket = |last: u8| UdpSocket::bind(SocketAddr::from(([127, 0, 152, last], 0))).unwrap();
    let endpoint = quic::endpoint(Some([127, 0, 152, 200].into()), None).unwrap();
    let session = log_on(&cluster, endpoint.clone()).await.unwrap();
    endpoint.rebind(socket(200)).unwrap();
    session.echo().await.unwrap();
    operator(&cluster, 0, "client block 127.0.152.201").await;
    endpoint.rebind(socket(201)).unwrap();
    assert!(session.echo().await.is_err());
    assert!(log_on(&cluster, endpoint).await.is_none());
    cluster.stop().await.unwrap();
}

/// Passes datagrams between one client and a server, until the flag is set.
async fn relay(server: SocketAddr) -> (SocketAddr, Arc<AtomicBool>) {
    let socket = tokio::net::UdpSocket::bind((server.ip(), 0)).await.unwrap();
    let (address, is_cut) = (
        socket.local_addr().unwrap(),
        Arc::new(AtomicBool::new(false)),
    );
    let cut = Arc::clone(&is_cut);
    tokio::spawn(async move {
        let (mut client, mut buffer) = (server, vec![0; 1 << 16]);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let to = if from == server { client } else { server };
            client = if from == server { client } else { from };
            if !cut.load(Ordering::Relaxed) {
                _ = socket.send_to(&buffer[..length], to).await;
            }
        }
    });
    (address, is_cut)
}

/// A break of a read lease has no acknowledgement in SMB: only QUIC knows whether it has arrived.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_break_counts_as_delivered_only_when_quic_acknowledges_it() {
    let cluster = start("127.0.153", 1).await;
    let (node, once) = (cluster.nodes[0].smb, Try::default());
    let open = async |address, lease: Option<u8>| {
        let (session, breaks) = Session::connect(address, &cluster.identity(), 0)
            .await
            .unwrap();
        let tree = Tree::connect(&session, "files", PLAIN_SHARE).await.unwrap();
        let plan = OpenPlan {
            lease: lease.map(|key| (Guid([key; 16]), LeaseState::READ)),
            share_access: smb_types::ShareAccess::ALL,
            ..OpenPlan::read_write("cached")
        };
        let file = tree.create(&plan.request(), once).await.unwrap().file_id;
        (tree, file, breaks)
    };
    let (behind_relay, is_cut) = relay(node).await;
    let (near, _, mut breaks) = open(node, Some(1)).await;
    let _far = open(behind_relay, Some(2)).await;
    let (writer, file, _) = open(node, None).await;
    is_cut.store(true, Ordering::Relaxed);
    writer
        .write(file, 0, Bytes::from_static(b"new"), once)
        .await
        .unwrap();
    breaks.recv().await.unwrap();
    until(async || {
        operator(&cluster, 0, "sessions")
            .await
            .contains("2 sessions")
    })
    .await;
    near.session.echo().await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_fails_over_and_the_next_process_resets_the_old_connections() {
    let mut cluster = start("127.0.154", 3).await;
    let (nodes, name) = (cluster.endpoints(), &cluster.net_name);
    let options = MountOptions::new(nodes, name, CA_SHARE, cluster.identity());
    let mount = Mount::connect(options, 0, Timeline::default())
        .await
        .unwrap();
    let file = PersistentFile::open(&mount, OpenPlan::read_write("disk"))
        .await
        .unwrap();
    file.write(0, Bytes::from_static(b"one")).await.unwrap();
    cluster.kill(0).unwrap();
    file.write(3, Bytes::from_static(b"two")).await.unwrap();
    file.close().await.unwrap();
    let disk = cluster
        .directory()
        .join("shares")
        .join(CA_SHARE)
        .join("disk");
    assert_eq!(std::fs::read(disk).unwrap(), b"onetwo");

    cluster.restart(0).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let endpoint = quic::endpoint(None, None).unwrap();
    let connecting = endpoint.connect(cluster.nodes[1].smb, SERVER_NAME).unwrap();
    let connection = connecting.await.unwrap();
    cluster.kill(1).unwrap();
    cluster.wait_gone(1).await.unwrap();
    cluster.restart(1).await.unwrap();
    assert_eq!(connection.closed().await, quinn::ConnectionError::Reset);
    cluster.wait_ready().await.unwrap();
    cluster.stop().await.unwrap();
}
