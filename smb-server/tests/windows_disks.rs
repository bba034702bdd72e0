//! The steps of Windows' driver of virtual disks, with the answers of Windows Server 2016. Both are
//! those of the captures that Microsoft publishes for MS-VSOD 3.1.
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_proto::{
    Command,
    context::{
        CreateContextRequest as Asked, CreateContextResponse as Answered, DurableRequestV2,
        UnknownContext,
    },
    fsctl::code,
    message::{
        create::{CreateRequest, CreateResponse},
        flush::FlushRequest,
        query_info::{InfoType, QueryInfoRequest},
        read::{ReadRequest, ReadResponse},
    },
};
use smb_types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileAttributes, FileId, Guid,
    LeaseState, NtStatus, ShareAccess,
};

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, kept},
    requests::on_disk,
};

const DISK: &str = "disk.vhdx";
const DISK_BYTES: u64 = 0x8040_0000;
const READ: u32 = 0x12_0089;
const READ_WRITE: u32 = 0x12_019F;
const ATTRIBUTES: u32 = 0x10_0080;
/// The name of SVHDX_OPEN_DEVICE_CONTEXT (MS-SMB2 2.2.13.2).
const OPEN_DEVICE: u128 = 0x9CCB_CF9E_04C1_E643_980E_158D_A1F6_EC83;

/// With a lease and a durable handle, unless it only reads attributes.
fn request(name: &str, access: u32, share: u32, options: u32) -> CreateRequest {
    let mut request = existing(name);
    if access != ATTRIBUTES {
        request = kept(name, 1 + u8::try_from(name.len()).unwrap());
        let create_guid = Guid(smb_server::clock::random());
        request
            .contexts
            .push(Asked::DurableRequestV2(DurableRequestV2 {
                create_guid,
                ..Default::default()
            }));
    }
    request
        .contexts
        .push(Asked::MaximalAccess(Default::default()));
    CreateRequest {
        desired_access: AccessMask(access),
        share_access: ShareAccess(share),
        create_options: CreateOptions(options),
        create_disposition: CreateDisposition::Open,
        ..request
    }
}

/// The driver adds the context of shared disks, version 2, also for a disk that is not shared.
fn by_driver(mut request: CreateRequest) -> CreateRequest {
    let (name, mut data) = (OPEN_DEVICE.to_be_bytes().into(), vec![0; 192]);
    (data[0], data[28]) = (2, 4);
    request
        .contexts
        .push(Asked::Unknown(UnknownContext { name, data }));
    request
}

async fn open_disk(
    m: &mut Machine,
    request: &CreateRequest,
    expected: (CreateAction, u64),
) -> FileId {
    let (_, message) = m
        .ask(Command::Create, body(|out| request.encode(out)))
        .await;
    let answer = CreateResponse::decode(&message).unwrap();
    assert_eq!((answer.create_action, answer.end_of_file), expected);
    assert_eq!(answer.file_attributes, FileAttributes::ARCHIVE);
    let contexts = || answer.contexts.iter();
    assert!(contexts().any(|it| matches!(it, Answered::DurableV2(_))));
    assert!(contexts().any(|it| matches!(it, Answered::Lease(it) if it.state == LeaseState::RWH)));
    answer.file_id
}

/// After each open, Windows asks for a security descriptor with the SACL, and is refused.
async fn open_again(m: &mut Machine, request: &CreateRequest) -> FileId {
    let disk = open_disk(m, request, (CreateAction::Opened, DISK_BYTES)).await;
    let all = QueryInfoRequest {
        additional_information: 0xF,
        ..QueryInfoRequest::new(InfoType::Security, 0, 0, disk)
    };
    assert_eq!(m.query(&all).await, Err(NtStatus::ACCESS_DENIED));
    disk
}

async fn open_root(m: &mut Machine) -> FileId {
    let mut root = request("", 0x10_0088, 7, 0x20);
    if let Asked::Lease(lease) = &mut root.contexts[0] {
        lease.state = LeaseState::NONE;
    }
    m.open(&root).await
}

async fn make_resilient(m: &mut Machine, disk: FileId) {
    let timeout_ms = 30_000_u64.to_le_bytes();
    assert_eq!(
        m.fsctl(disk, code::LMR_REQUEST_RESILIENCY, &timeout_ms)
            .await,
        Ok(Vec::new())
    );
}

