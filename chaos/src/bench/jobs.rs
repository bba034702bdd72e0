//! Whole jobs of a hypervisor, a database and an office, beside smbd on the same mount and smbd with
//! libcephfs, which Ceph's own SMB service uses.

mod bare;
mod disks;
mod office;

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use super::beside::ShareRoots;
use super::opens::{target, tree};
use super::printer::{median, ratio};
use super::smbd::{Smbd, make_public};
use super::turns::in_turn;
use super::{BenchOptions, Section, Target, mds};
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use crate::delay::Delay;

/// Like Holdfast, smbd keeps descriptors and streams. It asks the file system for no locks.
const SMBD: &str = " posix locking = no\n vfs objects = acl_xattr streams_xattr";

#[derive(Clone, Copy)]
enum Job {
    Disk(disks::Job),
    Office(office::Job),
}

const JOBS: [(&str, Job); 16] = [
    ("8 KiB writes, depth 32", Job::Disk(disks::Job::Writes)),
    ("70 % reads, depth 32", Job::Disk(disks::Job::Mixed)),
    ("writes beside flushes", Job::Disk(disks::Job::Flushing)),
    (
        "a dynamic disk grows, blocks",
        Job::Disk(disks::Job::Growth),
    ),
    (
        "a backup extends its file, MiB",
        Job::Disk(disks::Job::Backup),
    ),
    ("a log beside 50 busy disks", Job::Disk(disks::Job::Log)),
    ("50 disks beside a log", Job::Disk(disks::Job::Crowd)),
    ("50 disks without a log", Job::Disk(disks::Job::Disks)),
    ("a server-side copy, MiB", Job::Disk(disks::Job::Copy)),
    (
        "an uncached download, MiB",
        Job::Office(office::Job::Download),
    ),
    ("small files are saved", Job::Office(office::Job::Save)),
    (
        "saved in a folder of 3,000",
        Job::Office(office::Job::SaveInLarge),
    ),
    ("saved by 8 clients", Job::Office(office::Job::SaveTogether)),
    ("small files are read", Job::Office(office::Job::Read)),
    ("small files are deleted", Job::Office(office::Job::Delete)),
    ("entries are listed", Job::Office(office::Job::List)),
];

/// The shares of one server: for virtual disks, and for an office.
struct Server {
    disks: Target,
    office: Target,
}

/// Times the part of a job that counts, and counts Ceph's requests meanwhile.
struct Meter<'a> {
    socket: Option<&'a Path>,
    time: Duration,
}

/// Units of a job per second, and the requests to the MDS, to the OSDs and to FUSE for each unit.
type Measured = [f64; 4];

impl Meter<'_> {
    /// `work` gets the time at which it should end, and gives the units that it has done.
    async fn measure(
        &self,
        work: impl AsyncFnOnce(Instant) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Measured> {
        let before = self.requests()?;
        let began = Instant::now();
        let units = work(began + self.time).await?;
        let rate = units / began.elapsed().as_secs_f64();
        let after = self.requests()?;
        let each = |at: usize| after[at].saturating_sub(before[at]) as f64 / units;
        Ok([rate, each(0), each(1), each(2)])
    }

    fn requests(&self) -> anyhow::Result<[u64; 3]> {
        let [mds, osd] = mds::of_all_daemons(self.socket)?;
        Ok([mds, osd, mds::of_fuse()?])
    }
}

/// Repeats a step until a time, or until it returns false. Gives the steps that were done.
async fn repeat(
    until: Instant,
    mut step: impl AsyncFnMut(u64) -> anyhow::Result<bool>,
) -> anyhow::Result<f64> {
    let mut count = 0_u32;
    while Instant::now() < until && step(count.into()).await? {
        count += 1;
    }
    Ok(count.into())
}

async fn start_peers(options: &BenchOptions, roots: &ShareRoots, dir: &Path) -> Vec<Smbd> {
    let on_mount = Smbd::sharing(roots.share("smbd", "share"), dir, "smbd", SMBD).await;
    let native = async {
        let shared = roots.share("libcephfs", "share");
        let (Some(user), Some(mount)) = (&options.ceph_user, &options.shares_on) else {
            anyhow::bail!("no --ceph-user was named");
        };
        make_public(&shared)?;
        let settings = format!(
            "{SMBD} ceph_new\n ceph_new:user_id = {user}\n ceph_new:config_file = /etc/ceph/ceph.conf"
        );
        let path = Path::new("/").join(shared.strip_prefix(mount)?);
        let smbd = Smbd::with_path(path, dir, "libcephfs", &settings).await?;
        // Fails without the module.
        tree(&smbd.target).await?.session.log_off().await?;
        Ok(smbd)
    };
    let all = [("smbd", on_mount), ("libcephfs", native.await)].into_iter();
    all.filter_map(|(name, smbd)| {
        let absent =
            |error: &_| (options.printer).absent(Section::Jobs, name, &format!("{error:#}"));
        smbd.inspect_err(absent).ok()
    })
    .collect()
}

