//! A node that loses sight of a share's files: who used it, and who comes.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use crate::rig::{Client, Rig};
use persistence_model::{Command as Record, Share, ShareId, ShareTrouble};
use smb_backend::{Backend, BackendError, PosixBackend};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse},
        echo::EchoRequest,
        error_response::{ErrorData, ErrorResponse},
        tree_connect::TreeConnectFlags,
    },
};
use smb_server::{BackendFactory, ServerConfig, StoreExt as _, connection_loss, events};
use smb_types::{
    AccessMask, CreateDisposition, CreateGuid, CreateOptions, FileId, Guid, NtStatus, ShareAccess,
};

const GUID: CreateGuid = Guid([0x11; 16]);

fn create(
    name: &str,
    disposition: CreateDisposition,
    context: Option<CreateContextRequest>,
) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA | AccessMask::DELETE,
        share_access: ShareAccess::ALL,
        create_disposition: disposition,
        name: name.to_owned(),
        contexts: context.into_iter().collect(),
        ..CreateRequest::default()
    }
}

fn persistent() -> CreateContextRequest {
    CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: GUID,
    })
}

fn reclaim(file_id: FileId) -> CreateRequest {
    let context = DurableReconnectV2 {
        file_id,
        create_guid: GUID,
        flags: dh2q::FLAG_PERSISTENT,
    };
    create(
        "vm",
        CreateDisposition::Open,
        Some(CreateContextRequest::DurableReconnectV2(context)),
    )
}

async fn open(client: &mut Client, request: &CreateRequest) -> Result<FileId, NtStatus> {
    let (header, message) = client
        .request(Command::Create, |out| request.encode(out))
        .await;
    match header.status() {
        NtStatus::SUCCESS => Ok(CreateResponse::decode(&message).unwrap().file_id),
        status => Err(status),
    }
}

fn id(rig: &Rig, share: &str) -> ShareId {
    rig.store
        .with_state(|state| state.share_by_name(share).unwrap().id)
}

fn lose(rig: &Rig, share: &str) -> BTreeSet<IpAddr> {
    rig.server
        .share_health
        .record_check(id(rig, share), Some(ShareTrouble::NoMarker));
    connection_loss::drop_share(&rig.server, id(rig, share))
}

/// Every share is this directory.
fn over(directory: &std::path::Path) -> Arc<dyn BackendFactory> {
    let directory = directory.to_owned();
    Arc::new(move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        Ok(Arc::new(crate::rig::open_to_all(PosixBackend::open_root(
            &directory,
        )?)))
    })
}

#[tokio::test]
async fn a_plain_share_is_lost_alone() {
    let rig = Rig::new();
    let mut client = rig.ready("plain").await;
    let plain = client.tree_id;
    let file = open(&mut client, &create("f", CreateDisposition::Create, None))
        .await
        .unwrap();
    let (status, _) = client.tree("sealed").await;
    assert_eq!(status, NtStatus::SUCCESS);
    let other = client.tree_id;
    client.tree_id = plain;
    assert_eq!(
        lose(&rig, "plain"),
        BTreeSet::from([IpAddr::from([127, 0, 0, 1])])
    );
    let (header, _) = client
        .request(Command::Close, |out| {
            CloseRequest {
                flags: 0,
                file_id: file,
            }
            .encode(out)
        })
        .await;
    assert_eq!(header.status(), NtStatus::NETWORK_NAME_DELETED);
    assert_eq!(client.tree("plain").await.0, NtStatus::SHARE_UNAVAILABLE);
    client.tree_id = other;
    assert_eq!(
        client
            .request(Command::Echo, |out| EchoRequest.encode(out))
            .await
            .0
            .status(),
        NtStatus::SUCCESS
    );
    // It is there again.
    rig.server
        .share_health
        .record_check(id(&rig, "plain"), None);
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
}

