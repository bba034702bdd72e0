//! A virtual disk: a large sparse file whose blocks are overwritten again and again through a
//! persistent handle. Each block is read and compared before it is overwritten, so an old write that
//! arrives late is found, too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::try_join_all;
use smb_proto::fsctl::code;
use smb_types::CreateOptions;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::lab::{Lab, NODES};
use crate::checker::blocks::{self, BLOCK_BYTES, BlockId};
use crate::client::{ClientError, Mount, OpenPlan, PersistentFile, Timeline};
use crate::failover::writer::region;

/// Blocks of a disk that are used, spread over its whole size.
pub(super) const BLOCKS: usize = 32;
/// The block that is appended just before a fault.
const APPENDED: usize = BLOCKS;
/// Several times as many as a node needs to recognize random writes.
const BURSTS: usize = 50;
/// Older versions that a wrong block is compared with, for the message.
const VERSIONS_MAX: usize = 100;
/// The pause after a write, for each disk of the lab: one machine carries storage and clients.
const PAUSE_PER_DISK: Duration = Duration::from_millis(40);

#[derive(Debug)]
struct History {
    /// How often each block was written.
    versions: [u64; BLOCKS + 1],
    /// The last write that was sent. If it failed, it may have been stored or not.
    sent: [u64; BLOCKS + 1],
    /// The node that acknowledged each block's last write, and when.
    last: [Option<(u64, Instant)>; BLOCKS + 1],
    /// When each write was acknowledged.
    acknowledged: Vec<Instant>,
    /// When each comparison and its write began, and ended.
    steps: Vec<(Instant, Instant)>,
    errors: Vec<String>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            versions: [0; BLOCKS + 1],
            sent: [0; BLOCKS + 1],
            last: [None; BLOCKS + 1],
            acknowledged: Vec::new(),
            steps: Vec::new(),
            errors: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Disk {
    path: String,
    size: u64,
    file: PersistentFile,
    history: Mutex<History>,
    /// Ends the pauses between its writes.
    wake: tokio::sync::Notify,
}

impl Disk {
    /// Creates it, locks its first bytes, and writes its last block.
    async fn create(lab: &Lab, mount: &Arc<Mount>, path: String) -> anyhow::Result<Self> {
        let mut plan = OpenPlan::virtual_disk(&path);
        if lab.is_buffered {
            plan.options = (plan.options).without(CreateOptions::NO_INTERMEDIATE_BUFFERING);
        }
        let file = PersistentFile::open(mount, plan).await?;
        file.fsctl(code::SET_SPARSE, &[]).await?;
        file.lock(region(0)).await?;
        let disk = Self {
            path,
            size: lab.disk_bytes,
            file,
            history: Mutex::default(),
            wake: tokio::sync::Notify::new(),
        };
        disk.overwrite(BLOCKS - 1).await?;
        Ok(disk)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn acknowledged(&self) -> Vec<Instant> {
        self.history().acknowledged.clone()
    }

    /// From a fault to the end of the longest wait after it. The disk's own pauses do not count.
    pub(super) fn first_write(&self, fault: Instant) -> Duration {
        let history = self.history();
        let longest = history
            .steps
            .iter()
            .max_by_key(|(began, ended)| *ended - fault.max(*began));
        longest.map_or(Duration::ZERO, |(_, ended)| *ended - fault)
    }

    /// Tells whether a comparison and its write have begun after this time, and have ended.
    pub(super) fn has_worked_since(&self, time: Instant) -> bool {
        let history = self.history();
        let mut recent = history.steps.iter().rev().take_while(|it| it.1 > time);
        recent.any(|(began, _)| *began > time)
    }

    /// Has it send its next requests now.
    pub(super) fn wake(&self) {
        self.wake.notify_waiters();
    }

    fn offset(&self, block: usize) -> u64 {
        if block == APPENDED {
            return self.size;
        }
        self.size / BLOCKS as u64 * (block as u64 + 1) - BLOCK_BYTES as u64
    }

    fn id(&self, block: usize, version: u64) -> BlockId {
        BlockId {
            seed: crc32fast::hash(self.path.as_bytes()).into(),
            writer: u32::try_from(block).unwrap_or(u32::MAX),
            number: version,
        }
    }

    /// Compares a block with its last acknowledged write, or with a later one that failed.
    async fn compare(&self, file: &PersistentFile, block: usize) -> Result<(), ClientError> {
        let version = self.history().versions[block];
        if version > 0 {
            let length = u32::try_from(BLOCK_BYTES).unwrap_or(u32::MAX);
            let data = file.read(self.offset(block), length).await?;
            let is_it = |found: &u64| blocks::check(self.id(block, *found), &data).is_ok();
            let sent = self.history().sent[block];
            if let Err(fault) = blocks::check(self.id(block, version), &data)
                && !is_it(&sent)
            {
                let found = (1..version).rev().take(VERSIONS_MAX).find(is_it);
                let found = found.map_or(fault.to_string(), |found| format!("write {found}"));
                let reader = file.mount().current().map_or(0, |channel| channel.node_id);
                let mut history = self.history();
                let last = history.last[block].map(|(node, at)| (node, at.elapsed()));
                let (writer, age) = last.unwrap_or_default();
                let wrong = format!(
                    "{}, block {block}: node {writer} acknowledged write {version} {age:.1?} ago, and node {reader} returned {found}",
                    self.path
                );
                eprintln!("{wrong}");
                history.errors.push(wrong);
            }
        }
        Ok(())
    }

    async fn overwrite(&self, block: usize) -> Result<(), ClientError> {
        let version = self.history().versions[block] + 1;
        self.history().sent[block] = version;
        let data = Bytes::from(blocks::build(self.id(block, version)));
        let by = self.file.write(self.offset(block), data).await?;
        let mut history = self.history();
        history.last[block] = Some((by.node_id, Instant::now()));
        history.versions[block] = version;
        history.acknowledged.push(Instant::now());
        Ok(())
    }

    /// Overwrites all blocks at once, and compares them, again and again. The node's mount has them
    /// in its cache when the node switches to direct I/O.
    async fn write_in_bursts(&self) -> Result<(), ClientError> {
        for _ in 0..BURSTS {
            try_join_all((0..BLOCKS).map(|block| self.overwrite(block))).await?;
            try_join_all((0..BLOCKS).map(|block| self.compare(&self.file, block))).await?;
        }
        Ok(())
    }

    async fn work(
        self: Arc<Self>,
        (lane, depth): (usize, usize),
        pause: Duration,
        stop: CancellationToken,
    ) {
        for block in (lane..BLOCKS).step_by(depth).cycle() {
            let began = Instant::now();
            let step = async {
                self.compare(&self.file, block).await?;
                self.overwrite(block).await
            };
            if let Err(error) = step.await {
                let lost = format!("{}: handle lost: {error}", self.path);
                return self.history().errors.push(lost);
            }
            self.history().steps.push((began, Instant::now()));
            let paused =
                stop.run_until_cancelled(tokio::time::timeout(pause, self.wake.notified()));
            if paused.await.is_none() {
                return;
            }
        }
    }

    /// Reads the appended block as soon as each new connection is there.
    async fn read_appended(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let read = async {
                let channel = self.file.mount().channel().await?;
                self.compare(&self.file, APPENDED).await.map(|()| channel)
            };
            let channel = match read.await {
                Ok(channel) => channel,
                Err(error) => {
                    let failed = format!("{}: reading the appended block: {error}", self.path);
                    return self.history().errors.push(failed);
                }
            };
            let closed = channel.tree.session.connection.closed();
            if stop.run_until_cancelled(closed).await.is_none() {
                return;
            }
        }
    }

