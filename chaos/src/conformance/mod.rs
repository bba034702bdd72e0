//! `chaos conformance`: a foreign test suite (smbtorture) against our server, test by test,
//! compared with the list of what passes.
//!
//! The wire is judged here, because our own client shares the server's codec.

mod extensions;
mod part;
mod suites;
mod versions;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use lab::{Namespaces, Need};
use tokio::process::Command;

pub use self::part::Part;
use crate::cluster::{Cluster, ClusterOptions, PASSWORD, USER};

/// Longest time of one test. `reconnect-contended` spends minutes in its own pauses.
const TEST_LIMIT: Duration = Duration::from_secs(900);
/// The second user that some tests log on as.
const SECOND_USER: &str = "chaos2";
/// A user without privileges: what an access list does not give, such a user does not have.
const PLAIN_USER: &str = "chaos3";
/// Tests of access lists that give files to others, which takes a privilege.
const PRIVILEGED: &[&str] = &["smb2.acls.SDFLAGSVSCHOWN"];
/// The suite that needs a node with `change_notify = false`.
const WITHOUT_NOTIFY: &str = "smb2.change_notify_disabled";
/// A test that only versions with AES-GMAC have.
const GMAC_TEST: &str = "smb2.session.signing-aes-128-gmac";
/// In those versions, these tests need a connection with AES-GMAC.
const NEED_GMAC: [&str; 6] = [
    // They skip themselves without it.
    "smb2.session.bind_negative_smb3s",
    "smb2.session.signing-",
    "smb2.session.encryption-",
    // They cancel a request before its interim response. Without AES-GMAC, the client puts
    // MessageId 0 into that CANCEL, and then waits forever. It does so against smbd too.
    "smb2.notify.",
    "smb2.compound.interim1",
    "smb2.replay.replay7",
];
/// The share that most tests get.
const SHARE: &str = "torture";
/// Tests of cloned blocks. They leave themselves out where the share's file system has none.
const CLONING: &str = "smb2.ioctl.dup_extents";
/// Room of the file system that can clone blocks; what is not written takes none.
const CLONING_BYTES: u64 = 16 << 30;
/// The share of tests about persistent handles, under the names that they look for.
const CA_SHARES: [&str; 2] = ["ca_fo_max_rwh", "ca_fo"];

/// The file that holds a file system which clones blocks, if one is mounted.
const IMAGE: &str = "cloning.xfs";
/// The share of the test about listings that leave out what may not be read.
const HIDING_SHARE: &str = "hideunread";

/// A share whose directory only its owner may enter, and the tests that connect to it.
const CLOSED_SHARE: &str = "noperm";
const CLOSED_SHARE_TESTS: &str = "smb2.ioctl.bug14788.";

/// Set where the suite runs in a network namespace of its own, so that it may block connections.
const OWN_NETWORK: &str = "HOLDFAST_CONFORMANCE_OWN_NETWORK";
/// Where the suite finds the program that blocks them.
const IPTABLES: &str = "/usr/sbin/iptables";
/// A test may block a channel while its acknowledgement of the last response is delayed. TCP then
/// keeps a break behind that response, and the test misses it.
const QUICK_ACKS: &str = "for to in 127.0.0.0/8 127.0.0.1; do \
    ip route change local $to dev lo table local proto kernel scope host src 127.0.0.1 quickack 1; done";

/// How a test ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// It says success.
    Pass,
    /// It says failure or error, or nothing.
    Fail,
    /// It says that it does not apply.
    Skip,
    /// It did not end in time.
    Timeout,
}

/// What to do.
#[derive(Clone, Debug)]
pub struct ConformanceOptions {
    /// The cluster.
    pub cluster: ClusterOptions,
    /// Only tests whose names contain one of these words; empty means all.
    pub only: Vec<String>,
    /// Only the tests of the list, and of those only this part.
    pub part: Option<Part>,
    /// The list of tests that pass.
    pub list: PathBuf,
    /// The suite's program.
    pub smbtorture: PathBuf,
}

