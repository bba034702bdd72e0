//! The metrics of a node, each with its help text.

use smb_server::metrics as smb;

/// What a scraper is told about each metric.
pub const HELP: &[(&str, &str)] = &[
    (
        "holdfast_failover_ready",
        "1 if the cluster would survive the failure of a node now; 0 if not, or if that is unknown",
    ),
    (
        "holdfast_unacknowledged_crashes",
        "Crashes of nodes that no operator has acknowledged",
    ),
    (
        "holdfast_unacknowledged_lost_handles",
        "Lost persistent handles that no operator has acknowledged",
    ),
    (
        "holdfast_health_findings",
        "Health findings of the cluster as this node sees it, by code",
    ),
    (smb::CONNECTIONS, "SMB connections accepted"),
    (smb::CONNECTIONS_OPEN, "SMB connections that are open"),
    (smb::REQUESTS, "SMB requests answered, by command"),
    (
        smb::REQUEST_SECONDS,
        "Time from request to response, by command; quantiles of this node",
    ),
    (smb::REFUSALS, "SMB responses with an error, by status"),
    (smb::BYTES_IN, "Bytes received from SMB clients"),
    (smb::BYTES_OUT, "Bytes sent to SMB clients"),
    (smb::LOGONS, "Logons, by result"),
    (smb::LOGON_FAILURES, "Refused logons, by reason"),
    (
        smb::LOGONS_DELAYED,
        "Logons whose answer waited because of failures before",
    ),
    (smb::LOGONS_UNDER_WAY, "Logons in progress"),
    (
        smb::BUFFER_BYTES,
        "Memory reserved for requests and responses, out of smb.buffer_memory_mib",
    ),
    (smb::BUFFER_WAITS, "Requests that waited for that memory"),
    (smb::SESSIONS, "SMB sessions at this node"),
    (
        smb::HELD,
        "Requests that waited because the node lease had expired",
    ),
    (
        smb::EVENTS_MISSED,
        "Times that the SMB service missed cluster events",
    ),
    (
        smb::LIMIT_REFUSALS,
        "What limits refused or closed, by limit",
    ),
    (smb::LIMIT, "Limits in force"),
    (smb::SHARE_CALLS, "File system calls in progress, by share"),
    (
        smb::SHARE_QUEUE_DEPTH_LIMIT,
        "Asynchronous I/O that a share may have in flight, in units of 64 KiB, by share",
    ),
    (
        smb::SHARE_OLDEST_CALL,
        "Age of the oldest call into the file system of a share",
    ),
    (
        "smb_port",
        "1 for each SMB address at which the node listens",
    ),
    (
        "witness_registrations",
        "Witness registrations at this node",
    ),
    (
        "witness_notifications_total",
        "Witness notifications, by type",
    ),
    (
        "holdfast_lease_valid",
        "1 while the node may answer clients",
    ),
    ("holdfast_opens", "Open handles in the cluster"),
    (
        "holdfast_files",
        "Files and streams that are open in the cluster",
    ),
    (
        "holdfast_pending_deletes",
        "Names that are still to be removed from storage",
    ),
    (
        "holdfast_delegations",
        "Delegations, with and without a holder",
    ),
    (
        "holdfast_unresponsive_holders",
        "Nodes that do not release a delegation for which clients of this node wait",
    ),
    ("holdfast_sessions", "SMB sessions in the cluster"),
    (
        "holdfast_applied_index",
        "Last entry of the log that this node has applied",
    ),
    (
        "holdfast_share_troubles",
        "Shares with a storage problem at this node, by problem",
    ),
    (
        "holdfast_peer_messages_total",
        "Messages sent to other nodes, by kind of connection",
    ),
    (
        "holdfast_peer_bytes_total",
        "Bytes sent to other nodes, by kind of connection",
    ),
    (
        "holdfast_admin_refused_total",
        "Refused requests to the admin API, by reason",
    ),
    (
        "holdfast_audit_lost_total",
        "Entries that the audit log has lost",
    ),
    (
        "holdfast_event_watchers_refused_total",
        "Watchers of events that were refused",
    ),
    (
        "holdfast_log_lines_lost_total",
        "Log lines that could not be written",
    ),
    (
        "holdfast_info",
        "1; the labels name the node and its version",
    ),
    ("holdfast_leads", "1 while the node is the Raft leader"),
    (
        "holdfast_term",
        "Raft term; each change of the leader raises it",
    ),
    (
        "holdfast_entries_behind",
        "Committed Raft entries that this node has not applied yet",
    ),
    (
        "holdfast_nodes_fence_failed",
        "Silent nodes whose fence fails: their handles and floating IPs are blocked",
    ),
    (
        "holdfast_nodes",
        "Nodes of the cluster, by state: up, draining, down",
    ),
    (
        "holdfast_format_level",
        "Format level that the cluster has agreed on",
    ),
    (
        "holdfast_newest_format_level",
        "Newest format level that this node supports",
    ),
    (
        "holdfast_certificate_seconds",
        "Time until this node's certificate expires",
    ),
    (
        "holdfast_disk_free_bytes",
        "Free disk space for the data directory",
    ),
    (
        "holdfast_disk_bytes",
        "Size of the disk of the data directory",
    ),
    (
        "holdfast_descriptors",
        "Open file descriptors of the process",
    ),
    ("holdfast_descriptors_max", "Limit of open file descriptors"),
    (
        "holdfast_handles_away",
        "Handles of the cluster that wait for their client",
    ),
    (
        "holdfast_breaks_under_way",
        "SMB leases with a lease break in progress",
    ),
    (
        "holdfast_waiting_requests",
        "Requests of this node that wait for other clients",
    ),
    (
        "holdfast_barriers_total",
        "Questions to other nodes whether they have applied an entry",
    ),
    (
        "holdfast_local_opens_total",
        "Opens that this node decided without the log",
    ),
    ("holdfast_sync_seconds", "Time of a sync of the log"),
    ("holdfast_apply_seconds", "Time to apply a Raft entry"),
    (
        "holdfast_barrier_seconds",
        "Wait until another node had applied an entry",
    ),
    (
        "holdfast_lease_renewal_seconds",
        "Time of an attempt to renew this node's lease",
    ),
    (
        "holdfast_log_entries",
        "Entries that this node keeps in its log",
    ),
    (
        "holdfast_snapshot_index",
        "Last entry in this node's snapshot",
    ),
    (
        "holdfast_snapshots_total",
        "Raft snapshots, by kind: made, received",
    ),
    (
        "holdfast_leader_changes_total",
        "Changes of the leader that this node has seen",
    ),
    (
        "holdfast_members",
        "Members of the replication, voting or not",
    ),
    (
        "holdfast_breaks_total",
        "Breaks for clients of this node: sent, late (not answered), lost (not delivered)",
    ),
    (
        "holdfast_reclaims_total",
        "Handles that clients got back at this node",
    ),
    (
        "holdfast_commit_seconds",
        "Time until an entry that this node proposed was committed and applied",
    ),
    (
        "smb_request_duration_seconds",
        "Time from request to response, for requests to shares",
    ),
    (
        "smb_command_duration_seconds",
        "Time from request to response, by command",
    ),
    (
        "smb_share_request_duration_seconds",
        "Time from request to response, by share",
    ),
    (
        "smb_share_read_bytes_total",
        "Bytes that clients have read from a share",
    ),
    (
        "smb_share_written_bytes_total",
        "Bytes that clients have written to a share",
    ),
    (
        smb::COMPRESSION_SAVED,
        "Bytes that SMB compression has kept off the network, by direction",
    ),
    (
        smb::RDMA_BYTES,
        "Bytes that SMB Direct has moved by RDMA READ and RDMA WRITE",
    ),
    (
        smb::TRACE_BACKLOG,
        "Messages of a running trace that are not collected yet",
    ),
    (
        smb::UNSUPPORTED,
        "Unsupported requests, by kind: interface, opnum, pipe, fsctl or info_class",
    ),
    (
        smb::QUIC_HANDSHAKES,
        "QUIC handshakes, by result: ok, failed, denied, retry or overload",
    ),
    (
        smb::THROTTLED,
        "Requests that waited for the max-bandwidth or max-iops of their share",
    ),
    (
        "holdfast_file_audit_events_total",
        "Lines written to the file audit log",
    ),
    (
        "holdfast_file_audit_dropped_total",
        "File audit events dropped because the queue was full",
    ),
    (
        "holdfast_file_audit_syslog_lost_total",
        "File audit events that syslog did not take",
    ),
    (
        "holdfast_waiting_locks",
        "LOCK requests of this node that wait for a range",
    ),
];

