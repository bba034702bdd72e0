//! A directory whose node forgets what it holds and gets everything from the other nodes, because
//! an operator says so.
//!
//! Nothing is deleted: all of it is kept in a folder of the directory. The log stays in its place
//! as well, because the next start reads the vote from it before it empties it.

use std::io;
use std::path::{Path, PathBuf};

use super::shutdown_marker::{self, Doubt, Mark};
use super::{DATABASE, DirectoryIdentity, IDENTITY, completeness, log, snapshot};
use crate::codec::{self, Kind};
use crate::environment::{Disk, OpenFile};

/// Folders of this kind in one directory.
const KEPT_FOLDERS_MAX: u32 = 10_000;
/// Bytes copied at once.
const COPY_BYTES: usize = 1 << 20;

/// What a directory's contents are in.
const FOLDERS: [&str; 3] = [log::FOLDER, DATABASE, snapshot::FOLDER];

/// Has the next start of a directory, whole or not, begin with nothing. Returns where what it held
/// is kept. Can be repeated when it was cut short. No node may work on the directory.
pub(crate) fn refill(
    disk: &dyn Disk,
    dir: &Path,
    node: DirectoryIdentity,
    boot_id: &str,
) -> io::Result<PathBuf> {
    disk.create_dir_all(dir)?;
    let kept_in = unused_folder(disk, dir)?;
    refill_into(disk, dir, node, boot_id, &kept_in)?;
    Ok(kept_in)
}

/// As [`refill`], with a folder for what the directory held.
pub(crate) fn refill_into(
    disk: &dyn Disk,
    dir: &Path,
    node: DirectoryIdentity,
    boot_id: &str,
    kept_in: &Path,
) -> io::Result<()> {
    for folder in FOLDERS {
        let (from, to) = (dir.join(folder), kept_in.join(folder));
        let files = disk.list(&from)?;
        if files.is_empty() {
            continue;
        }
        disk.create_dir_all(&to)?;
        for path in files {
            let Some(name) = path.file_name() else {
                continue;
            };
            if folder == log::FOLDER {
                copy(disk, &path, &to.join(name))?
            } else {
                disk.rename(&path, &to.join(name))?
            }
        }
        disk.sync_dir(&to)?;
        disk.sync_dir(&from)?;
    }
    completeness::write_synced(
        disk,
        &dir.join(IDENTITY),
        &codec::encode(Kind::Identity, &node).map_err(io::Error::other)?,
    )?;
    shutdown_marker::write(
        disk,
        dir,
        &Mark::InDoubt {
            boot_id: boot_id.to_owned(),
            because: Doubt::Refill,
        },
    )
}

fn unused_folder(disk: &dyn Disk, dir: &Path) -> io::Result<PathBuf> {
    for number in 1..KEPT_FOLDERS_MAX {
        let kept = dir.join(format!("damaged-{number}"));
        let is_used = FOLDERS
            .iter()
            .map(|folder| kept.join(folder))
            .chain([kept.clone()])
            .any(|folder| {
                // One that cannot be read is not ours to fill.
                !disk.list(&folder).is_ok_and(|files| files.is_empty())
            });
        if !is_used {
            disk.create_dir_all(&kept)?;
            return Ok(kept);
        }
    }
    Err(io::Error::other(format!(
        "{} contains too many directories named damaged-N: remove some",
        dir.display()
    )))
}

fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (
        disk.open(from, OpenFile::Read)?,
        disk.open(to, OpenFile::CreateEmpty)?,
    );
    let (length, mut at) = (from.len()?, 0);
    while at < length {
        let piece = usize::try_from(length - at)
            .unwrap_or(usize::MAX)
            .min(COPY_BYTES);
        let mut bytes = vec![0; piece];
        from.read_exact_at(&mut bytes, at)?;
        to.write_all_at(&bytes, at)?;
        at += piece as u64;
    }
    to.sync()
}
