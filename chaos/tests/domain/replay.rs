//! A logon of smbclient is recorded on its way to a node, and sent again.

use std::net::SocketAddr;

use chaos::cluster::{Cluster, PLAIN_SHARE};
use smb_proto::Header;
use smb_types::NtStatus;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{Domain, HOST};

/// One message with its length prefix.
async fn read_frame(from: &mut TcpStream) -> Vec<u8> {
    let length = from.read_u32().await.unwrap();
    let mut message = vec![0; length as usize];
    from.read_exact(&mut message).await.unwrap();
    [&length.to_be_bytes(), &message[..]].concat()
}

/// Relays one connection; returns the client's messages up to its first SESSION_SETUP.
async fn record(listener: TcpListener, node: SocketAddr) -> Vec<Vec<u8>> {
    let mut client = listener.accept().await.unwrap().0;
    let (mut server, mut frames) = (TcpStream::connect(node).await.unwrap(), Vec::new());
    loop {
        let frame = read_frame(&mut client).await;
        server.write_all(&frame).await.unwrap();
        client
            .write_all(&read_frame(&mut server).await)
            .await
            .unwrap();
        let command = Header::decode(&frame[4..]).map(|header| header.command);
        frames.push(frame);
        if command == Ok(smb_proto::Command::SessionSetup) {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            return frames;
        }
    }
}

pub(super) async fn is_refused_at_every_node(domain: &Domain, cluster: &Cluster) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let mut client = domain.client("smbclient", "ann");
    client
        .arg(format!("//{HOST}/{PLAIN_SHARE}"))
        .arg(format!(
            "--configfile={}",
            domain.path("client.conf").display()
        ))
        .args([
            "--use-kerberos=required",
            "-I",
            "127.0.0.1",
            "-p",
            &port,
            "-c",
            "pwd",
        ]);
    let recording = tokio::spawn(record(listener, cluster.nodes[0].smb));
    let output = tokio::process::Command::from(client)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", super::said(&output));
    let frames = recording.await.unwrap();
    for node in &cluster.nodes {
        let (mut server, mut answer) = (TcpStream::connect(node.smb).await.unwrap(), Vec::new());
        for frame in &frames {
            server.write_all(frame).await.unwrap();
            answer = read_frame(&mut server).await;
        }
        let status = Header::decode(&answer[4..]).unwrap().status();
        assert_eq!(status, NtStatus::LOGON_FAILURE, "node {}", node.id);
    }
}
