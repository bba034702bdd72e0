//! Which nodes may serve: node leases, the failure detector, fencing and the end of a node.

mod earlier_leases;
pub(crate) mod evidence;
pub(crate) mod exclusive;
pub(crate) mod exit_report;
pub(crate) mod expiry;
pub(crate) mod failure_detector;
pub(crate) mod fence;
pub(crate) mod fence_program;
pub(crate) mod fencing;
pub(crate) mod lease_clock;
pub(crate) mod lease_grantor;
pub(crate) mod lease_renewal;
pub(crate) mod lease_table;
pub(crate) mod node_end;
pub(crate) mod node_lease;
pub(crate) mod one_per_node;
pub(crate) mod own_end;
pub(crate) mod progress;
pub(crate) mod quorum;
pub(crate) mod stalled_nodes;
pub(crate) mod unreachable_leader;
