//! Options that narrow access apply to clients that are connected already.
#![allow(clippy::unwrap_used, reason = "tests")]

use persistence_model::{Command as Record, ShareOption, UnixUser};
use smb_auth::{Secret, SigningKey};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2},
    info::FileClass,
    message::{
        create::CreateRequest, query_info::InfoType, read::ReadRequest, set_info::SetInfoRequest,
    },
    security::{SecurityDescriptor, SecurityInformation},
};
use smb_server::StoreExt as _;
use smb_types::{AccessMask, Dialect, FileId, Guid, NtStatus, Sid};

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, plain},
    requests::on_disk,
};

/// MS-SMB2 2.2.13.2.11.
const PERSISTENT: u32 = 2;
const DENIED: NtStatus = NtStatus::ACCESS_DENIED;

type Change = fn(&Rig);

async fn read(machine: &mut Machine, file_id: FileId) -> NtStatus {
    let request = ReadRequest {
        file_id,
        length: 1,
        ..ReadRequest::default()
    };
    let (header, _) = (machine.ask(Command::Read, body(|out| request.encode(out)))).await;
    header.status()
}

async fn written(machine: &mut Machine, request: &CreateRequest) -> FileId {
    let file = machine.open(request).await;
    machine.write(file, 0, b"old").await.unwrap();
    file
}

fn turn_off(rig: &Rig, option: ShareOption) {
    let share = (rig.store).with_state(|state| state.share_by_name("plain").unwrap().id);
    rig.store
        .apply(&Record::ShareOptionSet(share, option, false));
    rig.server.share_changed(share);
}

async fn guest(rig: &Rig) -> Machine {
    let mut client = rig.connect();
    client.negotiate(&[Dialect::Smb311]).await;
    assert_eq!(client.log_on_anonymous().await, NtStatus::SUCCESS);
    assert_eq!(client.tree("plain").await.0, NtStatus::SUCCESS);
    Machine::over(client)
}

/// A change of the size, the attributes, the name, the disposition and the ACL.
fn changes(file_id: FileId) -> Vec<SetInfoRequest> {
    let of_file = |class: FileClass, buffer| SetInfoRequest::file(class as u8, file_id, buffer);
    let new_name = [&[0; 16][..], &[4, 0, 0, 0, b'g', 0, b'g', 0]].concat();
    vec![
        of_file(FileClass::EndOfFile, vec![0; 8]),
        of_file(
            FileClass::Basic,
            [&[0; 32][..], &[2, 0, 0, 0, 0, 0, 0, 0]].concat(),
        ),
        of_file(FileClass::Rename, new_name),
        of_file(FileClass::Disposition, vec![1]),
        SetInfoRequest {
            info_type: InfoType::Security,
            information_class: 0,
            additional_information: SecurityInformation::DACL.0,
            ..of_file(FileClass::Basic, SecurityDescriptor::default().to_bytes())
        },
    ]
}

#[tokio::test]
async fn read_only_stops_changes_through_open_handles() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut alice = Machine::new(&rig, 1, "plain").await;
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        ..plain("f")
    };
    let file = written(&mut alice, &request).await;
    rig.set_share("plain", |share| share.read_only = true);
    assert_eq!(alice.write(file, 0, b"new").await, Err(DENIED));
    for change in changes(file) {
        assert_eq!(alice.set(&change).await, Err(DENIED), "{change:?}");
    }
    assert_eq!(alice.read(file).await, b"old");
    rig.set_share("plain", |share| share.read_only = false);
    alice.write(file, 0, b"new").await.unwrap();
    for change in changes(file) {
        assert_eq!(alice.set(&change).await, Ok(()), "{change:?}");
    }
}

#[tokio::test]
async fn a_client_that_is_no_longer_admitted_cannot_use_its_handles() {
    let changes: [Change; 4] = [
        |rig| rig.set_share("plain", |share| share.valid_users = vec![Sid::system()]),
        |rig| {
            let network = "192.0.2.0/24".parse().unwrap();
            rig.set_share("plain", |share| share.hosts_allow = vec![network]);
        },
        |rig| rig.set_share("plain", |share| share.security = Some(vec![9, 9])),
        |rig| rig.set_option("plain", ShareOption::VetoFiles(vec!["F*".to_owned()])),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let mut alice = Machine::new(&rig, 1, "plain").await;
        let file = written(&mut alice, &plain("f")).await;
        rig.set_option("plain", ShareOption::VetoFiles(vec!["other".to_owned()]));
        assert_eq!(read(&mut alice, file).await, NtStatus::SUCCESS);
        change(&rig);
        assert_eq!(read(&mut alice, file).await, DENIED, "change {number}");
        assert_eq!(alice.write(file, 0, b"new").await, Err(DENIED));
        alice.close(file).await;
    }
}

