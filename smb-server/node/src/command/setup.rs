//! `holdfast setup`: from an installed program to a node that serves. Does what `init` or `join`,
//! a configuration file and the service manager do one by one. Cut off at any point, the same
//! command goes on from there.

mod progress;
pub mod repeated;
mod service;
mod watchdog;

use std::{
    io::{IsTerminal as _, Write as _},
    net::IpAddr,
    path::{Path, PathBuf},
};

use admin_api::{Secret, doctor::Verdict};
use clap::Args;
use holdfast_base::{
    config::{Config, FenceConfig, Ports},
    data::{data_dir, identity},
    exit::{CANNOT_CREATE, CONFIG, DATA, Failure, USAGE},
};
use holdfast_cli::{
    command::{arg_types::ShareArg, args::Local, say, say_json, share_settings::settings, warn},
    input::secret::{self, Account, PasswordArgs},
};
use holdfast_monitor::doctor::machine;
use holdfast_network::interfaces;
use serde::Serialize;

use self::{
    progress::Progress,
    service::{check_cephfs, next_token, start_service, wait_until_it_serves},
};
use super::{
    init::{self, Beginning, Membership},
    join,
};

/// Data directory of a new configuration.
const DATA_DIR: &str = "/var/lib/holdfast";
/// Ports of a new configuration.
const PORTS: Ports = Ports {
    smb: 445,
    mapper: 135,
    witness: 13_501,
    admin: 8450,
    raft: 7450,
};

/// `setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    /// Where the configuration is written. One that is there already is used as it is.
    #[command(flatten)]
    pub at: Local,
    /// Create a cluster with this name, under which clients see all nodes as one server
    #[arg(long, value_name = "NAME", conflicts_with_all = ["join", "token_stdin", "token_file"])]
    pub net_name: Option<String>,
    /// Join an existing cluster with a token from `holdfast setup` or `holdfast token`
    #[arg(long)]
    pub join: bool,
    /// Join, and read the token from standard input
    #[arg(long)]
    pub token_stdin: bool,
    /// Join, and read the token from a file
    #[arg(long, value_name = "FILE", conflicts_with = "token_stdin")]
    pub token_file: Option<PathBuf>,
    /// Join as a node that only votes, such as a small third machine beside two file servers. It
    /// mounts no share, and has no clients and no floating IPs
    #[arg(long, conflicts_with_all = ["net_name", "users", "shares"])]
    pub voter_only: bool,
    /// This machine's address for clients and other nodes. Default: its only address
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// The node name. Default: the host name
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// The data directory, for everything except the files of shares
    #[arg(long, value_name = "DIR", default_value = DATA_DIR)]
    pub data_dir: PathBuf,
    /// An administrator of the new cluster (repeatable)
    #[arg(long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// Where their passwords come from.
    #[command(flatten)]
    pub passwords: PasswordArgs,
    /// A share of the new cluster (repeatable). USE: as for `share add --for`
    #[arg(
        long = "share",
        value_name = "NAME=DIR[,for=USE][,ca][,scaleout][,encrypt]"
    )]
    pub shares: Vec<ShareArg>,
    /// Let the hardware watchdog reset this machine if its node falls silent, so that its open
    /// files fail over without an operator
    #[arg(long, conflicts_with = "voter_only")]
    pub watchdog: bool,
    /// Succeed if this machine is a node already; only its service is then started
    #[arg(long)]
    pub if_missing: bool,
    /// Do not start or enable the service
    #[arg(long)]
    pub no_start: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl SetupArgs {
    const fn joins(&self) -> bool {
        self.join || self.voter_only || self.token_stdin || self.token_file.is_some()
    }
}

/// What this node becomes.
enum Goal {
    First {
        net_name: String,
        administrators: Vec<Account>,
        shares: Vec<ShareArg>,
    },
    Member(Secret),
}

/// Everything that was asked, and nothing done.
pub struct Plan {
    config: Config,
    /// The file is there already.
    is_kept: bool,
    /// None: an interrupted command has made the node, and its start is left to do.
    goal: Option<Goal>,
    progress: Progress,
}

/// What `setup --json` prints.
#[derive(Debug, Serialize)]
struct SetUp<'a> {
    #[serde(flatten)]
    member: &'a Membership,
    config: &'a Path,
    /// The node serves.
    started: bool,
    /// For the next machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

