//! Share options whose effects smbclient does not show.
#![allow(clippy::unwrap_used, reason = "tests")]

mod changes;
mod modes;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence_model::{Audited, ClusterOption, OfflineCaching, ShareOption};
use smb_proto::{
    Command, HeaderFlags,
    context::{CreateContextRequest, UnknownContext},
    message::{
        create::CreateRequest, negotiate::NegotiateContext, query_info::InfoType,
        set_info::SetInfoRequest, write::WriteRequest,
    },
    posix,
    security::{Ace, AceFlags, AceKind, Acl, SecurityDescriptor, SecurityInformation},
};
use smb_server::{
    ServerConfig, StoreExt as _,
    file_audit::{FileAuditLog, FileEvent},
};
use smb_types::{AccessMask, Dialect, NtStatus};

use crate::rig::{
    Rig,
    machine::{Machine, existing, plain},
    requests::on_disk,
};

// MS-SMB2 2.2.10
#[tokio::test]
async fn a_tree_connect_reports_the_offline_caching_mode() {
    for (mode, bits) in [
        (OfflineCaching::Documents, 0x10),
        (OfflineCaching::Programs, 0x20),
        (OfflineCaching::Disabled, 0x30),
    ] {
        let rig = Rig::new();
        let mut client = rig.ready("plain").await;
        assert_eq!(client.tree("plain").await.1.share_flags.0 & 0x30, 0);
        rig.set_option("plain", ShareOption::OfflineCaching(mode));
        assert_eq!(client.tree("plain").await.1.share_flags.0 & 0x30, bits);
    }
}

#[tokio::test]
async fn old_days_expire_from_the_recycle_bin_unless_a_file_is_open() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::Recycle);
    rig.set_option("plain", ShareOption::RecycleDays(30));
    let bin = directory.path().join(".recycle");
    let files = [
        "2001-01-01/a/old",
        "2001-01-02/open",
        "9999-01-01/new",
        "notes/other",
    ];
    for file in files.map(|file| bin.join(file)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "text").unwrap();
    }
    let mut reader = Machine::new(&rig, 1, "plain").await;
    let reading = CreateRequest {
        desired_access: AccessMask::READ_DATA,
        ..existing(".recycle\\2001-01-02\\open")
    };
    reader.open(&reading).await;
    smb_server::recycle::expire(&rig.server).await;
    assert_eq!(
        files.map(|file| bin.join(file).exists()),
        [false, true, true, true]
    );
    assert!(!bin.join("2001-01-01").exists());
}

/// Operation and path of each event, and whether it had to reach the disk.
#[derive(Debug, Default)]
struct Trail(Mutex<Vec<(String, bool)>>);

impl Trail {
    fn rig() -> (Rig, Arc<Self>) {
        let trail = Arc::new(Self::default());
        let config = ServerConfig {
            file_audit: Some(trail.clone()),
            ..ServerConfig::default()
        };
        (Rig::with(config), trail)
    }

    fn push(&self, event: &FileEvent, is_durable: bool) {
        let line = format!("{} {}", event.operation.word(), event.path);
        self.0.lock().push((line, is_durable));
    }
}

impl FileAuditLog for Trail {
    fn is_accepting(&self) -> bool {
        true
    }

    fn problem(&self) -> Option<String> {
        None
    }

    fn record(&self, event: FileEvent) {
        self.push(&event, false);
    }

    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()> {
        self.push(&event, true);
        Box::pin(std::future::ready(()))
    }
}

// MS-DTYP 2.4.4.10
#[tokio::test]
async fn a_sacl_selects_the_files_and_rights_that_are_audited() {
    for is_forced in [false, true] {
        let (rig, trail) = Trail::rig();
        watch_and_write(&rig, is_forced).await;
        let expected = ["open watched", "write watched"].map(|line| (line.to_owned(), false));
        assert_eq!(*trail.0.lock(), expected, "force-identity: {is_forced}");
    }
}

async fn watch_and_write(rig: &Rig, is_forced: bool) {
    rig.add_alice_to("Administrators");
    let sid = (rig.store).with_state(|state| state.user_by_name("alice").unwrap().sid.clone());
    let mut alice = Machine::new(rig, 1, "plain").await;
    let request = CreateRequest {
        desired_access: AccessMask::ACCESS_SYSTEM_SECURITY,
        ..plain("watched")
    };
    let file_id = alice.open(&request).await;
    let entry = Ace {
        flags: AceFlags::SUCCESSFUL_ACCESS,
        kind: AceKind::Audit {
            mask: AccessMask::WRITE_DATA,
            sid,
        },
    };
    let descriptor = SecurityDescriptor {
        sacl: Some(Acl::new(vec![entry])),
        ..SecurityDescriptor::default()
    };
    let request = SetInfoRequest {
        info_type: InfoType::Security,
        additional_information: SecurityInformation::SACL.0,
        ..SetInfoRequest::file(0, file_id, descriptor.to_bytes())
    };
    alice.set(&request).await.unwrap();
    rig.set_option("plain", ShareOption::Audit([Audited::Sacl].into()));
    if is_forced {
        crate::accounts_on_disk::force_identity(rig);
        alice = Machine::new(rig, 2, "plain").await;
    }
    for name in ["watched", "other"] {
        let file_id = alice.open(&plain(name)).await;
        alice.write(file_id, 0, b"text").await.unwrap();
        assert_eq!(alice.read(file_id).await, b"text");
    }
}

