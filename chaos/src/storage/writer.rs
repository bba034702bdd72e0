//! The writer of one cell: changes its file, and records what was sent and acknowledged.
//!
//! Each round changes new blocks, so that no later write hides a loss. Knows nothing of the fault.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use futures::future::join_all;
use smb_types::{AccessMask, CreateDisposition, NtStatus};

use super::departure::Roles;
use super::faults::FAULTED_VERSION;
use super::handle::{Client, Handle, connect, recover};
use super::matrix::{Load, Operation};
use crate::checker::versions::{STAMP_BYTES, Stamp, Versions};
use crate::client::{ClientError, OpenPlan, Tree, Try};
use crate::cluster::{CA_SHARE, PLAIN_SHARE};

const FIRST_VERSION: u16 = FAULTED_VERSION - 1;
const MOVED_VERSION: u16 = FAULTED_VERSION + 1;
/// No round changes this block. It is written at the new node.
const SPARE_BLOCK: u16 = 0;
/// Makes each file too large for an extended attribute, and for a shadow copy to copy it whole.
const UNCHANGED_BLOCKS: u16 = 17;
const READ_BYTES: u32 = 1 << 20;

/// The handles for a round. Most operations use the first for everything.
pub(super) struct Handles {
    pub(super) moving: Handle,
    second: Handle,
    flushing: Handle,
}

pub(super) struct Writer {
    pub(super) id: u16,
    pub(super) load: Load,
    pub(super) share: String,
    /// How many rounds the file has blocks for.
    pub(super) rounds: u16,
    blocks: RefCell<Vec<Versions>>,
    /// Rounds take their blocks from the end of the file, as truncations must.
    unused: Cell<u16>,
}

impl Writer {
    pub(super) fn new(id: u16, load: Load) -> Self {
        let rounds = if load.depth < 8 { 9 } else { 4 };
        // A merge needs a round before the fault.
        let early = u16::from(load.write == Operation::Merge);
        let count = UNCHANGED_BLOCKS + (early + rounds) * load.depth;
        let writer = Self {
            id,
            load,
            // Every handle on a continuously available share is write-through.
            share: if load.write.is_cached() {
                PLAIN_SHARE
            } else {
                CA_SHARE
            }
            .to_owned(),
            rounds,
            blocks: RefCell::default(),
            unused: Cell::new(count),
        };
        let blocks = (0..count).map(|block| Versions::new(writer.data(block, FIRST_VERSION)));
        writer.blocks.replace(blocks.collect());
        writer
    }

    /// Creates the file with the first version of each block, and the source of its copies.
    pub(super) async fn create_files(&self, tree: &Tree) -> Result<(), ClientError> {
        let write = self.load.write;
        let source = write
            .source_start()
            .map(|start| (self.source_path(), start, FAULTED_VERSION));
        for (path, start, version) in
            source
                .into_iter()
                .chain([(write.path(self.id), 0, FIRST_VERSION)])
        {
            let file = Handle::open(tree, &OpenPlan::read_write(&path)).await?;
            if !matches!(write, Operation::Append | Operation::Extend) {
                let mut content = vec![0; start + write.offset(self.unused.get())];
                for block in 0..self.unused.get() {
                    let data = self.data(block, version);
                    content[start + write.offset(block)..][..data.len()].copy_from_slice(&data);
                }
                tree.write(file.id, 0, content.into(), Try::default())
                    .await?;
            }
            tree.close(file.id, Try::default()).await?;
        }
        Ok(())
    }

    /// Opens or reclaims the handles at the old node.
    pub(super) async fn open(
        &self,
        client: &mut Client<'_>,
        roles: Roles,
    ) -> Result<Handles, ClientError> {
        let (write, moving) = (self.load.write, client.attach(roles.old).await?);
        let second = if write.is_cached() {
            Handle::open(&moving.tree, &write.plan(self.id)).await?
        } else if write.source_start().is_some() {
            Handle::open(&moving.tree, &OpenPlan::read_write(&self.source_path())).await?
        } else {
            moving.clone()
        };
        let flushing = match write {
            Operation::Flush => second.clone(),
            Operation::FlushOtherNode => {
                let tree = connect(client.cluster, roles.new, &self.share).await?;
                Handle::open(&tree, &write.plan(self.id)).await?
            }
            _ => moving.clone(),
        };
        Ok(Handles {
            moving,
            second,
            flushing,
        })
    }