/// Those of them that are histograms with the buckets of all others.
pub(super) const HISTOGRAMS: [&str; 4] = [
    "holdfast_sync_seconds",
    "holdfast_apply_seconds",
    "holdfast_barrier_seconds",
    "holdfast_lease_renewal_seconds",
];

/// Has scrapers told the meaning of each metric.
pub(super) fn describe() {
    for &(name, help) in HELP {
        if name.ends_with("_total") {
            metrics::describe_counter!(name, help);
        } else if name == smb::REQUEST_SECONDS || HISTOGRAMS.contains(&name) {
            metrics::describe_histogram!(name, help);
        } else {
            metrics::describe_gauge!(name, help);
        }
    }
    // Counters of rare events begin at zero: Prometheus sees no increase in a series' first value.
    for name in [
        "holdfast_audit_lost_total",
        "holdfast_log_lines_lost_total",
        "holdfast_leader_changes_total",
        "holdfast_reclaims_total",
    ] {
        metrics::counter!(name).increment(0);
    }
    for result in ["sent", "late", "lost"] {
        metrics::counter!("holdfast_breaks_total", "result" => result).increment(0);
    }
    for kind in ["made", "received"] {
        metrics::counter!("holdfast_snapshots_total", "kind" => kind).increment(0);
    }
}
