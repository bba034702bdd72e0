//! SMB over an emulated RDMA device: transfers, their checks, and the end of a node lease during one.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cmac;
use parking_lot::Mutex;
use smb_proto::{
    Command,
    fsctl::{NetworkInterface, code, network_interface::InterfaceCapability},
    message::{
        negotiate::{NegotiateContext, SIGNING_AES_CMAC, SIGNING_AES_GMAC},
        rdma_transform::{ENCRYPTION, RdmaTransform, SIGNING},
        read::{ReadRequest, ReadResponse},
        write::WriteRequest,
    },
};
use smb_server::{ServerConfig, transport::direct::emulated::Memory};
use smb_types::{Dialect, FileId, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, body, plain},
};

/// Alice has a file open over SMB Direct, and two buffers with the keys 1 and 2.
async fn connected(rig: &Rig) -> (Machine, FileId, Arc<Mutex<Memory>>) {
    connected_with(rig, SIGNING_AES_CMAC, Vec::new()).await
}

async fn connected_with(
    rig: &Rig,
    signing: u16,
    contexts: Vec<NegotiateContext>,
) -> (Machine, FileId, Arc<Mutex<Memory>>) {
    let memory = Arc::<Mutex<Memory>>::default();
    memory.lock().buffers = [(1, vec![1; 5000]), (2, vec![2; 5000])].into();
    let mut client = rig.connect_direct(&memory).await;
    client.signing_offer = vec![signing];
    client.more_contexts.clone_from(&contexts);
    let sizes = client.negotiate(&[Dialect::Smb311]).await;
    assert!(sizes.contexts.ends_with(&contexts));
    // The rig has an encrypted share, so a READ has to fit into one message of the client: 128 KiB.
    assert_eq!(
        (sizes.max_read_size, sizes.max_transact_size),
        (1 << 16, 1 << 16)
    );
    client.log_on("alice", "secret", 0).await;
    client.tree("plain").await;
    let mut machine = Machine::over(client);
    let file_id = machine.open(&plain("f")).await;
    (machine, file_id, memory)
}

fn unsigned() -> Rig {
    let rig = Rig::with(ServerConfig {
        lease_hold: Duration::ZERO,
        ..ServerConfig::default()
    });
    rig.set(|settings| settings.signing_required = false);
    rig
}

// MS-SMBD 2.2.3.1
fn descriptors() -> Vec<u8> {
    let fields = [[0, 0, 1, 5000], [0, 0, 2, 5000_u32]];
    fields
        .as_flattened()
        .iter()
        .flat_map(|f| f.to_le_bytes())
        .collect()
}

fn write(file_id: FileId, channel: u32, remaining_bytes: u32) -> Vec<u8> {
    let request = WriteRequest {
        file_id,
        channel,
        remaining_bytes,
        channel_info: descriptors(),
        ..WriteRequest::default()
    };
    body(|out| request.encode(out))
}

fn read(file_id: FileId, channel: u32, length: u32) -> Vec<u8> {
    let request = ReadRequest {
        file_id,
        channel,
        length,
        channel_info: descriptors(),
        ..ReadRequest::default()
    };
    body(|out| request.encode(out))
}

// MS-SMB2 3.3.5.12, 3.3.5.13
#[tokio::test]
async fn data_travel_through_the_client_s_buffers() {
    let rig = unsigned();
    let (mut machine, file_id, memory) = connected(&rig).await;
    let (header, _) = machine.ask(Command::Write, write(file_id, 1, 7000)).await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
    assert_eq!(
        machine.read(file_id).await,
        [vec![1; 5000], vec![2; 2000]].concat()
    );
    assert_eq!(memory.lock().invalidated, [0; 0]);
    memory.lock().buffers = [(1, vec![0; 5000]), (2, vec![0; 5000])].into();
    let (_, answer) = machine.ask(Command::Read, read(file_id, 2, 10_000)).await;
    assert_eq!(answer.len(), 80, "Linux takes no padding");
    let answer = ReadResponse::decode(&answer).unwrap();
    assert_eq!((answer.data.len(), answer.data_remaining), (0, 7000));
    let memory = memory.lock();
    assert_eq!(memory.buffers[&1], [1; 5000]);
    assert_eq!(memory.buffers[&2], [vec![2; 2000], vec![0; 3000]].concat());
    assert_eq!(memory.invalidated, [1]);
}

