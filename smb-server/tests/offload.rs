//! Copies by token, and the other requests with which virtual disks are made.
#![allow(clippy::unwrap_used, reason = "tests")]

use smb_proto::fsctl::{code, file_regions::FileRegion, offload::*};
use smb_proto::message::{create::CreateRequest, set_info::SetInfoRequest};
use smb_types::{AccessMask, FileId, NtStatus};

use crate::rig::{
    machine::{Machine, plain},
    requests::{Outcome, on_disk},
};

const MIB: u64 = 1 << 20;

async fn token(
    m: &mut Machine,
    file: FileId,
    file_offset: u64,
    copy_length: u64,
) -> Outcome<OffloadReadResponse> {
    let input = OffloadReadRequest {
        size: 32,
        time_to_live_ms: 0,
        file_offset,
        copy_length,
    };
    Ok(
        OffloadReadResponse::decode(&m.fsctl(file, code::OFFLOAD_READ, &input.to_bytes()).await?)
            .unwrap(),
    )
}

async fn redeem(
    m: &mut Machine,
    file: FileId,
    token: OffloadToken,
    [file_offset, copy_length, transfer_offset]: [u64; 3],
) -> Outcome<u64> {
    let input = OffloadWriteRequest {
        size: 544,
        file_offset,
        copy_length,
        transfer_offset,
        token,
    };
    Ok(OffloadWriteResponse::decode(
        &m.fsctl(file, code::OFFLOAD_WRITE, &input.to_bytes())
            .await?,
    )
    .unwrap()
    .length_written)
}

async fn resize(m: &mut Machine, file: FileId, size: u64) {
    m.set(&SetInfoRequest::file(20, file, size.to_le_bytes().to_vec()))
        .await
        .unwrap();
}

/// Composed after MS-FSA and the layout of MS-VHDX; not a capture of Hyper-V.
#[tokio::test]
async fn a_disk_is_made_grown_and_merged() {
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let (parent, child) = (
        m.open(&plain("a.vhdx")).await,
        m.open(&plain("a.avhdx")).await,
    );
    for disk in [parent, child] {
        let is_off = m
            .fsctl(disk, code::SET_INTEGRITY_INFORMATION, &[0; 8])
            .await
            .is_ok();
        assert_eq!(
            m.fsctl(disk, code::GET_INTEGRITY_INFORMATION, &[])
                .await
                .unwrap()[0]
                == 0,
            is_off
        );
        m.write(disk, 0, b"vhdxfile").await.unwrap();
        m.write(disk, 2 * MIB, b"stale").await.unwrap();
        resize(m, disk, 20 * MIB).await;
        assert_eq!(
            redeem(m, disk, OffloadToken::ZEROS, [MIB, 19 * MIB, 0]).await,
            Ok(19 * MIB)
        );
    }
    m.write(child, 19 * MIB, b"guest").await.unwrap();
    let regions = m.fsctl(child, code::QUERY_FILE_REGIONS, &[]).await.unwrap();
    assert_eq!(
        FileRegion::decode(&regions[16..]),
        Ok(FileRegion {
            file_offset: 0,
            length: 20 * MIB,
            usage: 1
        })
    );

    let blocks = token(m, child, MIB, 256 * MIB).await.unwrap();
    assert_eq!(blocks.transfer_length, 19 * MIB);
    assert_eq!(
        redeem(m, parent, blocks.token, [20 * MIB, MIB, 0]).await,
        Err(NtStatus::END_OF_FILE)
    );
    resize(m, parent, 40 * MIB).await;
    assert_eq!(
        redeem(m, parent, blocks.token, [20 * MIB, 20 * MIB, MIB]).await,
        Ok(18 * MIB)
    );
    let mut expected = vec![0; 40 << 20];
    expected[..8].copy_from_slice(b"vhdxfile");
    expected[37 << 20..][..5].copy_from_slice(b"guest");
    assert!(std::fs::read(dir.path().join("a.vhdx")).unwrap() == expected);
}

