//! Property: each block holds its last acknowledged version, or a version that was sent after it.
//!
//! Knows how a version looks; knows nothing of how it was written or read.

use bytes::Bytes;

/// The length of a stamp. A write that was never acknowledged may be torn between two stamps.
pub const STAMP_BYTES: usize = 16;
const MAGIC: [u8; 8] = *b"HFSTAMP1";

/// Names one version of one block. The version's data repeat it, each time with its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The writer, who has one file.
    pub writer: u16,
    /// The block of that file.
    pub block: u16,
    /// The version of that block.
    pub version: u16,
}

impl Stamp {
    /// Builds the data of the version. `length` is a multiple of [`STAMP_BYTES`].
    #[must_use]
    pub fn data(self, length: usize) -> Bytes {
        let fields = [self.writer, self.block, self.version, 0].map(u16::to_le_bytes);
        let mut data = [&MAGIC, fields.as_flattened()]
            .concat()
            .repeat(length / STAMP_BYTES);
        for (position, stamp) in (0..=u16::MAX).zip(data.chunks_mut(STAMP_BYTES)) {
            stamp[STAMP_BYTES - 2..].copy_from_slice(&position.to_le_bytes());
        }
        data.into()
    }

    /// Decodes the stamp at the start of `data`.
    #[must_use]
    pub fn at(data: &[u8]) -> Option<Self> {
        let fields = data.get(..STAMP_BYTES)?.strip_prefix(&MAGIC)?;
        let [writer, block, version] =
            [0, 2, 4].map(|at| u16::from_le_bytes([fields[at], fields[at + 1]]));
        Some(Self {
            writer,
            block,
            version,
        })
    }
}

/// The versions of one block, in the order in which they were sent. All have the same length.
#[derive(Clone, Debug)]
pub struct Versions {
    sent: Vec<Bytes>,
    acknowledged: usize,
}

/// A block that holds an older version than the acknowledged one, or foreign bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("holds {found} at byte {offset}, but {acknowledged} was acknowledged")]
pub struct WrongVersion {
    offset: usize,
    found: String,
    acknowledged: String,
}

impl Versions {
    /// Starts with the content that is known to be on the disk.
    #[must_use]
    pub fn new(stable: Bytes) -> Self {
        Self {
            sent: vec![stable],
            acknowledged: 0,
        }
    }

    /// Records a version before it is sent, and returns its index.
    pub fn send(&mut self, data: Bytes) -> usize {
        self.sent.push(data);
        self.sent.len() - 1
    }

    /// Records that the server has reported the version with this index as stable.
    pub fn acknowledge(&mut self, index: usize) {
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Tells whether a version was sent after the last acknowledged one.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.acknowledged + 1 < self.sent.len()
    }

    /// Tells whether any change was acknowledged.
    #[must_use]
    pub const fn has_changed(&self) -> bool {
        self.acknowledged > 0
    }

    /// Judges the bytes from the block's start on. Bytes beyond the file's end count as zeros.
    pub fn check(&self, found: &[u8]) -> Result<(), WrongVersion> {
        let allowed = &self.sent[self.acknowledged..];
        let length = allowed[0].len();
        let mut found = found[..length.min(found.len())].to_vec();
        found.resize(length, 0);
        if allowed.iter().any(|version| *version == found) {
            return Ok(());
        }
        for (offset, piece) in (0..).step_by(STAMP_BYTES).zip(found.chunks(STAMP_BYTES)) {
            if !allowed
                .iter()
                .any(|version| version[offset..].starts_with(piece))
            {
                return Err(WrongVersion {
                    offset,
                    found: describe(piece),
                    acknowledged: describe(&allowed[0]),
                });
            }
        }
        Ok(())
    }
}

fn describe(data: &[u8]) -> String {
    match Stamp::at(data) {
        Some(Stamp { block, version, .. }) => format!("version {version} of block {block}"),
        None if data.iter().all(|byte| *byte == 0) => "no data".to_owned(),
        None => "foreign bytes".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_acknowledged_version_and_later_ones_pass() {
        let mut block = Versions::new(version(1));
        let [second, third, _] = [2, 3, 4].map(|number| block.send(version(number)));
        assert!(block.check(&version(1)).is_ok());
        block.acknowledge(third);
        block.acknowledge(second);
        let passes = [1, 2, 3, 4, 5].map(|number| block.check(&version(number)).is_ok());
        assert_eq!(passes, [false, false, true, true, false]);
    }

    #[test]
    fn a_write_may_be_torn_only_until_it_is_acknowledged() {
        let mut block = Versions::new(version(1));
        let index = block.send(version(2));
        let torn = [&version(2)[..32], &version(1)[32..]].concat();
        assert!(block.check(&torn).is_ok());
        block.acknowledge(index);
        assert_eq!(block.check(&torn).unwrap_err().offset, 32);
    }

    #[test]
    fn missing_and_misplaced_bytes_fail() {
        let (block, half) = (Versions::new(version(1)), version(1).slice(..32));
        assert!(block.check(&half).is_err());
        assert!(block.check(&half.repeat(2)).is_err());
    }

    fn version(version: u16) -> Bytes {
        Stamp {
            writer: 1,
            block: 7,
            version,
        }
        .data(64)
    }
}
