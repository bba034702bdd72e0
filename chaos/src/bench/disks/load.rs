//! A row's load through SMB. One client sends it on one connection, as a Hyper-V host does.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::try_join_all;
use smb_proto::fsctl::{CopychunkChunk, CopychunkRequest, TrimRange, TrimRequest, code};
use smb_proto::info::FileBasicInformation;
use smb_proto::message::set_info::SetInfoRequest;
use smb_types::{AccessMask, CreateOptions, FileId, FileTime, ShareAccess};

use super::{LARGE_MIB, Measured, Row, Server, file_name, mib_of};
use crate::bench::opens::tree;
use crate::client::{OpenPlan, Tree, Try};
use crate::cluster::busy_seconds;
use crate::rng::Rng;

/// The file that is trimmed, its size, and that of one request.
pub(super) const TRIMMED: &str = "trimmed";
pub(super) const TRIMMED_BYTES: u64 = 100 << 30;
const TRIM_BYTES: u64 = 1 << 30;
/// The chunks of one request of a copy.
const CHUNKS: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    /// Without FILE_NO_INTERMEDIATE_BUFFERING, as Linux and QEMU write.
    BufferedWrite,
    /// Through a handle that has frozen the file's times.
    FrozenWrite,
    /// From the job's file to a new one.
    Copy,
    /// Of a sparse file with data in every 4 MiB.
    Trim,
}

/// The requests for one file.
#[derive(Clone, Copy)]
pub(super) struct Job {
    pub(super) file: usize,
    pub(super) kind: Kind,
    pub(super) bytes: u32,
    pub(super) depth: usize,
}

impl Job {
    pub(super) const fn new(file: usize, kind: Kind, kib: u32, depth: usize) -> Self {
        Self {
            file,
            kind,
            bytes: kib << 10,
            depth,
        }
    }
}

/// A job with its handles.
struct Opened {
    job: Job,
    /// Requests go through the last one.
    handles: Vec<FileId>,
    /// What is written, or the key of a copy's source.
    data: Bytes,
}

impl Opened {
    async fn new(tree: &Tree, job: Job) -> anyhow::Result<Self> {
        let (mut plan, once) = (OpenPlan::virtual_disk(&file_name(job.file)), Try::default());
        plan.share_access = ShareAccess::READ;
        if job.kind == Kind::BufferedWrite {
            plan.options = plan
                .options
                .without(CreateOptions::NO_INTERMEDIATE_BUFFERING);
        }
        let mut handles = vec![
            tree.create(&plan.durable_request(true), once)
                .await?
                .file_id,
        ];
        let mut data = vec![0; job.bytes as usize];
        Rng::new(2).fill(&mut data);
        if matches!(job.kind, Kind::Copy | Kind::Trim) {
            data = tree
                .fsctl(handles[0], code::SRV_REQUEST_RESUME_KEY, &[], once)
                .await?;
            let mut plan = OpenPlan::virtual_disk(TRIMMED);
            if job.kind == Kind::Copy {
                plan.path = "new".to_owned();
                plan.desired_access |= AccessMask::DELETE;
                plan.options |= CreateOptions::DELETE_ON_CLOSE;
            }
            let new = tree.create(&plan.request(), once).await?.file_id;
            tree.fsctl(new, code::SET_SPARSE, &[], once).await?;
            handles.push(new);
        } else if job.kind == Kind::FrozenWrite {
            let frozen = FileBasicInformation {
                last_access_time: FileTime(u64::MAX),
                last_write_time: FileTime(u64::MAX),
                change_time: FileTime(u64::MAX),
                ..FileBasicInformation::default()
            };
            tree.set_info(
                &SetInfoRequest::file(4, handles[0], frozen.to_bytes()),
                once,
            )
            .await?;
        }
        let data = data.into();
        let opened = Self { job, handles, data };
        // The first write of a file also sets its attributes.
        if opened.handles.len() == 1 {
            opened.request(tree, 0).await?;
        }
        Ok(opened)
    }

    async fn request(&self, tree: &Tree, random: u64) -> anyhow::Result<()> {
        let (file, once) = (self.handles[self.handles.len() - 1], Try::default());
        let place = |size: u64, step: u64| random % (size / step) * step;
        let (bytes, mut input) = (self.job.bytes, Vec::new());
        let offset = || place((mib_of(self.job.file) as u64) << 20, bytes.into());
        match self.job.kind {
            Kind::Read => _ = tree.read(file, offset(), bytes, once).await?,
            Kind::Write | Kind::BufferedWrite | Kind::FrozenWrite => {
                tree.write(file, offset(), self.data.clone(), once).await?;
            }
            Kind::Copy => {
                let first = place((LARGE_MIB as u64) << 20, CHUNKS * u64::from(bytes));
                let chunks = (0..CHUNKS).map(|number| CopychunkChunk {
                    source_offset: first + number * u64::from(bytes),
                    target_offset: first + number * u64::from(bytes),
                    length: bytes,
                });
                let source_key = *self.data.first_chunk().context("a resume key")?;
                let chunks = chunks.collect();
                CopychunkRequest { source_key, chunks }.encode(&mut input);
                tree.fsctl(file, code::SRV_COPYCHUNK_WRITE, &input, once)
                    .await?;
            }
            Kind::Trim => {
                let (offset, length) = (place(TRIMMED_BYTES, TRIM_BYTES), TRIM_BYTES);
                let ranges = vec![TrimRange { offset, length }];
                TrimRequest { key: 0, ranges }.encode(&mut input);
                tree.fsctl(file, code::FILE_LEVEL_TRIM, &input, once)
                    .await?;
            }
        }
        Ok(())
    }

    /// Keeps its depth until a time. Gives the requests, and when the last one ended.
    async fn work(&self, tree: &Tree, until: Instant) -> anyhow::Result<(u32, Instant)> {
        let lanes = (0..self.job.depth).map(|_| async {
            let (mut random, mut count) =
                (Rng::new(u64::from_le_bytes(crate::client::random())), 0);
            while Instant::now() < until {
                self.request(tree, random.next()).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
        let counts: Vec<u32> = try_join_all(lanes).await?;
        Ok((counts.iter().sum(), Instant::now()))
    }
}

/// The processor time of a process and its children, s.
fn cpu_seconds(pid: i32) -> f64 {
    let parent_of = |pid: i32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(')')?
            .1
            .split_whitespace()
            .nth(1)?
            .parse()
            .ok()
    };
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let own = all.filter(|other| *other == pid || parent_of(*other) == Some(pid));
    own.filter_map(busy_seconds).sum()
}

pub(super) async fn run(server: &Server, row: &Row, time: Duration) -> anyhow::Result<Measured> {
    let tree = tree(&server.target).await?;
    let opened = try_join_all(row.jobs.iter().map(|job| Opened::new(&tree, *job))).await?;
    let (busy, began) = (cpu_seconds(server.pid), Instant::now());
    let done = try_join_all(opened.iter().map(|job| job.work(&tree, began + time))).await;
    let busy = cpu_seconds(server.pid) - busy;
    let handles = opened.iter().flat_map(|job| &job.handles);
    try_join_all(handles.map(|file| tree.close(*file, Try::default()))).await?;
    let done = &done?[..row.counted];
    let requests = f64::from(done.iter().map(|(count, _)| count).sum::<u32>());
    let ended = done.iter().map(|(_, ended)| *ended).max().unwrap_or(began);
    Ok(Measured {
        rate: requests / (ended - began).as_secs_f64(),
        cpu_us: busy * 1e6 / requests,
    })
}
