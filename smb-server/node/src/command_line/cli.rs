//! The command line.

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::command_line::args::{
    BackupArgs, DemoArgs, InitArgs, JoinArgs, LookArgs, RestoreArgs, ServeArgs, StatusArgs,
    TokenArgs,
};

/// Holdfast is a clustered SMB3 file server whose clients keep their open files when a node fails.
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, propagate_version = true)]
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
        "share snapshot user group domain cluster apply export",
    ),
    ("Health and monitoring", "status doctor top events audit"),
    (
        "Clients",
        "sessions handles locks session handle client witness",
    ),
    (
        "Nodes and network",
        "node token ip dns init join serve config",
    ),
    ("Backup and recovery", "backup restore store"),
    (
        "Certificates and tools",
        "certificate authority admin completions",
    ),
];

impl Cli {
    /// Reads the arguments of this process.
    ///
    /// # Errors
    /// They are wrong, or ask for help or the version.
    pub fn from_command_line() -> Result<Self, clap::Error> {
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
                list += &format!("  {:<12} {sentence}\n", one.get_name());
            }
            list += "\n";
        }
        let template =
            format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}\n");
        Self::from_arg_matches(&command.help_template(template).try_get_matches()?)
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Starts a cluster of real processes on loopback addresses, and stops it at Ctrl-C
    Demo(DemoArgs),
    /// Creates a new cluster; this is its first node
    Init(InitArgs),
    /// Makes this node a member of an existing cluster
    Join(JoinArgs),
    /// Runs a node
    Serve(ServeArgs),
    /// Sets this machine up: writes its configuration, creates a cluster or joins one, and starts
    /// the service
    Setup(crate::command::setup::SetupArgs),
    /// Checks and shows the configuration file
    #[command(subcommand)]
    Config(crate::command::config::ConfigCommand),
    /// Looks for what keeps the nodes from serving well, and says what to do. Exit code 78 when
    /// something does not work
    Doctor(LookArgs),
    /// Shows the cluster as a node sees it
    Status(StatusArgs),
    /// Shows the load of nodes and shares, and clients that wait, until Ctrl-C
    Top(crate::command::top::TopArgs),
    /// Lists sessions: who is logged on, from where, since when
    Sessions(crate::command::in_use::FindArgs),
    /// Lists open handles, also those whose client is away
    Handles(crate::command::in_use::FindArgs),
    /// Lists byte-range locks
    Locks(crate::command::in_use::FindArgs),
    /// Ends sessions
    #[command(subcommand)]
    Session(crate::command::in_use::SessionCommand),
    /// Closes handles
    #[command(subcommand)]
    Handle(crate::command::in_use::HandleCommand),
    /// Shuts clients out, and lets them in again
    #[command(subcommand)]
    Client(crate::command::in_use::ClientCommand),
    /// Lists witness registrations, moves and notifies clients
    #[command(subcommand)]
    Witness(crate::command::witness::WitnessCommand),
    /// Tells what has happened and what happens in the cluster
    Events(crate::command::events::EventsArgs),
    /// Shows and changes what holds on every node: signing, encryption, lockout
    #[command(subcommand)]
    Cluster(crate::command::cluster::ClusterCommand),
    /// Joins and leaves an Active Directory domain, shows and renews the membership
    #[command(subcommand)]
    Domain(crate::command::domain::DomainCommand),
    /// Makes, changes and lists users
    #[command(subcommand)]
    User(crate::command::user::UserCommand),
    /// Makes, changes and lists groups
    #[command(subcommand)]
    Group(crate::command::group::GroupCommand),
    /// Makes, changes, removes and lists shares
    #[command(subcommand)]
    Share(crate::command::share::ShareCommand),
    /// Makes, lists, schedules and removes snapshots of shares: their previous versions
    #[command(subcommand)]
    Snapshot(crate::command::snapshot::SnapshotCommand),
    /// Adds, moves, lists and removes public addresses, which move between the nodes
    #[command(subcommand)]
    Ip(crate::command::ip::IpCommand),
    /// Prints the names and addresses of the cluster for a DNS server
    Dns(crate::command::dns::DnsArgs),
    /// Drains, removes and replaces nodes, moves the lead
    #[command(subcommand)]
    Node(crate::command::node::NodeCommand),
    /// Takes over what another file server has
    #[command(subcommand)]
    Import(crate::command::import::ImportCommand),
    /// Makes settings, groups, shares, permissions and snapshot schedules match a TOML file
    Apply(crate::command::apply::ApplyArgs),
    /// Prints the cluster's configuration as a file for `holdfast apply`
    Export(LookArgs),
    /// Makes a token that lets one node join, once
    Token(TokenArgs),
    /// Copies the records of a running cluster to a file; clients are served meanwhile
    Backup(BackupArgs),
    /// Creates a new cluster that begins with a backup; this is its first node
    Restore(RestoreArgs),
    /// Checks, shows and repairs the records of a node that does not run
    #[command(subcommand)]
    Store(crate::command::store::StoreCommand),
    /// Shows and replaces nodes' certificates
    #[command(subcommand)]
    Certificate(crate::command::certificate::CertificateCommand),
    /// Shows, copies and replaces the authority that issues certificates
    #[command(subcommand)]
    Authority(crate::command::certificate::AuthorityCommand),
    /// Makes, lists and removes the tokens of those who use the admin API
    #[command(subcommand)]
    Admin(crate::command::admin::AdminCommand),
    /// Shows who has changed what, and who was refused
    Audit(crate::command::audit::AuditArgs),
    /// Prints what a shell needs to complete these commands
    Completions(crate::command::manual::CompletionsArgs),
    /// Holds the public addresses of a node in its hands, and removes them when the node is gone:
    /// started by the node
    #[command(hide = true)]
    KeepAddresses(crate::addresses::keep::KeepArgs),
    /// Evicts the CephFS sessions of a silent node: run by the packaged fence script `ceph`
    #[command(hide = true)]
    EvictCeph {
        /// Only check that eviction works
        #[arg(long)]
        check: bool,
    },
    /// Writes manual pages, completions and an example configuration: for packages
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
