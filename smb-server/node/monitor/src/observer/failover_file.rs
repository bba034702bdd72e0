//! `failovers.json` in the data directory: the failovers that this node has seen.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use admin_api::failovers::FailoverView;
use persistence::EventPosition;
use serde::{Deserialize, Serialize};

const NAME: &str = "failovers.json";

/// Fields are added, never renamed or removed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    /// The cluster's id. A restored cluster has another one.
    pub(super) cluster: String,

    /// The oldest first, each with its end in milliseconds since 1970, and its last event.
    pub(super) failovers: Vec<(i64, EventPosition, FailoverView)>,
}

impl Stored {
    /// A corrupt file is set aside: it must not keep a node from starting.
    pub(super) fn read(data_dir: &Path, cluster: &str) -> Self {
        let path = data_dir.join(NAME);
        match fs::read(&path).and_then(|json| Ok(serde_json::from_slice::<Self>(&json)?)) {
            Ok(stored) if stored.cluster == cluster => return stored,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "{NAME} cannot be read, and is set aside; the other nodes keep their records");
                _ = fs::rename(&path, path.with_extension("corrupt"));
            }
            _ => {}
        }
        Self::default()
    }

    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        let new = data_dir.join(NAME).with_extension("new");
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(new, data_dir.join(NAME))?;
        File::open(data_dir)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEVEL_8: &str = concat!(
        r#"{"cluster":"c","failovers":[[5,{"index":9,"number":1},{"node":2,"name":"fs2","#,
        r#""incarnation":4,"ended":"t","cause":"silent","notices":0,"clients":[],"log_time_ms":7,"#,
        r#""is_complete":true,"#,
        r#""kept":0,"lost":1,"waiting":0,"files":[{"handle":"0x1","client":"192.0.2.7:1","#,
        r#""user":"ann","share":"vms","path":"a","outcome":"lost","reason":"r"}]}]]}"#
    );

    #[test]
    fn the_bytes_stay_and_a_corrupt_file_is_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let (dir, file) = (directory.path(), directory.path().join(NAME));
        fs::write(&file, LEVEL_8).unwrap();
        Stored::read(dir, "c").write(dir).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), LEVEL_8);
        assert!(Stored::read(dir, "another").failovers.is_empty());
        fs::write(&file, &LEVEL_8[..40]).unwrap();
        assert!(Stored::read(dir, "c").failovers.is_empty());
        assert!(file.with_extension("corrupt").exists());
    }
}
