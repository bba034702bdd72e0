//! Virtual disks and databases: many random requests in flight on unbuffered, write-through handles,
//! beside smbd, and beside fio on the same files, which shows what the storage can do.

mod fio;
mod load;

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use serde_json::json;

use self::load::{Job, Kind};
use super::beside::ShareRoots;
use super::opens::target;
use super::printer::{median, ratio};
use super::smbd::Smbd;
use super::turns::in_turn;
use super::{BenchOptions, Section, Target};
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions};
use crate::delay::Delay;

/// The files; the first one is the large one.
const FILES: usize = 51;
const LARGE_MIB: usize = 512;

const fn mib_of(file: usize) -> usize {
    match file {
        0 => LARGE_MIB,
        1..=8 => 64,
        _ => 8,
    }
}

struct Row {
    name: &'static str,
    jobs: Vec<Job>,
    /// How many jobs count; the others only make load.
    counted: usize,
}

fn rows() -> Vec<Row> {
    let all = |name, jobs: Vec<Job>| Row {
        name,
        counted: jobs.len(),
        jobs,
    };
    let one = |name, kind, kib, depth| all(name, vec![Job::new(0, kind, kib, depth)]);
    let disks = |count, depth| (1..=count).map(move |file| Job::new(file, Kind::Write, 8, depth));
    let log = |name, log_file, others: Vec<Job>| Row {
        name,
        jobs: [vec![Job::new(log_file, Kind::Write, 8, 1)], others].concat(),
        counted: 1,
    };
    vec![
        one("one disk, 8 KiB writes, depth 1", Kind::Write, 8, 1),
        one("one disk, 8 KiB writes, depth 32", Kind::Write, 8, 32),
        one("one disk, 8 KiB reads, depth 32", Kind::Read, 8, 32),
        one("one disk, 1 MiB writes, depth 8", Kind::Write, 1024, 8),
        all(
            "8 disks, 8 KiB writes, depth 16 each",
            disks(8, 16).collect(),
        ),
        log(
            "log beside one disk at depth 128",
            1,
            vec![Job::new(0, Kind::Write, 8, 128)],
        ),
        all(
            "50 disks, 8 KiB writes, depth 32 each",
            disks(50, 32).collect(),
        ),
        log(
            "log beside 50 disks at depth 32",
            0,
            disks(50, 32).collect(),
        ),
        one(
            "buffered write-through, depth 32",
            Kind::BufferedWrite,
            8,
            32,
        ),
        one("frozen times, depth 1", Kind::FrozenWrite, 8, 1),
        one("frozen times, depth 32", Kind::FrozenWrite, 8, 32),
        // Last: smbd may still be copying when its client has given up.
        log(
            "log beside a server-side copy",
            1,
            vec![Job::new(0, Kind::Copy, 1024, 4)],
        ),
        log(
            "log beside a TRIM of 100 GiB",
            1,
            vec![Job::new(0, Kind::Trim, 0, 1)],
        ),
    ]
}

fn file_name(number: usize) -> String {
    format!("disk{number}")
}

fn make_files(directory: &Path) -> anyhow::Result<()> {
    let mut data = vec![0; 1 << 20];
    crate::rng::Rng::new(1).fill(&mut data);
    for number in 0..FILES {
        let mut file = File::create(directory.join(file_name(number)))?;
        (0..mib_of(number)).try_for_each(|_| file.write_all(&data))?;
        file.set_permissions(std::fs::Permissions::from_mode(0o666))?;
        file.sync_all()?;
    }
    Ok(())
}

/// A page in each object of CephFS.
fn make_trimmed(directory: &Path) -> anyhow::Result<()> {
    let file = File::create(directory.join(load::TRIMMED))?;
    file.set_len(load::TRIMMED_BYTES)?;
    for offset in (0..load::TRIMMED_BYTES).step_by(4 << 20) {
        std::os::unix::fs::FileExt::write_all_at(&file, &[1; 4096], offset)?;
    }
    file.set_permissions(std::fs::Permissions::from_mode(0o666))?;
    Ok(file.sync_all()?)
}

