//! SMB compression: when it is negotiated and used, and what ends a connection.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::{ClusterOption, Command as Record, ShareOption};
use smb_compression::Agreement;
use smb_proto::{
    Command, Header,
    message::{
        echo::EchoRequest,
        negotiate::NegotiateContext,
        read::{ReadFlags, ReadRequest, ReadResponse},
        tree_connect::ShareFlags,
        write::WriteRequest,
    },
};
use smb_types::{Dialect, NtStatus};

use crate::rig::{
    Client, Rig,
    machine::{Machine, plain},
};

async fn offering(rig: &Rig, algorithms: &[u16]) -> (Client, Option<Vec<u16>>) {
    let mut client = rig.connect();
    let algorithms = algorithms.to_vec();
    client.more_contexts = vec![NegotiateContext::Compression {
        flags: 1,
        algorithms,
    }];
    let contexts = client.negotiate(&[Dialect::Smb311]).await.contexts;
    let answer = contexts.into_iter().find_map(|context| match context {
        NegotiateContext::Compression { algorithms, .. } => Some(algorithms),
        _ => None,
    });
    (client, answer)
}

fn compressed(algorithms: &[u16], message: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    assert!(
        Agreement::of(1, algorithms)
            .unwrap()
            .compress(message, 64, &mut out)
    );
    out
}

// MS-SMB2 3.3.5.4, 3.3.5.7
#[tokio::test]
async fn the_share_asks_only_clients_that_can_compress() {
    let rig = Rig::new();
    rig.set_option("plain", ShareOption::Compress);
    for (offered, answer, share, is_asked) in [
        (&[2, 9, 4][..], vec![2, 4], "plain", true),
        (&[2], vec![2], "data", false),
        (&[9], vec![0], "plain", false),
    ] {
        let (mut client, answered) = offering(&rig, offered).await;
        assert_eq!(answered, Some(answer));
        client.log_on("alice", "secret", 0).await;
        let flags = client.tree(share).await.1.share_flags;
        assert_eq!(flags.contains(ShareFlags::COMPRESS_DATA), is_asked);
    }
    (rig.store).apply(&Record::ClusterOptionSet(
        ClusterOption::CompressionOff,
        true,
    ));
    assert_eq!(offering(&rig, &[2]).await.1, None);
}

// MS-SMB2 3.1.4.4
#[tokio::test]
async fn writes_are_decompressed_and_reads_compressed_on_request() {
    let (rig, text) = (Rig::new(), b"a line that repeats\n".repeat(1000));
    for (algorithms, encrypts) in [([2, 4], false), ([5, 4], true)] {
        let (mut client, _) = offering(&rig, &algorithms).await;
        client.log_on("alice", "secret", 0).await;
        client.tree("plain").await;
        let mut machine = Machine::over(client);
        let file_id = machine.open(&plain(&format!("{encrypts}"))).await;
        let mut client = machine.client;
        client.encrypts = encrypts;
        let write = WriteRequest {
            file_id,
            data: text.clone().into(),
            ..WriteRequest::default()
        };
        let header = client.header(Command::Write);
        let message = client.encode(header, |out| write.encode(out));
        client.send_raw(&compressed(&algorithms, &message)).await;
        assert_eq!(
            client.receive().await.unwrap().0.status(),
            NtStatus::SUCCESS
        );
        for flags in [ReadFlags::NONE, ReadFlags::REQUEST_COMPRESSED] {
            let read = ReadRequest {
                file_id,
                flags,
                length: 1 << 16,
                ..ReadRequest::default()
            };
            let header = client.header(Command::Read);
            let message = client.encode(header, |out| read.encode(out));
            client.send_raw(&message).await;
            let mut answer = client.receive_raw().await.unwrap();
            if flags == ReadFlags::REQUEST_COMPRESSED {
                assert!(answer.len() < text.len() / 10);
                let agreement = Agreement::of(1, &algorithms).unwrap();
                answer = agreement.decompress(&answer, 1 << 16).unwrap().into();
            }
            assert_eq!(Header::decode(&answer).unwrap().is_signed(), !encrypts);
            let key = client.key.as_ref().unwrap();
            assert!(encrypts || key.verify_shared(&answer, smb_auth::Role::Server));
            assert_eq!(ReadResponse::decode(&answer).unwrap().data, text);
        }
    }
}

// MS-SMB2 3.3.5.2.1.2
#[tokio::test]
async fn nothing_is_decompressed_before_a_logon_or_beyond_the_limit() {
    let rig = Rig::new();
    for (logs_on, padding, is_answered) in [
        (true, 8192, true),
        (false, 8192, false),
        (true, 9 << 20, false),
    ] {
        let (mut client, _) = offering(&rig, &[4]).await;
        if logs_on {
            client.log_on("alice", "secret", 0).await;
        }
        let header = client.header(Command::Echo);
        let message = client.encode(header, |out| {
            EchoRequest.encode(out);
            out.resize(padding, 0);
        });
        client.send_raw(&compressed(&[4], &message)).await;
        assert_eq!(client.receive().await.is_some(), is_answered);
    }
}
