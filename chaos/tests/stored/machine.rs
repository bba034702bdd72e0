//! A cluster of one node with a history, and saved copies of its data directory.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use chaos::cluster::program_beside_us;
use holdfast_base::config::{Config, Ports};
use holdfast_base::data::{identity, sealed};

/// The user of a node that does not run as root, and another unprivileged user.
const SERVICE: u32 = 65534;
pub(super) const STRANGER: u32 = 65533;
/// Longer than a busy machine needs.
const LONG: Duration = Duration::from_secs(60);

pub(super) struct Machine {
    dir: tempfile::TempDir,
    /// Its own, so that nothing takes its ports while it is stopped.
    address: Ipv4Addr,
}

/// A node that serves.
pub(super) struct Node(Child);

impl Machine {
    /// A cluster with a Raft snapshot, the users `NAME-first`, `NAME-early` and `NAME-late`, and a
    /// retired CA. Two such clusters have entries with the same ids.
    pub(super) fn new(name: &str) -> Self {
        let machine = Self::empty(name);
        let run = |words: &str| machine.run(words).unwrap();
        run(&format!(
            "init --net-name FILES --user {name}-first --password-stdin"
        ));
        let first = machine.file("first.backup");
        let backup = format!("backup --to {}", first.display());
        machine.on_data(&backup).unwrap();
        remove(&machine.data());
        run(&format!("restore --from {}", first.display()));
        machine.serve().unwrap().stop();

        let node = machine.serve().unwrap();
        run(&format!("user add {name}-early --password-stdin"));
        let of_a_run = |path: &PathBuf| {
            let name = path.file_name().unwrap().to_str().unwrap();
            name.starts_with("running-") || name == "admin.sock"
        };
        let has_both = || files(&machine.data()).into_iter().filter(of_a_run).count() == 2;
        assert!(soon(has_both));
        copy(&machine.data(), &machine.file("running"));
        node.stop();
        let moved = format!("address 2={}:1", machine.address);
        machine.on_data(&moved).unwrap();
        machine.save_earlier(
            name,
            files(&machine.file("running")).into_iter().filter(of_a_run),
        );

        let node = machine.serve().unwrap();
        run("authority renew");
        run("authority retire");
        run(&format!("user add {name}-late --password-stdin"));
        node.stop();
        copy(&machine.data(), &machine.newest());
        machine
    }

    /// A configuration, and no data.
    pub(super) fn empty(name: &str) -> Self {
        static MADE: AtomicU8 = AtomicU8::new(1);
        let [process, ..] = std::process::id().to_le_bytes();
        let machine = Self {
            dir: tempfile::tempdir().unwrap(),
            address: Ipv4Addr::new(127, 141, process, MADE.fetch_add(1, Ordering::Relaxed)),
        };
        let address = machine.address;
        let held = [(); 5].map(|()| TcpListener::bind((address, 0)).unwrap());
        let [smb, mapper, witness, admin, raft] = held.map(|it| it.local_addr().unwrap().port());
        let ports = Ports {
            smb,
            mapper,
            witness,
            admin,
            raft,
        };
        let config = Config::on_address(name.to_owned(), machine.data(), address.into(), ports);
        config.write(&machine.file("holdfast.toml")).unwrap();
        for path in [machine.dir.path(), &machine.file("holdfast.toml")] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        machine
    }

    /// Saves the data directory, with the entries that a running node has, and those that need a
    /// domain, Ceph, clients or an interrupted command.
    fn save_earlier(&self, name: &str, of_a_run: impl Iterator<Item = PathBuf>) {
        let earlier = self.earlier();
        copy(&self.data(), &earlier);
        of_a_run.for_each(|file| copy(&file, &earlier.join(file.file_name().unwrap())));
        for name in ["authority.next.toml", "authority.old.toml"] {
            copy(&earlier.join("authority.toml"), &earlier.join(name));
        }
        sealed::write(&earlier.join("domain-ids.ldif"), "uidNumber: 1000\n").unwrap();
        let failover = serde_json::json!({
            "node": 2, "name": format!("{name}-peer"), "incarnation": 4, "ended": "t",
            "cause": "silent", "notices": 0, "clients": [], "log_time_ms": 7, "is_complete": true,
            "kept": 0, "lost": 0, "waiting": 0, "files": []
        });
        let now_ms = u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let failovers = serde_json::json!({
            "cluster": identity::load(&earlier).unwrap().cluster.to_string(),
            "failovers": [[now_ms, {"index": 1, "number": 0}, failover]]
        });
        for (name, text) in [
            ("failovers.json", &*failovers.to_string()),
            ("public-addresses", "192.0.2.1\n"),
            ("last-served", ""),
            ("changing", "0"),
            ("setup.part", "--net-name FILES"),
            ("init.part/identity.toml", ""),
            ("ceph/shared.conf", "[global]\n"),
            ("hooks/notify", "#!/bin/sh\n"),
        ] {
            let path = earlier.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.file("data")
    }

    /// The data directory before the CA was replaced and the last user was added.
    pub(super) fn earlier(&self) -> PathBuf {
        self.file("earlier")
    }

    /// The data directory at the end of the history.
    pub(super) fn newest(&self) -> PathBuf {
        self.file("newest")
    }

    /// Goes back to the end of the history, and confirms that this copy is current.
    pub(super) fn reset(&self) {
        copy(&self.newest(), &self.data());
        remove(&self.data().join("records/copy-check"));
        remove(&self.file("exported"));
    }

    /// Gives the data directory to the service's user, as whom the node then runs.
    pub(super) fn hand_over(&self) {
        give(&self.data(), SERVICE);
    }

    /// A command with this machine's configuration.
    fn configured(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split(' '));
        command.arg("--config").arg(self.file("holdfast.toml"));
        command
    }

