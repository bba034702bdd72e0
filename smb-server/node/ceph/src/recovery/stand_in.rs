//! Takes Ceph's place in the storage fault test, so that the real program uses journals on a file
//! system that fails on purpose.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use holdfast_base::may_hang;
use persistence_model::NodeId;
use smb_backend::{
    FileKey, FileKind, Metadata,
    journal::{BlockedData, BlockedFile},
};
use smb_server::StorageRecovery;
use smb_types::{FileAttributes, FileTime};

/// Names a directory. A file counts as blocked while a link to its data has its inode number there.
const STAND_IN_VARIABLE: &str = "HOLDFAST_FAULTS_BLOCKED_FILES";

#[derive(Debug)]
pub(super) struct StandIn(PathBuf);

impl StandIn {
    pub(super) fn configured() -> Option<Self> {
        let directory = std::env::var_os(STAND_IN_VARIABLE)?;
        tracing::warn!("{STAND_IN_VARIABLE} is set: a test decides which files get a journal");
        Some(Self(directory.into()))
    }
}

impl StorageRecovery for StandIn {
    fn blocked_for(&self, inode: u64, _: Option<NodeId>) -> BoxFuture<'_, Option<Duration>> {
        let is_blocked = self.0.join(inode.to_string()).is_symlink();
        Box::pin(std::future::ready(is_blocked.then_some(Duration::MAX)))
    }

    fn inspect<'a>(
        &'a self,
        key: FileKey,
        _: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, smb_server::RecoveryDoubt>> {
        let link = self.0.join(key.inode.to_string());
        Box::pin(may_hang::run(move || {
            let blocked = File::open(link).and_then(|file| describe(key, file));
            Ok(blocked?)
        }))
    }
}

fn describe(key: FileKey, file: File) -> io::Result<BlockedFile> {
    let stat = file.metadata()?;
    let time = FileTime::from_unix(stat.mtime(), 0);
    let change = FileTime::from_unix(stat.ctime(), u32::try_from(stat.ctime_nsec()).unwrap_or(0));
    let metadata = Metadata {
        key,
        kind: FileKind::File,
        size: stat.len(),
        allocation: stat.len(),
        attributes: FileAttributes::NORMAL,
        creation: time,
        last_access: time,
        last_write: time,
        change,
        links: 1,
        uid: stat.uid(),
        gid: stat.gid(),
        mode: stat.mode() & 0o7777,
        creator: 0,
    };
    Ok(BlockedFile::new(metadata, u64::MAX, Arc::new(Data(file))))
}

#[derive(Debug)]
struct Data(File);

impl BlockedData for Data {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.fill(0);
        let left = self.0.metadata()?.len().saturating_sub(offset);
        let length = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
        self.0.read_exact_at(&mut buffer[..length], offset)
    }
}
