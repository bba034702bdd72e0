//! A file that is open at two nodes, as a shared virtual disk is: each reads what the other has
//! just written, also at the end of a file that grows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use smb_proto::info::FileClass;
use smb_proto::message::set_info::SetInfoRequest;

use super::Row;
use super::lab::Lab;
use crate::checker::blocks::{self, BLOCK_BYTES, BlockId};
use crate::client::{Mount, OpenPlan, PersistentFile, Timeline, Try};

const ROUNDS: u64 = 20;
/// So far in that a stream does not fit into an extended attribute.
const OFFSET: u64 = 1 << 20;
/// A log is written so often, in records of this size up to this length.
const LOG_ROUNDS: usize = 10;
const RECORD_BYTES: usize = 700;
const LOG_BYTES: u32 = 14_000;

pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let connect = |node| Mount::connect(lab.mount_options(), node, Timeline::default());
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
    first.unmount().await?;
    Ok(second.unmount().await?)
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
        let class = FileClass::EndOfFile.to_wire();
        let truncate = SetInfoRequest::file(class, writer.created.file_id, vec![0; 8]);
        for _ in 0..LOG_ROUNDS {
            let channel = first.channel().await?;
            channel.tree.set_info(&truncate, Try::default()).await?;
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