    /// A command of the service's user, who may not reach a build below root's home.
    pub(super) fn as_service(&self, words: &str) -> Command {
        let (built, program) = (program_beside_us().unwrap(), self.file("holdfast"));
        if !program.exists() && fs::hard_link(&built, &program).is_err() {
            copy(&built, &program);
        }
        let mut command = self.configured(&program, words);
        command.uid(SERVICE).gid(SERVICE);
        command
    }

    /// What a command prints; an error if it fails.
    pub(super) fn run(&self, words: &str) -> Result<String, String> {
        output(&mut self.configured(&program_beside_us().unwrap(), words))
    }

    /// Runs `holdfast store` on the data directory.
    pub(super) fn on_data(&self, words: &str) -> Result<String, String> {
        let (name, rest) = words.split_once(' ').unwrap_or((words, ""));
        let mut command = Command::new(program_beside_us().unwrap());
        command.args(["store", name]);
        output(command.arg(self.data()).args(rest.split_whitespace()))
    }

    /// Starts the node as the owner of its data directory. The error is what it printed last.
    pub(super) fn serve(&self) -> Result<Node, String> {
        let words = "serve --exit-with-stdin";
        let mut command = match fs::metadata(self.data()).unwrap().uid() {
            SERVICE => self.as_service(words),
            _ => self.configured(&program_beside_us().unwrap(), words),
        };
        command.stderr(File::create(self.file("log")).unwrap());
        let mut node = Node(command.stdin(Stdio::piped()).spawn().unwrap());
        let mut has_ended = false;
        let is_decided = soon(|| {
            has_ended = node.0.try_wait().unwrap().is_some();
            has_ended || self.run("status").is_ok()
        });
        if is_decided && !has_ended {
            return Ok(node);
        }
        let log = self.log();
        let last = log.rfind("holdfast: ").map_or(&log[..], |at| &log[at..]);
        Err(last.trim().to_owned())
    }

    /// The log messages of the last start.
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap()
    }
}

impl Node {
    pub(super) fn stop(mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It has ended where the test went well.
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// Runs a command with a password on its standard input.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    // Most commands read nothing.
    _ = child.stdin.take().unwrap().write_all(b"One-Secret1\n");
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure(output.status.success(), &said).map(|()| said)
}

pub(super) fn ensure(is_so: bool, otherwise: &str) -> Result<(), String> {
    is_so.then_some(()).ok_or_else(|| otherwise.to_owned())
}

/// Tells whether something comes true in time.
pub(super) fn soon(mut is_so: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + LONG;
    while !is_so() {
        if Instant::now() > until {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    true
}

pub(super) fn remove(path: &Path) {
    _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
    assert!(!path.exists());
}

/// Restores a file or a directory as backup software does.
pub(super) fn copy(from: &Path, to: &Path) {
    remove(to);
    output(Command::new("cp").arg("-a").args([from, to])).unwrap();
}

/// A file itself, or all files below a directory.
pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|it| files(&it.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Flips a bit in a file. The files of the Raft log are mostly unused, so it is near the beginning.
pub(super) fn flip(file: &Path) {
    let mut bytes = fs::read(file).unwrap_or_default();
    let at = (bytes.len() * 3 / 4).min(1000);
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1;
        fs::write(file, bytes).unwrap();
    }
}

/// Gives a file, or a directory with all that is in it, to a user.
pub(super) fn give(path: &Path, user: u32) {
    lchown(path, Some(user), Some(user)).unwrap();
    for entry in fs::read_dir(path).into_iter().flatten() {
        give(&entry.unwrap().path(), user);
    }
}
