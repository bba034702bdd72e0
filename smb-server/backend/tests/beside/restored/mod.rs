//! Each thing that the server stores in a share comes back stale, from another cluster, damaged, or
//! in a local user's hands. It is then used correctly, or refused with a remedy that works.

mod attributes;
mod files;
mod storage;

use std::{path::PathBuf, process::Command};

use smb_backend::{BackendError, OwnFile, UntrustedFile, inspect_volume, untrusted_files};
use smb_types::Guid;

use super::*;

/// The times at which a row stores its thing. Each is also the content of what it stores.
const EARLIER: u8 = 1;
const NOW: u8 = 2;
const ELSEWHERE: u8 = 3;
/// A local user.
const USER: u32 = 4321;

/// What happens to a thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// An earlier copy takes its place.
    Stale,
    /// That of another cluster's share takes its place.
    Foreign,
    Damaged,
    /// It belongs to [`USER`].
    Owner,
    /// Everybody may write it.
    Mode,
    /// A symbolic link to it takes its place.
    Link,
    /// A private folder of an SMB client gets its name.
    Folder,
}

/// What the server then does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Clients get the present data, and health has nothing to report.
    Works,
    /// Clients get the present data. The thing is unchanged, and health names it.
    Ignored,
    /// As `Ignored`, but the thing has another name now.
    Replaced,
    /// The operation fails, the thing is unchanged, and health has a remedy that works.
    Refused,
    /// The operation fails, and `status`, `share check` or `snapshot list` reports what is missing.
    Missing,
    /// Clients get wrong data.
    Wrong,
}

/// A share of one cluster.
struct Share {
    root: PathBuf,
    marker: Guid,
}

impl Share {
    fn new(dir: &TempDir, name: &str, cluster: u8) -> Self {
        let root = dir.path().canonicalize().unwrap().join(name);
        std::fs::create_dir(&root).unwrap();
        let marker = smb_backend::ensure_marker(&root, Guid([cluster; 16])).unwrap();
        Self { root, marker }
    }

    /// As a node that starts.
    fn open(&self) -> smb_backend::Result<PosixBackend> {
        match inspect_volume(&self.root)?.root.marker {
            Some(marker) if marker == self.marker => {}
            _ => return Err(BackendError::MarkerMismatch { path: "".into() }),
        }
        Ok(PosixBackend::open_root(&self.root)?.for_node(1))
    }

    /// Runs a local program in its root, and returns the output.
    fn sh(&self, script: &str) -> String {
        let mut shell = Command::new("bash");
        let done = shell.args(["-ec", script]).current_dir(&self.root).output();
        let done = done.unwrap();
        let errors = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{script}: {errors}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Everything about the entries that a pattern matches, but for their own names.
    fn fingerprint(&self, names: &str) -> String {
        self.sh(&format!(
            "find {names} -printf '%i %y %U %m %P %l\\n' -type f -exec sh -c 'cksum <\"$0\"' {{}} \\; | sort"
        ))
    }

    /// What health reports after the next check of the share.
    fn findings(&self) -> Vec<UntrustedFile> {
        _ = inspect_volume(&self.root);
        let mut all = untrusted_files();
        all.retain(|file| file.path.starts_with(&self.root));
        all
    }
}

/// Why a row's operation gave no data.
#[derive(Debug)]
enum Failure {
    Error(String),
    WrongData,
}

impl<E: std::fmt::Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Error(error.to_string())
    }
}

type Outcome = Result<(), Failure>;

fn expect(is_right: bool) -> Outcome {
    is_right.then_some(()).ok_or(Failure::WrongData)
}

/// A file, or `file:stream`.
fn try_read(fs: &dyn Backend, name: &str) -> smb_backend::Result<Vec<u8>> {
    let (how, mut data) = (OpenHow::existing(Want::READ), Vec::new());
    let opened = match name.split_once(':') {
        Some((file, stream)) => fs.open_stream(&p(file), stream, &how)?,
        None => fs.open(&p(name), &how)?,
    };
    opened.file.read_onto(0, 2 * LARGE, &mut data)?;
    Ok(data)
}
