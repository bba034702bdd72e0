//! Names to which a file system gives a meaning. The server's user can list, rename and delete
//! snapshots through them, so no client may use them.

use std::path::Path;

use super::mount_rules::Rules;
use super::mounts;
use super::shared::Shared;
use crate::{BackendError, RelPath, Result};

/// The reserved name on the way to a directory, with links followed. Such a directory holds
/// snapshots or the server's own data, and must not become a share.
#[must_use]
pub fn reserved_name_above(directory: &Path) -> Option<String> {
    let real = std::fs::canonicalize(directory).ok()?;
    let mounts = mounts::read();
    real.ancestors().find_map(|path| {
        let (parent, name) = (path.parent()?, path.file_name()?.to_str()?);
        let around = mounts
            .iter()
            .filter(|mount| parent.starts_with(&mount.point));
        let mount = around.max_by_key(|mount| &mount.point);
        let of_file_system = mount.is_some_and(|mount| Rules::of(&mount.kind).reserves(name));
        (of_file_system || crate::name::is_marker(name)).then(|| name.to_owned())
    })
}

impl Shared {
    /// Tells whether any file system of the share reserves this name, in any spelling.
    pub(super) fn is_reserved(&self, name: &str) -> bool {
        Rules::may_be_reserved(name)
            && (Rules::of(&self.capabilities.kind).reserves(name)
                || self.home.mounts.any_inside(|rules| rules.reserves(name)))
    }

    /// Refuses a path that has a reserved name.
    pub(super) fn check_not_reserved(&self, path: &RelPath) -> Result<()> {
        if path.components().any(|name| self.is_reserved(name)) {
            return Err(BackendError::NameInvalid {
                path: path.as_str().to_owned(),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::{Backend, BackendError, OpenHow, PosixBackend, RelPath, Stability, Want, name};

    #[test]
    fn the_directory_of_the_snapshots_is_found_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = dir.path().join(".holdfast-volume.snapshots/monday");
        std::fs::create_dir_all(&snapshot).unwrap();
        std::os::unix::fs::symlink(&snapshot, dir.path().join("link")).unwrap();
        let found = super::reserved_name_above(&dir.path().join("link"));
        assert_eq!(found.as_deref(), Some(".holdfast-volume.snapshots"));
        assert_eq!(super::reserved_name_above(dir.path()), None);
    }

    #[test]
    fn no_way_leads_into_the_snapshots_of_cephfs() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("d/.snap/monday")).unwrap();
        std::os::unix::fs::symlink("d/.snap", dir.path().join("link")).unwrap();
        let p = |path: &str| RelPath::parse_smb(path).unwrap();
        let mut backend = PosixBackend::open_root(dir.path()).unwrap();
        assert!(backend.lookup(&p("d\\.snap")).is_ok(), "a plain name here");
        let ceph = crate::Capabilities {
            kind: "ceph".into(),
            ..backend.capabilities()
        };
        Arc::get_mut(&mut backend.shared).unwrap().capabilities = ceph.into();
        let is_refused = |result| matches!(result, Err(BackendError::NameInvalid { .. }));
        let short = format!("d\\{}\\monday", name::short_name(".snap"));
        for path in [
            "d\\.snap",
            "d\\.SNAP\\monday",
            "d\\.\u{17F}nap",
            &short,
            "link\\monday",
        ] {
            assert!(is_refused(backend.walk(&p(path)).map(drop)), "{path}");
        }
        let renamed = backend.rename(&p("d"), &p(".snap"), false, Stability::Cached);
        assert!(is_refused(renamed));
        let listed = backend.open(&p("d"), &OpenHow::existing(Want::READ));
        assert_eq!(listed.unwrap().file.names().unwrap(), [""; 0]);
    }
}
