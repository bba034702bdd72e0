//! Nodes on machines of their own, joined by a switch: each has its own mounts and a network
//! namespace, with an interface that ends at a port of a bridge in ours. A port can be given a
//! smaller MTU than the nodes have, and loses longer frames without a word, as real ones do.
//!
//! Needs `ip`, `unshare`, `nsenter` and the right to make namespaces. Call it in a network
//! namespace of your own: everything goes with it.

use std::fs::Permissions;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use holdfast_base::config::{Config, FenceConfig, Ports};
use lab::Namespaces;
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::http;

/// The name of the cluster.
pub const NET_NAME: &str = "HOLDFAST";
/// The MTU of all interfaces.
pub const MTU: u32 = 9000;
/// How long a node may take to start or to come back.
const READY_MAX: Duration = Duration::from_secs(120);
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Free in a network of our own.
const PORTS: Ports = Ports {
    smb: 445,
    mapper: 135,
    witness: 13501,
    admin: 8450,
    raft: 7450,
};

/// A machine with its node.
#[derive(Debug)]
struct Machine {
    number: u8,
    /// The process that holds its namespace.
    holder: Child,
    home: PathBuf,
    node: Option<Child>,
}

/// The cluster; it ends with this value.
#[derive(Debug)]
pub struct Switch {
    program: PathBuf,
    machines: Vec<Machine>,
    directory: tempfile::TempDir,
}

/// Runs a command; an error says what it said.
fn run(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {command:?}"))?;
    // Who reads no input may have closed it.
    _ = (child.stdin.take()).map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?}: {}", said.trim());
    Ok(said)
}

/// Runs `ip` in our own namespace, where the switch is.
///
/// # Errors
/// It fails.
pub fn ip(arguments: &str) -> anyhow::Result<()> {
    run(Command::new("ip").args(arguments.split(' ')), "").map(drop)
}

impl Machine {
    fn start(number: u8, directory: &Path) -> anyhow::Result<Self> {
        let holder = Namespaces::Network.hold("", directory)?;
        let machine = Self {
            number,
            holder,
            home: directory.join(format!("node-{number}")),
            node: None,
        };
        let (pid, address) = (machine.holder.id(), address(number));
        ip(&format!(
            "link add port{number} mtu {MTU} type veth peer name eth0 mtu {MTU} netns {pid}"
        ))?;
        ip(&format!("link set port{number} master switch up"))?;
        // A frame that the card would cut into pieces passes a port of a bridge whole.
        for arguments in [
            "link set lo up".to_owned(),
            format!("address add {address}/24 dev eth0"),
            "link set eth0 gso_max_segs 1 up".to_owned(),
        ] {
            run(machine.inside("ip").args(arguments.split(' ')), "")?;
        }
        std::fs::create_dir(&machine.home)?;
        let (name, data) = (format!("node-{number}"), machine.home.join("data"));
        let mut config = Config::on_address(name, data, IpAddr::V4(address), PORTS);
        // The tests kill a node again and again, and need it back at once.
        config.takeover.quarantine_s = 0;
        // They also resume a silent node after its failover, which a fence would have stopped.
        config.takeover.fence = FenceConfig::UnsafeAssumeDead;
        config
            .write(&machine.config())
            .map_err(|failure| anyhow::anyhow!("{failure}"))?;
        Ok(machine)
    }

    fn config(&self) -> PathBuf {
        self.home.join("holdfast.toml")
    }

    fn inside(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        let target = self.holder.id().to_string();
        command
            .args(["--net", "--mount", "--target", &target, "--"])
            .arg(program);
        command
    }

    fn serve(&mut self, program: &Path) -> anyhow::Result<()> {
        let log = std::fs::File::create(self.home.join("log"))?;
        let mut command = self.inside(program);
        command.args(["serve", "--exit-with-stdin", "--config"]);
        let child = command
            .arg(self.config())
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        self.node = Some(child);
        Ok(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for child in self.node.iter_mut().chain([&mut self.holder]) {
            _ = child.kill();
            _ = child.wait();
        }
    }
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, number)
}

