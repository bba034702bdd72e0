//! A virtual disk beside clients that are slow or greedy. Its requests may take three times as long as
//! beside a polite client, which reads a file one request at a time.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use futures::future::try_join_all;
use serde_json::json;
use smb_proto::info::DirectoryClass;
use smb_types::FileId;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

use super::beside::ShareRoots;
use super::files::{self, What};
use super::opens::{target, tree};
use super::smbd::make_public;
use super::{BenchOptions, Section, Target};
use crate::client::{DirectoryWatch, OpenPlan, Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};

const MIB: u32 = 1 << 20;
const FILE_MIB: u64 = 64;
const SLOWER_MAX: f64 = 3.0;
/// The neighbours begin so much earlier than the disk.
const WARM_UP: Duration = Duration::from_secs(2);
/// A slow link carries 200 kB each second.
const SLOW_BYTES: usize = 20_000;
const SLOW_PAUSE: Duration = Duration::from_millis(100);
/// Otherwise much of the disk's latency is its own client's wait for a processor.
const HOST_NICE: i32 = -10;
const THROTTLED_SHARE: &str = "throttled";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// Of so many MiB.
    Read(u32),
    Write(u32),
    List,
    Save,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Direct,
    SlowLink,
    /// To a share with `max-bandwidth`, on the disk's own connection.
    Throttled,
}

/// The name, the work, its way, the clients, and the requests that each has in progress.
const NEIGHBOURS: [(&str, Work, Way, usize, usize); 8] = [
    ("a polite reader", Work::Read(1), Way::Direct, 1, 1),
    (
        "60 readers at 200 kB/s",
        Work::Read(8),
        Way::SlowLink,
        60,
        4,
    ),
    (
        "60 writers at 200 kB/s",
        Work::Write(8),
        Way::SlowLink,
        60,
        1,
    ),
    (
        "128 MiB for a throttled share",
        Work::Write(1),
        Way::Throttled,
        1,
        128,
    ),
    ("a reader at depth 64", Work::Read(1), Way::Direct, 1, 64),
    ("a writer at depth 64", Work::Write(1), Way::Direct, 1, 64),
    (
        "16 listings of 50,000 names",
        Work::List,
        Way::Direct,
        1,
        16,
    ),
    ("64 saves at once", Work::Save, Way::Direct, 1, 64),
];

/// Measures and prints. False: a neighbour has slowed the disk down too much.
pub(super) async fn neighbours(options: &BenchOptions) -> Result<bool> {
    options.printer.section(
        Section::Neighbours,
        &["One node, encrypted. The mean and the longest ms of a disk's unbuffered requests, one at a time: a READ of 1 MiB,",
          "and a write-through WRITE of 8 KiB. In brackets: the mean, divided by that beside the polite reader."],
    );
    let roots = ShareRoots::new(options)?;
    let own = ClusterOptions {
        nodes: 1,
        storage: Some(roots.storage("ours")?),
        ..options.cluster.clone()
    };
    let (cluster, throttled) = (
        Cluster::start(&own).await?,
        roots.share("ours", THROTTLED_SHARE),
    );
    make_public(&throttled)?;
    let place = format!("{THROTTLED_SHARE}={}", throttled.display());
    let (code, said) =
        (cluster.command(0, &["share", "add", &place, "--set", "max-bandwidth=10M"])).await?;
    anyhow::ensure!(code == Some(0), "share add: {said}");
    files::fill(&roots.share("ours", PLAIN_SHARE).join("large"), 50_000)?;
    let mut disks = target(&cluster, 0);
    (disks.identity.encrypt, disks.identity.request_limit) = (true, Duration::from_secs(600));
    let office = Target {
        share: PLAIN_SHARE.to_owned(),
        ..disks.clone()
    };
    for target in [&disks, &office] {
        make_file(&tree(target).await?).await?;
    }
    let (mut polite, mut is_good, _busy) = (None, true, keep_processors_busy()?);
    for neighbour in NEIGHBOURS {
        if polite.is_some() && !options.scale.has_row(neighbour.0) {
            continue;
        }
        let time = Duration::from_secs_f64(options.scale.seconds * options.scale.rounds as f64);
        let latencies = tokio::task::block_in_place(|| {
            // Otherwise the disk's responses would wait behind the neighbours' in this process.
            let (host, others) = (of_other_machines(HOST_NICE)?, of_other_machines(0)?);
            others.block_on(beside(host.handle(), (&disks, &office), neighbour, time))
        })?;
        let usual = *polite.get_or_insert(latencies);
        let mut text = format!("{:<32}", neighbour.0);
        for ([mean, longest], [usual, _]) in latencies.into_iter().zip(usual) {
            text += &format!("   {mean:>7.2} ({:.1}x) {longest:>7.1}", mean / usual);
            is_good &= mean <= SLOWER_MAX * usual;
        }
        let values =
            json!({"what": neighbour.0, "read_ms": latencies[0], "write_ms": latencies[1]});
        options.printer.row(Section::Neighbours, &text, values);
    }
    cluster.stop().await?;
    Ok(is_good)
}

/// Fills the processors' idle time, at the lowest priority, until the result is dropped. A virtual
/// machine's disk can be ten times slower while its processors are busy, because the host emulates it
/// on the same ones. All rows must meet the same disk.
fn keep_processors_busy() -> std::io::Result<Arc<()>> {
    let wanted = Arc::new(());
    for _ in 0..std::thread::available_parallelism()?.get() {
        let wanted = Arc::downgrade(&wanted);
        std::thread::spawn(move || {
            let is_lowest = rustix::process::nice(19).is_ok();
            while is_lowest && wanted.strong_count() > 0 {
                std::thread::yield_now();
            }
        });
    }
    Ok(wanted)
}

