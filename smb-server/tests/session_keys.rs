//! Two users share a connection. The keys of one prove nothing about the session of the other.
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_auth::{Initiator, spnego::InitiatorConfig};
use smb_proto::{
    Command, HEADER_SIZE, Header, HeaderFlags,
    message::{
        cancel::CancelRequest,
        change_notify::{ChangeNotifyRequest, CompletionFilter},
        create::{CreateRequest, CreateResponse},
        echo::EchoRequest,
        session_setup::{SessionSetupFlags, SessionSetupRequest},
        tree_connect::TreeConnectRequest,
    },
};
use smb_types::{AccessMask, CreateDisposition, NtStatus};

use crate::rig::{Client, Rig, credentials, machine::body};

/// Sends ECHO, a related SESSION_SETUP that names a session, and a related TREE_CONNECT, all under
/// the client's present keys.
async fn related_setup(client: &mut Client, named: u64, setup: SessionSetupRequest) -> Vec<Header> {
    let connect = TreeConnectRequest {
        path: r"\\any-name\plain".to_owned(),
        ..TreeConnectRequest::default()
    };
    let mut message = Vec::new();
    for (command, mut body) in [
        (Command::Echo, body(|out| EchoRequest.encode(out))),
        (Command::SessionSetup, body(|out| setup.encode(out))),
        (Command::TreeConnect, body(|out| connect.encode(out))),
    ] {
        let mut header = client.header(command);
        body.resize(body.len().next_multiple_of(8), 0);
        if command != Command::Echo {
            header.flags |= HeaderFlags::RELATED_OPERATIONS;
            header.session_id = named;
        }
        if command != Command::TreeConnect {
            header.next_command = u32::try_from(HEADER_SIZE + body.len()).unwrap();
        }
        message.extend(client.encode(header, |out| out.extend(body)));
    }
    client.send_raw(&message).await;
    let reply = client.receive_raw().await.unwrap();
    let elements = smb_proto::frame::split(&reply).unwrap();
    elements.into_iter().map(|it| it.header).collect()
}

// MS-SMB2 3.3.5.2.7.2
#[tokio::test]
async fn a_related_session_setup_stays_in_the_session_of_its_key() {
    let config = InitiatorConfig::new(credentials("bob", "hidden"), "TEST", "cifs/test");
    let token = Initiator::new(config).start().unwrap();
    let (renewal, binding) = (SessionSetupFlags::NONE, SessionSetupFlags::BINDING);
    for encrypts in [false, true] {
        for (flags, token, last) in [
            (renewal, &token[..], NtStatus::SUCCESS),
            (binding, &token[..], NtStatus::SUCCESS),
            // A failed reauthentication ends its session.
            (renewal, &[0; 8][..], NtStatus::USER_SESSION_DELETED),
        ] {
            let rig = Rig::new();
            let mut client = rig.ready("data").await;
            let alice = rig.server.sessions().remove(0);
            client.log_on_beside("bob", "hidden").await;
            client.encrypts = encrypts;
            let setup = SessionSetupRequest {
                flags,
                security_buffer: token.to_vec(),
                ..SessionSetupRequest::default()
            };
            let answers = related_setup(&mut client, alice.session_id.0, setup).await;
            let sessions: Vec<_> = answers.iter().map(|it| it.session_id).collect();
            assert_eq!(sessions, [client.session_id; 3]);
            assert_eq!(answers[2].status(), last);
            assert_eq!((alice.tree_count(), alice.is_ended()), (1, false));
        }
    }
}

// MS-SMB2 3.3.5.16
#[tokio::test]
async fn a_cancel_reaches_only_the_requests_of_its_own_session() {
    for encrypts in [false, true] {
        let rig = Rig::new();
        let mut client = rig.ready("plain").await;
        let root = CreateRequest {
            desired_access: AccessMask::READ_DATA,
            create_disposition: CreateDisposition::Open,
            ..CreateRequest::default()
        };
        let (_, opened) = client
            .request(Command::Create, |out| root.encode(out))
            .await;
        let watch = ChangeNotifyRequest {
            flags: 0,
            output_buffer_length: 4096,
            file_id: CreateResponse::decode(&opened).unwrap().file_id,
            completion_filter: CompletionFilter::FILE_NAME,
        };
        let (pending, _) = client
            .request(Command::ChangeNotify, |out| watch.encode(out))
            .await;
        let waiting = rig.server.connections()[0]
            .find_request(None, pending.message_id)
            .unwrap();
        client.log_on_beside("bob", "hidden").await;
        client.encrypts = encrypts;
        let mut cancel = client.header(Command::Cancel);
        cancel.message_id = pending.message_id;
        let message = client.encode(cancel, |out| CancelRequest.encode(out));
        client.send_raw(&message).await;
        let (next, _) = client
            .request(Command::Echo, |out| EchoRequest.encode(out))
            .await;
        assert_eq!(next.command, Command::Echo);
        assert!(!waiting.cancel.is_cancelled());
    }
}

#[tokio::test]
async fn a_reauthentication_without_a_key_cannot_end_an_encrypted_session() {
    let rig = Rig::new();
    rig.set(|it| (it.signing_required, it.encryption_required) = (false, true));
    let mut client = rig.connect();
    client.negotiate(&[smb_types::Dialect::Smb311]).await;
    assert_eq!(client.log_on("alice", "secret", 0).await, NtStatus::SUCCESS);
    client.key = None;
    let status = client.renew(credentials("alice", "wrong")).await;
    assert_eq!(
        (status, rig.server.sessions().len()),
        (NtStatus::ACCESS_DENIED, 1)
    );
}
