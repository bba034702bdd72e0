//! A backup made of a directory whose node does not run.

use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use super::Replayed;
use crate::backup::{BackupError, BackupHead, BackupSize, BackupWriter};

impl Replayed {
    /// Writes a backup of this state, for a cluster that has lost its quorum.
    ///
    /// # Errors
    /// `out` fails.
    pub fn export<W: io::Write>(
        &self,
        notes: BTreeMap<String, String>,
        out: W,
    ) -> Result<(W, BackupHead, BackupSize), BackupError> {
        let head = BackupHead {
            cluster: self.cluster,
            node_id: self.node_id,
            index: self.index,
            term: self.term,
            time_ms: self.time_ms,
            made_unix_s: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_secs()),
            members: self.members.clone(),
            entries_about: self.values.len() as u64,
            notes,
        };
        let mut writer = BackupWriter::new(out, &head)?;
        for (key, value) in &self.values {
            writer.put(key, value)?;
        }
        let (out, size) = writer.finish()?;
        Ok((out, head, size))
    }
}