async fn open(tree: &Tree, plan: &OpenPlan) -> Result<FileId> {
    Ok(tree.create(&plan.request(), Try::default()).await?.file_id)
}

async fn make_file(tree: &Tree) -> Result<()> {
    let (file, data) = (
        open(tree, &OpenPlan::read_write("file")).await?,
        vec![7; MIB as usize],
    );
    for number in 0..FILE_MIB {
        (tree.write(file, number << 20, data.clone().into(), Try::default())).await?;
    }
    tree.flush(file, Try::default()).await?;
    Ok(tree.session.log_off().await?)
}

/// The mean and the longest ms of the disk's READs, and of its WRITEs.
async fn beside(
    machine: &Handle,
    (disks, office): (&Target, &Target),
    (_, work, way, clients, depth): (&str, Work, Way, usize, usize),
    time: Duration,
) -> Result<[[f64; 2]; 2]> {
    let disks = disks.clone();
    let host = machine.spawn(async move { tree(&disks).await }).await??;
    let (mut office, mut tasks) = (office.clone(), JoinSet::new());
    if way == Way::SlowLink {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let server = std::mem::replace(&mut office.address, listener.local_addr()?);
        tasks.spawn(slow_link(listener, server));
    }
    let connect = async |_| match way {
        Way::Throttled => Ok(Tree::connect(&host.session, "localhost", THROTTLED_SHARE).await?),
        _ => tree(&office).await,
    };
    for tree in try_join_all((0..clients).map(connect)).await? {
        let file = open(&tree, &OpenPlan::read_write("file")).await?;
        for lane in 0..depth {
            tasks.spawn(repeat(tree.clone(), file, work, lane as u64));
        }
    }
    let disk = open(&host, &OpenPlan::virtual_disk("file")).await?;
    tokio::time::sleep(WARM_UP).await;
    let latencies = machine.spawn(use_disk(host, disk, time)).await??;
    if let Some(ended) = tasks.try_join_next() {
        ended??;
    }
    tasks.shutdown().await;
    Ok(latencies.map(|all| {
        let longest = all.iter().copied().fold(0.0, f64::max);
        [all.iter().sum::<f64>() / all.len() as f64, longest]
    }))
}

/// A runtime for clients. Real ones have processors of their own, so these threads get short time
/// slices: they keep the node and each other waiting as little as possible.
fn of_other_machines(nice: i32) -> std::io::Result<Runtime> {
    let prepare = move || {
        smb_backend::use_short_time_slices(true);
        if let Err(error) = rustix::process::nice(nice) {
            eprintln!("bench: the disk's client has no priority, so it will look slower: {error}");
        }
    };
    Builder::new_multi_thread()
        .enable_all()
        .on_thread_start(prepare)
        .build()
}

/// The ms of each READ, and of each WRITE.
async fn use_disk(host: Tree, disk: FileId, time: Duration) -> Result<[Vec<f64>; 2]> {
    let (began, mut latencies) = (Instant::now(), [Vec::new(), Vec::new()]);
    let record = Bytes::from(vec![7; 8192]);
    while began.elapsed() < time {
        let (offset, first) = ((latencies[0].len() as u64 % FILE_MIB) << 20, Instant::now());
        host.read(disk, offset, MIB, Try::default()).await?;
        latencies[0].push(first.elapsed().as_secs_f64() * 1e3);
        let second = Instant::now();
        host.write(disk, offset, record.clone(), Try::default())
            .await?;
        latencies[1].push(second.elapsed().as_secs_f64() * 1e3);
    }
    Ok(latencies)
}

async fn repeat(tree: Tree, file: FileId, work: Work, lane: u64) -> Result<()> {
    static DATA: [u8; 8 * MIB as usize] = [0; 8 * MIB as usize];
    let (offset, once) = ((lane % (FILE_MIB - 8)) << 20, Try::default());
    loop {
        match work {
            Work::Read(mib) => _ = tree.read(file, offset, mib * MIB, once).await?,
            Work::Write(mib) => {
                let data = Bytes::from_static(&DATA[..(mib * MIB) as usize]);
                tree.write(file, offset, data, once).await?;
            }
            Work::List => {
                let folder = open(&tree, &DirectoryWatch::plan("large")).await?;
                tree.list(folder, DirectoryClass::IdBothDirectory, "*")
                    .await?;
                tree.close(folder, once).await?;
            }
            Work::Save => files::work(&tree, What::CopyIn, &format!("saved {lane}")).await?,
        }
    }
}

/// Passes connections on to a server, each at the rate of a slow link.
async fn slow_link(listener: TcpListener, server: SocketAddr) -> Result<()> {
    let mut links = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(64 << 10)?;
        let mut server = socket.connect(server).await?;
        links.spawn(async move {
            let ((from_client, to_client), (from_server, to_server)) =
                (client.split(), server.split());
            tokio::try_join!(
                trickle(from_client, to_server),
                trickle(from_server, to_client)
            )
        });
    }
}

async fn trickle(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Result<()> {
    let mut buffer = vec![0; SLOW_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        anyhow::ensure!(count > 0, "the connection has ended");
        to.write_all(&buffer[..count]).await?;
        tokio::time::sleep(SLOW_PAUSE.mul_f64(count as f64 / SLOW_BYTES as f64)).await;
    }
}
