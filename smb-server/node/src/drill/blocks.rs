//! The numbered blocks of a drill.
//!
//! Each request in flight has a region of the file, which it uses as a ring, so a long drill needs
//! no more than 32 MiB. A block is verified before it is overwritten, or else at the end.

use std::time::{Duration, Instant};

use smb_client::{ClientError, Event, PersistentFile};
use tokio_util::sync::CancellationToken;

/// Requests in flight.
pub(super) const DEPTH: u64 = 32;
const BLOCK_BYTES: u32 = 4096;
const REGION_BLOCKS: u64 = 256;
/// Blocks that one READ verifies. They fill a region evenly.
const READ_BLOCKS: u32 = 16;
/// Blocks that each region gets after the failover.
const BLOCKS_AFTER: u64 = 16;

/// A part of the file, and what is known of its blocks.
#[derive(Default)]
pub(super) struct Region {
    index: u64,
    pub(super) acknowledged: u64,
    /// The blocks that were read back, whether right or wrong.
    pub(super) checked: u64,
    pub(super) wrong: u64,
    pub(super) first_wrong_offset: Option<u64>,
    /// The node that has acknowledged a write after the failover.
    pub(super) new_node: Option<u64>,
    /// The longest wait for an acknowledgement by that node.
    pub(super) pause: Option<Duration>,
}

impl Region {
    pub(super) fn new(index: u64) -> Self {
        Self {
            index,
            ..Self::default()
        }
    }

    /// Writes until another node than `first_node` has acknowledged some blocks.
    pub(super) async fn write(
        &mut self,
        file: &PersistentFile,
        first_node: u64,
        stop: &CancellationToken,
    ) -> Result<(), ClientError> {
        let mut left = BLOCKS_AFTER;
        while left > 0 && !stop.is_cancelled() {
            let (block, began) = (self.acknowledged, Instant::now());
            if block - self.checked == REGION_BLOCKS {
                self.verify_next(file).await?;
            }
            let node = file
                .write(self.offset(block), self.content(block).into())
                .await?
                .node_id;
            self.acknowledged += 1;
            if node != first_node {
                if self.new_node.replace(node).is_none() {
                    file.mount().timeline.note(Event::FirstWrite { node });
                }
                self.pause = self.pause.max(Some(began.elapsed()));
                left -= 1;
            }
        }
        Ok(())
    }

    /// Verifies the acknowledged blocks that are still in the file.
    pub(super) async fn verify_rest(&mut self, file: &PersistentFile) -> Result<(), ClientError> {
        while self.checked < self.acknowledged {
            self.verify_next(file).await?;
        }
        Ok(())
    }

    async fn verify_next(&mut self, file: &PersistentFile) -> Result<(), ClientError> {
        let data = file
            .read(self.offset(self.checked), READ_BLOCKS * BLOCK_BYTES)
            .await?;
        self.compare(&data);
        Ok(())
    }

    fn compare(&mut self, data: &[u8]) {
        let mut found = data.chunks(BLOCK_BYTES as usize);
        let end = self.acknowledged.min(self.checked + u64::from(READ_BLOCKS));
        for block in self.checked..end {
            if found.next() != Some(&self.content(block)[..]) {
                self.wrong += 1;
                self.first_wrong_offset = self.first_wrong_offset.or(Some(self.offset(block)));
            }
        }
        self.checked = end;
    }

    fn offset(&self, block: u64) -> u64 {
        (self.index * REGION_BLOCKS + block % REGION_BLOCKS) * u64::from(BLOCK_BYTES)
    }

    fn content(&self, block: u64) -> Vec<u8> {
        let line = format!("{:015}\n", block * DEPTH + self.index);
        line.repeat(BLOCK_BYTES as usize / line.len()).into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_a_misplaced_and_a_missing_block_are_wrong() {
        let mut region = Region {
            checked: 256,
            acknowledged: 260,
            ..Region::new(1)
        };
        let (right, stale) = (region.content(256), region.content(1));
        region.compare(&[right, stale, Region::new(2).content(258)].concat());
        assert_eq!((region.checked, region.wrong), (260, 3));
        assert_eq!(region.first_wrong_offset, Some((1 << 20) + 4096));
    }
}