/// What was seen.
#[derive(Clone, Debug, Default)]
pub struct ConformanceReport {
    /// Every test and its end.
    pub results: Vec<(String, Outcome)>,
    /// Tests of the list that do not pass any more.
    pub regressions: Vec<String>,
    /// Tests that pass and are not on the list.
    pub news: Vec<String>,
}

/// Where the list lives in the tree.
#[must_use]
pub fn default_list() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("conformance")
        .join("pass.txt")
}

/// Has this program run once more, in a network namespace of its own, where the suite can lose
/// packets without harm, and with mounts of its own. Returns when that is so already, or cannot be.
pub fn own_network() {
    let is_able = Path::new(IPTABLES).exists();
    if std::env::var_os(OWN_NETWORK).is_some() || !is_able {
        return;
    }
    if Need::Mounts.is_met()
        && Need::Network.is_met()
        && let Ok(own) = std::env::current_exe()
    {
        let error = Namespaces::Network
            .command(QUICK_ACKS)
            .arg(own)
            .args(std::env::args_os().skip(1))
            .env(OWN_NETWORK, "1")
            .exec();
        tracing::warn!(%error, "the suite blocks no connections");
    }
}

/// Runs the tests; each gets a node in turn.
pub async fn conformance(
    options: &ConformanceOptions,
    mut say: impl FnMut(&str),
) -> anyhow::Result<ConformanceReport> {
    let wanted = read_list(&options.list)?;
    let all = suites::list_tests(&options.smbtorture).await?;
    let has_gmac = all.iter().any(|test| test == GMAC_TEST);
    let tests = select(options, all, &wanted)?;
    let (mut cluster, directories) = start(options).await?;
    let clones = directories.path().join(IMAGE).exists();
    if !clones {
        say("no file system that clones blocks can be mounted here: its tests are left out");
    }
    let mut report = ConformanceReport::default();
    for (i, test) in tests.iter().enumerate() {
        let (node, from) = (i % cluster.nodes.len(), Instant::now());
        let scratch = directories.path();
        let (mut outcome, mut why) =
            run_at(options, scratch, &mut cluster, node, test, has_gmac).await?;
        if outcome != Outcome::Pass && wanted.contains(test) {
            // Some tests measure time, and the machine may have been busy: a regression fails
            // twice.
            say(&format!("{outcome:?} {test}, once more: {why}"));
            (outcome, why) = run_at(options, scratch, &mut cluster, node, test, has_gmac).await?;
        }
        say(&format!(
            "{outcome:?} {test} {:.1} s{}{why}",
            from.elapsed().as_secs_f64(),
            if why.is_empty() { "" } else { ": " }
        ));
        if !cluster
            .nodes
            .iter()
            .all(|n| crate::cluster::is_running(n.pid))
        {
            bail!("a node died during {test}: {}", cluster.log());
        }
        report.results.push((test.clone(), outcome));
    }
    cluster.stop().await?;
    let passed: BTreeSet<&String> = report
        .results
        .iter()
        .filter(|(_, o)| *o == Outcome::Pass)
        .map(|(t, _)| t)
        .collect();
    report.regressions = report
        .results
        .iter()
        .map(|(t, _)| t)
        .filter(|t| wanted.contains(*t) && !passed.contains(t))
        .filter(|t| clones || !t.starts_with(CLONING))
        .cloned()
        .collect();
    report.news = passed
        .iter()
        .filter(|t| !wanted.contains(**t))
        .map(|t| (*t).clone())
        .collect();
    Ok(report)
}

/// The tests that the options ask for.
fn select(
    options: &ConformanceOptions,
    all: Vec<String>,
    wanted: &BTreeSet<String>,
) -> anyhow::Result<Vec<String>> {
    let mut tests: Vec<String> = all
        .into_iter()
        .filter(|t| is_wanted(t, &options.only))
        .filter(|t| !(options.cluster.quic && extensions::needs_tcp(t)))
        .collect();
    if let Some(part) = options.part {
        tests = part.of(tests, wanted);
    }
    if tests.is_empty() {
        bail!("smbtorture has no such test");
    }
    Ok(tests)
}

