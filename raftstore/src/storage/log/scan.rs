//! Reads the log's files after a start, or for a check that changes nothing: what stands in them,
//! where the log ends, and what is damaged.
//!
//! Changes nothing. A hole is the log's end only where a lost write may be: behind everything that
//! was ever synced. Anywhere else it is damage, named by file and offset, and the node does not
//! start on it. A record that is one bit from whole does not end the log: it may have been synced
//! and acknowledged, so it is read with that bit corrected.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::record::{self, BadHead, HEAD_BYTES, Head, Kind, LogPosition};
use crate::codec::{self, DecodeError};
use crate::environment::{Disk, DiskFile, OpenFile};
use crate::layout;
use crate::storage::shutdown_marker::LastRun;
use crate::types::{LogId, Vote};

/// Ending of the log's files.
pub(crate) const ENDING: &str = "log";
/// Ending of a file that is being prepared.
pub(crate) const UNFINISHED: &str = "part";
/// Longest file that is read: what a head may claim.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Where an entry stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryPlace {
    pub(crate) log_id: LogId,
    pub(crate) at: LogPosition,
    /// Of the payload.
    pub(crate) bytes: u32,
}

/// A file of the log.
#[derive(Debug, Clone)]
pub(crate) struct SegmentFile {
    pub(crate) number: u32,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    /// It holds the log from here on; otherwise it only waits for its turn.
    pub(crate) used: bool,
    pub(crate) bytes: u64,
    pub(crate) last_index: Option<u64>,
    pub(crate) records: u64,
}

/// What stands in the log.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// In ascending order, without a gap. The last used one is where the log goes on.
    pub(crate) segments: Vec<SegmentFile>,
    /// Files without a part of the log; they may be used again.
    pub(crate) spare: Vec<PathBuf>,
    pub(crate) entries: VecDeque<EntryPlace>,
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    pub(crate) time_ms: u64,
    /// Where the next record belongs.
    pub(crate) end: LogPosition,
    /// Up to here the records themselves say that the log had been synced.
    pub(crate) stable: LogPosition,
    /// Entries up to this index stood in files that are not there. They must have been purged.
    pub(crate) missing_upto: Option<(u64, PathBuf)>,
    /// Bytes with a flipped bit, and their right values. The files still have the wrong ones.
    pub(crate) corrections: Vec<(LogPosition, u8)>,
}

impl Contents {
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries
            .back()
            .map(|entry| entry.log_id)
            .max(self.purged)
    }
}

/// Why the log cannot be used.
#[derive(Debug)]
pub(crate) struct Damage {
    pub(crate) path: PathBuf,
    pub(crate) offset: u64,
    pub(crate) because: String,
    /// What could be read before it.
    pub(crate) before: Box<Contents>,
}

impl Damage {
    pub(crate) fn text(&self) -> String {
        format!(
            "the log file {} is corrupt at byte {}: {}",
            self.path.display(),
            self.offset,
            self.because
        )
    }
}

/// Why there are no contents.
#[derive(Debug)]
pub(crate) enum ScanError {
    Io(io::Error),
    Damage(Damage),
}

impl From<io::Error> for ScanError {
    fn from(err: io::Error) -> Self {
        Self::Io(err)
    }
}

/// The name of a segment's file.
pub(crate) fn file_name(number: u32) -> String {
    format!("{number:08x}.{ENDING}")
}

fn number_of(path: &Path) -> Option<u32> {
    if path.extension()? != ENDING {
        return None;
    }
    u32::from_str_radix(path.file_stem()?.to_str()?, 16).ok()
}

/// Whether this is a file of a log.
pub(crate) fn is_segment(path: &Path) -> bool {
    number_of(path).is_some()
}