impl Switch {
    /// Starts a cluster whose nodes are on machines of their own. `users` is a file with lines of
    /// `NAME:PASSWORD`; shares are `NAME[,ca]`.
    ///
    /// # Errors
    /// No network can be made here, or a node does not start.
    pub async fn start(
        program: PathBuf,
        nodes: u8,
        users: &str,
        shares: &[&str],
    ) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("holdfast-switch-")
            .tempdir()?;
        ip("link set lo up")?;
        ip("link add switch type bridge")?;
        ip(&format!("link set switch mtu {MTU} up"))?;
        ip(&format!("address add {}/24 dev switch", address(254)))?;
        let mut cluster = Self {
            program,
            machines: Vec::new(),
            directory,
        };
        let first = Machine::start(1, cluster.directory.path())?;
        cluster.machines.push(first);
        cluster.init(users, shares)?;
        cluster.serve(0)?;
        cluster.wait_up(0, 1).await?;
        for _ in 1..nodes {
            cluster.join().await?;
        }
        Ok(cluster)
    }

    /// Adds a machine, and waits until its node is a full member.
    ///
    /// # Errors
    /// It does not start, or is not admitted.
    pub async fn join(&mut self) -> anyhow::Result<()> {
        let index = self.machines.len();
        let machine = Machine::start(u8::try_from(index + 1)?, self.directory.path())?;
        self.machines.push(machine);
        let token = self.command(0, &["token"], "")?;
        self.command(index, &["join", "--token-stdin"], &token)?;
        self.serve(index)?;
        self.wait_up(index, index + 1).await
    }

    fn init(&self, users: &str, shares: &[&str]) -> anyhow::Result<()> {
        let file = self.directory.path().join("users");
        std::fs::write(&file, users)?;
        let mut arguments = vec!["init".to_owned(), "--net-name".into(), NET_NAME.into()];
        arguments.extend(["--users-file".into(), file.display().to_string()]);
        for share in shares {
            let (name, options) = share.split_once(',').unwrap_or((share, ""));
            let path = self.directory.path().join(name);
            std::fs::create_dir(&path)?;
            std::fs::set_permissions(&path, Permissions::from_mode(0o777))?;
            let comma = if options.is_empty() { "" } else { "," };
            let share = format!("{name}={}{comma}{options}", path.display());
            arguments.extend(["--share".to_owned(), share]);
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.command(0, &arguments, "").map(drop)
    }

    /// Runs an operator's command at a node, and returns what it said.
    ///
    /// # Errors
    /// It failed.
    pub fn command(&self, index: usize, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let machine = &self.machines[index];
        let mut command = machine.inside(&self.program);
        command
            .args(arguments)
            .arg("--config")
            .arg(machine.config());
        run(&mut command, input)
    }

    /// The share's directory, which all nodes have.
    #[must_use]
    pub fn share(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The directory with a node's configuration and data.
    #[must_use]
    pub fn home(&self, index: usize) -> &Path {
        &self.machines[index].home
    }

    /// Covers a share's directory with an empty one on one machine, or uncovers it.
    ///
    /// # Errors
    /// Nothing can be mounted.
    pub fn hide_share(&self, index: usize, name: &str, on: bool) -> anyhow::Result<()> {
        let (program, arguments): (_, &[&str]) = if on {
            ("mount", &["-t", "tmpfs", "none"])
        } else {
            ("umount", &["--lazy"])
        };
        let mut command = self.machines[index].inside(program);
        run(command.args(arguments).arg(self.share(name)), "").map(drop)
    }

    /// Kills the child of a node that keeps its public addresses.
    ///
    /// # Errors
    /// There is none.
    pub fn kill_keeper(&self, index: usize) -> anyhow::Result<()> {
        let node = (self.machines[index].node.as_ref()).context("it does not run")?;
        let keeper = crate::cluster::descendant(
            node.id().cast_signed(),
            &["run-programs", "keep-addresses"],
        );
        let keeper = keeper.context("the node has no keeper")?;
        Ok(kill_process(keeper, Signal::KILL)?)
    }

    /// Kills a node's process; returns when it is gone.
    ///
    /// # Errors
    /// It does not run.
    pub fn kill(&mut self, index: usize) -> anyhow::Result<()> {
        let mut node = (self.machines[index].node.take()).context("it does not run")?;
        node.kill()?;
        node.wait()?;
        Ok(())
    }

    /// Sends a signal to a node's process.
    ///
    /// # Errors
    /// It does not run.
    pub fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        let node = (self.machines[index].node.as_ref()).context("it does not run")?;
        Ok(kill_process(Pid::from_child(node), signal)?)
    }

    /// Starts a node's process anew.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn serve(&mut self, index: usize) -> anyhow::Result<()> {
        let program = self.program.clone();
        self.machines[index].serve(&program)
    }

    /// Pulls a node's cable, or puts it back.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn connect_port(&self, index: usize, on: bool) -> anyhow::Result<()> {
        let (number, state) = (self.machines[index].number, if on { "up" } else { "down" });
        ip(&format!("link set port{number} {state}"))
    }

    /// Runs `ip` on a node's machine.
    ///
    /// # Errors
    /// It fails.
    pub fn ip(&self, index: usize, arguments: &str) -> anyhow::Result<String> {
        let mut command = self.machines[index].inside("ip");
        run(command.args(arguments.split(' ')), "")
    }

    /// Where clients reach a node.
    #[must_use]
    pub fn smb(&self, index: usize) -> SocketAddr {
        (address(self.machines[index].number), PORTS.smb).into()
    }

    /// What a node has logged.
    #[must_use]
    pub fn log(&self, index: usize) -> String {
        std::fs::read_to_string(self.machines[index].home.join("log")).unwrap_or_default()
    }

    /// Gives the port of a node another MTU: it loses longer frames, in both directions.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn set_port_mtu(&self, index: usize, mtu: u32) -> anyhow::Result<()> {
        ip(&format!(
            "link set port{} mtu {mtu}",
            self.machines[index].number
        ))
    }

    /// What a node shows to an operator.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn status(&self, index: usize) -> anyhow::Result<serde_json::Value> {
        self.admin_get(index, "/api/v1/status").await
    }

    /// The answer of a node's admin API.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn admin_get(&self, index: usize, path: &str) -> anyhow::Result<serde_json::Value> {
        let socket = self.machines[index].home.join("data").join("admin.sock");
        let (status, body) = http::get(&socket, path).await?;
        ensure!(status == 200, "{path} at node {}: {status}", index + 1);
        Ok(serde_json::from_slice(&body)?)
    }

    /// Waits until a node shows what is looked for in its status.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn wait_status(
        &self,
        index: usize,
        what: &str,
        is_so: impl Fn(&serde_json::Value) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_MAX;
        loop {
            let status = self.status(index).await;
            if status.as_ref().is_ok_and(&is_so) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("node {} {what}: {status:?}\n{}", index + 1, self.log(index));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits until a node serves, and sees so many nodes that are up and vote.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn wait_up(&self, index: usize, count: usize) -> anyhow::Result<()> {
        let is_up = |node: &serde_json::Value| node["state"] == "up" && node["voter"] == true;
        self.wait_status(index, "does not become a full member", |status| {
            let nodes = status["nodes"].as_array();
            status["serving"] == true
                && nodes
                    .is_some_and(|nodes| nodes.iter().filter(|node| is_up(node)).count() == count)
        })
        .await
    }
}
