//! File systems that lose data, keep room or fail: what clients hear of it, and what others have of
//! it.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use crate::rig::{Client, Rig, open_to_all};
use bytes::Bytes;
use persistence_model::Share;
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, MemoryBackend, Op, OpenHow, PosixBackend, RelPath,
    Stability, Want,
};
use smb_proto::{
    Command,
    fsctl::{AllocatedRange, DuplicateExtents, SetZeroData, TrimRange, TrimRequest, code},
    info::{
        FileAllocationInformation, FileBasicInformation, FileClass, FileEndOfFileInformation,
        FileStandardInformation,
        fs::{FS_ATTRIBUTE, FileFsAttributeInformation, FsAttributes},
    },
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse},
        flush::FlushRequest,
        ioctl::{IOCTL_FLAG_IS_FSCTL, IoctlRequest, IoctlResponse},
        query_info::{InfoType, QueryInfoRequest, QueryInfoResponse},
        read::{ReadRequest, ReadResponse},
        set_info::SetInfoRequest,
        write::WriteRequest,
    },
};
use smb_server::{ServerConfig, StoreExt as _};
use smb_types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileId, NtStatus, ShareAccess,
};

/// A server over one file system in memory that can be made to fail.
fn faulty() -> (Rig, FaultyBackend) {
    let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    (over(Arc::new(disk.clone()), ServerConfig::default()), disk)
}

fn over(backend: Arc<dyn Backend>, config: ServerConfig) -> Rig {
    let backends =
        move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> { Ok(Arc::clone(&backend)) };
    Rig::over(config, Arc::new(backends))
}

async fn open(client: &mut Client, name: &str, options: CreateOptions) -> FileId {
    open_sharing(client, name, options, ShareAccess::ALL).await
}

async fn open_sharing(
    client: &mut Client,
    name: &str,
    options: CreateOptions,
    share_access: ShareAccess,
) -> FileId {
    let mut desired_access = AccessMask::READ_DATA
        | AccessMask::WRITE_DATA
        | AccessMask::READ_ATTRIBUTES
        | AccessMask::WRITE_ATTRIBUTES;
    if options.contains(CreateOptions::DELETE_ON_CLOSE) {
        desired_access |= AccessMask::DELETE;
    }
    let request = CreateRequest {
        desired_access,
        share_access,
        create_disposition: CreateDisposition::OpenIf,
        create_options: options,
        name: name.to_owned(),
        ..CreateRequest::default()
    };
    let (header, message) = client
        .request(Command::Create, |out| request.encode(out))
        .await;
    assert_eq!(header.status(), NtStatus::SUCCESS, "CREATE {name}");
    CreateResponse::decode(&message).unwrap().file_id
}

async fn write(client: &mut Client, file_id: FileId, offset: u64, data: &'static [u8]) {
    let request = WriteRequest {
        file_id,
        offset,
        data: Bytes::from_static(data),
        ..WriteRequest::default()
    };
    let answer = client
        .request(Command::Write, |out| request.encode(out))
        .await;
    assert_eq!(answer.0.status(), NtStatus::SUCCESS);
}

async fn flush(client: &mut Client, file_id: FileId) -> NtStatus {
    let request = FlushRequest { file_id };
    client
        .request(Command::Flush, |out| request.encode(out))
        .await
        .0
        .status()
}

async fn close(client: &mut Client, file_id: FileId) -> NtStatus {
    let request = CloseRequest {
        file_id,
        ..CloseRequest::default()
    };
    client
        .request(Command::Close, |out| request.encode(out))
        .await
        .0
        .status()
}

async fn set(client: &mut Client, file_id: FileId, class: FileClass, buffer: Vec<u8>) -> NtStatus {
    let request = SetInfoRequest::file(class.to_wire(), file_id, buffer);
    client
        .request(Command::SetInfo, |out| request.encode(out))
        .await
        .0
        .status()
}

