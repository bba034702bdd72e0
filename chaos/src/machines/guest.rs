//! A Linux guest writes to ext4 in a dynamic VHDX while the machines that serve the image lose
//! power. Each failover must use a journal. Afterwards the image is checked through a new mount.
//!
//! QEMU speaks no SMB, so it gets the persistent handle as the only file of a FUSE mount.

use std::{
    ffi::OsStr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite,
    Request, SetAttr, WriteFlags,
};
use smb_proto::fsctl::code;
use tokio::runtime::Handle;

use super::{
    Row,
    lab::{Lab, NODES, PATIENCE},
};
use crate::{
    client::{ClientError, Mount, OpenPlan, PersistentFile},
    failover::run::wait,
};

const FAILOVERS: usize = 3;
const IMAGE: INodeNo = INodeNo(2);

struct Image {
    file: PersistentFile,
    writes: AtomicU64,
    /// The node that has acknowledged the last write.
    node: AtomicU64,
}

impl Image {
    async fn attributes(&self, ino: INodeNo) -> Result<FileAttr, ClientError> {
        let (kind, size) = match ino {
            IMAGE => {
                let standard = self.file.standard_information().await?;
                (FileType::RegularFile, standard.end_of_file)
            }
            _ => (FileType::Directory, 0),
        };
        Ok(FileAttr {
            ino,
            size,
            blocks: size.div_ceil(512),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        })
    }
}

struct OneFile {
    image: Arc<Image>,
    runtime: Handle,
}

impl OneFile {
    fn spawn(&self, work: impl AsyncFnOnce(Arc<Image>) + Send + 'static) {
        let (image, runtime) = (Arc::clone(&self.image), self.runtime.clone());
        self.runtime
            .spawn_blocking(move || runtime.block_on(work(image)));
    }
}

fn failed(error: &ClientError) -> Errno {
    eprintln!("the guest gets an I/O error: {error}");
    Errno::EIO
}

impl Filesystem for OneFile {
    fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        self.spawn(async |image| match image.attributes(IMAGE).await {
            Ok(attributes) => reply.entry(&Duration::ZERO, &attributes, Generation(0)),
            Err(error) => reply.error(failed(&error)),
        });
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.spawn(async move |image| match image.attributes(ino).await {
            Ok(attributes) => reply.attr(&Duration::ZERO, &attributes),
            Err(error) => reply.error(failed(&error)),
        });
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        self.spawn(async move |image| {
            let resized = async {
                if let Some(size) = changes.size {
                    image.file.set_len(size).await?;
                }
                image.attributes(ino).await
            };
            match resized.await {
                Ok(attributes) => reply.attr(&Duration::ZERO, &attributes),
                Err(error) => reply.error(failed(&error)),
            }
        });
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.spawn(
            async move |image| match image.file.read(offset, size).await {
                Ok(data) => reply.data(&data),
                Err(error) => reply.error(failed(&error)),
            },
        );
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (data, length) = (Bytes::copy_from_slice(data), data.len() as u32);
        self.spawn(
            async move |image| match image.file.write(offset, data).await {
                Ok(by) => {
                    image.node.store(by.node_id, SeqCst);
                    image.writes.fetch_add(1, SeqCst);
                    reply.written(length);
                }
                Err(error) => reply.error(failed(&error)),
            },
        );
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.spawn(async |image| match image.file.flush().await {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(failed(&error)),
        });
    }
}

pub(super) async fn run(lab: &Lab, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let name = format!("guest-{number}.vhdx");
    let path = format!("replicated/{name}");
    lab.run(&["make-guest-image", &path]).await?;
    let mount = Mount::connect_at(lab.mount_options(), number % NODES).await?;
    let plan = OpenPlan::virtual_disk(&path.replace('/', "\\"));
    let image = Arc::new(Image {
        file: PersistentFile::open(&mount, plan).await?,
        writes: 0.into(),
        node: 0.into(),
    });
    image.file.fsctl(code::SET_SPARSE, &[]).await?;
    let directory = tempfile::tempdir()?;
    let one_file = OneFile {
        image: Arc::clone(&image),
        runtime: Handle::current(),
    };
    let session = fuser::spawn_mount(one_file, directory.path(), &Config::default())?;
    drive(lab, &image, &directory.path().join(name), row).await?;
    drop(session);
    image.file.close().await?;
    mount.unmount().await?;
    row.blocks += usize::try_from(image.writes.load(SeqCst))?;
    let checked = lab.run(&["check-guest-image", &path]).await?;
    row.notes.push(checked.trim().to_owned());
    Ok(())
}

/// Runs the guest through the failovers.
async fn drive(lab: &Lab, image: &Image, file: &Path, row: &mut Row) -> anyhow::Result<()> {
    let path = file.to_string_lossy();
    let faults = async {
        let mut has_grown = false;
        for _ in 0..FAILOVERS {
            lab.run(&["await-guest-round"]).await?;
            let (victim, began) = (image.node.load(SeqCst), Instant::now());
            lab.run(&["power-off", &victim.to_string()]).await?;
            let has_moved = || image.node.load(SeqCst) != victim;
            wait(PATIENCE, has_moved).await.context("the takeover")?;
            row.first_write_s.push(began.elapsed().as_secs_f64());
            let (holder, writes) = (image.node.load(SeqCst), image.writes.load(SeqCst));
            let before = image.attributes(IMAGE).await?.size;
            lab.run(&["await-journal", &holder.to_string(), &path])
                .await?;
            let after = image.attributes(IMAGE).await?.size;
            row.notes.push(format!(
                "{} writes until the merge had ended; the image grew from {} to {} MiB",
                image.writes.load(SeqCst) - writes,
                before >> 20,
                after >> 20
            ));
            has_grown |= after > before;
            lab.run(&["recover", &victim.to_string()]).await?;
        }
        ensure!(has_grown, "the image has not grown while it had a journal");
        lab.run(&["stop-guest"]).await
    };
    let guest = async { lab.run(&["run-guest", &path]).await };
    tokio::try_join!(guest, faults).map(drop)
}