impl Plan {
    /// Asks for what the arguments leave open, and looks whether the machine can run a node.
    ///
    /// # Errors
    /// Something is missing and there is no terminal to ask at, a port is taken, or the machine has
    /// a node already.
    pub fn make(args: &SetupArgs) -> Result<Self, Failure> {
        let file = &args.at.config;
        // Before any question is asked.
        for share in args.shares.iter().filter(|_| !args.joins()) {
            settings(share)?;
        }
        let is_kept = file.exists();
        let config = if is_kept {
            kept_config(args)?
        } else {
            new_config(args)?
        };
        if identity::exists(&config.data_dir)
            && let Some(progress) = Progress::left_in(&config.data_dir)
        {
            progress.check_is_asked_by(args)?;
            // Its ports are not tried: the node may run by now.
            return Ok(Self {
                config,
                is_kept,
                goal: None,
                progress,
            });
        }
        init::check_new(&config)?;
        check_machine(&config)?;
        let goal = goal(args)?;
        Ok(Self {
            progress: Progress::towards(&goal, &config.data_dir),
            config,
            is_kept,
            goal: Some(goal),
        })
    }
}

/// The file that is there, which the arguments may repeat and not contradict.
fn kept_config(args: &SetupArgs) -> Result<Config, Failure> {
    let file = &args.at.config;
    let config = Config::read(file)?;
    let is_served = |address| config.listen.smb.iter().any(|at| at.ip() == address);
    let is_named = args.name.as_ref().is_none_or(|name| *name == config.name);
    if args.watchdog && !matches!(config.takeover.fence, FenceConfig::Watchdog { .. }) {
        let message = format!(
            "{} exists, without a watchdog: set takeover.fence in it (docs/operations/fencing.md)",
            file.display()
        );
        return Err(Failure::new(USAGE, message));
    }
    if is_named && (config.voter_only || !args.voter_only) && args.address.is_none_or(is_served) {
        return Ok(config);
    }
    let message = format!(
        "{} exists, with another name, address or role for this node: edit the file, or move it away",
        file.display()
    );
    Err(Failure::new(USAGE, message))
}

/// The configuration of a machine for which only the address is said.
pub(super) fn default_config(address: IpAddr) -> Config {
    Config::on_address(machine_name(), DATA_DIR.into(), address, PORTS)
}

fn new_config(args: &SetupArgs) -> Result<Config, Failure> {
    let name = match &args.name {
        Some(name) => name.clone(),
        None => machine_name(),
    };
    let address = match args.address {
        Some(address) => address,
        None => ask_address()?,
    };
    let data_dir = std::path::absolute(&args.data_dir)
        .map_err(|e| Failure::file("use", &args.data_dir, &e))?;
    let mut config = Config::on_address(name, data_dir, address, PORTS);
    (config.voter_only, config.takeover.fence) = (args.voter_only, watchdog::choose(args)?);
    Ok(config)
}

fn machine_name() -> String {
    let name = rustix::system::uname();
    let whole = name.nodename().to_string_lossy();
    whole.split('.').next().unwrap_or("node").to_owned()
}

fn check_machine(config: &Config) -> Result<(), Failure> {
    let findings = machine::examine(config, false);
    for finding in findings.iter().filter(|f| f.verdict == Verdict::Doubtful) {
        warn(&format!("{}: {}", finding.text, finding.cure));
    }
    match findings.iter().find(|f| f.verdict == Verdict::Bad) {
        Some(bad) => {
            let because = format!("{}: {}. Nothing was changed", bad.text, bad.cure);
            Err(Failure::new(CONFIG, because))
        }
        None => Ok(()),
    }
}

fn goal(args: &SetupArgs) -> Result<Goal, Failure> {
    let net_name = match &args.net_name {
        Some(name) => Some(name.clone()),
        None if args.joins() => None,
        None => {
            let question = "Name of the new cluster, like FILES (empty: join an existing cluster)";
            let name = ask(question, "--net-name NAME or --join")?;
            Some(name).filter(|name| !name.is_empty())
        }
    };
    let Some(net_name) = net_name else {
        return Ok(Goal::Member(match &args.token_file {
            Some(file) => secret::of_file(file)?,
            None if args.token_stdin => secret::of_stdin()?,
            None => secret::ask(
                "Join token (from a member): ",
                "--token-stdin or --token-file FILE",
            )?,
        }));
    };
    init::check_net_name(&net_name)?;
    let mut users = args.users.clone();
    if users.is_empty() {
        users.push(ask_until(
            "Name of its first administrator",
            "--user NAME",
            |name| {
                if name.is_empty() {
                    Err("the cluster needs a user, or no client can log on".to_owned())
                } else {
                    Ok(name.to_owned())
                }
            },
        )?);
    }
    let administrators = args.passwords.accounts(&users)?;
    let mut shares = args.shares.clone();
    if shares.is_empty() && std::io::stdin().is_terminal() {
        let question = "Its first share, like files=/srv/files,for=office or vms=/srv/vms,for=hyper-v (empty: add one later)";
        let share = ask_until(question, "--share NAME=DIR", |text| {
            if text.is_empty() {
                return Ok(None);
            }
            let share = text
                .parse::<ShareArg>()
                .map_err(|error| error.to_string())?;
            settings(&share).map_err(|failure| failure.message)?;
            Ok(Some(share))
        })?;
        shares.extend(share);
    }
    Ok(Goal::First {
        net_name,
        administrators,
        shares,
    })
}