async fn with_a_disk() -> (tempfile::TempDir, Rig, Machine) {
    let directory = tempfile::tempdir().unwrap();
    let rig = on_disk(directory.path());
    let mut m = Machine::new(&rig, 1, "plain").await;
    let root = open_root(&mut m).await;
    m.close(root).await;
    let create = CreateRequest {
        create_disposition: CreateDisposition::Create,
        file_attributes: FileAttributes::NORMAL,
        ..request(DISK, READ_WRITE, 7, 0x40_0060)
    };
    let disk = open_disk(&mut m, &create, (CreateAction::Created, 0)).await;
    assert_eq!(
        m.fsctl(disk, code::SET_COMPRESSION, &[0; 2]).await,
        Ok(Vec::new())
    );
    m.close(disk).await;
    let file = std::fs::File::options()
        .write(true)
        .open(directory.path().join(DISK));
    file.unwrap().set_len(DISK_BYTES).unwrap();
    (directory, rig, m)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_disk_is_attached_and_its_headers_are_written() {
    let (_directory, _rig, m) = &mut with_a_disk().await;
    let file_id = open_again(m, &by_driver(request(DISK, READ_WRITE, 1, 0x48))).await;
    open_root(m).await;
    make_resilient(m, file_id).await;
    let reader = open_again(m, &by_driver(request(DISK, READ, 3, 0x40))).await;
    m.close(reader).await;
    // The files of change tracking.
    for missing in [
        by_driver(request("disk.vhdx.rct", ATTRIBUTES, 7, 0x40_0040)),
        request("disk.vhdx.mrt", 0x1_0080, 7, 0x1000),
    ] {
        assert_eq!(
            m.create(&missing).await,
            Err(NtStatus::OBJECT_NAME_NOT_FOUND)
        );
        let root = open_root(m).await;
        m.close(root).await;
    }
    for (offset, length) in [
        (0x10_0000, 4096),
        (0x1_0000, 4096),
        (0x2_0000, 4096),
        (0x10_1000, 8192),
    ] {
        m.write(file_id, offset, &vec![1; length]).await.unwrap();
        let (header, _) = m
            .ask(
                Command::Flush,
                body(|out| FlushRequest { file_id }.encode(out)),
            )
            .await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_disk_that_has_grown_is_inspected() {
    let (_directory, _rig, m) = &mut with_a_disk().await;
    let writer = open_again(m, &request(DISK, READ_WRITE, 3, 0x60)).await;
    open_root(m).await;
    let probe = m.open(&request(DISK, ATTRIBUTES, 7, 0x40_0040)).await;
    let of_volume =
        |class, length| QueryInfoRequest::new(InfoType::FileSystem, class, length, probe);
    // FileFsSectorSizeInformation, without the size that is fastest.
    let mut sectors = m.query(&of_volume(11, 28)).await.unwrap();
    sectors.drain(8..12);
    assert_eq!(
        sectors,
        [512, 512, 512, 0xB, 0, 0].map(u32::to_le_bytes).concat()
    );
    assert_eq!(m.query(&of_volume(3, 24)).await.unwrap().len(), 24);
    let file_id = open_again(m, &by_driver(request(DISK, READ, 3, 0x40))).await;
    m.close(writer).await;
    make_resilient(m, file_id).await;
    let second = open_again(m, &by_driver(request(DISK, READ, 1, 0x40))).await;
    make_resilient(m, second).await;
    let network_open = m
        .query(&QueryInfoRequest::new(InfoType::File, 34, 56, file_id))
        .await;
    assert_eq!(
        network_open.unwrap()[40..],
        [DISK_BYTES, 0x20].map(u64::to_le_bytes).concat()
    );
    // Windows does not clear the padding behind the usage.
    let whole = [0, u64::MAX >> 1, 0xFFFF_0000_0000_0001]
        .map(u64::to_le_bytes)
        .concat();
    let one_region = [1 << 32, 1, 0, DISK_BYTES, 1]
        .map(u64::to_le_bytes)
        .concat();
    assert_eq!(
        m.fsctl(file_id, code::QUERY_FILE_REGIONS, &whole).await,
        Ok(one_region)
    );
    for (offset, length) in [(0, 0x5_0000_u32), (0x20_0000, 0x1_0000), (0x21_0000, 4096)] {
        let mut header = m.client.header(Command::Read);
        header.credit_charge = length.div_ceil(1 << 16).try_into().unwrap();
        m.client.next_id += u64::from(header.credit_charge) - 1;
        let (id, read) = (
            header.message_id,
            ReadRequest {
                file_id,
                offset,
                length,
                ..ReadRequest::default()
            },
        );
        let message = m.client.encode(header, |out| read.encode(out));
        m.client.send_raw(&message).await;
        let (_, (_, answer)) = m.answer(id).await;
        assert_eq!(
            ReadResponse::decode(&answer).unwrap().data.len(),
            length as usize
        );
    }
    for handle in [probe, second, file_id] {
        m.close(handle).await;
    }
}

#[tokio::test]
async fn a_group_gives_the_security_privilege() {
    let rig = Rig::new();
    rig.store.apply(&persistence_model::Command::GroupAdd {
        name: "SACL-Managers".to_owned(),
        comment: String::new(),
        gid: None,
    });
    let for_sacl = CreateRequest {
        desired_access: AccessMask(0x0100_0000),
        ..existing("")
    };
    let mut m = Machine::new(&rig, 1, "plain").await;
    assert_eq!(m.create(&for_sacl).await, Err(NtStatus::PRIVILEGE_NOT_HELD));
    rig.add_alice_to("sacl-managers");
    Machine::new(&rig, 2, "plain").await.open(&for_sacl).await;
}
