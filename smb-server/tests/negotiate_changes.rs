//! The NEGOTIATE response of a client that is connected while the configuration changes.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::{SessionId, ShareOption};
use smb_proto::message::negotiate::{Capabilities, SecurityMode};
use smb_types::{Dialect, Guid, NtStatus};

use crate::rig::{Client, Rig};

/// A new connection, and whether it is told of DFS and that it must sign.
async fn negotiate(rig: &Rig, machine: u8, dialect: Dialect) -> (Client, (bool, bool)) {
    let mut client = rig.connect();
    client.client_guid = Guid([machine; 16]);
    let response = client.negotiate(&[dialect]).await;
    let signs = (response.security_mode).contains(SecurityMode::SIGNING_REQUIRED);
    (
        client,
        (response.capabilities.contains(Capabilities::DFS), signs),
    )
}

// MS-SMB2 3.2.5.2
#[tokio::test]
async fn a_connected_client_gets_the_same_response_and_no_unprotected_session() {
    let rig = Rig::new();
    rig.set(|settings| settings.signing_required = false);
    let _host = rig.connect_as(Guid([1; 16]), "plain").await;
    rig.set_option("plain", ShareOption::DfsRoot);
    rig.set(|settings| settings.signing_required = true);
    assert_eq!(negotiate(&rig, 2, Dialect::Smb311).await.1, (true, true));
    let (mut again, told) = negotiate(&rig, 1, Dialect::Smb311).await;
    assert_eq!(told, (false, false));
    assert_eq!(again.log_on("alice", "secret", 0).await, NtStatus::SUCCESS);
    let session = rig.server.session(SessionId(again.session_id)).unwrap();
    assert!(session.security().unwrap().encrypt_data);
    // Without a cipher, the same ClientGuid does not get around signing.
    assert_eq!(negotiate(&rig, 1, Dialect::Smb210).await.1, (true, true));
}