/// Measures and prints. False: a request to our server has failed.
pub(super) async fn jobs(options: &BenchOptions) -> anyhow::Result<bool> {
    options.printer.section(
        Section::Jobs,
        &[
            "Per second, signed; medians of rounds in turns. Each server has its own files. libcephfs: smbd with vfs_ceph_new.",
            "In brackets: the requests to the MDS, to the OSDs and (at most) to ceph-fuse for each unit of the job.",
        ],
    );
    let (roots, dir) = (ShareRoots::new(options)?, tempfile::tempdir()?);
    let other = (options.against.clone()).map(|program| ("other build", Some(program)));
    let (mut clusters, mut servers) = (Vec::new(), Vec::new());
    for (name, program) in std::iter::once(("ours", options.cluster.program.clone())).chain(other) {
        let own = ClusterOptions {
            nodes: 1,
            program,
            storage: Some(roots.storage(name)?),
            ..options.cluster.clone()
        };
        let cluster = Cluster::start_signing(&own).await?;
        let (name, share) = (name.to_owned(), PLAIN_SHARE.to_owned());
        let disks = Target {
            name,
            ..target(&cluster, 0)
        };
        let office = Target {
            share,
            ..disks.clone()
        };
        servers.push(Server { disks, office });
        clusters.push(cluster);
    }
    let peers = start_peers(options, &roots, dir.path()).await;
    servers.extend(peers.iter().map(|it| Server {
        disks: it.target.clone(),
        office: it.target.clone(),
    }));
    let mut chosen = JOBS.to_vec();
    chosen.retain(|(name, _)| options.scale.has_row(name));
    for server in &servers {
        eprintln!("bench: making the files of {}", server.disks.name);
        if chosen.iter().any(|it| matches!(it.1, Job::Disk(_))) {
            disks::make_files(&server.disks).await?;
        }
        if chosen.iter().any(|it| matches!(it.1, Job::Office(_))) {
            let share = roots.share(&server.office.name, &server.office.share);
            office::make_files(&server.office, &share).await?;
        }
    }
    let delay = (options.delay.as_ref()).map(|(interface, delay)| Delay::start(interface, *delay));
    let (delay, mut is_good) = (delay.transpose()?, true);
    for job in chosen {
        is_good &= compare(options, &roots, (&servers, clusters.len()), job).await;
        let Some(rate) = without_smb(options, &roots, job.1)? else {
            continue;
        };
        let text = format!("  by a bare program on the mount, without SMB: {rate:.0}");
        let values = json!({"what": job.0, "bare": {"per_second": rate}});
        options.printer.row(Section::Jobs, &text, values);
    }
    drop((delay, peers));
    for cluster in clusters {
        cluster.stop().await?;
    }
    Ok(is_good)
}

/// The median rate of a bare program, for the jobs that have one.
fn without_smb(
    options: &BenchOptions,
    roots: &ShareRoots,
    job: Job,
) -> anyhow::Result<Option<f64>> {
    let [disks, office] = [CA_SHARE, PLAIN_SHARE].map(|share| roots.share("ours", share));
    let time = Duration::from_secs_f64(options.scale.seconds);
    let round = |_| match job {
        Job::Disk(disks::Job::Growth) => Some(bare::grow(&disks, time)),
        Job::Disk(disks::Job::Copy) => Some(bare::copy(&disks)),
        Job::Office(office::Job::Download) => Some(bare::download(&office)),
        Job::Office(office::Job::Read) => Some(bare::read(&office, time)),
        Job::Office(office::Job::List) => Some(bare::list(&office)),
        _ => None,
    };
    let rates = (0..options.scale.rounds).map_while(round);
    let rates = rates.collect::<anyhow::Result<Vec<_>>>()?;
    Ok((!rates.is_empty()).then(|| median(&rates)))
}

/// `builds`: so many of the servers are Holdfast.
async fn compare(
    options: &BenchOptions,
    roots: &ShareRoots,
    (servers, builds): (&[Server], usize),
    (name, job): (&str, Job),
) -> bool {
    let meter = Meter {
        socket: options.mds_socket.as_deref(),
        time: Duration::from_secs_f64(options.scale.seconds),
    };
    let (mut rounds, mut is_good) = (vec![Vec::new(); servers.len()], true);
    for place in (0..options.scale.rounds).flat_map(|round| in_turn(servers.len(), round)) {
        let server = &servers[place];
        let measured = match job {
            Job::Disk(job) => job.run(&server.disks, &meter).await,
            Job::Office(job) => {
                let share = roots.share(&server.office.name, &server.office.share);
                job.run((&server.office, &share), &meter).await
            }
        };
        match measured {
            Ok(measured) => rounds[place].push(measured),
            Err(error) => {
                (options.printer).absent(Section::Jobs, &server.disks.name, &format!("{error:#}"));
                is_good &= place > 0;
            }
        }
    }
    let medians = Vec::from_iter(rounds.iter().map(|all: &Vec<Measured>| {
        [0, 1, 2, 3].map(|at| median(&Vec::from_iter(all.iter().map(|it| it[at]))))
    }));
    let faster = medians[builds..].iter().map(|it| it[0]).fold(0.0, f64::max);
    let mut text = format!("{name:<31} {:>7}", ratio(medians[0][0], faster));
    let mut values = json!({"what": name});
    for (server, [rate, mds, osd, fuse]) in servers.iter().zip(medians) {
        let name = &server.disks.name;
        text += &format!("   {name} {rate:.0} ({mds:.1}, {osd:.1}, {fuse:.1})");
        values[name] = json!({"per_second": rate, "mds_requests": mds, "osd_requests": osd, "fuse_requests": fuse});
    }
    options.printer.row(Section::Jobs, &text, values);
    is_good
}