async fn query(client: &mut Client, file_id: FileId, class: FileClass) -> Vec<u8> {
    let request = QueryInfoRequest::new(InfoType::File, class.to_wire(), 4096, file_id);
    let (header, message) = client
        .request(Command::QueryInfo, |out| request.encode(out))
        .await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
    QueryInfoResponse::decode(&message).unwrap().output
}

/// An FSCTL whose answer may be long, with the credits for that.
async fn ioctl(
    client: &mut Client,
    ctl_code: u32,
    file_id: FileId,
    input: Vec<u8>,
    max_output_response: u32,
) -> (NtStatus, Vec<u8>) {
    let request = IoctlRequest {
        ctl_code,
        file_id,
        input,
        max_output_response,
        flags: IOCTL_FLAG_IS_FSCTL,
        ..IoctlRequest::default()
    };
    let mut header = client.header(Command::Ioctl);
    header.credit_charge = u16::try_from(max_output_response.div_ceil(65_536).max(1)).unwrap();
    client.next_id += u64::from(header.credit_charge) - 1;
    let message = client.encode(header, |out| request.encode(out));
    client.send_raw(&message).await;
    loop {
        let (header, message) = client.receive().await.expect("the server answers");
        if header.status() == NtStatus::PENDING {
            continue;
        }
        let output = IoctlResponse::decode(&message).map(|response| response.output);
        return (header.status(), output.unwrap_or_default());
    }
}

fn no_space(path: &str) -> BackendError {
    BackendError::NoSpace {
        path: path.to_owned(),
    }
}

// MS-SMB2 3.3.5.10
// Samba 4.17 answers a CLOSE with what close(2) has said, too.
#[tokio::test]
async fn a_close_tells_of_data_that_the_file_system_could_not_keep() {
    let (rig, disk) = faulty();
    let mut client = rig.ready("plain").await;
    disk.inject(Fault::error(Op::Finish, no_space).on("lost"));
    let lost = open(&mut client, "lost", CreateOptions::NONE).await;
    write(&mut client, lost, 0, b"beyond the quota").await;
    assert_eq!(close(&mut client, lost).await, NtStatus::DISK_FULL);
    assert_eq!(
        close(&mut client, lost).await,
        NtStatus::FILE_CLOSED,
        "the handle is gone all the same"
    );
    assert_eq!(rig.store.with_state(|state| state.open_count()), 0);
    // Who has written nothing has lost nothing.
    disk.inject(Fault::error(Op::Finish, no_space).on("kept"));
    let kept = open(&mut client, "kept", CreateOptions::NONE).await;
    assert_eq!(close(&mut client, kept).await, NtStatus::SUCCESS);
    assert_eq!(disk.waiting(), 1);
}

