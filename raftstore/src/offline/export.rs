//! A backup made of a directory whose node does not run.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use uuid::Uuid;

use crate::backup::{BackupError, BackupHead, BackupSize, BackupWriter};
use crate::codec::{self, Kind};
use crate::storage::DATABASE;
use crate::storage::records::{Records, Table};
use crate::storage::state::Progress;

use super::check::{read_state, words};
use super::{DataDirectory, OfflineError, owner_of};

/// Writes a backup of what the state holds. For a cluster that has lost its majority: what the log
/// holds beyond the state is not in it, because it cannot be known any more whether it was agreed
/// on.
///
/// # Errors
/// As [`check`]; or the state is damaged, or `out` fails.
pub fn export<W: io::Write>(
    dir: &Path,
    notes: BTreeMap<String, String>,
    out: W,
) -> Result<(W, BackupHead, BackupSize), OfflineError> {
    let place = DataDirectory::open(dir)?;
    let path = place.dir.join(DATABASE);
    let unusable = |because: String| {
        OfflineError::Refused(format!("{} cannot be copied: {because}", path.display()))
    };
    let identity = place
        .identity()
        .map_err(&unusable)?
        .map(|(identity, _)| (identity.cluster, identity.node_id));
    let (cluster, node_id) = identity
        .or_else(|| owner_of(&place))
        .ok_or_else(|| unusable("its owner is unknown".to_owned()))?;
    let database = Records::open_to_read(&path).map_err(|err| unusable(words(&err)))?;
    let (mut records, mut problems) = (0, Vec::new());
    let progress = read_state(&database, &mut records, &mut problems);
    let (
        Some(Progress {
            log_id: Some(log_id),
            membership,
            time_ms,
            ..
        }),
        true,
    ) = (progress, problems.is_empty())
    else {
        return Err(unusable(
            problems
                .first()
                .cloned()
                .unwrap_or_else(|| "it contains no data".to_owned()),
        ));
    };
    let head = BackupHead {
        cluster: Uuid::from_u128(cluster),
        node_id,
        index: log_id.index,
        term: log_id.leader_id.term,
        time_ms,
        made_unix_s: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs()),
        members: membership
            .nodes()
            .map(|(id, node)| (*id, node.addr.clone()))
            .collect(),
        entries_about: records,
        notes,
    };
    let failed = |err: BackupError| OfflineError::Refused(err.to_string());
    let mut writer = BackupWriter::new(out, &head).map_err(failed)?;
    for item in database.scan(Table::State) {
        let (key, value) = item.map_err(|err| unusable(words(&err)))?;
        let value = codec::unwrap(Kind::Value, &value).map_err(|err| unusable(err.to_string()))?;
        writer.put(&key, value).map_err(failed)?;
    }
    let (out, size) = writer.finish().map_err(failed)?;
    Ok((out, head, size))
}
