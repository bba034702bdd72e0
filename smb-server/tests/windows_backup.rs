//! The first steps of Windows' VSS provider, from a host with two network cards. They are those of
//! the capture that Microsoft publishes for MS-STOROD, example 7.
#![allow(clippy::unwrap_used, reason = "tests")]

use dcerpc_rs::{
    SyntaxId,
    interface::{fsrvp::FSRVP, mgmt::MGMT},
    pdu::{Bind, BindAck, ContextElement, Frame, PacketType, Request, Response, encode, flags},
    syntax::NDR64,
};
use smb_proto::fsctl::code;
use smb_server::ServerConfig;
use smb_types::{Dialect, FileId, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, existing},
};

async fn exchange(
    m: &mut Machine,
    pipe: FileId,
    (kind, more): (PacketType, u8),
    body: &[u8],
) -> Frame {
    let pdu = encode(kind, flags::WHOLE | more, 2, body, None).unwrap();
    Frame::parse(m.fsctl(pipe, code::PIPE_TRANSCEIVE, &pdu).await.unwrap()).unwrap()
}

/// A new pipe and its association group. None: the bind is refused.
async fn bind(m: &mut Machine, interface: SyntaxId, group: u32) -> Option<(FileId, u32)> {
    let pipe = m.open(&existing("FssagentRpc")).await;
    let bind = Bind {
        max_xmit_frag: 4280,
        max_recv_frag: 4280,
        assoc_group_id: group,
        contexts: vec![ContextElement {
            context_id: 1,
            abstract_syntax: interface,
            transfer_syntaxes: vec![NDR64],
        }],
    };
    let answer = exchange(m, pipe, (PacketType::Bind, 0), &bind.encode()).await;
    (answer.header.packet_type == PacketType::BindAck)
        .then(|| (pipe, BindAck::decode(answer.body()).unwrap().assoc_group_id))
}

async fn call(m: &mut Machine, pipe: FileId, opnum: u16, stub: &[u8]) -> Vec<u8> {
    let request = Request {
        alloc_hint: 0,
        context_id: 1,
        opnum,
        object: Some(FSRVP.uuid),
        stub,
    };
    let answer = exchange(
        m,
        pipe,
        (PacketType::Request, flags::OBJECT_UUID),
        &request.encode(),
    )
    .await;
    Response::decode(answer.body()).unwrap().stub.to_vec()
}

// MS-RPCE 3.3.1.5.7
#[tokio::test]
async fn a_backup_begins_on_one_channel_and_continues_on_another() {
    let rig = Rig::with(ServerConfig {
        server_name: "FILESERVER1".to_owned(),
        ..ServerConfig::default()
    });
    rig.add_alice_to("Backup Operators");
    let first = &mut Machine::new(&rig, 1, "IPC$").await;
    let (pipe, group) = bind(first, MGMT, 0).await.unwrap();
    let principal = call(first, pipe, 4, &[9, 256].map(u32::to_le_bytes).concat()).await;
    let lengths = [256, 0, 17].map(u64::to_le_bytes).concat();
    assert_eq!(
        principal,
        [&lengths[..], b"host/FILESERVER1", &[0; 8]].concat()
    );
    let (pipe, _) = bind(first, FSRVP, group).await.unwrap();
    assert_eq!(
        call(first, pipe, 1, &9_u32.to_le_bytes()).await,
        [0; 4],
        "SetContext"
    );

    let same_address = &mut Machine::new(&rig, 2, "IPC$").await;
    assert_eq!(bind(same_address, FSRVP, group).await, None);

    let mut channel = rig.connect_from([127, 0, 0, 2]);
    channel.client_guid = first.client.client_guid;
    channel.negotiate(&[Dialect::Smb311]).await;
    let (session, key) = (first.client.session_id, first.client.key.take().unwrap());
    assert_eq!(
        channel.bind(session, "alice", "secret", key).await,
        NtStatus::SUCCESS
    );
    channel.tree_id = first.client.tree_id;
    let second = &mut Machine::over(channel);
    let (pipe, joined) = bind(second, FSRVP, group).await.unwrap();
    assert_eq!(joined, group);
    assert_eq!(
        call(second, pipe, 2, &[0; 16]).await[16..],
        [0; 4],
        "StartShadowCopySet"
    );
}
