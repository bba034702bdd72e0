//! The command line.

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use holdfast_base::exit::Failure;
use holdfast_cli::command::{
    self as api_command,
    args::{
        BackupArgs, DemoArgs, InitArgs, JoinArgs, LookArgs, RestoreArgs, ServeArgs, StatusArgs,
        TokenArgs,
    },
};

/// Holdfast is a clustered SMB3 file server whose clients keep their open files when a node fails.
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, propagate_version = true, mut_subcommands = api_command::summary::add_option)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The headings of `--help` with their commands.
const GROUPS: [(&str, &str); 7] = [
    ("Getting started", "setup demo import"),
    (
        "Shares and access",
        "storage share acl snapshot user group domain cluster apply export",
    ),
    (
        "Health and monitoring",
        "status failovers doctor drill top events audit trace support-bundle",
    ),
    (
        "Clients",
        "sessions handles locks session handle client witness",
    ),
    (
        "Nodes and network",
        "node token ip dns init join serve config",
    ),
    ("Backup and recovery", "backup restore store journal"),
    (
        "Certificates and tools",
        "certificate authority quic admin completions",
    ),
];

impl Cli {
    /// Reads the arguments of this process.
    ///
    /// # Errors
    /// A node's name cannot be resolved. The inner error: the arguments are wrong, or ask for help
    /// or the version.
    pub fn from_command_line() -> Result<clap::error::Result<Self>, Failure> {
        let command = Self::command();
        let mut list = String::new();
        for (heading, names) in GROUPS {
            list += &format!("{heading}:\n");
            for one in names
                .split(' ')
                .filter_map(|name| command.find_subcommand(name))
            {
                let about = one.get_about().map(ToString::to_string).unwrap_or_default();
                let sentence = about.split(". ").next().unwrap_or_default();
                list += &format!("  {:<14} {sentence}\n", one.get_name());
            }
            list += "\n";
        }
        let template =
            format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}\n");
        let matches = api_command::node_names::parse(command.help_template(template))?;
        Ok(matches
            .inspect(api_command::summary::begin_if_asked)
            .and_then(|matches| Self::from_arg_matches(&matches)))
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a demo cluster on loopback addresses until Ctrl-C
    Demo(DemoArgs),
    /// Create a new cluster with this node as its first member
    Init(InitArgs),
    /// Join this node to an existing cluster
    Join(JoinArgs),
    /// Run a node
    Serve(ServeArgs),
    /// Set up this machine: create or join a cluster, and start the service
    Setup(crate::command::setup::SetupArgs),
    /// Check or show the configuration file
    #[command(subcommand)]
    Config(crate::command::config::ConfigCommand),
    /// Diagnose the nodes and suggest fixes. Exit code 78 if something does not work
    Doctor(LookArgs),
    /// Test a failover under a writing client. Exit code 74 after a loss, 69 without a failover
    Drill(crate::command::drill::DrillArgs),
    /// Show health, shares, floating IPs and nodes
    Status(StatusArgs),
    /// Show past failovers with their kept and lost files, or acknowledge them
    Failovers(api_command::failovers::FailoversArgs),
    /// Show the load of nodes and shares, and waiting clients, until Ctrl-C
    Top(api_command::top::TopArgs),
    /// List SMB sessions
    Sessions(api_command::in_use::FindArgs),
    /// List open files, including those of disconnected clients
    Handles(api_command::in_use::FindArgs),
    /// List byte-range locks
    Locks(api_command::in_use::FindArgs),
    /// Close sessions
    #[command(subcommand)]
    Session(api_command::in_use::SessionCommand),
    /// Close open files
    #[command(subcommand)]
    Handle(api_command::in_use::HandleCommand),
    /// Block and unblock client addresses
    #[command(subcommand)]
    Client(api_command::in_use::ClientCommand),
    /// List witness registrations, move and notify clients
    #[command(subcommand)]
    Witness(api_command::witness::WitnessCommand),
    /// Show past and live cluster events
    Events(api_command::events::EventsArgs),
    /// Show and change cluster-wide settings, such as signing, encryption and fencing
    #[command(subcommand)]
    Cluster(api_command::cluster::ClusterCommand),
    /// Join or leave an Active Directory domain
    #[command(subcommand)]
    Domain(api_command::domain::DomainCommand),
    /// Manage local users
    #[command(subcommand)]
    User(api_command::user::UserCommand),
    /// Manage local groups
    #[command(subcommand)]
    Group(api_command::group::GroupCommand),
    /// Manage the storage that the nodes mount: CephFS, a LUN or a DRBD resource
    #[command(subcommand)]
    Storage(api_command::storage::StorageCommand),
    /// Manage shares and share permissions
    #[command(subcommand)]
    Share(api_command::share::ShareCommand),
    /// Show, change and check the permissions of files and folders
    #[command(subcommand)]
    Acl(api_command::acl::AclCommand),
    /// Manage share snapshots (previous versions) and their schedules
    #[command(subcommand)]
    Snapshot(api_command::snapshot::SnapshotCommand),
    /// Manage floating IPs (public addresses)
    #[command(subcommand)]
    Ip(api_command::ip::IpCommand),
    /// Print the cluster's DNS records
    Dns(api_command::dns::DnsArgs),
    /// List, drain, remove and replace nodes
    #[command(subcommand)]
    Node(api_command::node::NodeCommand),
    /// Import shares and users from Samba
    #[command(subcommand)]
    Import(api_command::import::ImportCommand),
    /// Make settings, groups, shares and schedules match a TOML file
    Apply(api_command::apply::ApplyArgs),
    /// Print the cluster's configuration for `holdfast apply`
    Export(LookArgs),
    /// Create a one-time join token for a new node
    Token(TokenArgs),
    /// Back up the cluster database while the cluster is in service
    Backup(BackupArgs),
    /// Create a new cluster from a backup
    Restore(RestoreArgs),
    /// Check, dump and repair the database of a stopped node
    #[command(subcommand)]
    Store(crate::command::store::StoreCommand),
    /// List and apply the failover journals of a share, without a cluster
    #[command(subcommand)]
    Journal(crate::command::journal::JournalCommand),
    /// Show and rotate node certificates
    #[command(subcommand)]
    Certificate(crate::command::certificate::CertificateCommand),
    /// Show, export and replace the certificate authority (CA)
    #[command(subcommand)]
    Authority(crate::command::certificate::AuthorityCommand),
    /// Turn SMB over QUIC on or off, and renew its certificate
    #[command(subcommand)]
    Quic(api_command::quic::QuicCommand),
    /// Manage admin API tokens, and export the CA certificate
    #[command(subcommand)]
    Admin(api_command::admin::AdminCommand),
    /// Show the audit log
    Audit(api_command::audit::AuditArgs),
    /// Record a client's SMB and witness messages for Wireshark, without file data or keys
    Trace(crate::command::trace::TraceArgs),
    /// Collect versions, health, configuration and logs of all nodes for a bug report
    SupportBundle(crate::command::support_bundle::SupportBundleArgs),
    /// Print a shell completion script
    Completions(crate::command::manual::CompletionsArgs),
    /// Remove a node's floating IPs when the node fails: started by the node
    #[command(hide = true)]
    KeepAddresses(holdfast_network::addresses::keep::KeepArgs),
    /// Keep a connection to Ceph's monitors open: started by the node
    #[command(hide = true)]
    CephConnection,
    /// Check that Ceph's OSDs answer: started by the node
    #[command(hide = true)]
    CephProbe,
    /// Read files that CephFS recovers: started by the node
    #[command(hide = true)]
    CephRecovery,
    /// Report the exit of a node's process to the other nodes: started by the node
    #[command(hide = true)]
    WatchExit,
    /// Ask the node whether DRBD may write without its peer: started by DRBD
    #[command(hide = true)]
    DrbdFencePeer,
    /// Run a node's hooks, fences and mounts: started by the node
    #[command(hide = true)]
    RunPrograms,
    /// Write manual pages, completions and an example configuration, for packages
    #[command(hide = true)]
    Manual(crate::command::manual::ManualArgs),
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_command_is_in_a_group_of_the_help() {
        let command = Cli::command();
        let shown = command.get_subcommands().filter(|one| !one.is_hide_set());
        let shown: BTreeSet<&str> = shown.map(clap::Command::get_name).collect();
        let grouped = GROUPS.iter().flat_map(|(_, names)| names.split(' '));
        assert_eq!(grouped.collect::<BTreeSet<_>>(), shown);
    }
}
