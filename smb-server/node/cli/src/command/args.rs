//! Arguments that several commands or modules have in common. Knows no command.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::{
    command::arg_types::{NodeAddress, ShareArg},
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
    /// The configuration file of a local node
    #[arg(
        long,
        value_name = "FILE",
        env = "HOLDFAST_CONFIG",
        default_value = "/etc/holdfast/holdfast.toml"
    )]
    pub config: PathBuf,
    /// The admin address of a local or remote node, instead of a configuration file
    #[arg(
        long,
        value_name = "[ID@]HOST:PORT",
        env = "HOLDFAST_NODE",
        conflicts_with = "config"
    )]
    pub node: Option<NodeAddress>,
    /// The cluster's CA certificate, from `holdfast admin ca`
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CA")]
    pub ca: Option<PathBuf>,
    /// A file that contains the admin token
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
    /// Wait up to this long for the node to serve its shares, for example after a restart
    #[arg(long, value_name = "SECONDS", default_value_t = 0, conflicts_with_all = ["hooks", "check", "all"])]
    pub wait: u64,
    /// Show the last runs of the event hooks instead
    #[arg(long)]
    pub hooks: bool,
    /// Print one line for Nagios, Icinga or Zabbix. Exit code 0: OK; 1: warning; 2: critical; 3:
    /// unknown
    #[arg(long, conflicts_with = "hooks")]
    pub check: bool,
    /// Query every node and compare their views. Exit code 69 if they differ
    #[arg(long, conflicts_with_all = ["hooks", "check"])]
    pub all: bool,
}

/// `demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub nodes: u8,
    /// The demo's directory; reused if it exists. Default: a temporary directory that is deleted on
    /// exit
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// A file of NAME:PASSWORD lines, or the output of `pdbedit -L -w`. Default: the user demo with
    /// the password Holdfast1!
    #[arg(long, value_name = "FILE")]
    pub users_file: Option<PathBuf>,
    /// A demo user (repeatable). The password is visible in the process list, so do not use a real
    /// one
    #[arg(long = "user", value_name = "NAME:PASSWORD")]
    pub users: Vec<String>,
    /// A share (repeatable). Default: share,ca and plain
    #[arg(long = "share", value_name = "NAME[=DIR][,ca][,scaleout][,encrypt]")]
    pub shares: Vec<ShareArg>,
    /// A Kerberos keytab for cifs/HOLDFAST, for domain users
    #[arg(long, value_name = "FILE")]
    pub keytab: Option<PathBuf>,
    /// A wrapper that gets a node's number and command line, and must exec that command. For nodes
    /// with their own mounts
    #[arg(long, value_name = "PROGRAM", hide = true)]
    pub start_with: Option<PathBuf>,
    /// Kill a node under a writing client, and show what survived. Killed nodes are started again
    #[arg(long)]
    pub drill: bool,
    /// Serve other computers at this IPv4 address of this machine, whichever node fails. The user
    /// demo gets a random password. The default port, 445, needs root
    #[arg(long, value_name = "ADDRESS[:PORT]", conflicts_with = "dir", value_parser = super::arg_types::listen_address)]
    pub listen: Option<std::net::SocketAddrV4>,
    /// Print only one line of JSON, when the cluster is ready
    #[arg(long)]
    pub json: bool,
    /// Use ports 445 and 135, as Windows clients require (needs root)
    #[arg(long, conflicts_with_all = ["smb_port", "mapper_port", "ephemeral_ports"])]
    pub well_known_ports: bool,
    /// The first three octets of the nodes' addresses; node 1 gets .11
    #[arg(long, value_name = "A.B.C", default_value = "127.0.0")]
    pub loopback: String,
    /// Use any free ports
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
    #[arg(long, value_name = "MS", default_value_t = holdfast_base::config::Takeover::default().lease_ms)]
    pub lease_ms: u64,
    /// Drain a node that fails three times within this time, for as long; 0: never
    #[arg(long, value_name = "SECONDS", env = "HOLDFAST_DEMO_QUARANTINE_S", default_value_t = holdfast_base::config::Takeover::default().quarantine_s)]
    pub quarantine_s: u64,
    /// Do not kill an unresponsive node: for tests of a cluster without a fence
    #[arg(long, env = "HOLDFAST_DEMO_NO_FENCE", hide = true)]
    pub no_fence: bool,
    /// Close a connection whose client has acknowledged nothing for this long, ms
    #[arg(long, value_name = "MS", default_value_t = 20_000)]
    pub connection_silence_ms: u32,
    /// Send a lease or oplock break on other channels after this long, ms
    #[arg(long, value_name = "MS", default_value_t = 3000)]
    pub break_silence_ms: u32,
    /// Exit when standard input closes: for scripts that start a demo
    #[arg(long)]
    pub exit_with_stdin: bool,
}

/// `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Which node.
    #[command(flatten)]
    pub at: Local,
    /// The cluster name, under which clients see all nodes as one server
    #[arg(long, value_name = "NAME")]
    pub net_name: String,
    /// An administrator; prompts for the password (repeatable)
    #[arg(long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// Where their passwords come from.
    #[command(flatten)]
    pub passwords: PasswordArgs,
    /// More users: a file of NAME:PASSWORD lines, or the output of `pdbedit -L -w`
    #[arg(long, value_name = "FILE")]
    pub users_file: Option<PathBuf>,
    /// A share (repeatable)
    #[arg(
        long = "share",
        value_name = "NAME=DIR[,for=USE][,ca][,scaleout][,encrypt]"
    )]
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
    /// Read the join token from standard input
    #[arg(long)]
    pub token_stdin: bool,
    /// Read the join token from a file
    #[arg(long, value_name = "FILE", conflicts_with = "token_stdin")]
    pub token_file: Option<PathBuf>,
    /// Not accepted: use --token-stdin
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    pub token: Option<String>,
    /// Remove this lost node and take its place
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
    /// Exit when standard input closes: for scripts that start nodes
    #[arg(long)]
    pub exit_with_stdin: bool,
    /// If this node's database is lost or corrupt, set it aside and resynchronize from the other
    /// nodes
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
    /// Lifetime in seconds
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
    /// An action other than taking a backup
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
    /// Which node to ask; any will do.
    #[command(flatten)]
    pub at: At,
    /// The backup file. It contains password hashes, so only its owner can read it
    #[arg(long, value_name = "FILE", required = true)]
    pub to: Option<PathBuf>,
    /// Overwrite an existing file
    #[arg(long)]
    pub overwrite: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `backup verify`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Verify a backup file, and show its contents or where it is corrupt
    Verify(VerifyArgs),
}

/// A backup by its file.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The backup file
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
    /// The backup file to restore
    #[arg(long, value_name = "FILE")]
    pub from: PathBuf,
    /// A different cluster name, if the old cluster keeps running. Default: the old name
    #[arg(long, value_name = "NAME")]
    pub net_name: Option<String>,
    /// Keep persistent handles. Safe only if the old cluster served no client after the backup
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
    /// The name
    pub name: String,
}

/// A node by its id.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Which node to ask.
    #[command(flatten)]
    pub at: At,
    /// The node's name or id
    #[arg(value_name = "NODE")]
    pub id: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}