    /// Closes it, compares all blocks through each mount, and deletes it.
    async fn finish(&self, readers: &[Arc<Mount>]) -> Result<(), ClientError> {
        // An unlock of exactly what was locked proves that handle and lock lasted to the end.
        self.file.unlock(region(0)).await?;
        self.file.close().await?;
        for reader in readers {
            let file = PersistentFile::open(reader, OpenPlan::read_write(&self.path)).await?;
            for block in 0..=APPENDED {
                self.compare(&file, block).await?;
            }
            file.close().await?;
        }
        let doomed = PersistentFile::open(self.file.mount(), OpenPlan::deleting(&self.path));
        doomed.await?.close().await
    }
}

/// Disks that are being written.
pub(super) struct Disks {
    pub(super) all: Vec<Arc<Disk>>,
    workers: JoinSet<()>,
    stop: CancellationToken,
}

impl Disks {
    /// Creates the lab's disks on these hosts in turn, and begins to write.
    pub(super) async fn start(
        lab: &Lab,
        hosts: &[Arc<Mount>],
        name: &str,
        count: u32,
    ) -> anyhow::Result<Self> {
        let mut disks = Self {
            all: Vec::new(),
            workers: JoinSet::new(),
            stop: CancellationToken::new(),
        };
        for (number, host) in (0..count).zip(hosts.iter().cycle()) {
            let disk = Disk::create(lab, host, format!("{name}-disk-{number}")).await;
            let disk = Arc::new(disk.context("creating a disk")?);
            if lab.is_buffered {
                disk.write_in_bursts().await?;
                lab.run(&["expect-no-direct-writes", &disk.path]).await?;
            }
            for lane in 0..lab.depth {
                let (pause, stop) = (PAUSE_PER_DISK * count, disks.stop.clone());
                disks
                    .workers
                    .spawn(Arc::clone(&disk).work((lane, lab.depth), pause, stop));
            }
            disks.all.push(disk);
        }
        Ok(disks)
    }

