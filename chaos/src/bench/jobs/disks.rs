//! The jobs of a hypervisor and of a database, on unbuffered write-through handles.
//!
//! Each WRITE also has the write-through flag. Without it, smbd with libcephfs writes one at a time.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use smb_proto::fsctl::CopychunkChunk;
use smb_proto::info::FileClass;
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, CreateDisposition, FileId, ShareAccess};

use super::{Measured, Meter, repeat};
use crate::bench::{Target, files::plan, opens::tree};
use crate::client::{OpenPlan, Tree, Try};
use crate::rng::Rng;
use crate::workload::copy_chunks;

pub(super) const MIB: u64 = 1 << 20;
/// Far more than the caches of the lab's clients.
pub(super) const IMAGE_MIB: u64 = 256;
pub(super) const COPIED_MIB: u64 = 128;
const CHUNKS: u64 = 16;
const BUSY_DISKS: u64 = 50;
const BUSY_DISK_MIB: u64 = 16;
/// The busy disks begin so much earlier than their measurement.
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Writes,
    Mixed,
    Flushing,
    Growth,
    Backup,
    Log,
    Crowd,
    Disks,
    Copy,
}

fn data(bytes: u64) -> Bytes {
    let mut data = vec![0; bytes as usize];
    Rng::new(2).fill(&mut data);
    data.into()
}

async fn open(tree: &Tree, name: &str) -> anyhow::Result<FileId> {
    let mut plan = OpenPlan::virtual_disk(name);
    plan.share_access = ShareAccess::READ;
    let request = plan.durable_request(true);
    Ok(tree.create(&request, Try::default()).await?.file_id)
}

async fn set_size(tree: &Tree, file: FileId, size: u64) -> anyhow::Result<()> {
    let (class, end) = (FileClass::EndOfFile.to_wire(), size.to_le_bytes());
    let request = SetInfoRequest::file(class, file, end.to_vec());
    Ok(tree.set_info(&request, Try::default()).await?)
}

/// Writes a file of [`IMAGE_MIB`].
pub(super) async fn make_image(tree: &Tree, name: &str) -> anyhow::Result<()> {
    let (once, data) = (Try::default(), data(MIB));
    let request = OpenPlan::read_write(name).request();
    let file = tree.create(&request, once).await?.file_id;
    for first in (0..IMAGE_MIB).step_by(8) {
        try_join_all((first..first + 8).map(|at| tree.write(file, at * MIB, data.clone(), once)))
            .await?;
    }
    tree.flush(file, once).await?;
    tree.close(file, once).await?;
    Ok(())
}

pub(super) async fn make_files(target: &Target) -> anyhow::Result<()> {
    let tree = tree(target).await?;
    make_image(&tree, "disk").await?;
    make_image(&tree, "template").await?;
    for number in 0..BUSY_DISKS {
        let file = open(&tree, &format!("vm{number}")).await?;
        set_size(&tree, file, BUSY_DISK_MIB * MIB).await?;
        tree.close(file, Try::default()).await?;
    }
    Ok(tree.session.log_off().await?)
}

/// Random requests of 8 KiB. Adds each to `done`.
async fn scatter(
    (tree, file, mib): (&Tree, FileId, u64),
    (depth, reads_in_ten): (usize, u64),
    until: Instant,
    done: &Cell<f64>,
) -> anyhow::Result<f64> {
    let (data, once) = (data(8192), Try::default());
    let lane = async |_| {
        let mut random = Rng::new(u64::from_le_bytes(crate::client::random()));
        repeat(until, async |_| {
            let offset = random.next() % (mib * MIB / 8192) * 8192;
            match random.next() % 10 < reads_in_ten {
                true => _ = tree.read(file, offset, 8192, once).await?,
                false => tree.write_through(file, offset, data.clone(), once).await?,
            }
            done.set(done.get() + 1.0);
            Ok(true)
        })
        .await
    };
    Ok(try_join_all((0..depth).map(lane)).await?.iter().sum())
}

