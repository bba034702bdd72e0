//! Renames of streams (MS-FSA 2.1.5.15.12.1).
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_proto::info::{FileRenameInformation, RenameFlags};
use smb_proto::message::{create::CreateRequest, set_info::SetInfoRequest};
use smb_types::{AccessMask, FileId, NtStatus, ShareAccess};

use crate::rig::{
    machine::{Machine, body, existing, plain},
    requests::on_disk,
};

fn exclusive(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        share_access: ShareAccess::DELETE,
        ..plain(name)
    }
}

async fn rename(
    m: &mut Machine,
    file: FileId,
    to: &str,
    flags: RenameFlags,
) -> Result<(), NtStatus> {
    let file_name = to.to_owned();
    let info = body(|out| FileRenameInformation { flags, file_name }.encode(out));
    m.set(&SetInfoRequest::file(10, file, info)).await
}

async fn content(m: &mut Machine, name: &str) -> Result<Vec<u8>, NtStatus> {
    let file = m.create(&existing(name)).await?;
    let data = m.read(file).await;
    m.close(file).await;
    Ok(data)
}

#[tokio::test]
async fn a_handle_and_its_share_mode_follow_the_stream() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let file = m.open(&exclusive("f")).await;
    m.write(file, 0, b"data").await.unwrap();
    for (to, on_disk) in [(":a", ""), (":b:$DATA", ""), ("::$DATA", "data!")] {
        rename(m, file, to, RenameFlags::REPLACE_IF_EXISTS)
            .await
            .unwrap();
        m.write(file, 4, b"!").await.unwrap();
        assert_eq!(m.read(file).await, b"data!");
        assert_eq!(
            std::fs::read_to_string(dir.path().join("f")).unwrap(),
            on_disk
        );
        assert_eq!(
            content(m, &format!("f{to}")).await,
            Err(NtStatus::SHARING_VIOLATION)
        );
    }
    m.close(file).await;
    for gone in ["f:a", "f:b"] {
        assert_eq!(content(m, gone).await, Err(NtStatus::OBJECT_NAME_NOT_FOUND));
    }
}

#[tokio::test]
async fn the_unnamed_stream_is_replaced_only_if_it_is_empty_and_closed() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let (stream, file) = (m.open(&exclusive("f:s")).await, m.open(&plain("f")).await);
    m.write(stream, 0, b"stream").await.unwrap();
    let replace = RenameFlags::REPLACE_IF_EXISTS;
    assert_eq!(
        rename(m, stream, "::$DATA", RenameFlags::NONE).await,
        Err(NtStatus::OBJECT_NAME_COLLISION)
    );
    assert_eq!(
        rename(m, stream, "::$DATA", replace).await,
        Err(NtStatus::SHARING_VIOLATION)
    );
    m.write(file, 0, b"file").await.unwrap();
    m.close(file).await;
    assert_eq!(
        rename(m, stream, "::$DATA", replace).await,
        Err(NtStatus::INVALID_PARAMETER)
    );
    assert_eq!(m.read(stream).await, b"stream");
    assert_eq!(content(m, "f").await.unwrap(), b"file");
}
