//! For each operation: how its file is opened, where its blocks are, and its SMB request.

use bytes::Bytes;
use smb_proto::fsctl::{CopychunkChunk, DuplicateExtents, code};
use smb_proto::info::FileClass;
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, CreateOptions, FileId, ShareAccess};

use super::handle::Handle;
use super::matrix::Operation;
use crate::checker::versions::STAMP_BYTES;
use crate::client::{ClientError, OpenPlan, Try};
use crate::workload::copy_chunks;

const PAGE_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;
/// More than any writer has, and within one READ.
const EXTENDED_BLOCKS: usize = 255;
const APPEND_OFFSET: u64 = u64::MAX;

impl Operation {
    pub(super) fn path(self, writer: u16) -> String {
        match self {
            Self::Stream | Self::LargeStream => format!("file-{writer}:stream"),
            _ => format!("file-{writer}"),
        }
    }

    /// Plans the handle that moves. It admits no other writer, unless the operation needs one.
    pub(super) fn plan(self, writer: u16) -> OpenPlan {
        let mut plan = OpenPlan::read_write(&self.path(writer));
        if !self.is_cached() {
            plan.share_access = ShareAccess::READ;
        }
        match self {
            Self::Aio | Self::Extend | Self::SharedSync | Self::Unaligned => {
                plan.options |= CreateOptions::NO_INTERMEDIATE_BUFFERING
            }
            Self::Append => plan.desired_access.remove(AccessMask::WRITE_DATA),
            _ => {}
        }
        plan
    }

    pub(super) const fn block_bytes(self) -> usize {
        match self {
            Self::Stream => STAMP_BYTES,
            Self::Unaligned => SECTOR_BYTES,
            _ => PAGE_BYTES,
        }
    }

    /// Blocks of a file share no page: the write-back of one block would save its neighbours.
    pub(super) const fn offset(self, block: u16) -> usize {
        match self {
            Self::Stream => block as usize * STAMP_BYTES,
            Self::Unaligned => block as usize * PAGE_BYTES + SECTOR_BYTES,
            // Rounds take the highest blocks first.
            Self::Extend => (EXTENDED_BLOCKS - block as usize) * PAGE_BYTES,
            _ => block as usize * PAGE_BYTES,
        }
    }

    /// Where the blocks begin in the source file, if there is one. XFS would clone an aligned copy.
    pub(super) const fn source_start(self) -> Option<usize> {
        match self {
            Self::Copy => Some(SECTOR_BYTES),
            Self::Clone => Some(0),
            _ => None,
        }
    }

    /// Sends the request after which the block holds `data`. `second` is the source of a copy, or
    /// the handle for cached writes.
    pub(super) async fn send(
        self,
        handle: &Handle,
        second: FileId,
        block: u16,
        data: Bytes,
    ) -> Result<(), ClientError> {
        let (tree, id, once) = (&handle.tree, handle.id, Try::default());
        let (offset, length) = (self.offset(block) as u64, data.len() as u64);
        let source_offset = offset + self.source_start().unwrap_or(0) as u64;
        let fsctl = async |code, input: Vec<u8>| tree.fsctl(id, code, &input, once).await.map(drop);
        match self {
            Self::Aio
            | Self::Extend
            | Self::SharedSync
            | Self::Blocking
            | Self::Unaligned
            | Self::Append
            | Self::Stream
            | Self::LargeStream
            | Self::Layer
            | Self::Journal
            | Self::Merge => self.write(handle, block, data).await,
            Self::Flush | Self::FlushOtherHandle | Self::FlushOtherNode => {
                tree.write(second, offset, data, once).await
            }
            Self::Copy => {
                let chunk = CopychunkChunk {
                    source_offset,
                    target_offset: offset,
                    length: length as u32,
                };
                copy_chunks(tree, second, id, vec![chunk], once).await
            }
            Self::Clone => {
                let extents = DuplicateExtents {
                    source_file_id: second,
                    source_file_offset: source_offset,
                    target_file_offset: offset,
                    byte_count: length,
                };
                fsctl(code::DUPLICATE_EXTENTS_TO_FILE, extents.to_bytes()).await
            }
            Self::Zero => {
                let range = [offset, offset + length].map(u64::to_le_bytes);
                fsctl(code::SET_ZERO_DATA, range.concat()).await
            }
            Self::Size => {
                let (class, end) = (FileClass::EndOfFile.to_wire(), offset.to_le_bytes());
                tree.set_info(&SetInfoRequest::file(class, id, end.to_vec()), once)
                    .await
            }
        }
    }

    /// Sends a WRITE of a block through the handle that moves.
    pub(super) async fn write(
        self,
        handle: &Handle,
        block: u16,
        data: Bytes,
    ) -> Result<(), ClientError> {
        let offset = match self {
            Self::Append => APPEND_OFFSET,
            _ => self.offset(block) as u64,
        };
        handle
            .tree
            .write(handle.id, offset, data, Try::default())
            .await
    }
}
