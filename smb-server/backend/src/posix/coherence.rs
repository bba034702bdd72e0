//! Whether what one node writes is what another one reads: the steps of a check that nodes make
//! together in a share's root.
//!
//! One node makes a directory for the check and keeps a lock in it; in each round one of them
//! changes everything that can be changed, and the others say what they see. Compares nothing.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::update_lock;
use crate::name::MARKER;

const ATTRIBUTE: &str = "user.holdfast.round";

/// What a node sees.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Sight {
    /// The round of the data.
    pub data: Option<u32>,
    /// The round of the file that gets a new name in each.
    pub name: Option<u32>,
    /// The round of the extended attribute; None also where there are none.
    pub attribute: Option<u32>,
    /// The file has the same number at all nodes.
    pub inode: u64,
    /// Its last change in ns since 1970.
    pub modified_ns: i128,
    /// Another open has the lock.
    pub is_locked: bool,
}

/// The directory of a check, as the node that began it has it. Dropped, it is removed.
#[derive(Debug)]
pub struct CoherenceCheck {
    place: PathBuf,
    _lock: Option<OwnedFd>,
}

fn place(root: &Path, id: u64) -> PathBuf {
    root.join(format!("{MARKER}.check.{id:016x}"))
}

fn of_round(round: u32) -> String {
    format!("{round:08}")
}

impl CoherenceCheck {
    /// Makes the directory and takes the lock.
    ///
    /// # Errors
    /// The root is missing or cannot be written.
    pub fn begin(root: &Path, id: u64) -> io::Result<Self> {
        let place = place(root, id);
        fs::create_dir(&place)?;
        let mut check = Self { place, _lock: None };
        fs::write(check.place.join("data"), of_round(0))?;
        fs::write(check.place.join(of_round(0)), b"")?;
        let lock = OwnedFd::from(fs::File::create(check.place.join("lock"))?);
        // Without locks the others say that they got it.
        update_lock::can_lock_byte(&lock);
        check._lock = Some(lock);
        Ok(check)
    }
}

impl Drop for CoherenceCheck {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.place) {
            tracing::warn!(%error, place = %self.place.display(), "coherence check directory not \
                removed: remove it manually");
        }
    }
}

/// Changes data, attribute and name from those of the round before.
///
/// # Errors
/// This node does not see the check, or cannot write.
pub fn change_for_check(root: &Path, id: u64, round: u32) -> io::Result<()> {
    let place = place(root, id);
    let data = place.join("data");
    // In place and of the same length: nothing but the data tells.
    fs::OpenOptions::new()
        .write(true)
        .open(&data)
        .and_then(|mut file| io::Write::write_all(&mut file, of_round(round).as_bytes()))?;
    match xattr::set(&data, ATTRIBUTE, of_round(round).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
        _ => {}
    }
    // Another node may have given the name that this one remembers.
    fs::rename(
        place.join(of_round(round.saturating_sub(1))),
        place.join(of_round(round)),
    )
}

/// Looks at it as a client's request would: by its path.
///
/// # Errors
/// This node does not see the check.
pub fn look_for_check(root: &Path, id: u64, round: u32) -> io::Result<Sight> {
    let place = place(root, id);
    let data = place.join("data");
    let number = |bytes: &[u8]| {
        std::str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.parse().ok())
    };
    let stat = fs::metadata(&data)?;
    let old = round.saturating_sub(1);
    let name = if fs::metadata(place.join(of_round(old))).is_ok() {
        Some(old)
    } else {
        Some(round)
    };
    let lock = OwnedFd::from(
        fs::OpenOptions::new()
            .write(true)
            .open(place.join("lock"))?,
    );
    Ok(Sight {
        data: number(&fs::read(&data)?),
        name: name.filter(|name| fs::metadata(place.join(of_round(*name))).is_ok()),
        attribute: xattr::get(&data, ATTRIBUTE)
            .ok()
            .flatten()
            .and_then(|value| number(&value)),
        inode: stat.ino(),
        modified_ns: i128::from(stat.mtime()) * 1_000_000_000 + i128::from(stat.mtime_nsec()),
        is_locked: !update_lock::can_lock_byte(&lock),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_directory_is_coherent_and_nothing_is_left() {
        let dir = tempfile::tempdir().unwrap();
        {
            let _check = CoherenceCheck::begin(dir.path(), 7).unwrap();
            for round in 1..4 {
                change_for_check(dir.path(), 7, round).unwrap();
                let sight = look_for_check(dir.path(), 7, round).unwrap();
                assert_eq!(
                    (sight.data, sight.name, sight.is_locked),
                    (Some(round), Some(round), true)
                );
                assert!(sight.attribute.is_none_or(|attribute| attribute == round));
            }
            assert!(
                look_for_check(dir.path(), 8, 1).is_err(),
                "a node with another directory"
            );
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