#[tokio::test]
async fn only_cached_writes_of_a_disconnected_client_can_be_reported_as_lost() {
    let (rig, disk) = faulty();
    let (tell, mut asked) = tokio::sync::mpsc::unbounded_channel();
    disk.inject(Fault::hook(Op::Finish, move |_, path| {
        _ = tell.send(path.to_owned());
    }));
    for (name, options) in [
        ("stable", CreateOptions::WRITE_THROUGH),
        ("cached", CreateOptions::NONE),
    ] {
        let mut client = rig.ready("plain").await;
        let file = open(&mut client, name, options).await;
        write(&mut client, file, 0, b"data").await;
        drop(client);
        while rig.store.with_state(|state| state.open_count()) > 0 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(asked.recv().await.unwrap(), "cached");
}

// MS-SMB2 3.3.5.11
#[tokio::test]
async fn a_flush_tells_of_lost_data_until_they_were_written_anew() {
    let (rig, disk) = faulty();
    let mut client = rig.ready("plain").await;
    let file = open(&mut client, "f", CreateOptions::NONE).await;
    write(&mut client, file, 0, b"on disk").await;
    assert_eq!(flush(&mut client, file).await, NtStatus::SUCCESS);
    write(&mut client, file, 100, b"lost").await;
    disk.inject(Fault::io(Op::Flush));
    for _ in 0..2 {
        // The second sync of the file system has nothing left to complain about.
        assert_eq!(flush(&mut client, file).await, NtStatus::IO_DEVICE_ERROR);
    }
    write(&mut client, file, 0, b"others").await;
    assert_eq!(flush(&mut client, file).await, NtStatus::IO_DEVICE_ERROR);
    write(&mut client, file, 100, b"anew").await;
    assert_eq!(flush(&mut client, file).await, NtStatus::SUCCESS);
}

// MS-FSA 2.1.5.7
#[tokio::test]
async fn a_flush_covers_the_writes_of_other_handles() {
    let (rig, disk) = faulty();
    let mut client = rig.ready("plain").await;
    let writer = open(&mut client, "f", CreateOptions::NONE).await;
    let other = open(&mut client, "f", CreateOptions::WRITE_THROUGH).await;
    write(&mut client, writer, 0, b"lost").await;
    disk.inject(Fault::io(Op::Flush));
    for file in [other, other, writer] {
        assert_eq!(flush(&mut client, file).await, NtStatus::IO_DEVICE_ERROR);
    }
    write(&mut client, writer, 0, b"kept").await;
    assert_eq!(flush(&mut client, other).await, NtStatus::SUCCESS);
    // The cache outlives a handle.
    write(&mut client, writer, 0, b"last").await;
    assert_eq!(close(&mut client, writer).await, NtStatus::SUCCESS);
    disk.inject(Fault::io(Op::Flush));
    assert_eq!(flush(&mut client, other).await, NtStatus::IO_DEVICE_ERROR);
}

#[tokio::test]
async fn only_the_sole_writer_on_a_ca_share_skips_a_second_sync() {
    for (share, sharing, second) in [
        ("data", ShareAccess::READ, NtStatus::SUCCESS),
        ("data", ShareAccess::ALL, NtStatus::IO_DEVICE_ERROR),
        ("plain", ShareAccess::READ, NtStatus::IO_DEVICE_ERROR),
    ] {
        let (rig, disk) = faulty();
        let mut client = rig.ready(share).await;
        let file = open_sharing(&mut client, "f", CreateOptions::WRITE_THROUGH, sharing).await;
        // The first sync covers earlier handles, so it must succeed.
        disk.inject(Fault::io(Op::Flush));
        assert_eq!(flush(&mut client, file).await, NtStatus::IO_DEVICE_ERROR);
        let before = disk.syncs();
        assert_eq!(flush(&mut client, file).await, NtStatus::SUCCESS);
        assert_eq!(disk.syncs(), before + 1);
        write(&mut client, file, 0, b"stable").await;
        disk.inject(Fault::io(Op::Flush));
        assert_eq!(
            flush(&mut client, file).await,
            second,
            "{share} {sharing:?}"
        );
    }
}

// MS-FSCC 2.4.4
#[tokio::test]
async fn room_beyond_the_end_goes_back_with_the_last_open() {
    const ROOM: u64 = 1 << 20;
    let directory = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(directory.path()).unwrap();
    let rig = over(Arc::new(open_to_all(backend)), ServerConfig::default());
    let mut client = rig.ready("plain").await;
    let (first, last) = (
        open(&mut client, "f", CreateOptions::NONE).await,
        open(&mut client, "f", CreateOptions::NONE).await,
    );
    write(&mut client, first, 0, b"data").await;
    let taken = || {
        let file = std::fs::metadata(directory.path().join("f")).unwrap();
        std::os::unix::fs::MetadataExt::blocks(&file) * 512
    };
    let room = FileAllocationInformation {
        allocation_size: ROOM,
    };
    let status = set(&mut client, first, FileClass::Allocation, room.to_bytes()).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let reserved = taken();
    assert_eq!(close(&mut client, first).await, NtStatus::SUCCESS);
    assert_eq!(taken(), reserved, "somebody may still need it");
    assert_eq!(close(&mut client, last).await, NtStatus::SUCCESS);
    assert!(taken() < ROOM, "{} of {reserved}", taken());
    assert_eq!(std::fs::read(directory.path().join("f")).unwrap(), b"data");
}

// MS-FSA 2.1.5.10.22
#[tokio::test]
async fn a_long_list_of_ranges_says_that_there_are_more() {
    const RANGES: u64 = 65_537;
    const STRIDE: u64 = 8192;
    let backend = open_to_all(MemoryBackend::with(1 << 30, || smb_types::FileTime(1)));
    let path = RelPath::parse_smb("f").unwrap();
    let how = OpenHow::create_new(smb_backend::FileKind::File);
    let file = backend.open(&path, &how).unwrap().file;
    file.set_owner(None, None, Some(0o666)).unwrap();
    file.set_sparse(true).unwrap();
    for at in 0..RANGES {
        file.write_at(at * STRIDE, b"x", Stability::Cached).unwrap();
    }
    let rig = over(Arc::new(backend), ServerConfig::default());
    let mut client = rig.ready("plain").await;
    while client.credits < u32::try_from(client.next_id).unwrap() + 64 {
        assert_eq!(
            close(&mut client, FileId::ALL_ONES).await,
            NtStatus::FILE_CLOSED
        );
    }
    let id = open(&mut client, "f", CreateOptions::NONE).await;
    let (mut found, mut from) = (0, 0);
    for expected in [NtStatus::BUFFER_OVERFLOW, NtStatus::SUCCESS] {
        let range = AllocatedRange {
            file_offset: from,
            length: RANGES * STRIDE,
        };
        let input = range.to_bytes();
        let (status, output) = ioctl(
            &mut client,
            code::QUERY_ALLOCATED_RANGES,
            id,
            input,
            2 << 20,
        )
        .await;
        assert_eq!(status, expected);
        let ranges = AllocatedRange::decode_list(&output).unwrap();
        found += ranges.len() as u64;
        let last = ranges.last().unwrap();
        from = last.file_offset + last.length;
    }
    assert_eq!(found, RANGES);
}

// MS-FSA 2.1.5.10.38, 2.1.5.10.6
#[tokio::test]
async fn a_file_of_fixed_size_keeps_its_room() {
    const SIZE: u64 = 80 << 20;
    let directory = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(directory.path()).unwrap();
    let rig = over(Arc::new(open_to_all(backend)), ServerConfig::default());
    let mut client = rig.ready("plain").await;
    let id = open(&mut client, "disk.vhdx", CreateOptions::NONE).await;
    let end = FileEndOfFileInformation { end_of_file: SIZE };
    let status = set(&mut client, id, FileClass::EndOfFile, end.to_bytes()).await;
    assert_eq!(status, NtStatus::SUCCESS);
    let standard = query(&mut client, id, FileClass::Standard).await;
    let standard = FileStandardInformation::decode(&standard).unwrap();
    assert!(standard.allocation_size >= SIZE, "{standard:?}");
    let zero = SetZeroData {
        file_offset: 0,
        beyond_final_zero: SIZE,
    };
    let trim = TrimRequest {
        key: 0,
        ranges: vec![TrimRange {
            offset: 0,
            length: SIZE,
        }],
    };
    let mut trimmed = Vec::new();
    trim.encode(&mut trimmed);
    for (ctl_code, input) in [
        (code::SET_ZERO_DATA, zero.to_bytes()),
        (code::FILE_LEVEL_TRIM, trimmed.clone()),
    ] {
        let (status, _) = ioctl(&mut client, ctl_code, id, input, 64).await;
        assert_eq!(status, NtStatus::SUCCESS);
        let file = std::fs::metadata(directory.path().join("disk.vhdx")).unwrap();
        let taken = std::os::unix::fs::MetadataExt::blocks(&file) * 512;
        assert!(taken >= SIZE, "{ctl_code:#x} leaves {taken} bytes");
    }
    let share = smb_server::StoreExt::with_state(&*rig.store, |state| {
        state.share_by_name("plain").unwrap().id
    });
    let trim_all = persistence_model::ShareOption::TrimAll;
    rig.store.apply(&persistence_model::Command::ShareOptionSet(
        share, trim_all, true,
    ));
    let (status, _) = ioctl(&mut client, code::FILE_LEVEL_TRIM, id, trimmed, 64).await;
    let file = std::fs::metadata(directory.path().join("disk.vhdx")).unwrap();
    assert_eq!(status, NtStatus::SUCCESS);
    assert!(std::os::unix::fs::MetadataExt::blocks(&file) * 512 < SIZE / 2);
}

// MS-FSA 2.1.4.17
#[tokio::test]
async fn whatever_changes_a_file_marks_it_for_the_next_backup() {
    let (rig, _) = faulty();
    let (mut client, mut backup) = (rig.ready("plain").await, rig.ready("plain").await);
    let writer = open(&mut client, "f", CreateOptions::NONE).await;
    let archiver = open(&mut backup, "f", CreateOptions::NONE).await;
    let is_marked = async |backup: &mut Client| {
        let basic = query(backup, archiver, FileClass::Basic).await;
        let basic = FileBasicInformation::decode(&basic).unwrap();
        basic.file_attributes.contains(FileAttributes::ARCHIVE)
    };
    let saved = || FileBasicInformation {
        file_attributes: FileAttributes::NORMAL,
        ..FileBasicInformation::default()
    };
    for round in 0..4 {
        let status = set(&mut backup, archiver, FileClass::Basic, saved().to_bytes()).await;
        assert_eq!(status, NtStatus::SUCCESS);
        assert!(!is_marked(&mut backup).await, "round {round}");
        match round {
            0 | 1 => write(&mut client, writer, 0, b"changed").await,
            2 => {
                let end = FileEndOfFileInformation { end_of_file: 3 };
                set(&mut client, writer, FileClass::EndOfFile, end.to_bytes()).await;
            }
            _ => {
                let zero = SetZeroData {
                    file_offset: 0,
                    beyond_final_zero: 2,
                };
                ioctl(&mut client, code::SET_ZERO_DATA, writer, zero.to_bytes(), 0).await;
            }
        }
        assert!(is_marked(&mut backup).await, "round {round}");
    }
}

#[tokio::test]
async fn a_deletion_outlives_a_file_system_that_fails() {
    let (rig, disk) = faulty();
    let mut client = rig.ready("plain").await;
    disk.inject(Fault::io(Op::Remove).times(2));
    let id = open(&mut client, "gone", CreateOptions::DELETE_ON_CLOSE).await;
    assert_eq!(close(&mut client, id).await, NtStatus::SUCCESS);
    let due = || rig.store.with_state(|state| state.due_deletes().count());
    assert_eq!(due(), 1, "it is not forgotten");
    let removed = async {
        while due() > 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), removed).await;
    assert!(in_time.is_ok(), "it is not tried again");
    let path = RelPath::parse_smb("gone").unwrap();
    let how = OpenHow::existing(Want::PATH_ONLY);
    assert!(matches!(
        disk.open(&path, &how),
        Err(BackendError::NotFound { .. })
    ));
}

