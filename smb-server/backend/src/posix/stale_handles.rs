//! The calls by path, begun anew when a file on the way turns out to be replaced by another node.
//!
//! A network file system remembers for a moment where a name leads. A handle made of that is stale
//! when another node has removed the file or put another one there, and the name may well lead to a
//! file: to the new one.

use std::sync::Arc;

use rustix::{
    fs::{self, AtFlags, StatxFlags},
    io::Errno,
};

use super::{Attempt, PosixBackend, errno::error, own};
use crate::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    Metadata, OpenHow, Opened, RelPath, Result, Security, Stability, StreamInfo, VolumeInfo, Walk,
};

/// How often a call begins, at most.
const TRIES: usize = 8;

fn until_fresh<T>(mut refresh: impl FnMut(), mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..TRIES {
        match attempt() {
            Err(error) if error.is_stale() => refresh(),
            done => return done,
        }
    }
    match attempt() {
        // Where nothing stays for long enough to be looked at, nothing is.
        Err(error) if error.is_stale() => Err(BackendError::NotFound {
            path: error.path().to_owned(),
        }),
        done => done,
    }
}

impl PosixBackend {
    fn again<T>(
        &self,
        paths: &[&RelPath],
        attempt: impl Fn(Attempt<'_>) -> Result<T>,
    ) -> Result<T> {
        // Asked by its path and of the server, the kernel looks up anew what it believed to know.
        let refresh = || {
            for path in paths {
                let at = if path.is_root() { "." } else { path.as_str() };
                let _ = fs::statx(
                    &self.shared.root,
                    at,
                    AtFlags::STATX_FORCE_SYNC,
                    StatxFlags::INO,
                );
            }
        };
        for path in paths {
            self.shared.check_not_reserved(path)?;
        }
        let done = until_fresh(refresh, || {
            attempt(Attempt(self)).map_err(|failure| self.unless_mount_is_lost(failure))
        });
        let explain =
            |failure, path: &&RelPath| own::explain(&self.shared.root, path.as_str(), failure);
        done.map_err(|failure| paths.iter().fold(failure, explain))
    }

    /// A stale handle is taken for a missing file in the end, which is wrong if the root is stale.
    fn unless_mount_is_lost(&self, failure: BackendError) -> BackendError {
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
        if failure.is_stale() && fs::statx(&self.shared.root, "", flags, StatxFlags::MODE).is_err()
        {
            return error("statx", failure.path(), Errno::NOTCONN);
        }
        failure
    }
}

#[deny(clippy::missing_trait_methods)]
impl Backend for PosixBackend {
    fn observer(&self) -> Option<crate::Observer> {
        crate::Observer::new(self, true)
    }

    fn snapshot(&self, location: &str, volume: u64) -> Result<Arc<dyn Backend>> {
        let explain = |failure| own::explain(&self.shared.root, location, failure);
        Ok(
            match self.open_overlay(location, volume).map_err(explain)? {
                Some(overlay) => Arc::new(overlay),
                None => Arc::new(self.open_snapshot(location, volume).map_err(explain)?),
            },
        )
    }

    fn quotas(&self) -> Option<Arc<dyn crate::Quotas>> {
        self.quota_keeper()
    }

    fn reuses_inode_numbers(&self) -> bool {
        let mounts = &self.shared.home.mounts;
        mounts.root.rules.reuses_inodes || mounts.any_inside(|rules| rules.reuses_inodes)
    }

    fn probe_storage(&self) -> crate::StorageProbe {
        if self.shared.home.mounts.has_lost_mount() {
            return crate::StorageProbe::DescriptorsLost;
        }
        self.shared.node_file.probe(&self.shared.root)
    }

    fn probe_again(&self) -> Option<Capabilities> {
        self.shared.capabilities.complete(&self.shared.root)
    }

    fn volume(&self) -> Result<VolumeInfo> {
        Attempt(self).volume()
    }

