//! A file that is open at two nodes, as a shared virtual disk is: each reads what the other has
//! just written.

use bytes::Bytes;

use super::Row;
use super::lab::Lab;
use crate::checker::blocks::{self, BLOCK_BYTES, BlockId};
use crate::client::{Mount, OpenPlan, PersistentFile, Timeline};

const ROUNDS: u64 = 20;
/// So far in that a stream does not fit into an extended attribute.
const OFFSET: u64 = 1 << 20;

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
    first.unmount().await?;
    Ok(second.unmount().await?)
}
