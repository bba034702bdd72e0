//! Answers to unusual requests, as MS-FSA and MS-SMB2 prescribe them or Windows Server gives them.
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_proto::fsctl::code;
use smb_proto::message::{
    create::CreateRequest, query_info::QueryInfoRequest, set_info::SetInfoRequest,
};
use smb_types::{AccessMask, CreateOptions, Dialect, FileAttributes, NtStatus, ShareAccess};

use crate::rig::{
    Rig,
    machine::{Machine, folder, plain},
    requests::on_disk,
};

#[tokio::test]
async fn a_client_speaks_one_dialect() {
    let rig = Rig::new();
    let mut clients = Vec::new();
    for (dialect, status) in [
        (Dialect::Smb311, NtStatus::SUCCESS),
        (Dialect::Smb302, NtStatus::USER_SESSION_DELETED),
        (Dialect::Smb311, NtStatus::SUCCESS),
    ] {
        let mut client = rig.connect();
        client.negotiate(&[dialect]).await;
        assert_eq!(client.log_on("alice", "secret", 0).await, status);
        clients.push(client);
    }
}

#[tokio::test]
async fn delete_on_close_needs_the_right_and_a_writable_directory() {
    let m = &mut Machine::new(&Rig::new(), 1, "data").await;
    let mut request = folder(plain("d"));
    request.create_options |= CreateOptions::DELETE_ON_CLOSE;
    request.file_attributes = FileAttributes::READONLY;
    for (desired_access, status) in [
        (AccessMask::READ_DATA, NtStatus::ACCESS_DENIED),
        (AccessMask::DELETE, NtStatus::CANNOT_DELETE),
    ] {
        let request = CreateRequest {
            desired_access,
            ..request.clone()
        };
        assert_eq!(m.create(&request).await, Err(status));
    }
}

#[tokio::test]
async fn requests_on_a_write_only_handle() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let file = m
        .open(&CreateRequest {
            desired_access: AccessMask::WRITE_DATA,
            ..plain("f")
        })
        .await;
    assert_eq!(
        m.fsctl(file, code::SET_COMPRESSION, &[0; 2]).await,
        Ok(Vec::new())
    );
    let no_parts = SetInfoRequest {
        info_type: smb_proto::message::query_info::InfoType::Security,
        ..SetInfoRequest::file(0, file, vec![0; 20])
    };
    assert_eq!(m.set(&no_parts).await, Ok(()));
    let synchronous = SetInfoRequest::file(16, file, 0x20_u32.to_le_bytes().to_vec());
    assert_eq!(m.set(&synchronous).await, Err(NtStatus::INVALID_PARAMETER));
    let largest = SetInfoRequest::file(20, file, i64::MAX.to_le_bytes().to_vec());
    // ext4 refuses this size; tmpfs and XFS allow it.
    let beside = tempfile::tempfile_in(dir.path()).unwrap();
    let expected = beside.set_len(i64::MAX.unsigned_abs());
    let expected = expected.map_err(|_| NtStatus::INVALID_PARAMETER);
    assert_eq!(m.set(&largest).await, expected);
}

// MS-FSA 2.1.4.17
#[tokio::test]
async fn a_write_to_a_stream_moves_the_write_time_of_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let stream = m.open(&plain("f:s")).await;
    let file = std::fs::File::open(dir.path().join("f")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    m.write(stream, 0, b"data").await.unwrap();
    assert!(file.metadata().unwrap().modified().unwrap() > std::time::UNIX_EPOCH);
}

#[tokio::test]
async fn the_file_id_depends_on_the_generation_of_the_inode() {
    use smb_backend::Backend as _;
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let file = m.open(&plain("f")).await;
    let backend = smb_backend::PosixBackend::open_root(dir.path()).unwrap();
    let key = backend
        .lookup(&smb_backend::RelPath::parse_smb("f").unwrap())
        .unwrap()
        .metadata
        .key;
    let id = m
        .query(&QueryInfoRequest::new(
            smb_proto::message::query_info::InfoType::File,
            6,
            8,
            file,
        ))
        .await
        .unwrap();
    assert_eq!(id, key.file_id().to_le_bytes());
    let reused = smb_backend::FileKey::new(key.volume, key.inode, key.generation + 1);
    assert_ne!(reused.file_id(), key.file_id());
}