    fn capabilities(&self) -> Capabilities {
        Attempt(self).capabilities()
    }

    fn descriptor_store(&self) -> DescriptorStore {
        Attempt(self).descriptor_store()
    }

    fn security(&self, path: &RelPath) -> Result<Security> {
        self.again(&[path], |now| now.security(path))
    }

    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        self.again(&[path], |now| now.security_on_the_way(path))
    }

    fn walk(&self, path: &RelPath) -> Result<Walk> {
        self.again(&[path], |now| now.walk(path))
    }

    fn lookup(&self, path: &RelPath) -> Result<Entry> {
        self.again(&[path], |now| now.lookup(path))
    }

    fn key_at(&self, path: &RelPath) -> Result<FileKey> {
        self.again(&[path], |now| now.key_at(path))
    }

    fn look_again(&self, path: &RelPath, file: &dyn BackendFile) -> Result<Option<Metadata>> {
        self.again(&[path], |now| now.look_again(path, file))
    }

    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        self.again(&[path], |now| now.open(path, how))
    }

    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()> {
        self.again(&[path], |now| now.finish_creation(path, expected, with))
    }

    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened> {
        self.again(&[path], |now| now.open_stream(path, stream, how))
    }

    fn open_by_kernel_handle(&self, handle: &crate::ByKernelHandle<'_>) -> Result<Opened> {
        self.again(&[], |_| self.open_handle(handle))
    }

    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>> {
        self.again(&[path], |now| now.streams(path))
    }

    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.again(&[path], |now| {
            now.remove_stream(path, stream, expected, stability)
        })
    }

    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()> {
        self.again(&[path], |now| now.rename_stream(path, from, to, replace))
    }

    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.again(&[from, to], |now| now.rename(from, to, replace, stability))
    }

    fn link(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.again(&[from, to], |now| now.link(from, to, replace, stability))
    }

    fn unlink(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.again(&[path], |now| now.unlink(path, expected, stability))
    }

    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.again(&[path], |now| now.remove_dir(path, expected, stability))
    }

    fn is_dir_empty(&self, path: &RelPath) -> Result<bool> {
        self.again(&[path], |now| now.is_dir_empty(path))
    }

    fn has_symlink(&self, path: &RelPath) -> bool {
        Attempt(self).has_symlink(path)
    }

    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        self.again(&[path], |now| now.resolve_links(path))
    }

    fn remove_without_following(&self, path: &RelPath) -> Result<()> {
        self.again(&[path], |now| now.remove_without_following(path))
    }

    fn sync_dir(&self, path: &RelPath) -> Result<()> {
        self.again(&[path], |now| now.sync_dir(path))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rustix::io::Errno;

    use super::*;
    use crate::posix::errno::error;

    #[test]
    fn a_stale_handle_is_looked_up_again_and_never_an_error_of_the_disk() {
        let (tries, refreshed) = (Cell::new(0), Cell::new(0));
        let stale_for = |times: usize| {
            tries.set(0);
            until_fresh(
                || refreshed.set(refreshed.get() + 1),
                || {
                    tries.set(tries.get() + 1);
                    if tries.get() <= times {
                        Err(error("statx", "a", Errno::STALE))
                    } else {
                        Ok(tries.get())
                    }
                },
            )
        };
        assert_eq!(stale_for(0).unwrap(), 1);
        assert_eq!(refreshed.get(), 0);
        assert_eq!(stale_for(3).unwrap(), 4);
        assert_eq!(refreshed.get(), 3);
        assert!(matches!(
            stale_for(1000),
            Err(BackendError::NotFound { .. })
        ));
        assert_eq!(tries.get(), TRIES);
        let failing = until_fresh(
            || panic!("not stale"),
            || Err::<(), _>(error("statx", "a", Errno::IO)),
        );
        assert!(matches!(failing, Err(BackendError::Io { .. })));
    }
}