/// Linux relies on it, as ksmbd's source shows.
#[tokio::test]
async fn a_refusal_invalidates_the_key_too() {
    let rig = unsigned();
    let (mut machine, file_id, memory) = connected(&rig).await;
    let (header, _) = machine.ask(Command::Read, read(file_id, 2, 5000)).await;
    assert_eq!(header.status(), NtStatus::END_OF_FILE);
    assert_eq!(memory.lock().invalidated, [1]);
}

#[tokio::test]
async fn transfers_are_refused_where_they_do_not_fit_or_would_not_be_signed() {
    for (rig, channel, bytes) in [
        (unsigned(), 1, 10_001),
        (unsigned(), 3, 1),
        (Rig::new(), 1, 1),
    ] {
        let (mut machine, file_id, _) = connected(&rig).await;
        for (command, request) in [
            (Command::Write, write(file_id, channel, bytes)),
            (Command::Read, read(file_id, channel, bytes)),
        ] {
            let (header, _) = machine.ask(command, request).await;
            assert_eq!(header.status(), NtStatus::INVALID_PARAMETER);
        }
    }
}

#[tokio::test]
async fn a_node_lease_that_ends_during_an_rdma_read_stops_the_write() {
    let rig = unsigned();
    let (mut machine, file_id, memory) = connected(&rig).await;
    let store = Arc::clone(&rig.store);
    memory.lock().during_transfer = Some(Box::new(move || store.set_lease_valid(false)));
    machine
        .send(vec![(Command::Write, write(file_id, 1, 7000))])
        .await;
    let answer = machine.client.receive().await;
    assert!(answer.is_none_or(|(header, _)| header.status().is_error()));
    rig.store.set_lease_valid(true);
    let mut other = Machine::new(&rig, 2, "plain").await;
    let file_id = other.open(&plain("f")).await;
    let (header, _) = other.ask(Command::Read, read(file_id, 0, 1)).await;
    assert_eq!(header.status(), NtStatus::END_OF_FILE);
}

#[tokio::test]
async fn a_compound_whose_responses_exceed_a_message_is_answered_in_parts() {
    let rig = Rig::new();
    let (mut machine, file_id, _) = connected(&rig).await;
    machine.write(file_id, 0, &vec![7; 1 << 16]).await.unwrap();
    let reads = vec![(Command::Read, read(file_id, 0, 1 << 16)); 3];
    for id in machine.send(reads).await {
        let (_, (_, answer)) = machine.answer(id).await;
        assert_eq!(ReadResponse::decode(&answer).unwrap().data.len(), 1 << 16);
    }
}

// MS-SMB2 3.2.5.14.11, 3.3.5.5
#[tokio::test]
async fn a_session_of_tcp_finds_the_interface_and_binds_a_channel() {
    let rig = Rig::new();
    let mut tcp = Machine::over(rig.ready("plain").await);
    let file_id = tcp.open(&plain("f")).await;
    (rig.server.config.listeners.rdma.lock()).insert([127, 0, 0, 1].into());
    let listed = tcp.fsctl(FileId::ALL_ONES, code::QUERY_NETWORK_INTERFACE_INFO, &[]);
    let listed = NetworkInterface::decode_list(&listed.await.unwrap()).unwrap();
    assert_eq!(listed[0].capability, InterfaceCapability::RDMA);
    let mut channel = rig.connect_direct(&Arc::default()).await;
    channel.negotiate(&[Dialect::Smb311]).await;
    let (session, key) = (tcp.client.session_id, tcp.client.key.take().unwrap());
    assert_eq!(
        channel.bind(session, "alice", "secret", key).await,
        NtStatus::SUCCESS
    );
    channel.tree_id = tcp.client.tree_id;
    let mut rdma = Machine::over(channel);
    rdma.write(file_id, 0, &[7; 50_000]).await.unwrap();
    assert_eq!(rdma.read(file_id).await, [7; 50_000]);
}

