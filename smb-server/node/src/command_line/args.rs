//! Arguments that several commands or modules have in common. Knows no command.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::{
    command_line::arg_types::{NodeAddress, ShareArg},
    input::secret::PasswordArgs,
};

/// A local node.
#[derive(Debug, Clone, Args)]
pub struct Local {
    /// The node's configuration file
    #[arg(
        long,
        value_name = "FILE",
        env = "HOLDFAST_CONFIG",
        default_value = "/etc/holdfast/holdfast.toml"
    )]
    pub config: PathBuf,
}

/// Which node to ask: a local one over its socket, or any node over TLS.
#[derive(Debug, Clone, Args)]
pub struct At {
    /// The configuration file of a node of this machine
    #[arg(
        long,
        value_name = "FILE",
        env = "HOLDFAST_CONFIG",
        default_value = "/etc/holdfast/holdfast.toml"
    )]
    pub config: PathBuf,
    /// The admin address of a node, here or elsewhere, instead of a configuration file
    #[arg(
        long,
        value_name = "[ID@]HOST:PORT",
        env = "HOLDFAST_NODE",
        conflicts_with = "config"
    )]
    pub node: Option<NodeAddress>,
    /// What `holdfast admin ca` wrote: the node must show a certificate of this authority
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CA")]
    pub ca: Option<PathBuf>,
    /// A file with the admin token to show
    #[arg(long, value_name = "FILE", env = "HOLDFAST_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Read the admin token from standard input
    #[arg(long, conflicts_with = "token_file")]
    pub token_stdin: bool,
}

/// Looking at something.
#[derive(Debug, Args)]
pub struct LookArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Node and format.
    #[command(flatten)]
    pub look: LookArgs,
    /// Also show the Raft leader, term and index, the version and the certificate
    #[arg(long, short)]
    pub verbose: bool,
    /// Wait up to this long until the node serves, as after `systemctl restart holdfast`
    #[arg(long, value_name = "SECONDS", default_value_t = 0, conflicts_with_all = ["hooks", "check", "all"])]
    pub wait: u64,
    /// Show the last runs of the event hooks instead
    #[arg(long)]
    pub hooks: bool,
    /// Say in one line whether all is well. Exit code 0: yes; 1: something needs attention; 2: a
    /// node or a share is not served; 3: unknown (as Nagios, Icinga and Zabbix want it)
    #[arg(long, conflicts_with = "hooks")]
    pub check: bool,
    /// Ask every node, and say whether they agree. Exit code 69 when they do not
    #[arg(long, conflicts_with_all = ["hooks", "check"])]
    pub all: bool,
}

/// `demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// How many nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Where everything is kept; reused when it exists. Default: a temporary directory, removed at
    /// the end
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// A file with users, lines of NAME:PASSWORD, or what `pdbedit -L -w` prints. Default: the user
    /// demo with the password Holdfast1!
    #[arg(long, value_name = "FILE")]
    pub users_file: Option<PathBuf>,
    /// A user of this demo (may be given several times). Other users of the machine see the
    /// password in the list of processes: choose one for nothing else
    #[arg(long = "user", value_name = "NAME:PASSWORD")]
    pub users: Vec<String>,
    /// A share (may be given several times). Default: share,ca and plain
    #[arg(long = "share", value_name = "NAME[=DIR][,ca][,scaleout][,encrypt]")]
    pub shares: Vec<ShareArg>,
    /// Kerberos keys of cifs/HOLDFAST, for users of a domain
    #[arg(long, value_name = "FILE")]
    pub keytab: Option<PathBuf>,
    /// A program that starts the nodes: it gets a node's number and the command to run, and must
    /// become that command. For nodes with mounts of their own
    #[arg(long, value_name = "PROGRAM", hide = true)]
    pub start_with: Option<PathBuf>,
    /// Print one line of JSON when the cluster is ready, nothing else
    #[arg(long)]
    pub json: bool,
    /// Use ports 445 and 135, as Windows clients want (needs root)
    #[arg(long, conflicts_with_all = ["smb_port", "mapper_port", "ephemeral_ports"])]
    pub well_known_ports: bool,
    /// The first three numbers of the nodes' addresses; node 1 gets .11
    #[arg(long, value_name = "A.B.C", default_value = "127.0.0")]
    pub loopback: String,
    /// Take whatever ports are free
    #[arg(long, conflicts_with_all = ["smb_port", "mapper_port", "admin_port"])]
    pub ephemeral_ports: bool,
    /// SMB port
    #[arg(long, default_value_t = 4450)]
    pub smb_port: u16,
    /// Endpoint mapper port; the witness gets the next one
    #[arg(long, default_value_t = 13500)]
    pub mapper_port: u16,
    /// Admin port
    #[arg(long, default_value_t = 8450)]
    pub admin_port: u16,
    /// Name of the cluster
    #[arg(long, default_value = "HOLDFAST")]
    pub net_name: String,
    /// Node lease, ms
    #[arg(long, value_name = "MS", default_value_t = 2000)]
    pub lease_ms: u64,
    /// How long a client may acknowledge nothing before its connection ends, ms
    #[arg(long, value_name = "MS", default_value_t = 20_000)]
    pub connection_silence_ms: u32,
    /// How long a channel may not acknowledge a lease or oplock break before others are tried, ms
    #[arg(long, value_name = "MS", default_value_t = 3000)]
    pub break_silence_ms: u32,
    /// Stop when standard input ends: for programs that start a demo
    #[arg(long)]
    pub exit_with_stdin: bool,
}

