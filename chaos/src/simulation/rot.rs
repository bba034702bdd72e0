//! Bit rot: flips one bit in a node's files, at a place where the store keeps something.

use std::path::{Path, PathBuf};

use raftstore::environment::{OpenFile, Random, SimulatedDisk};

/// Bytes of a log file's head, of a record's head, and the kind of a vote
/// (docs/formats/records.md).
const FILE_HEAD_BYTES: usize = 64;
const RECORD_HEAD_BYTES: usize = 24;
const VOTE: u8 = 2;

/// What the flipped bit is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Any record of the log.
    Log,
    /// The newest record of the log.
    LogEnd,
    /// The newest vote.
    Vote,
    /// The state database.
    State,
    /// The newest snapshot.
    Snapshot,
    /// The identity, the run marker or the member marker.
    Marker,
}

impl Part {
    pub(super) const ALL: [Self; 6] = [
        Self::Snapshot,
        Self::LogEnd,
        Self::Vote,
        Self::State,
        Self::Log,
        Self::Marker,
    ];

    /// The kind of fault, for tables.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Log | Self::LogEnd => "bit rot in the log",
            Self::Vote => "bit rot in the vote",
            Self::State => "bit rot in the state",
            Self::Snapshot => "bit rot in a snapshot",
            Self::Marker => "bit rot in a marker",
        }
    }

    /// The places that hold this part now, the oldest first.
    pub(super) fn places(self, disk: &SimulatedDisk) -> Vec<Place> {
        let files = |is_wanted: &dyn Fn(&Path) -> bool| -> Vec<Place> {
            let wanted = disk.files().into_iter();
            wanted
                .filter(|(path, bytes)| *bytes > 0 && is_wanted(path))
                .map(|(path, bytes)| Place { path, at: 0, bytes })
                .collect()
        };
        let is_in = |path: &Path, folder: &str| path.parent() == Some(Path::new(folder));
        let ends = |path: &Path, ending: &str| path.extension().is_some_and(|it| it == ending);
        let records = |kind: Option<u8>| -> Vec<Place> {
            let logs = files(&|path| is_in(path, "/data/log") && ends(path, "log"));
            let all = logs.iter().flat_map(|file| records(disk, file));
            all.filter(|(of, _)| kind.is_none_or(|kind| kind == *of))
                .map(|(_, place)| place)
                .collect()
        };
        let newest = |mut places: Vec<Place>| Vec::from_iter(places.pop());
        match self {
            Self::Log => records(None),
            Self::LogEnd => newest(records(None)),
            Self::Vote => newest(records(Some(VOTE))),
            Self::State => files(&|path| is_in(path, "/data/db")),
            Self::Snapshot => newest(files(&|path| {
                is_in(path, "/data/snapshots") && !ends(path, "part")
            })),
            Self::Marker => files(&|path| is_in(path, "/data") || ends(path, "member")),
        }
    }
}

/// Some bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    path: PathBuf,
    at: u64,
    bytes: u64,
}

impl Place {
    /// Flips one of its bits, and says which.
    pub(super) fn flip(&self, disk: &SimulatedDisk, random: &mut Random) -> String {
        let at = self.at + random.below(self.bytes);
        let bit = u8::try_from(random.below(8)).unwrap_or(0);
        assert!(disk.flip(&self.path, at, bit), "the place was just listed");
        format!("bit {bit} of byte {at} in {}", self.path.display())
    }
}

/// The kinds and places of the records that were written in this use of a log file.
fn records(disk: &SimulatedDisk, file: &Place) -> Vec<(u8, Place)> {
    let mut bytes = vec![0; usize::try_from(file.bytes).unwrap_or(0)];
    let opened = disk.boot().open(&file.path, OpenFile::Read);
    if opened
        .and_then(|it| it.read_exact_at(&mut bytes, 0))
        .is_err()
    {
        return Vec::new();
    }
    let (mut records, mut at) = (Vec::new(), FILE_HEAD_BYTES);
    // The last four bytes of a record's head are the number of the file that it was written to.
    while let Some(head) = bytes.get(at..at + RECORD_HEAD_BYTES)
        && head[20..] == bytes[12..16]
    {
        let payload = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
        let length = RECORD_HEAD_BYTES + payload as usize;
        if at + length > bytes.len() {
            break;
        }
        let place = Place {
            path: file.path.clone(),
            at: at as u64,
            bytes: length as u64,
        };
        records.push((head[8], place));
        at += length.next_multiple_of(8);
    }
    records
}
