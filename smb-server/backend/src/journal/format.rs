//! The bytes of a journal (docs/formats/failover-journal.md).

use smb_types::FileTime;

use crate::Range;

/// Frames start at multiples of this, so that no append rewrites an acknowledged sector.
pub(super) const ALIGNMENT: usize = 4096;
pub(super) const HEADER_BYTES: usize = 32;
/// The most data in one entry, and the size from which a frame takes no further entry.
pub(super) const BATCH_BYTES: usize = 16 << 20;
const MAGIC: &[u8; 4] = b"HFJ1";
const ENTRY_BYTES: usize = 17;

const TARGET: u8 = 0;
const WRITE: u8 = 1;
const ZERO: u8 = 2;
const GROW: u8 = 3;
const ORIGIN: u8 = 4;
const MERGE: u8 = 5;

/// A change of the target. Applying all changes again gives the same file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change<'a> {
    /// Data at an offset.
    Write(u64, &'a [u8]),
    /// A range reads as zeros. The size stays.
    Zero(Range),
    /// The file has at least this size.
    Grow(u64),
}

/// The file that a journal belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its inode number.
    pub inode: u64,
    /// Its path in the share, with backslashes.
    pub path: String,
}

/// The identity of a journal's own file. No copy has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) file_system: u64,
    pub(super) inode: u64,
    pub(super) generation: u64,
}

/// Where a journal began, and the state of its target at that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) place: Place,
    /// The generation in the target's key.
    pub(super) generation: u64,
    pub(super) last_write: FileTime,
    /// The target's change time, and the latest one that its recovery can give it.
    pub(super) change: (FileTime, FileTime),
}