/// A guest's data do not fit into the node's memory.
fn drop_caches(directory: &Path, jobs: &[Job]) -> anyhow::Result<()> {
    for job in jobs {
        let file = File::open(directory.join(file_name(job.file)))?;
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}

/// A server, and its first process.
struct Server {
    target: Target,
    pid: i32,
}

/// Requests per second, and the server's processor time for each in µs.
#[derive(Clone, Copy, Default)]
struct Measured {
    rate: f64,
    cpu_us: f64,
}

/// Measures and prints. False: a request to our server has failed.
pub(super) async fn disks(options: &BenchOptions) -> anyhow::Result<bool> {
    let printer = options.printer;
    printer.section(
        Section::Disks,
        &[
            "Random requests per second, signed, on persistent, unbuffered, write-through handles; medians of rounds in turns.",
            "fio uses direct asynchronous I/O on the same files, and makes no copy or TRIM. In brackets: ours to the other's.",
        ],
    );
    let (roots, dir) = (ShareRoots::new(options)?, tempfile::tempdir()?);
    let own = ClusterOptions {
        nodes: 1,
        storage: Some(roots.storage("ours")?),
        ..options.cluster.clone()
    };
    let cluster = Cluster::start_signing(&own).await?;
    let _device = roots.move_to_device(options, &cluster).await?;
    let directory = roots.share("ours", CA_SHARE);
    make_files(&directory)?;
    let mut rows = rows();
    rows.retain(|row| row.name.contains(&options.scale.row));
    if (rows.iter().flat_map(|row| &row.jobs)).any(|job| job.kind == Kind::Trim) {
        make_trimmed(&directory)?;
    }
    let mut servers = vec![Server {
        target: target(&cluster, 0),
        pid: cluster.nodes[0].pid,
    }];
    // Otherwise smbd asks the file system for locks before each request, one at a time.
    let settings = " posix locking = no";
    let smbd = Smbd::sharing(directory.clone(), dir.path(), "smbd", settings).await;
    match &smbd {
        Ok(smbd) => servers.push(Server {
            target: smbd.target.clone(),
            pid: smbd.pid,
        }),
        Err(error) => printer.absent(Section::Disks, "smbd", &format!("{error:#}")),
    }
    let delay = (options.delay.as_ref()).map(|(interface, delay)| Delay::start(interface, *delay));
    let (delay, mut is_good) = (delay.transpose()?, true);
    for row in &rows {
        is_good &= measure(options, &directory, &servers, row).await?;
    }
    drop((delay, smbd));
    cluster.stop().await?;
    Ok(is_good)
}

async fn measure(
    options: &BenchOptions,
    directory: &Path,
    servers: &[Server],
    row: &Row,
) -> anyhow::Result<bool> {
    let time = Duration::from_secs_f64(options.scale.seconds);
    let (mut rounds, mut is_good) = (vec![Vec::new(); servers.len() + 1], true);
    for round in 0..options.scale.rounds {
        for place in in_turn(rounds.len(), round) {
            drop_caches(directory, &row.jobs)?;
            let measured = match servers.get(place) {
                Some(server) => load::run(server, row, time).await,
                None => fio::run(directory, row, time).await,
            };
            match measured {
                Ok(measured) => rounds[place].push(measured),
                Err(error) => {
                    let name = servers.get(place).map_or("fio", |it| &it.target.name);
                    (options.printer).absent(Section::Disks, name, &format!("{error:#}"));
                    is_good &= place > 0;
                }
            }
        }
    }
    let medians = |of: fn(&Measured) -> f64| -> Vec<f64> {
        let each = |rounds: &Vec<Measured>| median(&rounds.iter().map(of).collect::<Vec<_>>());
        rounds.iter().map(each).collect()
    };
    let (rates, cpu_us) = (medians(|it| it.rate), medians(|it| it.cpu_us));
    let (ours, fio) = (rates[0], rates[servers.len()]);
    let (smbd, smbd_us) = if servers.len() > 1 {
        (rates[1], cpu_us[1])
    } else {
        (0.0, 0.0)
    };
    let mut text = format!(
        "{:<38} ours {ours:>6.0}   smbd {smbd:>6.0} ({:>6})   fio {fio:>6.0} ({})",
        row.name,
        ratio(ours, smbd),
        ratio(ours, fio)
    );
    if row.counted == row.jobs.len() {
        text += &format!(
            "   CPU per request: ours {:.0} µs, smbd {smbd_us:.0} µs",
            cpu_us[0]
        );
    }
    let values = json!({
        "what": row.name,
        "per_second": {"ours": ours, "smbd": smbd, "fio": fio},
        "cpu_us": {"ours": cpu_us[0], "smbd": smbd_us},
    });
    options.printer.row(Section::Disks, &text, values);
    Ok(is_good)
}