impl ConformanceReport {
    /// One line.
    #[must_use]
    pub fn summary(&self) -> String {
        let count = |outcome| self.results.iter().filter(|(_, o)| *o == outcome).count();
        format!(
            "{} passed, {} failed, {} skipped, {} timed out; {} regressions, {} new",
            count(Outcome::Pass),
            count(Outcome::Fail),
            count(Outcome::Skip),
            count(Outcome::Timeout),
            self.regressions.len(),
            self.news.len()
        )
    }
}

/// Writes the list anew: what passed in every one of these runs. Tests that were not run keep what
/// the list says of them.
pub fn update(list: &Path, reports: &[ConformanceReport]) -> anyhow::Result<()> {
    let known = read_list(list)?;
    let run: BTreeSet<&String> = reports
        .iter()
        .flat_map(|r| r.results.iter().map(|(t, _)| t))
        .collect();
    let failed: BTreeSet<&String> = reports
        .iter()
        .flat_map(|r| {
            r.results
                .iter()
                .filter(|(_, o)| *o != Outcome::Pass)
                .map(|(t, _)| t)
        })
        .collect();
    let all: BTreeSet<&String> = known
        .iter()
        .filter(|t| !run.contains(t))
        .chain(run.iter().copied().filter(|t| !failed.contains(t)))
        .collect();
    write_list(list, &all)
}

/// A cluster with the shares that the suite looks for; the directories live as long as the second
/// value.
async fn start(options: &ConformanceOptions) -> anyhow::Result<(Cluster, tempfile::TempDir)> {
    let directories = tempfile::Builder::new()
        .prefix("holdfast-torture-")
        .tempdir()
        .context("no temporary directory")?;
    let own = directories.path().join("torture");
    let common = directories.path().join("ca");
    for directory in [&own, &common] {
        std::fs::create_dir(directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
        if *directory == own {
            mount_cloning(directories.path(), directory);
        }
        // Every user that logs on may make files there.
        std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o777))
            .with_context(|| format!("cannot change {}", directory.display()))?;
    }
    let closed = directories.path().join(CLOSED_SHARE);
    (std::fs::DirBuilder::new().mode(0o700).create(&closed))
        .with_context(|| format!("cannot make {}", closed.display()))?;
    let mut cluster = options.cluster.clone();
    (cluster.shares).push(format!("{CLOSED_SHARE}={}", closed.display()));
    // A test opens further channels at port 445, whatever port it was given.
    cluster.well_known_ports = std::env::var_os(OWN_NETWORK).is_some();
    cluster.users.push(format!("{SECOND_USER}:{PASSWORD}"));
    cluster.shares.push(format!("{SHARE}={}", own.display()));
    cluster.shares.push(versions::SHARE.to_owned());
    // The persistent suites connect to three names of one directory.
    cluster.shares.push(format!("fo={}", common.display()));
    cluster.shares.extend(
        CA_SHARES
            .iter()
            .map(|name| format!("{name}={},ca", common.display())),
    );
    cluster
        .shares
        .push(format!("{HIDING_SHARE}={}", own.display()));
    let cluster = Cluster::start_signing(&cluster).await?;
    let password = crate::cluster::write_secret(directories.path(), "password", PASSWORD)?;
    let password = password
        .to_str()
        .context("the temporary directory is not UTF-8")?;
    for arguments in [
        &["user", "add", PLAIN_USER, "--password-file", password][..],
        &["share", "set", HIDING_SHARE, "access-based-enumeration=on"],
    ] {
        let (code, said) = cluster.command(0, arguments).await?;
        if code != Some(0) {
            bail!("holdfast {}: {said}", arguments.join(" "));
        }
    }
    Ok((cluster, directories))
}