    /// Sends as many requests at once as the depth says, and waits for their responses.
    pub(super) async fn round(&self, handles: &Handles) {
        let Load { write, depth } = self.load;
        // Concurrent truncations have no order, so all of a round cut off the same block.
        let count = if write == Operation::Size { 1 } else { depth };
        let first = self.unused.get() - count;
        self.unused.set(first);
        let requests = (0..depth).map(async |number| {
            let block = match write {
                Operation::Extend => first + count - 1 - number,
                _ => first + number % count,
            };
            let (data, index) = self.record(block, FAULTED_VERSION);
            let result = write
                .send(&handles.moving, handles.second.id, block, data)
                .await;
            result
                .inspect_err(|error| recover(&handles.moving.tree, error))
                .ok()?;
            if !write.is_cached() {
                self.acknowledge(block, index);
            }
            Some((block, index))
        });
        let written = join_all(requests).await;
        let Handle { tree, id } = &handles.flushing;
        // A client that has lost its writing handle knows that the cache may have gone with it.
        if write.is_cached()
            && tree.flush(*id, Try::default()).await.is_ok()
            && (write == Operation::Flush || handles.second.is_alive().await)
        {
            for (block, index) in written.into_iter().flatten() {
                self.acknowledge(block, index);
            }
        }
    }

    /// The blocks for the new node: those that a held request could still overwrite, and a spare.
    pub(super) fn blocks_to_write(&self, is_held: bool) -> Vec<u16> {
        // An append has no place yet, and the handle of cached writes does not move.
        let rewrites =
            is_held && self.load.write != Operation::Append && !self.load.write.is_cached();
        // A merge writes acknowledged blocks, too.
        let is_exposed = |block: &Versions| {
            block.is_in_doubt() || (self.load.write.is_journaled() && block.has_changed())
        };
        let in_doubt = self.blocks_where(|block| rewrites && is_exposed(block));
        [in_doubt, vec![SPARE_BLOCK]].concat()
    }

    /// Writes a newer version of these blocks.
    pub(super) async fn write_after_move(
        &self,
        handle: &Handle,
        blocks: &[u16],
    ) -> Result<(), ClientError> {
        let writes = blocks.iter().map(async |&block| {
            let (data, index) = self.record(block, MOVED_VERSION);
            let result = self.load.write.write(handle, block, data).await;
            result.inspect_err(|error| recover(&handle.tree, error))?;
            self.acknowledge(block, index);
            Ok(())
        });
        join_all(writes).await.into_iter().collect()
    }

    pub(super) fn blocks_where(&self, is_wanted: impl Fn(&Versions) -> bool) -> Vec<u16> {
        let blocks = self.blocks.borrow();
        (0..)
            .zip(blocks.iter())
            .filter_map(|(number, block)| is_wanted(block).then_some(number))
            .collect()
    }

    /// Reads the file, and describes each block that holds a wrong version.
    pub(super) async fn verify(&self, tree: &Tree) -> Result<Vec<String>, ClientError> {
        let plan = OpenPlan {
            desired_access: AccessMask::READ_DATA,
            disposition: CreateDisposition::Open,
            ..OpenPlan::read_write(&self.load.write.path(self.id))
        };
        let content = match Handle::open(tree, &plan).await {
            Err(error) if error.status() == Some(NtStatus::OBJECT_NAME_NOT_FOUND) => Bytes::new(),
            file => tree.read(file?.id, 0, READ_BYTES, Try::default()).await?,
        };
        let blocks = self.blocks.borrow();
        let places = self.locate(&content, blocks.len());
        let wrong =
            blocks
                .iter()
                .zip(places)
                .enumerate()
                .filter_map(|(number, (block, offset))| {
                    let wrong = block
                        .check(content.get(offset..).unwrap_or_default())
                        .err()?;
                    Some(format!("block {number} {wrong}"))
                });
        Ok(wrong.collect())
    }

    /// The offset of each block. An appended block is where it is found whole, or else missing.
    fn locate(&self, content: &[u8], count: usize) -> Vec<usize> {
        if self.load.write != Operation::Append {
            return (0..)
                .take(count)
                .map(|block| self.load.write.offset(block))
                .collect();
        }
        let (mut places, mut offset) = (vec![content.len(); count], 0);
        while let Some(rest) = content.get(offset..) {
            if let Some(stamp) = Stamp::at(rest)
                && rest.starts_with(&stamp.data(STAMP_BYTES))
                && rest.starts_with(&self.data(stamp.block, stamp.version))
                && let Some(place) = places.get_mut(usize::from(stamp.block))
            {
                *place = offset;
                offset += self.load.write.block_bytes();
            } else {
                offset += STAMP_BYTES;
            }
        }
        places
    }

    fn source_path(&self) -> String {
        format!("source-{}", self.id)
    }

    fn data(&self, block: u16, version: u16) -> Bytes {
        let length = self.load.write.block_bytes();
        match (self.load.write, version) {
            (Operation::Append | Operation::Extend, FIRST_VERSION)
            | (Operation::Zero | Operation::Size, FAULTED_VERSION) => vec![0; length].into(),
            _ => Stamp {
                writer: self.id,
                block,
                version,
            }
            .data(length),
        }
    }

    /// Records a version as sent, and returns its data and its index.
    fn record(&self, block: u16, version: u16) -> (Bytes, usize) {
        let data = self.data(block, version);
        let index = self.blocks.borrow_mut()[usize::from(block)].send(data.clone());
        (data, index)
    }

    fn acknowledge(&self, block: u16, index: usize) {
        self.blocks.borrow_mut()[usize::from(block)].acknowledge(index);
    }
}
