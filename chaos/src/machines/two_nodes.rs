//! A file that is open at two nodes, as a shared virtual disk is: each reads what the other has
//! just written, also at the end of a file that grows, and sees the attributes that it has set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use smb_proto::info::{FileBasicInformation, FileClass};
use smb_types::{AccessMask, FileAttributes};

use super::Row;
use super::lab::Lab;
use crate::checker::blocks::{self, BLOCK_BYTES, BlockId};
use crate::client::{Mount, OpenPlan, PersistentFile};

const ROUNDS: u64 = 20;
/// So far in that a stream does not fit into an extended attribute.
const OFFSET: u64 = 1 << 20;
/// A log is written so often, in records of this size up to this length.
const LOG_ROUNDS: usize = 10;
const RECORD_BYTES: usize = 700;
const LOG_BYTES: u32 = 14_000;

pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let connect = |node| Mount::connect_at(lab.mount_options(), node);
    let (first, second) = (connect(0).await?, connect(1).await?);
    for path in [
        format!("two-nodes-{number}"),
        format!("two-nodes-{number}:stream"),
    ] {
        let open = |mount| PersistentFile::open(mount, OpenPlan::read_write(&path));
        let (writer, reader) = (open(&first).await?, open(&second).await?);
        for round in 0..ROUNDS {
            let id = BlockId {
                seed: 0,
                writer: 0,
                number: round,
            };
            writer.write(OFFSET, Bytes::from(blocks::build(id))).await?;
            let data = reader.read(OFFSET, u32::try_from(BLOCK_BYTES)?).await?;
            if let Err(fault) = blocks::check(id, &data) {
                row.failures.push(format!(
                    "{path}, write {round}: the other node reads: {fault}"
                ));
                break;
            }
            row.blocks += 1;
        }
        writer.close().await?;
        reader.close().await?;
    }
    follow_log(&first, &second, &format!("two-nodes-{number}.log"), row).await?;
    follow_gaps(&first, &second, &format!("two-nodes-{number}.gaps"), row).await?;
    share_a_page(&first, &second, &format!("two-nodes-{number}.page"), row).await?;
    for (name, denied) in [
        ("read-write", AccessMask::NONE),
        ("write-only", AccessMask::READ_DATA),
    ] {
        let path = format!("two-nodes-{number}.{name}");
        follow_attributes(&first, &second, &path, denied, row).await?;
    }
    first.unmount().await?;
    Ok(second.unmount().await?)
}

/// One node writes beyond the end of a file. The other one reads there without asking for the size.
async fn follow_gaps(
    first: &Arc<Mount>,
    second: &Arc<Mount>,
    path: &str,
    row: &mut Row,
) -> anyhow::Result<()> {
    const RECORD: &[u8] = b"record";
    let open = |mount| PersistentFile::open(mount, OpenPlan::read_write(path));
    let (writer, reader) = (open(first).await?, open(second).await?);
    let mut end = 0;
    for gap in [0, 0, 1, 100, 4095, 4096, OFFSET] {
        writer.write(end + gap, Bytes::from_static(RECORD)).await?;
        let found = reader.read(end + gap, 100).await;
        if !found.as_ref().is_ok_and(|data| data == RECORD) {
            let found = found.map(|data| data.len());
            let failure = format!("{path}, {gap} bytes after the end: wrong read: {found:?}");
            row.failures.push(failure);
        }
        end += gap + RECORD.len() as u64;
    }
    writer.close().await?;
    Ok(reader.close().await?)
}