// MS-FSA 2.1.5.10.4, MS-SMB2 3.3.4.2
#[tokio::test]
async fn a_long_copy_is_answered_with_pending_first() {
    const SIZE: u64 = 20 << 20;
    let config = ServerConfig {
        share_wait: Duration::ZERO,
        ..ServerConfig::default()
    };
    let rig = over(Arc::new(open_to_all(MemoryBackend::new())), config);
    let mut client = rig.ready("plain").await;
    let (from, to) = (
        open(&mut client, "from", CreateOptions::NONE).await,
        open(&mut client, "to", CreateOptions::NONE).await,
    );
    let end = FileEndOfFileInformation { end_of_file: SIZE };
    for id in [from, to] {
        let status = set(&mut client, id, FileClass::EndOfFile, end.to_bytes()).await;
        assert_eq!(status, NtStatus::SUCCESS);
    }
    write(&mut client, from, SIZE - 4, b"last").await;
    let input = DuplicateExtents {
        source_file_id: from,
        source_file_offset: 0,
        target_file_offset: 0,
        byte_count: SIZE,
    };
    let request = IoctlRequest {
        ctl_code: code::DUPLICATE_EXTENTS_TO_FILE,
        file_id: to,
        input: input.to_bytes(),
        flags: IOCTL_FLAG_IS_FSCTL,
        ..IoctlRequest::default()
    };
    let (pending, _) = client
        .request(Command::Ioctl, |out| request.encode(out))
        .await;
    assert_eq!(pending.status(), NtStatus::PENDING);
    let (done, _) = client.receive().await.unwrap();
    assert_eq!(
        (done.status(), done.message_id),
        (NtStatus::SUCCESS, pending.message_id)
    );
    let read = ReadRequest {
        file_id: to,
        offset: SIZE - 4,
        length: 4,
        ..ReadRequest::default()
    };
    let (_, message) = client.request(Command::Read, |out| read.encode(out)).await;
    assert_eq!(
        ReadResponse::decode(&message).unwrap().data.as_ref(),
        b"last"
    );
}

