//! Whole trees and one large file, moved by Samba's smbclient: a client that is not ours.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::process::Command;

use super::turns::in_turn;
use super::{Scale, Target};

/// Files in each directory of the tree.
const FILES_OF_DIRECTORY: u32 = 20;
/// How often the large file is moved in a round: from one put to the next the rate may halve.
const LARGE_TURNS_OF_ROUND: usize = 5;

/// Rates of one row: by server, then by round.
type Rates = Vec<Vec<f64>>;

/// Files or MiB per second, with the names of their rows.
pub(super) async fn measure(
    targets: &[(Target, PathBuf)],
    scale: &Scale,
) -> anyhow::Result<Vec<(String, Rates)>> {
    let dir = tempfile::tempdir()?;
    let (files, mib) = (scale.small_files, u32::try_from(2 * scale.mib)?);
    prepare(dir.path(), files, mib).await?;
    let (tree, last) = (Path::new("tree"), PathBuf::from(name_of(files - 1)));
    let large = Path::new("large");
    let small_jobs = [
        Job::new(format!("tar x {files}"), "tar x tree.tar", (&last, true)),
        Job::new(
            format!("delete tree {files}"),
            "deltree tree",
            (tree, false),
        ),
    ];
    let large_jobs = [
        Job::new(format!("put {mib} MiB"), "put large", (large, true)),
        Job::new(
            format!("get {mib} MiB"),
            "get large /dev/null",
            (large, true),
        ),
    ];
    let mut rows = Vec::new();
    for (jobs, amount, turns) in [
        (small_jobs, files, scale.rounds),
        (large_jobs, mib, scale.rounds * LARGE_TURNS_OF_ROUND),
    ] {
        let mut rates = vec![vec![Vec::new(); targets.len()]; jobs.len()];
        for place in (0..turns).flat_map(|turn| in_turn(targets.len(), turn)) {
            let (target, shared) = &targets[place];
            for (job, rates) in jobs.iter().zip(&mut rates) {
                if job.command.starts_with("put") {
                    warm_memory(dir.path(), mib)?;
                }
                let took = job.run(target, shared, dir.path()).await?;
                rates[place].push(f64::from(amount) / took.as_secs_f64());
            }
            if shared.join(large).exists() {
                std::fs::remove_file(shared.join(large))?;
            }
        }
        rows.extend(jobs.into_iter().map(|job| job.name).zip(rates));
    }
    Ok(rows)
}

/// One command of smbclient.
struct Job<'a> {
    /// Of its row.
    name: String,
    command: &'static str,
    /// A path of the share, and whether it is there afterwards.
    effect: (&'a Path, bool),
}

impl<'a> Job<'a> {
    const fn new(name: String, command: &'static str, effect: (&'a Path, bool)) -> Self {
        Self {
            name,
            command,
            effect,
        }
    }

    async fn run(&self, target: &Target, shared: &Path, dir: &Path) -> anyhow::Result<Duration> {
        let (command, (path, exists)) = (self.command, self.effect);
        let began = Instant::now();
        smbclient(target, dir, command).await?;
        let took = began.elapsed();
        let is_done = shared.join(path).exists() == exists;
        ensure!(is_done, "{command} had no effect at {}", target.name);
        Ok(took)
    }
}

/// Fills and frees as much of the page cache as a file will need. A virtual machine gives free
/// memory back to its host, and to get it again takes longer than a server needs for the file.
fn warm_memory(dir: &Path, mib: u32) -> anyhow::Result<()> {
    let (mut file, block) = (tempfile::tempfile_in(dir)?, vec![7; 1 << 20]);
    (0..mib).try_for_each(|_| file.write_all(&block))?;
    Ok(())
}

fn name_of(number: u32) -> String {
    format!(
        "tree/part-{}/source-{number}.c",
        number / FILES_OF_DIRECTORY
    )
}

async fn prepare(dir: &Path, files: u32, mib: u32) -> anyhow::Result<()> {
    for number in 0..files {
        let file = dir.join(name_of(number));
        std::fs::create_dir_all(file.parent().unwrap_or(dir))?;
        std::fs::write(file, [7; 4096])?;
    }
    std::fs::File::create(dir.join("large"))?.set_len(u64::from(mib) << 20)?;
    let mut tar = Command::new("tar");
    let packed = tar
        .args(["cf", "tree.tar", "tree"])
        .current_dir(dir)
        .status();
    ensure!(packed.await.context("tar")?.success(), "tar failed");
    Ok(())
}

async fn smbclient(target: &Target, dir: &Path, command: &str) -> anyhow::Result<()> {
    let output = Command::new("smbclient")
        .arg(format!("//{}/{}", target.address.ip(), target.share))
        .args(["--configfile=/dev/null", "--client-protection=sign"])
        .args(["-p", &target.address.port().to_string()])
        .args(["-U", &target.identity.user, "-c", command])
        .env("PASSWD", &target.identity.password)
        .current_dir(dir)
        .output()
        .await
        .context("smbclient")?;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{command} at {}: {said}",
        target.name
    );
    Ok(())
}