#[tokio::test]
async fn clients_of_a_continuously_available_share_come_again_with_their_handles() {
    let directory = tempfile::tempdir().unwrap();
    let rig = crate::rig::requests::on_disk_without_kernel_handles(directory.path());
    let mut client = rig.ready("data").await;
    let first = open(
        &mut client,
        &create("vm", CreateDisposition::Create, Some(persistent())),
    )
    .await
    .unwrap();
    lose(&rig, "data");
    assert!(client.receive().await.is_none(), "as if the node had gone");
    client.served.await.unwrap();
    let is_detached = || {
        rig.store
            .with_state(|state| state.opens().all(persistence_model::Open::is_detached))
    };
    assert!(is_detached());

    let mut client = rig.connect();
    client.negotiate(&[smb_types::Dialect::Smb311]).await;
    assert_eq!(client.log_on("alice", "secret", 0).await, NtStatus::SUCCESS);
    assert_eq!(client.tree("data").await.0, NtStatus::SHARE_UNAVAILABLE);
    rig.server.share_health.record_check(id(&rig, "data"), None);
    assert_eq!(client.tree("data").await.0, NtStatus::SUCCESS);
    // The file is out of the share for a while: the handle is not lost by that.
    let outside = tempfile::tempdir().unwrap();
    let (here, away) = (directory.path().join("vm"), outside.path().join("vm"));
    std::fs::rename(&here, &away).unwrap();
    assert_eq!(
        open(&mut client, &reclaim(first)).await,
        Err(NtStatus::FILE_INVALID)
    );
    assert!(is_detached(), "its time runs on");
    std::fs::rename(&away, &here).unwrap();
    assert_eq!(
        open(&mut client, &reclaim(first)).await.unwrap().persistent,
        first.persistent
    );
}

// MS-SMB2 2.2.2.2.2
#[tokio::test]
async fn who_can_be_sent_elsewhere_is() {
    let rig = Rig::new();
    let any = "192.0.2.12:445".parse().unwrap();
    let addresses = persistence_model::NodeAddresses {
        smb: vec![any],
        witness: any,
        mapper: any,
        admin: any,
        raft: any,
    };
    rig.store.apply(&Record::NodeJoin {
        node: persistence_model::NodeId(99),
        name: "other".into(),
        addresses,
        boot_id: String::new(),
    });
    let mut client = rig.ready("data").await;
    lose(&rig, "plain");
    let (header, message) = client
        .tree_with("plain", TreeConnectFlags::REDIRECT_TO_OWNER)
        .await;
    assert_eq!(header.status(), NtStatus::BAD_NETWORK_NAME);
    let ErrorData::ShareRedirect(to) = ErrorResponse::decode(&message).unwrap().data else {
        panic!("no redirect")
    };
    assert_eq!(to.addresses, [any.ip()]);
}

#[tokio::test]
async fn a_deletion_waits_for_the_files() {
    let directory = tempfile::tempdir().unwrap();
    let rig = Rig::over(ServerConfig::default(), over(directory.path()));
    let mut client = rig.ready("plain").await;
    let mut request = create("gone", CreateDisposition::Create, None);
    request.create_options = CreateOptions::DELETE_ON_CLOSE;
    open(&mut client, &request).await.unwrap();
    lose(&rig, "plain");
    let due = || rig.store.with_state(|state| state.due_deletes().count());
    while due() == 0 {
        tokio::task::yield_now().await;
    }
    rig.server.share_health.check_requested().await;
    assert!(
        rig.server.share_health.take_handover(id(&rig, "plain")),
        "another node shall do it"
    );
    assert!(directory.path().join("gone").exists() && due() == 1);
    rig.server
        .share_health
        .record_check(id(&rig, "plain"), None);
    events::start_due_deletions(&rig.server);
    while due() > 0 {
        tokio::task::yield_now().await;
    }
    assert!(!directory.path().join("gone").exists());
}

#[tokio::test]
async fn who_is_connected_to_the_former_directory_opens_nothing_there() {
    let rig = Rig::new();
    let mut client = rig.ready("plain").await;
    let new = create("f", CreateDisposition::OpenIf, None);
    let file = open(&mut client, &new).await.unwrap();
    client
        .request(Command::Close, |out| {
            CloseRequest {
                flags: 0,
                file_id: file,
            }
            .encode(out)
        })
        .await;
    rig.set_share("plain", |settings| settings.path = "/elsewhere".to_owned());
    assert_eq!(
        open(&mut client, &new).await,
        Err(NtStatus::NETWORK_NAME_DELETED)
    );
    let share = id(&rig, "plain");
    let left = rig.store.with_state(|state| state.opens_of_share(share));
    assert_eq!(left, [], "the records forget it, too");
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
    assert!(open(&mut client, &new).await.is_ok());
}
