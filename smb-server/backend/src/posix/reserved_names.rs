//! Names to which a file system gives a meaning. The server's user can list, rename and delete
//! snapshots through them, so no client may use them.

use super::ceph::is_cephfs;
use super::shared::Shared;
use crate::{BackendError, RelPath, Result};

/// The reserved names of a kind of file system, as `/proc/self/mountinfo` calls it.
fn of(kind: &str) -> &'static [&'static str] {
    match kind {
        _ if is_cephfs(kind) => &[".snap"],
        "zfs" => &[".zfs"],
        "fuse.glusterfs" => &[".snaps", ".meta", ".gfid", ".glusterfs"],
        "gpfs" => &[".snapshots"],
        "lustre" => &[".lustre"],
        // Those of the usual servers behind it.
        "nfs" | "nfs4" => &[".snap", ".snapshot", ".zfs"],
        _ => &[],
    }
}

impl Shared {
    /// Tells whether the file system reserves this name, in any spelling.
    pub(super) fn is_reserved(&self, name: &str) -> bool {
        name.starts_with('.')
            && of(&self.capabilities.kind)
                .iter()
                .any(|reserved| reserved.eq_ignore_ascii_case(name))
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
    fn no_way_leads_into_the_snapshots_of_cephfs() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("d/.snap/monday")).unwrap();
        std::os::unix::fs::symlink("d/.snap", dir.path().join("link")).unwrap();
        let p = |path: &str| RelPath::parse_smb(path).unwrap();
        let mut backend = PosixBackend::open_root(dir.path()).unwrap();
        assert!(backend.lookup(&p("d\\.snap")).is_ok(), "a plain name here");
        Arc::get_mut(&mut backend.shared).unwrap().capabilities.kind = "ceph".into();
        let is_refused = |result| matches!(result, Err(BackendError::NameInvalid { .. }));
        let short = format!("d\\{}\\monday", name::short_name(".snap"));
        for path in ["d\\.snap", "d\\.SNAP\\monday", &short, "link\\monday"] {
            assert!(is_refused(backend.walk(&p(path)).map(drop)), "{path}");
        }
        let renamed = backend.rename(&p("d"), &p(".snap"), false, Stability::Cached);
        assert!(is_refused(renamed));
        let listed = backend.open(&p("d"), &OpenHow::existing(Want::READ));
        assert_eq!(listed.unwrap().file.names().unwrap(), [""; 0]);
    }
}