impl Job {
    pub(super) async fn run(self, target: &Target, meter: &Meter<'_>) -> anyhow::Result<Measured> {
        let (tree, once) = (&tree(target).await?, Try::default());
        let is_new = matches!(self, Self::Growth | Self::Backup | Self::Copy);
        let name = match is_new {
            true => hex_name(),
            false => "disk".to_owned(),
        };
        let file = match self {
            Self::Copy => {
                let request = OpenPlan::read_write(&name).request();
                tree.create(&request, once).await?.file_id
            }
            _ => open(tree, &name).await?,
        };
        let uncounted = Cell::default();
        let random =
            |reads, until| scatter((tree, file, IMAGE_MIB), (32, reads), until, &uncounted);
        let measured = match self {
            Self::Writes => meter.measure(async |until| random(0, until).await).await,
            Self::Mixed => meter.measure(async |until| random(7, until).await).await,
            Self::Flushing => {
                let flush = async |_| Ok(tree.flush(file, once).await.map(|()| true)?);
                let both =
                    async |until| Ok(tokio::try_join!(random(0, until), repeat(until, flush))?.0);
                meter.measure(both).await
            }
            Self::Growth => {
                meter
                    .measure(async |until| grow(tree, file, until).await)
                    .await
            }
            Self::Backup => {
                meter
                    .measure(async |until| back_up(tree, file, until).await)
                    .await
            }
            Self::Log | Self::Crowd | Self::Disks => {
                self.beside_busy_disks((target, tree, file), meter).await
            }
            Self::Copy => meter.measure(async |_| copy(tree, file).await).await,
        };
        tree.close(file, once).await?;
        if is_new {
            let deleting = tree
                .create(&OpenPlan::deleting(&name).request(), once)
                .await?;
            tree.close(deleting.file_id, once).await?;
        }
        tree.session.log_off().await?;
        measured
    }

    /// A second client keeps the disks at depth 16.
    async fn beside_busy_disks(
        self,
        (target, database, log): (&Target, &Tree, FileId),
        meter: &Meter<'_>,
    ) -> anyhow::Result<Measured> {
        let (host, once, record) = (&tree(target).await?, Try::default(), data(4096));
        let opening = (0..BUSY_DISKS).map(async |number| open(host, &format!("vm{number}")).await);
        let (disks, done) = (try_join_all(opening).await?, Cell::new(0.0));
        let until = Instant::now() + WARM_UP + meter.time;
        let busy = |file: &FileId| scatter((host, *file, BUSY_DISK_MIB), (16, 0), until, &done);
        let logging = async {
            tokio::time::sleep(WARM_UP).await;
            let append = async |at| {
                match self {
                    Self::Disks => tokio::time::sleep_until(until.into()).await,
                    _ => {
                        database
                            .write_through(log, at * 4096, record.clone(), once)
                            .await?
                    }
                }
                Ok(true)
            };
            let work = async |until| {
                let (before, records) = (done.get(), repeat(until, append).await?);
                Ok(if self == Self::Log {
                    records
                } else {
                    done.get() - before
                })
            };
            meter.measure(work).await
        };
        let (_, measured) = tokio::try_join!(try_join_all(disks.iter().map(busy)), logging)?;
        try_join_all(disks.iter().map(|file| host.close(*file, once))).await?;
        host.session.log_off().await?;
        // Ceph's requests are those of both clients.
        Ok(if self == Self::Log {
            [measured[0], 0.0, 0.0, 0.0]
        } else {
            measured
        })
    }
}

pub(super) fn hex_name() -> String {
    format!("{:016x}", u64::from_le_bytes(crate::client::random()))
}

/// A block of a differencing disk takes a new size, its data, a log entry and a table entry.
async fn grow(tree: &Tree, file: FileId, until: Instant) -> anyhow::Result<f64> {
    let data = data(64 << 10);
    repeat(until, async |block| {
        let offset = (block + 1) * 2 * MIB;
        set_size(tree, file, offset + 2 * MIB).await?;
        for (offset, bytes) in [(offset, data.len()), (MIB, 8192), (0, 4096)] {
            (tree.write_through(file, offset, data.slice(..bytes), Try::default())).await?;
        }
        Ok(true)
    })
    .await
}

/// Appends 256 KiB at depth 8.
async fn back_up(tree: &Tree, file: FileId, until: Instant) -> anyhow::Result<f64> {
    let (data, end) = (data(MIB / 4), Cell::new(0));
    let append = async |_| {
        let offset = end.replace(end.get() + MIB / 4);
        tree.write_through(file, offset, data.clone(), Try::default())
            .await?;
        Ok(true)
    };
    let lanes = try_join_all((0..8).map(|_| repeat(until, append))).await?;
    Ok(lanes.iter().sum::<f64>() / 4.0)
}

/// As Windows copies: the size first, then one request after the other. Ends with a FLUSH.
async fn copy(tree: &Tree, target: FileId) -> anyhow::Result<f64> {
    let (once, template) = (
        Try::default(),
        plan("template", AccessMask::READ_DATA, CreateDisposition::Open),
    );
    let source = tree.create(&template.request(), once).await?.file_id;
    set_size(tree, target, COPIED_MIB * MIB).await?;
    for first in (0..COPIED_MIB).step_by(CHUNKS as usize) {
        let chunks = (first..first + CHUNKS).map(|at| CopychunkChunk {
            source_offset: at * MIB,
            target_offset: at * MIB,
            length: MIB as u32,
        });
        copy_chunks(tree, source, target, chunks.collect(), once).await?;
    }
    tree.flush(target, once).await?;
    tree.close(source, once).await?;
    Ok(COPIED_MIB as f64)
}
