//! A backup made of a directory whose node does not run.

use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use super::Replayed;
use crate::backup::{BackupError, BackupHead, BackupSize, BackupWriter};

/// Writes a backup of a stopped node's state, for a cluster that has lost its quorum.
///
/// # Errors
/// `out` fails.
pub fn export<W: io::Write>(
    state: &Replayed,
    notes: BTreeMap<String, String>,
    out: W,
) -> Result<(W, BackupHead, BackupSize), BackupError> {
    let head = BackupHead {
        cluster: state.cluster,
        node_id: state.node_id,
        index: state.index,
        term: state.term,
        time_ms: state.time_ms,
        made_unix_s: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs()),
        members: state.members.clone(),
        entries_about: state.values.len() as u64,
        notes,
    };
    let mut writer = BackupWriter::new(out, &head)?;
    for (key, value) in &state.values {
        writer.put(key, value)?;
    }
    let (out, size) = writer.finish()?;
    Ok((out, head, size))
}
