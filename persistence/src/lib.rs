//! The typed interface to the replicated records: propose, read, watch, node leases, barriers.
//!
//! [`Store`] joins the pure model (`persistence-model`) with its replication (`raftstore`): a
//! command goes in on any node and its outcome comes back when this node has applied it and every
//! node that it concerns has too. Beside the records it answers one question for each I/O: may this
//! node still speak for its clients ([`Store::lease_valid`])? Knows nothing of SMB messages,
//! sockets of clients or files.
//!
//! ```text
//! Store::open(StoreConfig) -> Result<Store, OpenError>      Clone; cheap. Replicates, does not serve yet
//!   .init_cluster(net_name, server_guid)                    first node of a new cluster
//!   .serve(NodeAddresses)                                   begin an incarnation: NodeJoin, then renewals; again after a declared death
//!   .wait_serving(timeout)   .lease_valid() .incarnation() .watch_service()
//!   .propose(Command) -> Result<Outcome, StoreError>        committed + applied here + barrier
//!   .with_state(|&State| R)  .read_barrier()
//!   .watch(EventPosition, Scope) -> EventStream             events from any place in the recent past; goes on at another node
//!   .with_state_at(|&State, EventPosition| R)               where a watch goes on from what was seen
//!   .watch_new(Scope) -> EventStream                        from now on
//!   .observe(Fn(&Event))                                    called inside apply, must be quick
//!   .begin_io(file, open) -> IoGuard                         before an I/O is judged; kept until it is done: barriers wait for it
//!   .suspect(node)                                          have the port of a node probed now
//!   .fence_with(agent) .confirm_dead(node)                  own fence; an operator's confirmation
//!   .exit_report() -> ExitReport                            for an ExitReporter in a process that outlives this one
//!   .status() .watch_leader() .has_leader() .create_token(ttl) .promote(node) .remove(node) .transfer_leader(node) .drain(node, on)
//!   .move_share(share, node)                                another owner of an asymmetric share
//!   .certificates() .renew_certificate() .renew_authority() .retire_authority()
//!   .answer_programs(handler) .ask_program(node, bytes, timeout)   what the programs above the stores say to each other, beside the log
//!   .quorum() .check_majority()                             who answers now, and whether there is a majority to decide
//!   .backup(notes, out)                                     a consistent copy of the records while clients are served
//!   .shutdown()                                             hands everything over first;   .kill() as if the process died
//! Backup::read(input) restore(config, dir, backup, options) the first node of a new cluster that begins with one
//! join(token, newcomer) -> JoinGrant                        before open, on a new node
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod backup;
mod barrier;
mod cluster;
mod config;
mod error;
mod events;
mod liveness;
pub mod offline;
mod peer;
mod replica;
mod store;

pub use backup::{Backup, restore};
pub use barrier::inflight_io::{InflightIo, IoGuard};
pub use cluster::authority_renewal::Renewal;
pub use cluster::newcomer::{Newcomer, join, join_over};
pub use config::{Fence, Keeper, StoreConfig, VERSIONS};
pub use error::{OpenError, StoreError};
pub use events::history::{EventPosition, NoPosition, PlacedEvent, Scope};
pub use events::watch::{EventStream, WatchError};
pub use liveness::evidence::Evidence;
pub use liveness::exclusive::Exclusive;
pub use liveness::exit_report::{ExitReport, ExitReporter};
pub use liveness::failure_detector::Death;
pub use liveness::fence::{FenceAgent, fence_command};
pub use liveness::fence_program::run_fence_program;
pub use liveness::node_lease::ServiceState;
pub use liveness::quorum::{Quorum, Seen};
pub use peer::app_message::{AskError, PROGRAM_BYTES_MAX, ProgramHandler};
pub use peer::rpc::CertificateReport;
pub use raftstore::backup::{BackupError, BackupHead, BackupSize};
pub use raftstore::pki::{
    CertificateFacts, ClusterCa, JoinToken, NodeIdentity, PkiError, any_node_name,
    cluster_of_authority, node_name,
};
pub use raftstore::{
    Faults, JoinError, JoinGrant, Leader, Limits, Member, MembershipError, Reach, Role, StartError,
    Status as RaftStatus, Timing, Traffic, Versions, member_mark,
};
pub use replica::log_entry::{describe_entry, describe_key};
pub use store::{Store, StoreStatus};
