//! Whether a directory holds what the directory of a member must hold.
//!
//! A file that is missing looks like one that never was. So a member leaves a mark beside its
//! identity, outside of the directory, before it acknowledges anything; and each part of the
//! directory speaks for the others: a node that has run has a log, and one that has a log or a
//! state has run. A node that has forgotten what it acknowledged must not vote as if it were new
//! (docs/design/power-loss.md, Lost records).

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::shutdown_marker;
use super::{DirectoryIdentity, IDENTITY, log, snapshot};
use crate::codec::{self, Kind};
use crate::environment::{Disk, OpenFile};

/// Ending of the mark's name, which is that of the directory otherwise.
const MARK: &str = "member";

/// Where a node whose records are in `data_dir` leaves the mark that it is a member: beside the
/// directory, so that it stays when the directory is lost or its disk is not mounted.
#[must_use]
pub fn member_mark(data_dir: &Path) -> PathBuf {
    let mut name = data_dir.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(MARK);
    data_dir.with_file_name(name)
}

/// What the directory of every member has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Cluster and node.
    Identity,
    /// The mark of the last run.
    LastRun,
    /// The log, with the votes.
    Log,
    /// The log ends before the state.
    LogEnd,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Identity => "the file `identity`",
            Self::LastRun => "the file `last-run` (the shutdown marker)",
            Self::Log => "the Raft log files in `log`",
            Self::LogEnd => "the last Raft log entries that were applied to the state",
        })
    }
}

/// Names the parts in a sentence.
pub(crate) fn names(parts: &[Part]) -> String {
    parts
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// What the mark of a member says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Marked {
    /// There is none.
    No,
    /// This node is a member.
    Node(DirectoryIdentity),
    /// A node is a member, and it cannot be read which.
    Unreadable,
}

impl Marked {
    /// Whether this very node is a member. A mark of another one was left by the node that lived
    /// here before.
    pub(crate) fn speaks_of(self, node: DirectoryIdentity) -> bool {
        match self {
            Self::No => false,
            Self::Node(marked) => marked == node,
            Self::Unreadable => true,
        }
    }
}

/// Reads the mark of a member.
pub(crate) fn read_mark(disk: &dyn Disk, mark: &Path) -> io::Result<Marked> {
    let file = match disk.open(mark, OpenFile::Read) {
        Ok(file) => file,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Marked::No),
        Err(err) => return Err(err),
    };
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(codec::decode(Kind::Identity, &bytes).map_or(Marked::Unreadable, Marked::Node))
}

/// Leaves the mark; it is on stable storage when this returns.
pub(crate) fn leave_mark(disk: &dyn Disk, mark: &Path, node: DirectoryIdentity) -> io::Result<()> {
    write_synced(
        disk,
        mark,
        &codec::encode(Kind::Identity, &node).map_err(io::Error::other)?,
    )
}

/// Writes a file whole or not at all; it is on stable storage when this returns.
pub(crate) fn write_synced(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_synced_with(disk, path, |_| Ok(bytes.to_vec()))
}

/// As [`write_synced`], with bytes that depend on the new file. `bytes` gets its temporary name.
pub(crate) fn write_synced_with(
    disk: &dyn Disk,
    path: &Path,
    bytes: impl FnOnce(&Path) -> io::Result<Vec<u8>>,
) -> io::Result<()> {
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    let file = disk.open(&part, OpenFile::CreateEmpty)?;
    file.write_all_at(&bytes(&part)?, 0)?;
    file.sync()?;
    disk.rename(&part, path)?;
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => disk.sync_dir(folder),
        _ => disk.sync_dir(Path::new(".")),
    }
}

/// What is missing of a member's directory, by the names of its files. A first start that was cut
/// short lacks nothing: it leaves the mark of the run when everything else is there, and the mark
/// of the member after that.
pub(crate) fn missing(disk: &dyn Disk, dir: &Path, is_member: bool) -> io::Result<Vec<Part>> {
    let files = disk.list(dir)?;
    let has = |path: PathBuf| files.contains(&path);
    let has_snapshot = disk
        .list(&dir.join(snapshot::FOLDER))?
        .iter()
        .any(|path| path.extension().is_none());
    let has_run = has(shutdown_marker::path(dir));
    if !is_member && !has_run && !has_snapshot {
        return Ok(Vec::new());
    }
    let has_log = disk
        .list(&dir.join(log::FOLDER))?
        .iter()
        .any(|path| log::scan::is_segment(path));
    let parts = [
        (Part::Identity, has(dir.join(IDENTITY))),
        (Part::LastRun, has_run),
        (Part::Log, has_log),
    ];
    Ok(parts
        .into_iter()
        .filter(|(_, is_there)| !is_there)
        .map(|(part, _)| part)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_is_beside_the_directory() {
        assert_eq!(
            member_mark(Path::new("/var/lib/holdfast/records")),
            Path::new("/var/lib/holdfast/records.member")
        );
        assert_eq!(
            member_mark(Path::new("/srv/node1.example/")),
            Path::new("/srv/node1.example.member")
        );
    }
}