/// Reads the whole log of a directory.
pub(crate) fn scan(
    disk: &dyn Disk,
    dir: &Path,
    owner: (u128, u64),
    last_run: LastRun,
) -> Result<Contents, ScanError> {
    let mut contents = Contents {
        end: LogPosition::new(1, HEAD_BYTES),
        ..Contents::default()
    };
    let mut files = Vec::new();
    for path in disk.list(dir)? {
        match number_of(&path) {
            Some(number) => files.push((number, path)),
            None if path.extension().is_some_and(|ending| ending == UNFINISHED) => {
                contents.spare.push(path)
            }
            None => {}
        }
    }
    files.sort();
    let mut reader = Reader {
        contents,
        last_run,
        ended: true,
        started: false,
    };
    let count = files.len();
    for (at, (number, path)) in files.into_iter().enumerate() {
        reader.file(disk, owner, number, path, at + 1 == count)?;
    }
    reader.finish()
}

struct Reader {
    contents: Contents,
    last_run: LastRun,
    /// The segment read last says that the log goes on in the next one.
    ended: bool,
    started: bool,
}

impl Reader {
    fn damage(&mut self, path: &Path, offset: u64, because: impl Into<String>) -> ScanError {
        let before = Box::new(std::mem::take(&mut self.contents));
        ScanError::Damage(Damage {
            path: path.to_owned(),
            offset,
            because: because.into(),
            before,
        })
    }

    fn file(
        &mut self,
        disk: &dyn Disk,
        owner: (u128, u64),
        number: u32,
        path: PathBuf,
        last: bool,
    ) -> Result<(), ScanError> {
        let file = disk.open(&path, OpenFile::Write)?;
        let length = file.len()?;
        let Some(head) = self.head(&*file, number, &path, last)? else {
            self.contents.spare.push(path);
            return Ok(());
        };
        if (head.cluster, head.node) != owner {
            return Err(self.damage(
                &path,
                24,
                format!(
                    "it belongs to node {} of another cluster or node",
                    head.node
                ),
            ));
        }
        if head.bytes > SEGMENT_BYTES_MAX || length != head.bytes {
            return Err(self.damage(
                &path,
                length,
                format!("it has {length} of {} bytes", head.bytes),
            ));
        }
        if self
            .contents
            .segments
            .last()
            .is_some_and(|before| before.number + 1 != number)
        {
            // Files go in their order, but their names may come back with a loss of power. What is
            // missed shows in the next file's head.
            let (before, spare) = (std::mem::take(&mut self.contents), &mut self.contents.spare);
            *spare = before.spare;
            spare.extend(before.segments.into_iter().map(|segment| segment.path));
            (self.started, self.ended) = (false, true);
        }
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        let first = record::read(
            &bytes[HEAD_BYTES as usize..],
            LogPosition::new(number, HEAD_BYTES),
        )
        .is_some();
        // When the log ends in an earlier file, this one may only wait for its turn.
        let is_waiting = self.started && !self.ended;
        if is_waiting && first {
            return Err(self.goes_on_later(&path));
        }
        self.contents.segments.push(SegmentFile {
            number,
            path,
            file,
            used: !is_waiting,
            bytes: length,
            last_index: None,
            records: 0,
        });
        if is_waiting {
            return Ok(());
        }
        (self.started, self.ended) = (true, false);
        self.contents.end = LogPosition::new(number, HEAD_BYTES);
        self.records(number, &mut bytes)
    }

    /// The head of a file; None if nothing in the file is needed.
    fn head(
        &mut self,
        file: &dyn DiskFile,
        number: u32,
        path: &Path,
        last: bool,
    ) -> Result<Option<Head>, ScanError> {
        let mut head = [0; HEAD_BYTES as usize];
        let head = match file.read_exact_at(&mut head, 0) {
            Ok(()) => Head::decode(&head),
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Err(BadHead::Damaged),
            Err(err) => return Err(err.into()),
        };
        match head {
            Ok(head) if head.number == number => Ok(Some(head)),
            // It has the head of its next use already: nothing in it is needed, or it would not
            // have been taken.
            Ok(_) if !self.started => Ok(None),
            Ok(head) => {
                let because = format!("it is labelled as file {:08x}", head.number);
                Err(self.damage(path, 12, because))
            }
            // The head may have been half written when the process ended; whether its entries are
            // missed shows in the next file.
            Err(BadHead::Damaged) if !self.started && !last => Ok(None),
            Err(BadHead::Damaged) => Err(self.damage(path, 0, "its header is corrupt")),
            Err(BadHead::Version(version)) => {
                let because = format!(
                    "it has format version {version}, but this binary supports {}; use a newer \
                     version",
                    record::VERSION
                );
                Err(self.damage(path, 8, because))
            }
        }
    }

