//! The start of a node whose directory is void: it keeps nothing but its vote.

use std::{io, path::Path};

use super::log::scan::{self, Contents, ScanError};
use super::log::segments::Checkpoint;
use super::shutdown_marker::{Doubt, LastRun, Mark};
use super::{Database, log, snapshot};
use crate::codec::Kind;
use crate::error::StartError;
use crate::layout;

impl Database {
    /// Forgets log, state and snapshots; the vote stays. The node then gets everything from its
    /// peers.
    pub(super) fn start_over(&mut self) -> Result<(), StartError> {
        tracing::warn!(dir = %self.dir.display(), "this node's database is obsolete: \
            resynchronizing from the other nodes");
        let dir = self.dir.clone();
        let start = |source: io::Error| StartError::DataDir {
            path: dir.clone(),
            source,
        };
        let folder = self.dir.join(log::FOLDER);
        // Whatever is missing in front of something else may have been a vote.
        let strict = LastRun {
            pages_kept: true,
            end: None,
            doubt: self.last_run.doubt,
        };
        let (vote, is_last) = match scan::scan(
            self.environment.disk.as_ref(),
            &folder,
            self.owner(),
            strict,
        ) {
            Ok(contents) => (contents.vote, contents.vote.is_some()),
            // A later vote may stand in the part that cannot be read.
            Err(ScanError::Damage(damage)) => (damage.before.vote, false),
            Err(ScanError::Io(err)) => return Err(start(err)),
        };
        self.clear_state().map_err(start)?;
        let disk = &self.environment.disk;
        for path in disk.list(&self.dir.join(snapshot::FOLDER)).map_err(start)? {
            disk.remove(&path).map_err(start)?;
        }
        // The vote stands in the new log before the old one goes, whatever happens in between.
        let old = disk.list(&folder).map_err(start)?;
        let highest = old.iter().filter_map(|path| number_of(path)).max();
        let contents = Contents {
            end: log::record::LogPosition::new(highest.unwrap_or(0) + 1, log::record::HEAD_BYTES),
            ..Contents::default()
        };
        let mut checkpoint = Checkpoint::new();
        if let Some(vote) = vote {
            checkpoint.push((
                log::record::Kind::Vote,
                layout::encode(Kind::Vote, &vote)
                    .map_err(io::Error::other)
                    .map_err(start)?,
            ));
        }
        drop(
            self.open_segments(&contents, false, &checkpoint)
                .map_err(start)?,
        );
        for path in &old {
            disk.remove(path).map_err(start)?;
        }
        disk.sync_dir(&folder).map_err(start)?;
        // A node that lost what survives a loss of power must not count as one that only lost
        // power.
        let because = if is_last && self.last_run.doubt == Some(Doubt::Superseded) {
            Doubt::PowerLost
        } else {
            Doubt::Repaired
        };
        self.mark(&Mark::InDoubt {
            boot_id: self.boot_id.clone(),
            because,
        })
        .map_err(start)?;
        self.last_run.doubt = Some(because);
        Ok(())
    }
}

/// The number in the name of a log segment.
fn number_of(path: &Path) -> Option<u32> {
    u32::from_str_radix(path.file_stem()?.to_str()?, 16).ok()
}