/// `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Which node.
    #[command(flatten)]
    pub at: Local,
    /// The name under which clients see all nodes as one server
    #[arg(long, value_name = "NAME")]
    pub net_name: String,
    /// A first user, who administers the cluster; the password is asked for (may be given several
    /// times)
    #[arg(long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// Where their passwords come from.
    #[command(flatten)]
    pub passwords: PasswordArgs,
    /// A file with further users, lines of NAME:PASSWORD, or what `pdbedit -L -w` prints
    #[arg(long, value_name = "FILE")]
    pub users_file: Option<PathBuf>,
    /// A first share (may be given several times)
    #[arg(long = "share", value_name = "NAME=DIR[,ca][,scaleout][,encrypt]")]
    pub shares: Vec<ShareArg>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Which node.
    #[command(flatten)]
    pub at: Local,
    /// Read what `holdfast token` printed on a member from standard input
    #[arg(long)]
    pub token_stdin: bool,
    /// Read it from a file
    #[arg(long, value_name = "FILE", conflicts_with = "token_stdin")]
    pub token_file: Option<PathBuf>,
    /// Refused: see --token-stdin
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    pub token: Option<String>,
    /// Take the place of this member, which is lost: it is removed
    #[arg(long, value_name = "ID")]
    pub replace: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Which node.
    #[command(flatten)]
    pub at: Local,
    /// Stop when standard input ends: for programs that start nodes
    #[arg(long)]
    pub exit_with_stdin: bool,
    /// If records of this node are lost or damaged, set aside what is left and get everything from
    /// the other nodes; it does not vote before
    #[arg(long)]
    pub refill: bool,
    /// Wait for addresses, ports and files that are not there yet, instead of failing. Always on
    /// under systemd
    #[arg(long)]
    pub wait: bool,
}

/// `token`.
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// How long it is good for, s
    #[arg(long, default_value_t = 3600)]
    pub seconds: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct BackupArgs {
    /// Something else than taking one
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The file to make. It holds password hashes: it is made readable by its owner only
    #[arg(long, value_name = "FILE", required = true)]
    pub to: Option<PathBuf>,
    /// Replace a file that exists
    #[arg(long)]
    pub overwrite: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `backup verify`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Reads a backup to its end and says what it holds, or where it is damaged
    Verify(VerifyArgs),
}

/// A backup by its file.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The file
    pub file: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Which node.
    #[command(flatten)]
    pub at: Local,
    /// The backup
    #[arg(long, value_name = "FILE")]
    pub from: PathBuf,
    /// Another name for the new cluster, when the old one goes on. Default: the old name
    #[arg(long, value_name = "NAME")]
    pub net_name: Option<String>,
    /// Keep persistent handles for their clients. Only if the old cluster did nothing after the
    /// backup
    #[arg(long)]
    pub keep_handles: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Something by its name.
#[derive(Debug, Args)]
pub struct NameArgs {
    /// Which node.
    #[command(flatten)]
    pub at: At,
    /// Its name
    pub name: String,
}

/// A node by its id.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The node
    pub id: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}