/// What a volume says of itself is what it does.
// MS-FSCC 2.5.1
#[tokio::test]
async fn blocks_are_shared_where_the_volume_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(directory.path())
        .unwrap()
        .with_least_capabilities();
    let least = over(Arc::new(open_to_all(backend)), ServerConfig::default());
    for (rig, shares) in [(Rig::new(), true), (least, false)] {
        let mut client = rig.ready("plain").await;
        let (from, to) = (
            open(&mut client, "from", CreateOptions::NONE).await,
            open(&mut client, "to", CreateOptions::NONE).await,
        );
        let request = QueryInfoRequest::new(InfoType::FileSystem, FS_ATTRIBUTE, 4096, to);
        let (_, message) = client
            .request(Command::QueryInfo, |out| request.encode(out))
            .await;
        let output = QueryInfoResponse::decode(&message).unwrap().output;
        let volume = FileFsAttributeInformation::decode(&output).unwrap();
        let said = volume
            .attributes
            .contains(FsAttributes::SUPPORTS_BLOCK_REFCOUNTING);
        for id in [from, to] {
            write(&mut client, id, 0, b"data").await;
        }
        let input = DuplicateExtents {
            source_file_id: from,
            byte_count: 4,
            ..DuplicateExtents::default()
        };
        let code = code::DUPLICATE_EXTENTS_TO_FILE;
        let (status, _) = ioctl(&mut client, code, to, input.to_bytes(), 0).await;
        let expected = if shares {
            NtStatus::SUCCESS
        } else {
            NtStatus::INVALID_DEVICE_REQUEST
        };
        assert_eq!((said, status), (shares, expected));
    }
}

/// A client that hears that nothing was made finds nothing.
#[tokio::test]
async fn a_stream_that_cannot_be_made_leaves_no_file() {
    let (rig, disk) = faulty();
    let mut client = rig.ready("plain").await;
    disk.inject(Fault::error(Op::Open, no_space).on("new:stream"));
    let request = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Create,
        name: "new:stream".to_owned(),
        ..CreateRequest::default()
    };
    let (header, _) = client
        .request(Command::Create, |out| request.encode(out))
        .await;
    assert_eq!(header.status(), NtStatus::DISK_FULL);
    let how = OpenHow::existing(Want::PATH_ONLY);
    let left = disk.open(&RelPath::parse_smb("new").unwrap(), &how);
    assert!(matches!(left, Err(BackendError::NotFound { .. })));
}