    /// Appends a block to the first disk, and from then on only reads that block. A node that takes
    /// over must find it, although CephFS tells its MDS of a new size only seconds later.
    pub(super) async fn grow(&mut self) -> anyhow::Result<()> {
        if let Some(disk) = self.all.first() {
            disk.overwrite(APPENDED).await.context("growing a disk")?;
            let reader = Arc::clone(disk).read_appended(self.stop.clone());
            self.workers.spawn(reader);
        }
        Ok(())
    }

    /// Has every disk send its next requests now.
    pub(super) fn wake(&self) {
        self.all.iter().for_each(|disk| disk.wake());
    }

    /// The writes so far, of all disks.
    pub(super) fn writes(&self) -> usize {
        self.all
            .iter()
            .map(|disk| disk.history().acknowledged.len())
            .sum()
    }

    /// Wrong blocks and lost handles so far.
    pub(super) fn errors(&self) -> Vec<String> {
        self.all
            .iter()
            .flat_map(|disk| disk.history().errors.clone())
            .collect()
    }

    /// Returns a test of whether each block has been written `times` more, or a disk has failed.
    pub(super) fn overwritten(&self, times: u64) -> impl Fn() -> bool {
        let before: Vec<_> = self
            .all
            .iter()
            .map(|disk| disk.history().versions)
            .collect();
        move || {
            self.all.iter().zip(&before).all(|(disk, before)| {
                let now = disk.history();
                let mut blocks = now.versions.iter().zip(before).take(BLOCKS);
                !now.errors.is_empty() || blocks.all(|(now, before)| *now >= before + times)
            })
        }
    }

    /// Stops writing; the handles stay open.
    pub(super) async fn stop(&mut self) {
        self.stop.cancel();
        while self.workers.join_next().await.is_some() {}
    }

    /// Closes the disks, reads them back through every node, and returns what is wrong.
    pub(super) async fn finish(&mut self, lab: &Lab) -> anyhow::Result<Vec<String>> {
        self.stop().await;
        let mut readers = Vec::new();
        for node in (0..NODES).filter(|_| !self.all.is_empty()) {
            let mut options = lab.mount_options();
            if !lab.has_one_server {
                options.nodes = vec![options.nodes[node]];
            }
            readers.push(Mount::connect(options, 0, Timeline::default()).await?);
        }
        for disk in &self.all {
            if let Err(error) = disk.finish(&readers).await {
                let lost = format!("{}: at the end: {error}", disk.path);
                disk.history().errors.push(lost);
            }
        }
        for reader in readers {
            reader.unmount().await?;
        }
        Ok(self.errors())
    }
}