    /// The log ends in the last file that is used, but `path` behind it has records.
    fn goes_on_later(&mut self, path: &Path) -> ScanError {
        let used = self.contents.segments.iter().rfind(|segment| segment.used);
        let (before, offset) = match used {
            Some(segment) => (segment.path.clone(), u64::from(self.contents.end.offset())),
            None => (path.to_owned(), 0),
        };
        let because = "a record is missing, and the log continues in a later file";
        self.damage(&before, offset, because)
    }

    fn records(&mut self, number: u32, bytes: &mut [u8]) -> Result<(), ScanError> {
        let mut offset = HEAD_BYTES as usize;
        loop {
            let place = LogPosition::new(number, u32::try_from(offset).unwrap_or(u32::MAX));
            self.contents.end = place;
            let Some(record) = bytes
                .get(offset..)
                .and_then(|rest| record::read(rest, place))
            else {
                self.hole(number, bytes, place)?;
                let rest = bytes.get_mut(offset..).unwrap_or_default();
                let Some((at, right)) = record::find_flipped_bit(rest, place) else {
                    return Ok(());
                };
                rest[at] = right;
                let byte = LogPosition(place.0 + at as u64);
                self.contents.corrections.push((byte, right));
                continue;
            };
            offset += record.bytes;
            self.contents.stable = self.contents.stable.max(record.stable);
            if let Err(because) = self.contents.take(place, &record) {
                let path = self
                    .contents
                    .segments
                    .last()
                    .map(|segment| segment.path.clone())
                    .unwrap_or_default();
                return Err(self.damage(&path, u64::from(place.offset()), because.to_string()));
            }
            if let Some(segment) = self.contents.segments.last_mut() {
                segment.records += 1;
            }
            if record.kind == Kind::End {
                self.ended = true;
                return Ok(());
            }
        }
    }

    /// No record stands where the next one belongs: the end of the log, or damage.
    fn hole(&mut self, number: u32, bytes: &[u8], place: LogPosition) -> Result<(), ScanError> {
        let later = record::any_after(bytes, number, place.offset() + 1);
        let because = match later {
            Some(stable) if stable > place => {
                "a record is missing that had been synced before later ones were written"
            }
            Some(_) if self.last_run.pages_kept => {
                "a record is missing before later records, although there was no power loss"
            }
            _ if self.last_run.end.is_some_and(|end| end > place) => {
                "the log ends here, but it was longer when the node was stopped"
            }
            _ => return Ok(()),
        };
        let path = self
            .contents
            .segments
            .last()
            .map(|segment| segment.path.clone())
            .unwrap_or_default();
        Err(self.damage(&path, u64::from(place.offset()), because))
    }

    fn finish(mut self) -> Result<Contents, ScanError> {
        if self.started && self.ended {
            let number = self
                .contents
                .segments
                .last()
                .map_or(1, |segment| segment.number);
            let path = self
                .contents
                .segments
                .last()
                .map(|segment| segment.path.with_file_name(file_name(number + 1)));
            return Err(self.damage(&path.unwrap_or_default(), 0, "it is missing"));
        }
        if let Some(end) = self.last_run.end.filter(|end| *end > self.contents.end) {
            let path = PathBuf::from(file_name(end.segment()));
            return Err(self.damage(
                &path,
                u64::from(end.offset()),
                "the log ended here when the node was stopped, and it is shorter now",
            ));
        }
        if let Some((upto, path)) = self.contents.missing_upto.take() {
            let from = self.contents.purged.map_or(0, |purged| purged.index + 1);
            return Err(self.damage(&path, 0, format!("log entries {from} to {upto} are missing: the file before it is gone or corrupt")));
        }
        Ok(self.contents)
    }
}