#[tokio::test]
async fn a_moved_file_has_the_spelling_of_its_directories_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let made = m.open(&folder(plain("Folder"))).await;
    m.close(made).await;
    let file = m
        .open(&CreateRequest {
            desired_access: AccessMask::FILE_ALL,
            ..plain("f")
        })
        .await;
    let mut info = Vec::new();
    let file_name = r"FOLDER\New".to_owned();
    smb_proto::info::FileRenameInformation {
        flags: smb_proto::info::RenameFlags::NONE,
        file_name,
    }
    .encode_ex(&mut info);
    m.set(&SetInfoRequest::file(65, file, info)).await.unwrap();
    let recorded = m
        .query(&QueryInfoRequest::new(
            smb_proto::message::query_info::InfoType::File,
            18,
            1024,
            file,
        ))
        .await;
    let name: Vec<u8> = r"Folder\New"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert!(recorded.unwrap().ends_with(&name));
}

#[tokio::test]
async fn opens_and_connections_share_the_file_descriptors() {
    let rig = Rig::with(smb_server::ServerConfig {
        limits: smb_server::Limits::default().within(80),
        descriptors: 80,
        ..smb_server::ServerConfig::default()
    });
    let m = &mut Machine::new(&rig, 1, "plain").await;
    let mut opens = 0;
    while m.create(&plain(&opens.to_string())).await.is_ok() {
        opens += 1;
    }
    assert_eq!(opens, 70, "an eighth is kept for connections");
    let mut others = Vec::new();
    for _ in 0..9 {
        others.push(rig.ready("plain").await);
    }
    assert!(
        rig.connect().receive_raw().await.is_none(),
        "the budget is spent"
    );
}

// MS-FSA 2.1.5.15.2
#[tokio::test]
async fn a_change_time_is_stored_and_frozen() {
    use smb_proto::message::query_info::InfoType;
    const SET: u64 = 0x01d0_0000_0000_0000;
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let shown = async |m: &mut Machine, file| {
        let basic = m
            .query(&QueryInfoRequest::new(InfoType::File, 4, 40, file))
            .await;
        u64::from_le_bytes(basic.unwrap()[24..32].try_into().unwrap())
    };
    let open = |share_access| CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access,
        ..plain("f")
    };
    for (change, share_access) in [
        (SET, ShareAccess::ALL),
        (u64::MAX, ShareAccess::ALL),
        (u64::MAX, ShareAccess::READ),
    ] {
        let file = m.open(&open(share_access)).await;
        let basic = [0, 0, SET, change, 0].map(u64::to_le_bytes).concat();
        m.set(&SetInfoRequest::file(4, file, basic)).await.unwrap();
        m.write(file, 0, b"data").await.unwrap();
        assert_eq!(shown(m, file).await, SET);
        m.close(file).await;
    }
    let file = m.open(&open(ShareAccess::ALL)).await;
    assert_eq!(shown(m, file).await, SET);
    m.write(file, 0, b"data").await.unwrap();
    assert!(shown(m, file).await > SET);
}

#[tokio::test]
async fn an_object_id_needs_room() {
    use smb_proto::message::ioctl::{IOCTL_FLAG_IS_FSCTL, IoctlRequest};
    let m = &mut Machine::new(&Rig::new(), 1, "data").await;
    let file_id = m.open(&plain("f")).await;
    for (max_output_response, status) in
        [(63, NtStatus::INVALID_PARAMETER), (64, NtStatus::SUCCESS)]
    {
        let request = IoctlRequest {
            ctl_code: code::GET_OBJECT_ID,
            file_id,
            max_output_response,
            flags: IOCTL_FLAG_IS_FSCTL,
            ..IoctlRequest::default()
        };
        let request = crate::rig::machine::body(|out| request.encode(out));
        assert_eq!(
            m.ask(smb_proto::Command::Ioctl, request).await.0.status(),
            status
        );
    }
}