/// Puts a file system that can clone blocks at a directory, if this machine has one and this
/// process may mount it: in a mount namespace of its own, so it goes with the process.
fn mount_cloning(work: &Path, at: &Path) {
    let image = work.join(IMAGE);
    let run = |program: &str, arguments: &[&std::ffi::OsStr]| {
        let mut command = std::process::Command::new(program);
        let done = command
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        done.status().is_ok_and(|status| status.success())
    };
    let is_mounted = std::env::var_os(OWN_NETWORK).is_some()
        && std::fs::File::create(&image)
            .and_then(|image| image.set_len(CLONING_BYTES))
            .is_ok()
        && run("mkfs.xfs", &["-q".as_ref(), image.as_ref()])
        && run(
            "mount",
            &["-o".as_ref(), "loop".as_ref(), image.as_ref(), at.as_ref()],
        );
    if !is_mounted {
        _ = std::fs::remove_file(image);
    }
}

fn is_wanted(test: &str, only: &[String]) -> bool {
    only.is_empty() || only.iter().any(|word| test.contains(word.as_str()))
}

/// Runs a test at a node that is configured as the test needs it.
async fn run_at(
    options: &ConformanceOptions,
    scratch: &Path,
    cluster: &mut Cluster,
    node: usize,
    test: &str,
    has_gmac: bool,
) -> anyhow::Result<(Outcome, String)> {
    let at = cluster.nodes[node].smb;
    if has_gmac && NEED_GMAC.iter().any(|prefix| test.starts_with(prefix)) {
        let only_gmac = "--option=client smb3 signing algorithms=AES-128-GMAC".to_owned();
        return run_test(options, scratch, at, test, &[only_gmac]).await;
    }
    if test.starts_with(versions::SUITE) {
        return run_test(
            options,
            scratch,
            at,
            test,
            &versions::prepare(cluster).await?,
        )
        .await;
    }
    if let Some(share) = extensions::share_of(test) {
        let arguments = extensions::prepare(cluster, share).await?;
        return run_test(options, scratch, at, test, &arguments).await;
    }
    if !test.starts_with(WITHOUT_NOTIFY) {
        return run_test(options, scratch, at, test, &[]).await;
    }
    (cluster.reconfigure(node, |config| config.smb.change_notify = false)).await?;
    let result = run_test(options, scratch, at, test, &[]).await;
    (cluster.reconfigure(node, |config| config.smb.change_notify = true)).await?;
    result
}

async fn run_test(
    options: &ConformanceOptions,
    scratch: &Path,
    at: SocketAddr,
    test: &str,
    arguments: &[String],
) -> anyhow::Result<(Outcome, String)> {
    let smbtorture = &options.smbtorture;
    let share = if test.contains("persistent-open") || test == "smb2.replay.replay5" {
        CA_SHARES[0]
    } else if test.starts_with(versions::SUITE) {
        versions::SHARE
    } else {
        extensions::share_of(test).unwrap_or(SHARE)
    };
    let is_of_rights = test.starts_with("smb2.acls.") || test.starts_with(CLOSED_SHARE_TESTS);
    let user = if is_of_rights && !PRIVILEGED.contains(&test) {
        PLAIN_USER
    } else {
        USER
    };
    let blocking = std::env::var_os(OWN_NETWORK).is_some();
    let child = Command::new(smbtorture)
        .arg(format!("//{}/{share}", at.ip()))
        .args([
            "-p",
            &at.port().to_string(),
            "-U",
            &format!("{user}%{PASSWORD}"),
            "--option=torture:progress=no",
        ])
        .arg(format!("--option=torture:user2name={SECOND_USER}"))
        .arg(format!("--option=torture:user2password={PASSWORD}"))
        .args(blocking.then_some("--option=torture:use_iptables=yes"))
        .args(blocking.then(|| format!("--option=torture:iptables_command={IPTABLES}")))
        // It keeps files of its own there, and one that runs out of time leaves them.
        .arg(format!("--basedir={}", scratch.display()))
        .args(arguments)
        .arg(test)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run {}", smbtorture.display()))?;
    match tokio::time::timeout(TEST_LIMIT, child.wait_with_output()).await {
        Err(_) => Ok((Outcome::Timeout, String::new())),
        Ok(output) => Ok(judge(&String::from_utf8_lossy(
            &output.context("output of smbtorture")?.stdout,
        ))),
    }
}

