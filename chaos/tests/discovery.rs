//! A client on the nodes' link finds the cluster as Explorer and Finder do, also after the death of
//! the node that spoke for it.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::io::Write as _;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use chaos::cluster::{PASSWORD, USER, program_beside_us};
use chaos::switch::{Switch, ip};
use lab::Namespaces;

const PATIENCE: Duration = Duration::from_secs(120);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 254);
/// RFC 1035 4.1: one question, for the PTR records of `_smb._tcp.local`.
const BROWSE: &[u8] = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x04_smb\x04_tcp\x05local\0\0\x0c\0\x01";

fn envelope(action: &str, body: &str) -> String {
    format!(
        "<s:Envelope xmlns:s='http://www.w3.org/2003/05/soap-envelope' \
         xmlns:a='http://schemas.xmlsoap.org/ws/2004/08/addressing' \
         xmlns:d='http://schemas.xmlsoap.org/ws/2005/04/discovery' \
         xmlns:p='http://schemas.xmlsoap.org/ws/2006/02/devprof'><s:Header>\
         <a:Action>http://schemas.xmlsoap.org/ws/{action}</a:Action>\
         <a:MessageID>{}</a:MessageID></s:Header><s:Body>{body}</s:Body></s:Envelope>",
        uuid::Uuid::new_v4().urn()
    )
}

/// Asks a group until an answer has all these parts, and returns it.
fn ask(group: ([u8; 4], u16), question: impl Fn() -> Vec<u8>, parts: &[&[u8]]) -> String {
    let (group, port) = (Ipv4Addr::from(group.0), group.1);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
    socket.join_multicast_v4(&group, &CLIENT).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(500)))
        .unwrap();
    let (began, mut buffer) = (Instant::now(), [0; 9000]);
    loop {
        assert!(began.elapsed() < PATIENCE, "no answer from {group}");
        socket.send_to(&question(), (group, port)).unwrap();
        while let Ok(length) = socket.recv(&mut buffer) {
            let answer = &buffer[..length];
            if parts
                .iter()
                .all(|part| answer.windows(part.len()).any(|at| at == *part))
            {
                return String::from_utf8_lossy(answer).into_owned();
            }
        }
    }
}

/// The id of the device that this node announces.
fn explorer(node: u8) -> String {
    let host = format!("10.99.0.{node}:5357");
    let probe = || {
        envelope(
            "2005/04/discovery/Probe",
            "<d:Probe><d:Types>p:Device</d:Types></d:Probe>",
        )
        .into_bytes()
    };
    let began = Instant::now();
    // A node begins anew when the cluster's addresses change, and clients ask again.
    loop {
        let found = ask(
            ([239, 255, 255, 250], 3702),
            probe,
            &[b"ProbeMatches", host.as_bytes()],
        );
        let path = found
            .split(&host)
            .nth(1)
            .unwrap()
            .split('<')
            .next()
            .unwrap();
        let get = envelope("2004/09/transfer/Get", "");
        let answer = TcpStream::connect(&host).and_then(|mut stream| {
            let length = get.len();
            write!(
                stream,
                "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n{get}"
            )?;
            std::io::read_to_string(stream)
        });
        if answer
            .as_ref()
            .is_ok_and(|text| text.contains(">HOLDFAST/Workgroup:WORKGROUP<"))
        {
            return path.to_owned();
        }
        assert!(began.elapsed() < PATIENCE, "{answer:?}");
    }
}

fn finder(address: [u8; 4]) {
    ask(
        ([224, 0, 0, 251], 5353),
        || BROWSE.to_vec(),
        &[b"\x08HOLDFAST", &445_u16.to_be_bytes(), &address],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn file_managers_find_the_cluster() {
    if lab::isolated(Namespaces::Network, "").is_none() {
        return;
    }
    let users = format!("{USER}:{PASSWORD}");
    let mut switch = Switch::start(program_beside_us().unwrap(), 3, &users, &["files"])
        .await
        .unwrap();
    ip("route add 224.0.0.0/4 dev switch").unwrap();
    finder([10, 99, 0, 3]);
    switch
        .command(0, &["ip", "add", "10.99.0.100/24"], "")
        .unwrap();
    finder([10, 99, 0, 100]);
    let time_machine = ["share", "set", "files", "time-machine=on"];
    switch.command(0, &time_machine, "").unwrap();
    let disks = || b"\0\0\0\0\0\x01\0\0\0\0\0\0\x06_adisk\x04_tcp\x05local\0\0\x0c\0\x01".to_vec();
    let offer: [&[u8]; 2] = [b"\x08HOLDFAST", b"dk0=adVN=files,adVF=0x82"];
    ask(([224, 0, 0, 251], 5353), disks, &offer);
    let device = explorer(1);
    switch.kill(0).unwrap();
    assert_eq!(explorer(2), device, "it stays one computer");
    finder([10, 99, 0, 100]);
}