/// Why a record with a right checksum cannot be part of the log.
#[derive(Debug, thiserror::Error)]
enum BadRecord {
    #[error("{0} is {1}")]
    Undecodable(&'static str, DecodeError),
    #[error("{0} has the wrong length")]
    Length(&'static str),
    #[error("entry {0} follows entry {1}")]
    OutOfOrder(LogId, u64),
    #[error("it follows entry {0}, and the file before it ends with {1}")]
    OtherPredecessor(LogId, LogId),
}

impl Contents {
    /// Adds what a record says.
    fn take(&mut self, place: LogPosition, record: &record::Record<'_>) -> Result<(), BadRecord> {
        let mark = || {
            layout::decode::<LogId>(codec::Kind::LogId, record.payload)
                .map_err(|err| BadRecord::Undecodable("a mark", err))
        };
        match record.kind {
            Kind::Entry => self.take_entry(place, record.payload)?,
            Kind::Truncate => {
                let next = <[u8; 8]>::try_from(record.payload)
                    .map(u64::from_le_bytes)
                    .map_err(|_| BadRecord::Length("a truncation record"))?;
                self.truncate(next);
            }
            Kind::Vote => {
                self.vote = Some(
                    layout::decode(codec::Kind::Vote, record.payload)
                        .map_err(|err| BadRecord::Undecodable("the vote", err))?,
                );
            }
            Kind::Purge => self.purge(mark()?),
            Kind::Committed => self.committed = self.committed.max(Some(mark()?)),
            Kind::Follows => self.follow(mark()?)?,
            Kind::End => {}
        }
        Ok(())
    }

    fn take_entry(&mut self, at: LogPosition, payload: &[u8]) -> Result<(), BadRecord> {
        let (log_id, time_ms, _) =
            record::split_entry(payload).ok_or(BadRecord::Length("an entry"))?;
        if let Some(last) = self.entries.back()
            && (log_id.index != last.log_id.index + 1 || log_id <= last.log_id)
        {
            return Err(BadRecord::OutOfOrder(log_id, last.log_id.index));
        }
        let before = self
            .missing_upto
            .as_ref()
            .map(|(upto, _)| *upto)
            .or(self.purged.map(|purged| purged.index));
        if let Some(before) = before
            && self.entries.is_empty()
            && log_id.index != before + 1
        {
            return Err(BadRecord::OutOfOrder(log_id, before));
        }
        let bytes = u32::try_from(payload.len()).map_err(|_| BadRecord::Length("an entry"))?;
        self.entries.push_back(EntryPlace { log_id, at, bytes });
        self.time_ms = self.time_ms.max(time_ms);
        if let Some(segment) = self.segments.last_mut() {
            segment.last_index = Some(log_id.index);
        }
        Ok(())
    }

    /// Entries from `next` on are no more.
    fn truncate(&mut self, next: u64) {
        while self
            .entries
            .back()
            .is_some_and(|last| last.log_id.index >= next)
        {
            self.entries.pop_back();
        }
        if let Some((upto, _)) = &mut self.missing_upto {
            *upto = (*upto).min(next.saturating_sub(1));
        }
    }

    /// Entries up to this one are in a snapshot.
    fn purge(&mut self, purged: LogId) {
        self.purged = self.purged.max(Some(purged));
        while self
            .entries
            .front()
            .is_some_and(|first| first.log_id.index <= purged.index)
        {
            self.entries.pop_front();
        }
        self.missing_upto.take_if(|(upto, _)| *upto <= purged.index);
    }

    /// The file goes on after this entry.
    fn follow(&mut self, follows: LogId) -> Result<(), BadRecord> {
        match self.entries.back() {
            Some(last) if last.log_id == follows => {}
            Some(last) => {
                return Err(BadRecord::OtherPredecessor(follows, last.log_id));
            }
            None if self.purged >= Some(follows) => {}
            None => {
                let path = self
                    .segments
                    .last()
                    .map(|segment| segment.path.clone())
                    .unwrap_or_default();
                self.missing_upto = Some((follows.index, path));
            }
        }
        Ok(())
    }
}
