//! The operations of the section everyday. Files are opened as Windows does: with a lease and a
//! durable handle.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use smb_proto::info::DirectoryClass;
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, Guid, LeaseState};

use crate::bench::files::{fill, plan, rename};
use crate::bench::opens::remove;
use crate::bench::smbd::make_public;
use crate::client::{OpenPlan, Tree, Try, random};

const FILE_BYTES: u32 = 4 << 10;
const HELD_LOCKS: u64 = 3_000;
const LARGE_FOLDER: u32 = 50_000;
/// Operations of one server before the next one has its turn.
pub(super) const OF_TURN: u32 = 100;

/// What a client does again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    NewFile,
    /// Of a file that no client has opened yet.
    FirstRead,
    /// Written under a temporary name, swapped with the document by two renames, and read again.
    Save,
    /// With its unlock, beside many locks of the same handle.
    Lock,
    /// The open of an existing file by its name in upper case.
    OtherCase,
    /// The listing of the ten names with a prefix.
    Search,
    /// The same after a change outside SMB, so that the server must read the folder again.
    ColdSearch,
}

/// One client in its folder.
pub(super) struct Worker {
    pub(super) tree: Tree,
    operation: Operation,
    folder: String,
    on_disk: PathBuf,
    /// Begins the names that it gives.
    prefix: String,
    done: u32,
    /// The file that has the locks.
    locked: Option<FileId>,
    lock_requests: Cell<u8>,
}

/// Makes a folder in a share's directory, with the files that `count` operations need.
pub(super) fn prepare(
    folder: &Path,
    operation: Operation,
    is_large: bool,
    count: u32,
) -> anyhow::Result<()> {
    make_public(folder)?;
    if is_large {
        fill(folder, LARGE_FOLDER)?;
    }
    for number in (0..count).filter(|_| operation == Operation::FirstRead) {
        std::fs::write(
            folder.join(format!("old {number}")),
            [7; FILE_BYTES as usize],
        )?;
    }
    Ok(())
}

impl Worker {
    pub(super) async fn start(
        tree: Tree,
        operation: Operation,
        (folder, on_disk): (&str, PathBuf),
        client: usize,
    ) -> anyhow::Result<Self> {
        let mut worker = Self {
            tree,
            operation,
            folder: folder.to_owned(),
            on_disk,
            prefix: format!("{folder}\\client {client}"),
            done: 0,
            locked: None,
            lock_requests: Cell::new(0),
        };
        let document = format!("{}.docx", worker.prefix);
        if matches!(operation, Operation::Save | Operation::Lock) {
            worker.write(&document).await?;
        }
        if operation == Operation::Lock {
            let request = OpenPlan::read_write(&document).request();
            let file = worker.tree.create(&request, Try::default()).await?.file_id;
            for offset in 1..=HELD_LOCKS {
                worker.lock(file, offset, true).await?;
            }
            worker.locked = Some(file);
        }
        Ok(worker)
    }

    pub(super) async fn take_turn(&mut self) -> anyhow::Result<()> {
        for _ in 0..OF_TURN {
            self.operate(self.done).await?;
            self.done += 1;
        }
        Ok(())
    }

    async fn operate(&self, number: u32) -> anyhow::Result<()> {
        let (folder, prefix, again) = (&self.folder, &self.prefix, Try::default());
        let scattered = number.wrapping_mul(7919) % LARGE_FOLDER;
        match self.operation {
            Operation::NewFile => self.write(&format!("{prefix} {number}")).await?,
            Operation::FirstRead => self.read(&format!("{folder}\\old {number}")).await?,
            Operation::Save => {
                let [document, new, old] =
                    ["docx", "new", "old"].map(|it| format!("{prefix}.{it}"));
                self.write(&new).await?;
                rename(&self.tree, &document, &old).await?;
                rename(&self.tree, &new, &document).await?;
                remove(&self.tree, &old).await?;
                self.read(&document).await?;
            }
            Operation::Lock => {
                let file = self.locked.expect("start has opened it");
                self.lock(file, 0, true).await?;
                self.lock(file, 0, false).await?;
            }
            Operation::OtherCase => {
                let path = format!("{folder}\\A FILE OF SOME LENGTH {scattered:06}.DOCX");
                let file = self
                    .open(&path, AccessMask::READ_DATA, CreateDisposition::Open)
                    .await?;
                self.tree.close(file, again).await?;
            }
            Operation::Search | Operation::ColdSearch => {
                if self.operation == Operation::ColdSearch {
                    std::fs::write(self.on_disk.join(format!("outside {number}")), "")?;
                }
                let plan = OpenPlan {
                    options: CreateOptions::DIRECTORY_FILE,
                    ..plan(folder, AccessMask::READ_DATA, CreateDisposition::Open)
                };
                let directory = self.tree.create(&plan.request(), again).await?.file_id;
                let pattern = format!("a file of some length {:05}*", scattered / 10);
                let found = self
                    .tree
                    .list(directory, DirectoryClass::IdBothDirectory, &pattern)
                    .await?;
                anyhow::ensure!(found.len() == 10, "{pattern} has {} matches", found.len());
                self.tree.close(directory, again).await?;
            }
        }
        Ok(())
    }

    async fn open(
        &self,
        path: &str,
        access: AccessMask,
        disposition: CreateDisposition,
    ) -> anyhow::Result<FileId> {
        let plan = OpenPlan {
            lease: Some((Guid(random()), LeaseState::RWH)),
            ..plan(path, access, disposition)
        };
        Ok(self
            .tree
            .create(&plan.durable_request(false), Try::default())
            .await?
            .file_id)
    }

    async fn write(&self, path: &str) -> anyhow::Result<()> {
        let file = self
            .open(path, AccessMask::WRITE_DATA, CreateDisposition::Create)
            .await?;
        let data = Bytes::from_static(&[7; FILE_BYTES as usize]);
        self.tree.write(file, 0, data, Try::default()).await?;
        self.tree.close(file, Try::default()).await?;
        Ok(())
    }

    async fn read(&self, path: &str) -> anyhow::Result<()> {
        let file = self
            .open(path, AccessMask::READ_DATA, CreateDisposition::Open)
            .await?;
        let data = self.tree.read(file, 0, FILE_BYTES, Try::default()).await?;
        anyhow::ensure!(
            data.len() == FILE_BYTES as usize,
            "{path} has {} bytes",
            data.len()
        );
        self.tree.close(file, Try::default()).await?;
        Ok(())
    }

    async fn lock(&self, file: FileId, offset: u64, takes: bool) -> anyhow::Result<()> {
        let flags = match takes {
            true => LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
            false => LockFlags::UNLOCK,
        };
        let element = LockElement {
            offset,
            length: 1,
            flags,
        };
        // Windows numbers its requests on a connection that can have several channels.
        self.lock_requests.update(|it| (it + 1) % 16);
        self.tree
            .lock(
                file,
                &[element],
                (1, self.lock_requests.get()),
                Try::default(),
            )
            .await?;
        Ok(())
    }
}