impl Origin {
    fn encode(&self) -> Vec<u8> {
        let fields = [
            self.place.file_system,
            self.place.inode,
            self.place.generation,
            self.generation,
            self.last_write.0,
            self.change.0.0,
            self.change.1.0,
        ];
        fields.map(u64::to_le_bytes).concat()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let field = |index: usize| number(data, 8 * index);
        Some(Self {
            place: Place {
                file_system: field(0)?,
                inode: field(1)?,
                generation: field(2)?,
            },
            generation: field(3)?,
            last_write: FileTime(field(4)?),
            change: (FileTime(field(5)?), FileTime(field(6)?)),
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    Target(Target),
    Origin(Origin),
    /// From here on, a merge may have changed the target.
    Merge,
    Change(Change<'a>),
}

/// Adds an entry to a frame, which starts empty.
pub(super) fn push(frame: &mut Vec<u8>, entry: &Entry<'_>) {
    let encoded;
    let (kind, offset, length, data) = match *entry {
        Entry::Origin(origin) => {
            encoded = origin.encode();
            (ORIGIN, 0, encoded.len() as u64, &encoded[..])
        }
        Entry::Merge => (MERGE, 0, 0, &[][..]),
        Entry::Target(Target { inode, ref path }) => {
            (TARGET, inode, path.len() as u64, path.as_bytes())
        }
        Entry::Change(Change::Write(offset, data)) => (WRITE, offset, data.len() as u64, data),
        Entry::Change(Change::Zero(range)) => (ZERO, range.offset, range.length, &[][..]),
        Entry::Change(Change::Grow(size)) => (GROW, size, 0, &[][..]),
    };
    frame.resize(frame.len().max(HEADER_BYTES), 0);
    for field in [
        &[kind][..],
        &offset.to_le_bytes(),
        &length.to_le_bytes(),
        data,
    ] {
        frame.extend_from_slice(field);
    }
}

/// Completes the header, and pads the frame.
pub(super) fn finish(frame: &mut Vec<u8>, id: u64, position: u64) {
    let fields = [id, position, frame.len() as u64].map(u64::to_le_bytes);
    frame[8..HEADER_BYTES].copy_from_slice(fields.as_flattened());
    let checksum = crc32fast::hash(&frame[8..]).to_le_bytes();
    frame[..8].copy_from_slice([*MAGIC, checksum].as_flattened());
    frame.resize(frame.len().next_multiple_of(ALIGNMENT), 0);
}

fn number(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// The length without padding, if a frame of this journal starts here. Clients do not know the id,
/// so their data cannot pass for a header.
pub(super) fn length(header: &[u8], id: u64, position: u64) -> Option<usize> {
    let is_header =
        header.starts_with(MAGIC) && (number(header, 8)?, number(header, 16)?) == (id, position);
    let length = usize::try_from(number(header, 24)?).ok()?;
    (is_header && (HEADER_BYTES..3 * BATCH_BYTES).contains(&length)).then_some(length)
}

/// Checks a frame without its padding.
pub(super) fn is_intact(frame: &[u8]) -> bool {
    frame[4..8] == crc32fast::hash(&frame[8..]).to_le_bytes()
}

/// The entries of an intact frame, each with the place of its data. None: one is unknown.
pub(super) fn entries(frame: &[u8]) -> Option<Vec<(Entry<'_>, u64)>> {
    let frame = frame.get(..usize::try_from(number(frame, 24)?).ok()?)?;
    let (mut at, mut all) = (HEADER_BYTES, Vec::new());
    while let Some(&kind) = frame.get(at) {
        let (offset, length) = (number(frame, at + 1)?, number(frame, at + 9)?);
        offset.checked_add(length)?;
        at += ENTRY_BYTES;
        let bytes = if matches!(kind, TARGET | WRITE | ORIGIN) {
            usize::try_from(length).ok()?
        } else {
            0
        };
        let data = frame[at..].get(..bytes)?;
        let entry = match kind {
            TARGET => Entry::Target(Target {
                inode: offset,
                path: str::from_utf8(data).ok()?.to_owned(),
            }),
            WRITE => Entry::Change(Change::Write(offset, data)),
            ZERO => Entry::Change(Change::Zero(Range { offset, length })),
            GROW => Entry::Change(Change::Grow(offset)),
            ORIGIN => Entry::Origin(Origin::decode(data)?),
            MERGE => Entry::Merge,
            _ => return None,
        };
        all.push((entry, at as u64));
        at += bytes;
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Assembled from the format's page, with zlib's CRC-32.
    const GOLDEN: &str = "48464a31b16babd1070000000000000000000000000000006900000000000000000900\
        0000000000000300000000000000615c6203bc02000000000000000000000000000001\
        0500000000000000020000000000000078790203000000000000000400000000000000";
    const GOLDEN_ORIGIN: &str = "48464a3155878713070000000000000000000000000000007a00000000000000\
        040000000000000000380000000000000001000000000000000200000000000000030000000000000004000000\
        000000000500000000000000060000000000000007000000000000000500000000000000000000000000000000";

    #[test]
    fn the_bytes_of_the_origin_and_the_merge_stay() {
        let origin = Origin {
            place: Place {
                file_system: 1,
                inode: 2,
                generation: 3,
            },
            generation: 4,
            last_write: FileTime(5),
            change: (FileTime(6), FileTime(7)),
        };
        compare([Entry::Origin(origin), Entry::Merge], GOLDEN_ORIGIN);
    }

    #[test]
    fn the_bytes_stay() {
        let all = [
            Entry::Target(Target {
                inode: 9,
                path: "a\\b".to_owned(),
            }),
            Entry::Change(Change::Grow(700)),
            Entry::Change(Change::Write(5, b"xy")),
            Entry::Change(Change::Zero(Range {
                offset: 3,
                length: 4,
            })),
        ];
        compare(all, GOLDEN);
    }

    fn compare<const N: usize>(all: [Entry<'_>; N], golden: &str) {
        let (mut frame, golden) = (Vec::new(), hex::decode(golden).unwrap());
        all.iter().for_each(|entry| push(&mut frame, entry));
        finish(&mut frame, 7, 0);
        assert_eq!((&frame[..golden.len()], frame.len()), (&golden[..], 4096));
        assert!(
            entries(&golden)
                .unwrap()
                .into_iter()
                .map(|(entry, _)| entry)
                .eq(all)
        );
    }
}
