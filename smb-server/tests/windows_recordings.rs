//! What Windows' driver of virtual disks and its VSS provider sent to a Windows server, sent again:
//! the answers must say what that server's said.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;

use smb_proto::{Command, HEADER_SIZE, fsctl::code};
use smb_server::ServerConfig;

use crate::rig::{
    Rig,
    machine::{Machine, existing},
    requests::on_disk,
};

fn lines(recording: &str) -> impl Iterator<Item = &str> {
    recording.lines().filter(|line| !line.starts_with('#'))
}

fn number(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

/// What of a successful answer depends on neither the time, nor the disk, nor the server's ids.
fn essence(command: Command, request: &[u8], answer: &[u8]) -> Vec<u8> {
    match (command, request[2], request[3]) {
        (Command::Create, ..) => {
            let context =
                |body: &[u8], name: &[u8]| body.windows(4).position(|bytes| bytes == name);
            let lease = |body: &[u8]| context(body, b"RqLs").map_or(0, |at| body[at + 24]);
            // More than it asks for, the client had before the recording began.
            let lease_state = lease(answer) & lease(request);
            let is_durable = context(answer, b"DH2Q").is_some();
            // Oplock and action; size and attributes.
            [
                &answer[2..8],
                &answer[48..60],
                &[lease_state, is_durable.into()],
            ]
            .concat()
        }
        (Command::Ioctl, ..) => answer[48..48 + number(answer, 36)].to_vec(),
        // FileNetworkOpenInformation: size and attributes.
        (Command::QueryInfo, 1, 34) => answer[48..60].to_vec(),
        // FileFsSectorSizeInformation, but for the size that is fastest.
        (Command::QueryInfo, 2, 11) => [&answer[8..16], &answer[20..36]].concat(),
        // The length.
        (Command::Read | Command::Write | Command::QueryInfo, ..) => answer[4..8].to_vec(),
        _ => Vec::new(),
    }
}

async fn replay(rig: &Rig, recording: &str) {
    let mut machine = Machine::new(rig, 1, "plain").await;
    let mut handles = BTreeMap::<Vec<u8>, Vec<u8>>::new();
    for line in lines(recording) {
        let fields: Vec<&str> = line.split(' ').collect();
        let [mut request, theirs] = [2, 3].map(|at| hex::decode(fields[at]).unwrap());
        let (command, handle_at) = match fields[0] {
            "5" => (Command::Create, None),
            "6" => (Command::Close, Some(8)),
            "7" => (Command::Flush, Some(8)),
            "8" => (Command::Read, Some(16)),
            "9" => (Command::Write, Some(16)),
            "11" => (Command::Ioctl, Some(8)),
            "16" => (Command::QueryInfo, Some(24)),
            other => panic!("command {other}"),
        };
        if let Some(at) = handle_at {
            let ours = &handles[&request[at..at + 16]];
            request[at..at + 16].copy_from_slice(ours);
        }
        let mut header = machine.client.header(command);
        if command == Command::Write {
            request.resize(request.len() + number(&request, 4), 0);
        } else if command == Command::Read {
            header.credit_charge = number(&request, 4).div_ceil(1 << 16).try_into().unwrap();
            machine.client.next_id += u64::from(header.credit_charge) - 1;
        }
        let id = header.message_id;
        let message = machine.client.encode(header, |out| out.extend(&request));
        machine.client.send_raw(&message).await;
        let (_, (header, answer)) = machine.answer(id).await;
        assert_eq!(format!("{:08x}", header.status().0), fields[1], "{line}");
        if header.status().0 == 0 {
            let ours = &answer[HEADER_SIZE..];
            assert_eq!(
                essence(command, &request, ours),
                essence(command, &request, &theirs),
                "{line}"
            );
            if command == Command::Create {
                handles.insert(theirs[64..80].to_vec(), ours[64..80].to_vec());
            }
        }
    }
}

/// Each recording begins with a server that has nothing open.
async fn with_a_disk_of(bytes: u64, recording: &str) {
    let directory = tempfile::tempdir().unwrap();
    replay(
        &on_disk(directory.path()),
        include_str!("recordings/disk-make.hex"),
    )
    .await;
    let disk = std::fs::File::options()
        .write(true)
        .open(directory.path().join("vsod.vhdx"));
    disk.unwrap().set_len(bytes).unwrap();
    replay(&on_disk(directory.path()), recording).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_disk_is_attached_and_its_headers_are_written() {
    with_a_disk_of(0x4040_0000, include_str!("recordings/disk-attach.hex")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_disk_that_has_grown_is_inspected() {
    with_a_disk_of(0x8040_0000, include_str!("recordings/disk-inspect.hex")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vss_provider_learns_for_whom_it_needs_a_ticket() {
    let mut recorded: Vec<_> = lines(include_str!("recordings/vss-principal.hex"))
        .map(|line| hex::decode(line).unwrap())
        .collect();
    // The request is in NDR64, which that server chose: the offer of NDR20 is taken back.
    recorded[0][52..68].fill(0);
    let rig = Rig::with(ServerConfig {
        server_name: "FILESERVER1".to_owned(),
        ..ServerConfig::default()
    });
    let mut machine = Machine::new(&rig, 1, "IPC$").await;
    let pipe = machine.open(&existing("FssagentRpc")).await;
    let mut answer = Vec::new();
    for pdu in &recorded[..2] {
        answer = machine
            .fsctl(pipe, code::PIPE_TRANSCEIVE, pdu)
            .await
            .unwrap();
    }
    let mut expected = recorded[2].clone();
    expected[48..64].copy_from_slice(b"host/FILESERVER1");
    assert_eq!(answer, expected);
}
