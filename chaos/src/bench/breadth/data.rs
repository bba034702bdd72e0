//! The rows about the contents of files.

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use smb_proto::fsctl::offload::{
    OffloadReadRequest, OffloadReadResponse, OffloadWriteRequest, OffloadWriteResponse,
};
use smb_proto::fsctl::{CopychunkChunk, code};
use smb_proto::info::FileClass;
use smb_types::CreateDisposition;

use super::scene::{ALL, ONCE, READ, SMALL, Scene};
use crate::workload::copy_chunks;

const FILE: &str = "data.bin";
const MIB: u32 = 1 << 20;
/// READs or WRITEs in progress.
const DEPTH: usize = 4;
static DATA: [u8; MIB as usize] = [0; MIB as usize];

/// The offsets and lengths of the requests for a file of the scene's size in KiB.
fn parts(scene: &Scene<'_>) -> impl Iterator<Item = (u64, u32)> + use<> {
    let bytes = scene.size << 10;
    let offsets = (0..bytes).step_by(MIB as usize);
    offsets.map(move |offset| (offset.into(), MIB.min(bytes - offset)))
}

pub(super) async fn nothing(_: &mut Scene<'_>) -> Result<()> {
    Ok(())
}

pub(super) async fn upload(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene
        .open(FILE, ALL, CreateDisposition::OverwriteIf)
        .await?;
    let size = u64::from(scene.size) << 10;
    (scene.set(file, FileClass::EndOfFile, size.to_le_bytes().to_vec())).await?;
    let write = |(offset, length): (u64, u32)| {
        let data = Bytes::from_static(&DATA[..length as usize]);
        scene.tree.write(file, offset, data, ONCE)
    };
    let writes = stream::iter(parts(scene)).map(write);
    writes.buffer_unordered(DEPTH).try_collect::<()>().await?;
    scene.close(file).await
}

pub(super) async fn download(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene.open(FILE, READ, CreateDisposition::Open).await?;
    let read = async |(offset, length)| {
        let data = scene.tree.read(file, offset, length, ONCE).await?;
        ensure!(data.len() == length as usize, "a short READ");
        Ok(())
    };
    let reads = stream::iter(parts(scene)).map(read);
    reads.buffer_unordered(DEPTH).try_collect::<()>().await?;
    scene.close(file).await
}

pub(super) async fn copy(scene: &mut Scene<'_>) -> Result<()> {
    let from = scene.open(FILE, READ, CreateDisposition::Open).await?;
    let to = scene
        .open("copy", ALL, CreateDisposition::OverwriteIf)
        .await?;
    let chunks = parts(scene).map(|(offset, length)| CopychunkChunk {
        source_offset: offset,
        target_offset: offset,
        length,
    });
    copy_chunks(&scene.tree, from, to, chunks.collect(), ONCE).await?;
    scene.close(from).await?;
    scene.close(to).await
}

pub(super) async fn copy_by_token(scene: &mut Scene<'_>) -> Result<()> {
    let from = scene.open(FILE, READ, CreateDisposition::Open).await?;
    let to = scene
        .open("copy", ALL, CreateDisposition::OverwriteIf)
        .await?;
    let copy_length = u64::from(scene.size) << 10;
    (scene.set(to, FileClass::EndOfFile, copy_length.to_le_bytes().to_vec())).await?;
    let read = OffloadReadRequest {
        size: 32,
        time_to_live_ms: 0,
        file_offset: 0,
        copy_length,
    };
    let output = (scene
        .tree
        .fsctl(from, code::OFFLOAD_READ, &read.to_bytes(), ONCE))
    .await?;
    let write = OffloadWriteRequest {
        size: 544,
        file_offset: 0,
        copy_length,
        transfer_offset: 0,
        token: OffloadReadResponse::decode(&output)?.token,
    };
    let output = (scene
        .tree
        .fsctl(to, code::OFFLOAD_WRITE, &write.to_bytes(), ONCE))
    .await?;
    let written = OffloadWriteResponse::decode(&output)?.length_written;
    ensure!(written == copy_length, "{written} bytes were copied");
    scene.close(from).await?;
    scene.close(to).await
}

pub(super) async fn sparse(scene: &mut Scene<'_>) -> Result<()> {
    let file = scene
        .open(FILE, ALL, CreateDisposition::OverwriteIf)
        .await?;
    scene.tree.fsctl(file, code::SET_SPARSE, &[1], ONCE).await?;
    scene.file = Some(file);
    Ok(())
}

fn range(first: u64, second: u64) -> Vec<u8> {
    [first, second].map(u64::to_le_bytes).concat()
}

/// Writes the last block of the range, and frees the range.
pub(super) async fn punch(scene: &mut Scene<'_>) -> Result<()> {
    let (file, end) = (scene.file()?, u64::from(scene.size) << 10);
    scene.tree.write(file, end - 4096, SMALL, ONCE).await?;
    (scene
        .tree
        .fsctl(file, code::SET_ZERO_DATA, &range(0, end), ONCE))
    .await?;
    Ok(())
}

pub(super) async fn scatter(scene: &mut Scene<'_>) -> Result<()> {
    sparse(scene).await?;
    for number in 0..u64::from(scene.size) {
        (scene.tree.write(scene.file()?, number << 20, SMALL, ONCE)).await?;
    }
    Ok(())
}

pub(super) async fn ranges(scene: &mut Scene<'_>) -> Result<()> {
    let (code, all) = (code::QUERY_ALLOCATED_RANGES, range(0, 1 << 40));
    let found = scene
        .tree
        .fsctl(scene.file()?, code, &all, ONCE)
        .await?
        .len()
        / 16;
    ensure!(found == scene.size as usize, "{found} ranges");
    Ok(())
}