/// A line from the terminal.
fn ask(question: &str, instead: &str) -> Result<String, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(
            USAGE,
            format!("there is no terminal for the prompt: use {instead}"),
        ));
    }
    let mut typed = String::new();
    let mut stderr = std::io::stderr();
    let asked = write!(stderr, "{question}: ")
        .and_then(|()| stderr.flush())
        .and_then(|()| std::io::stdin().read_line(&mut typed));
    match asked {
        Ok(bytes) if bytes > 0 => Ok(typed.trim().to_owned()),
        _ => Err(Failure::new(
            DATA,
            "the terminal is closed; nothing was changed",
        )),
    }
}

/// Asks again until the answer can be used.
fn ask_until<T>(
    question: &str,
    instead: &str,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<T, Failure> {
    loop {
        match read(&ask(question, instead)?) {
            Ok(answer) => return Ok(answer),
            Err(because) => warn(&because),
        }
    }
}

fn ask_address() -> Result<IpAddr, Failure> {
    let found = interfaces::usable()?;
    if let [only] = found.as_slice() {
        return Ok(only.address);
    }
    let list: Vec<String> = found
        .iter()
        .map(|found| format!("{} ({})", found.address, found.name))
        .collect();
    let question = format!(
        "This machine's address for clients and other nodes: {}",
        list.join(", ")
    );
    let instead = format!("--address IP, one of {}", list.join(", "));
    ask_until(&question, &instead, |text| {
        let address: IpAddr = text
            .parse()
            .map_err(|_| "enter a numeric IP address".to_owned())?;
        if found.iter().any(|found| found.address == address) {
            Ok(address)
        } else {
            Err(format!("{address} is not one of these addresses"))
        }
    })
}

/// A configuration file that goes again when what follows fails.
struct NewFile<'a>(Option<&'a Path>);