/// What the suite's output says, and the first reason it gives.
fn judge(output: &str) -> (Outcome, String) {
    let has = |word: &str| output.lines().any(|l| l.starts_with(word));
    let reason = || {
        let mut lines = output.lines().skip_while(|l| {
            !(l.starts_with("failure:") || l.starts_with("error:") || l.starts_with("skip:"))
        });
        lines
            .nth(1)
            .unwrap_or_default()
            .trim()
            .chars()
            .take(120)
            .collect()
    };
    if has("failure:") || has("error:") {
        (Outcome::Fail, reason())
    } else if has("success:") {
        (Outcome::Pass, String::new())
    } else if has("skip:") {
        (Outcome::Skip, reason())
    } else {
        (
            Outcome::Fail,
            output
                .lines()
                .last()
                .unwrap_or("no output")
                .chars()
                .take(120)
                .collect(),
        )
    }
}

fn read_list(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text
            .lines()
            .map(str::trim)
            .filter(|l| !l.is_empty() && !l.starts_with('#'))
            .map(str::to_owned)
            .collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn write_list(path: &Path, tests: &BTreeSet<&String>) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
    }
    let mut text = String::from(
        "# Tests of smbtorture that pass; `make conformance` fails when one of them does not. Written by `chaos conformance --update`.\n",
    );
    for test in tests {
        text.push_str(test);
        text.push('\n');
    }
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_read_from_the_output() {
        assert_eq!(judge("test: x\ntime: 1\nsuccess: x\n").0, Outcome::Pass);
        assert_eq!(
            judge("success: x\nfailure: y [\nwrong status\n]\n"),
            (Outcome::Fail, "wrong status".to_owned())
        );
        assert_eq!(judge("skip: x [\nno leases\n]\n").0, Outcome::Skip);
        assert_eq!(judge("").0, Outcome::Fail);
    }

    #[test]
    fn a_test_must_pass_in_every_run_to_be_listed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pass.txt");
        let (kept, gone) = ("smb2.kept".to_owned(), "smb2.gone".to_owned());
        write_list(&path, &BTreeSet::from([&kept, &gone])).unwrap();
        let run = |results: &[(&str, Outcome)]| ConformanceReport {
            results: results.iter().map(|(t, o)| ((*t).to_owned(), *o)).collect(),
            ..ConformanceReport::default()
        };
        let one = run(&[
            ("smb2.a", Outcome::Pass),
            ("smb2.b", Outcome::Pass),
            ("smb2.gone", Outcome::Pass),
        ]);
        let three = run(&[
            ("smb2.a", Outcome::Pass),
            ("smb2.b", Outcome::Fail),
            ("smb2.gone", Outcome::Timeout),
        ]);
        update(&path, &[one, three]).unwrap();
        assert_eq!(
            read_list(&path).unwrap().into_iter().collect::<Vec<_>>(),
            ["smb2.a", "smb2.kept"]
        );
    }

    #[test]
    fn the_list_is_kept_sorted_and_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep").join("pass.txt");
        assert!(read_list(&path).unwrap().is_empty());
        let (a, b) = ("smb2.b".to_owned(), "smb2.a".to_owned());
        write_list(&path, &BTreeSet::from([&a, &b])).unwrap();
        assert_eq!(
            read_list(&path).unwrap().into_iter().collect::<Vec<_>>(),
            ["smb2.a", "smb2.b"]
        );
    }
}