#[tokio::test]
async fn guests_lose_their_handles_and_users_keep_theirs() {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    rig.set_option("plain", ShareOption::Guest);
    let (mut alice, mut guest) = (Machine::new(&rig, 1, "plain").await, guest(&rig).await);
    let of_alice = written(&mut alice, &plain("a")).await;
    let of_guest = written(&mut guest, &plain("g")).await;
    turn_off(&rig, ShareOption::Guest);
    assert_eq!(read(&mut guest, of_guest).await, DENIED);
    assert_eq!(read(&mut alice, of_alice).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn another_root_or_identity_ends_the_tree_connects() {
    for option in [ShareOption::HomeFolders, ShareOption::ForceIdentity] {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let nobody = Some(UnixUser {
            uid: rustix::process::geteuid().as_raw(),
            gid: None,
        });
        rig.set_share("plain", |share| share.force_user = nobody);
        let mut alice = Machine::new(&rig, 1, "plain").await;
        let file = written(&mut alice, &plain("f")).await;
        let open = rig
            .server
            .open(persistence_model::OpenId(file.persistent))
            .unwrap();
        rig.set_option("plain", option.clone());
        let gone = NtStatus::NETWORK_NAME_DELETED;
        assert!(open.is_revoked());
        assert_eq!(read(&mut alice, file).await, gone, "{option:?}");
        assert_eq!(alice.create(&existing("f")).await, Err(gone));
        assert_eq!(alice.client.tree("plain").await.0, NtStatus::SUCCESS);
        // The record of the old handle goes too.
        while rig
            .store
            .with_state(|state| state.open(open.open_id).is_some())
        {
            tokio::task::yield_now().await;
        }
        if option == ShareOption::HomeFolders {
            let outside = alice.create(&existing("f")).await;
            assert_eq!(outside, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
        }
    }
}

#[tokio::test]
async fn a_reclaimed_handle_has_only_the_rights_of_now() {
    let changes: [(Change, NtStatus); 3] = [
        (
            |rig| rig.set_share("data", |share| share.read_only = true),
            NtStatus::SUCCESS,
        ),
        (
            |rig| rig.set_option("data", ShareOption::VetoFiles(vec!["f".to_owned()])),
            DENIED,
        ),
        (
            |rig| rig.set_option("data", ShareOption::HomeFolders),
            DENIED,
        ),
    ];
    for (change, of_read) in changes {
        let directory = tempfile::tempdir().unwrap();
        let (rig, create_guid) = (on_disk(directory.path()), Guid([0x11; 16]));
        let with = |context| CreateRequest {
            contexts: vec![context],
            ..plain("f")
        };
        let durable = DurableRequestV2 {
            timeout_ms: 0,
            flags: PERSISTENT,
            create_guid,
        };
        let mut alice = Machine::new(&rig, 1, "data").await;
        let file_id = written(
            &mut alice,
            &with(CreateContextRequest::DurableRequestV2(durable)),
        )
        .await;
        alice.client.hang_up();
        alice.client.served.await.unwrap();
        change(&rig);
        let again = DurableReconnectV2 {
            file_id,
            create_guid,
            flags: PERSISTENT,
        };
        let mut alice = Machine::new(&rig, 1, "data").await;
        let file = alice
            .open(&with(CreateContextRequest::DurableReconnectV2(again)))
            .await;
        assert_eq!(alice.write(file, 0, b"new").await, Err(DENIED));
        assert_eq!(read(&mut alice, file).await, of_read);
    }
}

/// Linux signs whenever the server requires it of users, with a key that an anonymous logon does
/// not give to the server.
#[tokio::test]
async fn a_guest_may_sign_with_any_key_and_a_user_may_not() {
    let rig = Rig::new();
    rig.set(|settings| settings.signing_required = true);
    rig.set_option("plain", ShareOption::Guest);
    let (mut alice, mut guest) = (Machine::new(&rig, 1, "plain").await, guest(&rig).await);
    for (machine, expected) in [(&mut guest, NtStatus::SUCCESS), (&mut alice, DENIED)] {
        machine.client.key = Some(SigningKey::new(
            machine.client.signing,
            &Secret::new([7; 16]),
        ));
        let request = plain("f");
        let (header, _) = (machine.ask(Command::Create, body(|out| request.encode(out)))).await;
        assert_eq!(header.status(), expected);
    }
}
