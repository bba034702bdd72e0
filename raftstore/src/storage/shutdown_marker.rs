//! Whether the last run of this node may have lost something: the mark that outlives it.
//!
//! A node that runs leaves the id of the machine's boot behind, and that of the file system's mount
//! ([`boot`]); a clean stop leaves the log's end. A mark of another boot or mount without a clean
//! stop means that the power went: what was acknowledged from memory may be missing. Such a node is
//! *in doubt* until it holds again everything that it may have acknowledged. The proof:
//! docs/design/power-loss.md, Why that is enough.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::completeness;
use super::log::record::LogPosition;
use crate::codec::{self, Kind};
use crate::environment::{Disk, OpenFile, boot};

/// Name of the mark's file.
const FILE: &str = "last-run";

/// Why a node is in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Doubt {
    /// The machine lost power, or its kernel died, or its file system was mounted anew, under the
    /// running node.
    PowerLost,
    /// Files were repaired: the log may be shorter than what was acknowledged, and the vote may be
    /// forgotten.
    Repaired,
    /// The others went on without entries that this node had applied: everything it holds is void.
    Superseded,
    /// An operator had it forget what it held: everything in its directory is void, and what it
    /// acknowledged is lost here.
    Refill,
    /// It has held nothing yet, or nothing says that it has.
    New,
    /// A leader lacks entries that a majority had on its disks and that this node holds: nothing of
    /// it may be thrown away.
    HoldsMore,
    /// The directory is a copy, and the original may have voted and acknowledged more. Never in a
    /// mark: the file `copy-check` keeps this doubt.
    #[serde(skip)]
    Copied,
}

impl Doubt {
    /// Whether what the directory holds counts for nothing: the next start begins with nothing.
    pub(crate) fn is_void(self) -> bool {
        matches!(self, Self::Superseded | Self::Refill)
    }
}

/// What the last run left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// It runs, or was killed.
    Running { boot_id: String },
    /// It stopped with a log that ends here.
    Clean { end: u64 },
    /// It runs, or was killed, in doubt.
    InDoubt { boot_id: String, because: Doubt },
}

/// What a start has to know about the last run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastRun {
    /// Nothing that was written to a file can be missing: at most the process was killed.
    pub(crate) pages_kept: bool,
    /// Where the log ended at a clean stop.
    pub(crate) end: Option<LogPosition>,
    /// Why the node is in doubt.
    pub(crate) doubt: Option<Doubt>,
}

impl LastRun {
    /// Why the node is in doubt if its directory is a copy.
    pub(crate) fn doubt_of_copy(self) -> Doubt {
        match self.doubt {
            None | Some(Doubt::PowerLost) => Doubt::Copied,
            Some(stricter) => stricter,
        }
    }

    /// What is known once the log was read. A log that continues after the clean stop has had a
    /// later run, so the mark is stale and the end of that run is unknown.
    pub(crate) fn with_log_end(self, end: LogPosition) -> Self {
        match self.end {
            Some(clean) if clean < end => Self {
                pages_kept: false,
                end: None,
                doubt: Some(Doubt::PowerLost),
            },
            _ => self,
        }
    }
}

/// Where the mark is.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// Reads the mark. `None`: there was no run yet, or the mark is gone.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Mark>> {
    let path = dir.join(FILE);
    if !disk.list(dir)?.contains(&path) {
        return Ok(None);
    }
    let file = disk.open(&path, OpenFile::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    let mark = codec::decode(Kind::ShutdownMarker, &bytes).map_err(|err| {
        let text = format!(
            "{} is corrupt: {err}; run `holdfast store repair` on the directory",
            path.display()
        );
        io::Error::new(io::ErrorKind::InvalidData, text)
    })?;
    Ok(Some(mark))
}

/// Replaces the mark; it is on stable storage when this returns.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, mark: &Mark) -> io::Result<()> {
    completeness::write_synced(
        disk,
        &dir.join(FILE),
        &codec::encode(Kind::ShutdownMarker, mark).map_err(io::Error::other)?,
    )
}

/// What the mark means in this boot of the machine, with this mount of the directory.
pub(crate) fn judge(mark: Option<&Mark>, boot_id: &str) -> LastRun {
    let same = |then: &String| boot::keeps_pages(then, boot_id);
    match mark {
        None => LastRun {
            pages_kept: true,
            end: None,
            doubt: Some(Doubt::New),
        },
        Some(Mark::Clean { end }) => LastRun {
            pages_kept: true,
            end: Some(LogPosition(*end)),
            doubt: None,
        },
        Some(Mark::Running { boot_id: boot }) if same(boot) => LastRun {
            pages_kept: true,
            end: None,
            doubt: None,
        },
        Some(Mark::Running { .. }) => LastRun {
            pages_kept: false,
            end: None,
            doubt: Some(Doubt::PowerLost),
        },
        Some(Mark::InDoubt {
            boot_id: boot,
            because,
        }) => LastRun {
            pages_kept: same(boot),
            end: None,
            doubt: Some(*because),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_run_without_a_lost_boot_is_in_no_doubt() {
        let running = |boot: &str| Mark::Running {
            boot_id: boot.to_owned(),
        };
        let doubt = |mark: Option<&Mark>, boot: &str| judge(mark, boot).doubt;
        assert_eq!(doubt(None, "a"), Some(Doubt::New));
        assert_eq!(doubt(Some(&running("a")), "a"), None);
        assert_eq!(doubt(Some(&running("a")), "b"), Some(Doubt::PowerLost));
        assert_eq!(doubt(Some(&running("")), ""), Some(Doubt::PowerLost));
        assert_eq!(
            judge(Some(&Mark::Clean { end: 9 }), "b"),
            LastRun {
                pages_kept: true,
                end: Some(LogPosition(9)),
                doubt: None
            }
        );
        let repaired = Mark::InDoubt {
            boot_id: "a".to_owned(),
            because: Doubt::Repaired,
        };
        assert_eq!(
            judge(Some(&repaired), "a"),
            LastRun {
                pages_kept: true,
                end: None,
                doubt: Some(Doubt::Repaired)
            }
        );
        assert!(!judge(Some(&repaired), "b").pages_kept);
        let lost = judge(Some(&running("a@8:1.70")), "a@8:1.71");
        assert_eq!(
            (lost.doubt, lost.pages_kept),
            (Some(Doubt::PowerLost), false),
            "mounted anew"
        );
    }
}