impl<'a> NewFile<'a> {
    fn write(path: &'a Path, config: &Config) -> Result<Self, Failure> {
        let failed = |e: std::io::Error| {
            Failure::new(
                CANNOT_CREATE,
                format!("cannot write {}: {e}", path.display()),
            )
        };
        let folder = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        let folder = folder.unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder).map_err(failed)?;
        let mut file = tempfile::Builder::new()
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))
            .tempfile_in(folder)
            .map_err(failed)?;
        file.write_all(text(config).as_bytes()).map_err(failed)?;
        file.as_file().sync_all().map_err(failed)?;
        file.persist_noclobber(path).map_err(|e| failed(e.error))?;
        Ok(Self(Some(path)))
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.0 {
            // The next try uses it if it stays.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Makes the node and starts it.
///
/// # Errors
/// As `init` and `join`: nothing is left behind then. A service that does not start stays set up.
pub async fn run(args: &SetupArgs, plan: Plan) -> Result<(), Failure> {
    let file = &args.at.config;
    let mut new_file = if plan.is_kept {
        NewFile(None)
    } else {
        NewFile::write(file, &plan.config)?
    };
    let member = match &plan.goal {
        Some(goal) => make_node(&plan, goal).await?,
        None => made_node(&plan.config)?,
    };
    new_file.0 = None;
    let started = !args.no_start && start_service(file).await?;
    let token = if started {
        wait_until_it_serves(&plan.config).await?;
        match plan.progress.net_name() {
            Some(_) => next_token(&plan.config).await,
            None => None,
        }
    } else {
        None
    };
    if args.json {
        say_json(&SetUp {
            member: &member,
            config: file,
            started,
            token,
        })?;
    } else {
        print(&plan, &member, started, token.as_deref());
    }
    if started {
        check_cephfs(&plan.config)
            .await
            .iter()
            .for_each(|line| warn(line));
    }
    plan.progress.end();
    Ok(())
}

async fn make_node(plan: &Plan, goal: &Goal) -> Result<Membership, Failure> {
    let was_interrupted = Progress::left_in(&plan.config.data_dir).is_some();
    plan.progress.begin()?;
    let made = match goal {
        Goal::First {
            net_name,
            administrators,
            shares,
        } => {
            let beginning = Beginning {
                net_name,
                administrators,
                users: &[],
                shares,
            };
            init::run(&plan.config, &beginning).await
        }
        Goal::Member(token) => {
            let joined = join::run(&plan.config, token, None).await;
            joined.map_err(|mut failure| {
                if was_interrupted && failure.code == DATA {
                    failure.message += ". If the interrupted setup has used the token, create another one with `holdfast token` on a member";
                }
                failure
            })
        }
    };
    made.inspect_err(|_| plan.progress.end())
}

/// The node that an interrupted command has made.
fn made_node(config: &Config) -> Result<Membership, Failure> {
    let dir = &config.data_dir;
    warn("an interrupted setup has already created this node: continuing");
    data_dir::hand_over(dir).map_err(|e| Failure::file("hand over", dir, &e))?;
    let own = identity::load(dir)?;
    Ok(Membership {
        cluster: own.cluster.to_string(),
        node: own.node_id,
        data_dir: dir.clone(),
    })
}

fn print(plan: &Plan, member: &Membership, started: bool, token: Option<&str>) {
    let (node, name) = (member.node, &plan.config.name);
    say(&match plan.progress.net_name() {
        Some(net_name) => format!("cluster {net_name} was created; this is node {node} ({name})"),
        None => format!("this is node {node} ({name}) now"),
    });
    if !started {
        say("start it with `holdfast serve`, or as a service");
        return;
    }
    let work = if plan.config.voter_only {
        "votes"
    } else {
        "serves"
    };
    say(&format!(
        "it {work}, and starts at boot; run `holdfast doctor` to check the installation"
    ));
    if let Some(token) = token {
        say("on the next machine, with this token, which is valid once, for one hour:");
        say("  holdfast setup --join");
        say(token);
    }
}

/// The configuration file, explained.
fn text(config: &Config) -> String {
    let quoted = |text: String| toml::Value::from(text).to_string();
    let listen = &config.listen;
    let smb: Vec<String> = listen.smb.iter().map(|at| quoted(at.to_string())).collect();
    let role = if config.voter_only {
        "# This node only votes, and does not use smb, mapper and witness below.\nvoter_only = true\n"
    } else {
        ""
    };
    let fence = match &config.takeover.fence {
        FenceConfig::Watchdog { device, timeout_ms } => format!(
            "[takeover]\nfence = {{ kind = \"watchdog\", device = {}, timeout_ms = {timeout_ms} }}",
            quoted(device.display().to_string())
        ),
        _ => "#[takeover]\n#fence = { kind = \"command\", program = \"/usr/share/holdfast/fence/ipmi\", timeout_ms = 15000 }".to_owned(),
    };
    format!(
        "\
# One node of a Holdfast cluster. Manage shares and users with `holdfast share` and
# `holdfast user`. `holdfast config show` prints every setting with its value.
name = {}
data_dir = {}
{role}
[listen]
# SMB clients. Windows needs port 445.
smb = [{}]
# The RPC endpoint mapper, through which Windows finds the witness.
mapper = {}
# The witness, which notifies clients when a node fails.
witness = {}
# The dashboard, remote commands and Prometheus.
admin = {}
# Raft replication between the nodes.
raft = {}

# Without a fence, the files that an unresponsive machine was writing wait for an operator. Prefer
# `holdfast cluster set fence=ipmi`; a fence in this file is tried last.
{fence}
",
        quoted(config.name.clone()),
        quoted(config.data_dir.display().to_string()),
        smb.join(", "),
        quoted(listen.mapper.to_string()),
        quoted(listen.witness.to_string()),
        quoted(listen.admin.to_string()),
        quoted(listen.raft.to_string()),
    )
}

/// The file for a machine that does not exist.
#[must_use]
pub fn example() -> String {
    text(&example_config())
}

fn example_config() -> Config {
    let data_dir = PathBuf::from(DATA_DIR);
    Config::on_address("fs1".to_owned(), data_dir, [192, 0, 2, 11].into(), PORTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explained_file_says_what_it_should() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("holdfast.toml");
        let mut config = example_config();
        config.name = "a \"quoted\" name".to_owned();
        config.takeover.fence = FenceConfig::Watchdog {
            device: "/dev/watchdog0".into(),
            timeout_ms: 30_000,
        };
        let written = NewFile::write(&file, &config).unwrap();
        assert_eq!(Config::read(&file).unwrap(), config);
        assert!(
            NewFile::write(&file, &config).is_err(),
            "it is not replaced"
        );
        assert!(file.exists());
        drop(written);
        assert!(!file.exists(), "what failed leaves nothing behind");
    }

    #[test]
    fn the_example_is_not_taken_for_a_file_of_sambas() {
        use holdfast_cli::input::samba_conf::is_sambas;
        let own = example();
        assert!(!is_sambas(&own) && !is_sambas(&format!("{own}path = \"/a\"")));
    }
}