#[tokio::test]
async fn a_token_is_for_its_bearer_and_for_unchanged_data() {
    let dir = tempfile::tempdir().unwrap();
    let rig = on_disk(dir.path());
    let (m, other) = (
        &mut Machine::new(&rig, 1, "plain").await,
        &mut Machine::new(&rig, 2, "plain").await,
    );
    let (from, to, theirs) = (
        m.open(&plain("from")).await,
        m.open(&plain("to")).await,
        other.open(&plain("to")).await,
    );
    m.write(from, 0, &[1; 700]).await.unwrap();
    m.write(to, 0, &[2; 1000]).await.unwrap();
    assert_eq!(
        token(m, from, 1, 512).await,
        Err(NtStatus::INVALID_PARAMETER)
    );
    let (first, all, invalid) = (
        token(m, from, 0, 700).await.unwrap().token,
        [0, 1024, 0],
        Err(NtStatus::INVALID_TOKEN),
    );
    assert_eq!(redeem(other, theirs, first, all).await, invalid);
    let blind = m
        .open(&CreateRequest {
            desired_access: AccessMask::READ_ATTRIBUTES,
            ..plain("from")
        })
        .await;
    let mut forged = first;
    forged.id[..8].copy_from_slice(&blind.persistent.to_le_bytes());
    assert_eq!(redeem(m, to, forged, all).await, invalid);
    assert_eq!(redeem(m, to, first, all).await, Ok(1024));

    m.write(from, 0, &[3]).await.unwrap();
    assert_eq!(redeem(m, to, first, all).await, invalid);
    let second = token(m, from, 0, 512).await.unwrap().token;
    m.close(from).await;
    assert_eq!(redeem(m, to, second, all).await, invalid);
    assert_eq!(m.read(to).await, [vec![1; 700], vec![0; 300]].concat());
}

#[tokio::test]
async fn a_token_ends_when_its_file_is_vetoed() {
    let dir = tempfile::tempdir().unwrap();
    let rig = on_disk(dir.path());
    let m = &mut Machine::new(&rig, 1, "plain").await;
    let (from, to) = (m.open(&plain("from")).await, m.open(&plain("to")).await);
    m.write(from, 0, &[1; 512]).await.unwrap();
    m.write(to, 0, &[2; 512]).await.unwrap();
    let (token, all) = (token(m, from, 0, 512).await.unwrap().token, [0, 512, 0]);
    assert_eq!(redeem(m, to, token, all).await, Ok(512));
    let veto = persistence_model::ShareOption::VetoFiles(vec!["from".to_owned()]);
    rig.set_option("plain", veto);
    assert_eq!(
        redeem(m, to, token, all).await,
        Err(NtStatus::INVALID_TOKEN)
    );
}

#[tokio::test]
async fn an_edited_token_is_refused_and_holes_stay_holes() {
    use std::os::unix::fs::MetadataExt as _;
    let dir = tempfile::tempdir().unwrap();
    let m = &mut Machine::new(&on_disk(dir.path()), 1, "data").await;
    let (from, to) = (m.open(&plain("from")).await, m.open(&plain("to")).await);
    for (file, offset) in [(from, MIB), (to, 2 * MIB)] {
        resize(m, file, 16 * MIB).await;
        m.write(file, offset, b"data").await.unwrap();
    }
    let token = token(m, from, 0, 16 * MIB).await.unwrap().token;
    let mut edited = token;
    // The time of expiry.
    edited.id[28] += 1;
    let all = [0, 16 * MIB, 0];
    assert_eq!(
        redeem(m, to, edited, all).await,
        Err(NtStatus::INVALID_TOKEN)
    );
    assert_eq!(redeem(m, to, token, all).await, Ok(16 * MIB));
    let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
    assert!(std::fs::read(from).unwrap() == std::fs::read(&to).unwrap());
    assert!(to.metadata().unwrap().blocks() * 512 < MIB);
}