/// The nodes write neighbouring bytes in turn. Neither may bring back what it has read before.
async fn share_a_page(
    first: &Arc<Mount>,
    second: &Arc<Mount>,
    path: &str,
    row: &mut Row,
) -> anyhow::Result<()> {
    let open = |mount| PersistentFile::open(mount, OpenPlan::read_write(path));
    let files = [open(first).await?, open(second).await?];
    let mut expected = [0; 8];
    let length = u32::try_from(expected.len())?;
    files[0].write(0, Bytes::copy_from_slice(&expected)).await?;
    for (at, file) in files.iter().cycle().enumerate().take(expected.len()) {
        expected[at] = 1;
        file.write(at as u64, Bytes::from_static(&[1])).await?;
        let found = file.read(0, length).await?;
        if found[..] != expected {
            row.failures
                .push(format!("{path}: {:?} instead of {expected:?}", &found[..]));
            break;
        }
    }
    files[0].close().await?;
    Ok(files[1].close().await?)
}

/// One node changes the attributes of a file that the other one has open. That one transfers no
/// data, but sets the size before or after some of the changes.
async fn follow_attributes(
    first: &Arc<Mount>,
    second: &Arc<Mount>,
    path: &str,
    denied: AccessMask,
    row: &mut Row,
) -> anyhow::Result<()> {
    let open = |mount| {
        let mut plan = OpenPlan::read_write(path);
        plan.desired_access = plan.desired_access.without(denied);
        PersistentFile::open(mount, plan)
    };
    let (changer, watcher) = (open(first).await?, open(second).await?);
    let resize = async |size: Option<u64>| match size {
        Some(size) => watcher.set_len(size).await,
        None => Ok(()),
    };
    for (before, set, after) in [
        (None, FileAttributes::HIDDEN, None),
        (None, FileAttributes::SYSTEM, None),
        (Some(1), FileAttributes::HIDDEN, None),
        (None, FileAttributes::SYSTEM, Some(2)),
    ] {
        // A change of the size sets this bit.
        let set = set | FileAttributes::ARCHIVE;
        resize(before).await?;
        let basic = FileBasicInformation {
            file_attributes: set,
            ..FileBasicInformation::default()
        };
        changer
            .set_info(FileClass::Basic, &basic.to_bytes())
            .await?;
        resize(after).await?;
        let found = watcher.query_info(FileClass::Basic, 40).await?;
        let found = FileBasicInformation::decode(&found)?.file_attributes;
        if found != set {
            row.failures.push(format!(
                "{path}: the other node sees {found:?} instead of {set:?}"
            ));
            break;
        }
    }
    changer.close().await?;
    Ok(watcher.close().await?)
}

/// One node truncates a file and appends to it. Each read at the other one gives a prefix of it.
async fn follow_log(
    first: &Arc<Mount>,
    second: &Arc<Mount>,
    path: &str,
    row: &mut Row,
) -> anyhow::Result<()> {
    let log: Vec<u8> = (1..=251).cycle().take(LOG_BYTES.try_into()?).collect();
    let open = |mount| PersistentFile::open(mount, OpenPlan::read_write(path));
    let (writer, reader) = (open(first).await?, open(second).await?);
    let is_written = AtomicBool::new(false);
    let write = async {
        for _ in 0..LOG_ROUNDS {
            writer.set_len(0).await?;
            for (number, record) in log.chunks(RECORD_BYTES).enumerate() {
                let offset = (number * RECORD_BYTES) as u64;
                writer.write(offset, Bytes::copy_from_slice(record)).await?;
            }
        }
        is_written.store(true, Relaxed);
        anyhow::Ok(())
    };
    let read = |length| {
        let (reader, log, is_written) = (&reader, &log, &is_written);
        async move {
            let mut wrong = 0;
            while !is_written.load(Relaxed) {
                wrong += u64::from(!log.starts_with(&reader.read(0, length).await?));
            }
            anyhow::Ok(wrong)
        }
    };
    let ((), short, long) = tokio::try_join!(write, read(LOG_BYTES / 4), read(2 * LOG_BYTES))?;
    if short + long > 0 {
        let failure = format!(
            "{path}: {} reads at the other node were wrong",
            short + long
        );
        row.failures.push(failure);
    }
    writer.close().await?;
    Ok(reader.close().await?)
}