#[tokio::test]
async fn a_refused_guest_is_audited() {
    let (rig, trail) = Trail::rig();
    rig.set_option("data", ShareOption::Guest);
    rig.set_option("plain", ShareOption::Audit([Audited::Denied].into()));
    let mut client = rig.connect();
    client.negotiate(&[Dialect::Smb311]).await;
    assert_eq!(client.log_on_anonymous().await, NtStatus::SUCCESS);
    assert_eq!(client.tree("plain").await.0, NtStatus::ACCESS_DENIED);
    assert_eq!(*trail.0.lock(), [("connect ".to_owned(), false)]);
}

#[tokio::test]
async fn handles_that_were_open_before_are_audited() {
    let (rig, trail) = Trail::rig();
    rig.set_option("plain", ShareOption::Audit([Audited::Rename].into()));
    let mut alice = Machine::new(&rig, 1, "plain").await;
    let mut request = plain("f");
    request.desired_access |= AccessMask::DELETE;
    request.create_options = smb_types::CreateOptions::DELETE_ON_CLOSE;
    let file_id = alice.open(&request).await;
    alice.write(file_id, 0, b"before").await.unwrap();
    let audited = [Audited::Write, Audited::Delete];
    rig.set_option("plain", ShareOption::Audit(audited.into()));
    for _ in 0..2 {
        alice.write(file_id, 0, b"after").await.unwrap();
    }
    alice.close(file_id).await;
    let expected = ["write f", "delete f"].map(|line| (line.to_owned(), false));
    assert_eq!(*trail.0.lock(), expected);
}

#[tokio::test(start_paused = true)]
async fn the_rate_limit_charges_a_read_for_the_bytes_that_it_returns() {
    let rig = Rig::new();
    let mut alice = Machine::new(&rig, 1, "plain").await;
    let file_id = alice.open(&plain("small")).await;
    alice.write(file_id, 0, b"text").await.unwrap();
    rig.set_option("plain", ShareOption::BytesPerSecond(1 << 16));
    let began = tokio::time::Instant::now();
    for _ in 0..100 {
        assert_eq!(alice.read(file_id).await, b"text");
    }
    // The clock is paused. Each READ asks for what the limit allows in a second.
    assert_eq!(began.elapsed().as_secs(), 0);
}

#[tokio::test]
async fn a_refused_tree_connect_is_not_dropped_where_events_must_not_be_lost() {
    let (rig, trail) = Trail::rig();
    let required = persistence_model::Command::ClusterOptionSet(ClusterOption::AuditRequired, true);
    rig.store.apply(&required);
    rig.set_option("plain", ShareOption::Audit([Audited::Denied].into()));
    rig.set_share("plain", |share| {
        share.hosts_allow = vec!["192.0.2.0/24".parse().unwrap()]
    });
    let mut client = rig.ready("data").await;
    assert_eq!(client.tree("plain").await.0, NtStatus::ACCESS_DENIED);
    assert_eq!(*trail.0.lock(), [("connect ".to_owned(), true)]);
}

#[tokio::test]
async fn a_replayed_append_is_neither_repeated_nor_falsely_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("data", ShareOption::Posix);
    let mut client = rig.connect();
    client.more_contexts = vec![NegotiateContext::Posix(posix::TAG.to_vec())];
    client.negotiate(&[Dialect::Smb311]).await;
    client.log_on("alice", "secret", 0).await;
    client.tree("data").await;
    let mut linux = Machine::over(client);
    let request = CreateRequest {
        desired_access: AccessMask::APPEND_DATA,
        contexts: vec![CreateContextRequest::Unknown(UnknownContext {
            name: posix::TAG.to_vec(),
            data: 0o644_u32.to_le_bytes().to_vec(),
        })],
        ..plain("log")
    };
    let file_id = linux.open(&request).await;
    // Nothing tells whether the first try of a replay was written.
    for (line, is_replay) in [("1017", false), ("17", true), ("17", false), ("17", true)] {
        let request = WriteRequest {
            file_id,
            offset: u64::MAX,
            data: Bytes::from(format!("{line}\n")),
            ..WriteRequest::default()
        };
        let mut header = linux.client.header(Command::Write);
        header.flags.set(HeaderFlags::REPLAY_OPERATION, is_replay);
        let id = header.message_id;
        let message = linux.client.encode(header, |out| request.encode(out));
        linux.client.send_raw(&message).await;
        let expected = if is_replay {
            NtStatus::UNEXPECTED_IO_ERROR
        } else {
            NtStatus::SUCCESS
        };
        assert_eq!(linux.answer(id).await.1.0.status(), expected);
    }
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    assert_eq!(log, "1017\n17\n");
}