/// AES-128-GCM of the data, their GMAC, or without a nonce their CMAC, without the server's code.
fn protect(key: &[u8], kind: u16, nonce: &[u8], data: &mut [u8]) -> [u8; 16] {
    if nonce.is_empty() {
        let tag = cmac::sign(&cmac::Key::new(cmac::AES_128, key).unwrap(), data);
        return tag.unwrap().as_ref().try_into().unwrap();
    }
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, key).unwrap());
    let nonce = Nonce::try_assume_unique_for_key(nonce).unwrap();
    let tag = match kind {
        SIGNING => key.seal_in_place_separate_tag(nonce, Aad::from(&*data), &mut []),
        _ => key.seal_in_place_separate_tag(nonce, Aad::empty(), data),
    };
    tag.unwrap().as_ref().try_into().unwrap()
}

// MS-SMB2 3.3.5.12, 3.3.5.13
#[tokio::test]
async fn the_rdma_transform_signs_and_encrypts_the_transferred_data() {
    for (kind, signing, nonce_bytes, damaged) in [
        (SIGNING, SIGNING_AES_CMAC, 0, NtStatus::INVALID_SIGNATURE),
        (SIGNING, SIGNING_AES_GMAC, 12, NtStatus::INVALID_SIGNATURE),
        (
            ENCRYPTION,
            SIGNING_AES_CMAC,
            12,
            NtStatus::AUTH_TAG_MISMATCH,
        ),
    ] {
        let (rig, ids) = (Rig::new(), vec![ENCRYPTION, SIGNING]);
        let (mut m, file_id, memory) =
            connected_with(&rig, signing, vec![NegotiateContext::RdmaTransform { ids }]).await;
        m.client.encrypts = kind == ENCRYPTION;
        let session = rig.server.sessions().remove(0);
        let keys = &session.security().unwrap().keys;
        let [to_server, to_client] = match keys.cipher.as_ref().filter(|_| kind == ENCRYPTION) {
            Some(keys) => [
                keys.client_to_server.expose(),
                keys.server_to_client.expose(),
            ],
            None => [&keys.signing.expose()[..]; 2],
        };
        let (mut data, nonce) = (vec![7; 5000], vec![0xEE; nonce_bytes]);
        let signature = protect(to_server, kind, &nonce, &mut data);
        let transform = RdmaTransform {
            channel: 2,
            descriptors: descriptors(),
            kind,
            signature,
            nonce,
        };
        let request = WriteRequest {
            file_id,
            channel: 3,
            remaining_bytes: 5000,
            channel_info: transform.to_bytes(),
            ..WriteRequest::default()
        };
        for expected in [NtStatus::SUCCESS, damaged] {
            memory.lock().buffers.insert(1, data.clone());
            let (header, _) = m.ask(Command::Write, body(|out| request.encode(out))).await;
            assert_eq!(header.status(), expected);
            data[4999] ^= 1;
        }
        assert_eq!(memory.lock().invalidated, [1, 1]);
        let (unprotected, _) = m.ask(Command::Write, write(file_id, 1, 5000)).await;
        assert_eq!(unprotected.status(), NtStatus::INVALID_PARAMETER);

        let mut last_nonce = Vec::new();
        for _ in 0..2 {
            let (_, answer) = m.ask(Command::Read, read(file_id, 1, 10_000)).await;
            let answer = ReadResponse::decode(&answer).unwrap();
            let transform = RdmaTransform::decode(&answer.data).unwrap();
            assert_eq!(
                (answer.flags, answer.data_remaining, transform.kind),
                (1, 5000, kind)
            );
            let mut expected = vec![7; 5000];
            assert_eq!(
                transform.signature,
                protect(to_client, kind, &transform.nonce, &mut expected)
            );
            assert_eq!(memory.lock().buffers[&1], expected);
            assert_eq!(transform.nonce.len(), nonce_bytes);
            assert!(nonce_bytes == 0 || transform.nonce != last_nonce);
            last_nonce = transform.nonce;
        }
    }
}
