//! Counter names, and the counters that every request adds to. The exporter is the program's
//! business.

use std::{sync::OnceLock, time::Duration};

use metrics::{Counter, Histogram};
use smb_proto::Command;
use smb_types::durations::{DurationCounts, Durations};

/// Connections accepted.
pub const CONNECTIONS: &str = "smb_connections_total";
/// Connections open now.
pub const CONNECTIONS_OPEN: &str = "smb_connections_open";
/// Requests, by command.
pub const REQUESTS: &str = "smb_requests_total";
/// Seconds from request to response, by command.
pub const REQUEST_SECONDS: &str = "smb_request_seconds";
/// Error responses, by status.
pub const REFUSALS: &str = "smb_refusals_total";
/// Bytes received.
pub const BYTES_IN: &str = "smb_received_bytes_total";
/// Bytes sent.
pub const BYTES_OUT: &str = "smb_sent_bytes_total";
/// Logons, by result.
pub const LOGONS: &str = "smb_logons_total";
/// Logons that failed, by reason.
pub const LOGON_FAILURES: &str = "smb_logon_failures_total";
/// Logons whose answer waited because of failures before.
pub const LOGONS_DELAYED: &str = "smb_logons_delayed_total";
/// Requests that waited for a limit of their share.
pub const THROTTLED: &str = "smb_throttled_requests_total";
/// Gauge: the bytes of the memory budget that are reserved.
pub const BUFFER_BYTES: &str = "smb_buffer_memory_bytes";
/// Requests that waited for the memory budget.
pub const BUFFER_WAITS: &str = "smb_buffer_memory_waits_total";
/// Bytes that compression has kept off the network, by direction.
pub const COMPRESSION_SAVED: &str = "smb_compression_saved_bytes_total";
/// Bytes moved by RDMA READ and RDMA WRITE.
pub const RDMA_BYTES: &str = "smb_rdma_transferred_bytes_total";
/// QUIC handshakes, by result.
pub const QUIC_HANDSHAKES: &str = "smb_quic_handshakes_total";
/// Requests for something that this server lacks, by `kind`.
pub const UNSUPPORTED: &str = "smb_unsupported_requests_total";
/// Messages of a running trace that the collecting node does not have yet.
pub const TRACE_BACKLOG: &str = "smb_trace_backlog_messages";
/// Sessions that exist now.
pub const SESSIONS: &str = "smb_sessions";
/// Requests held because the node had lost its right to answer.
pub const HELD: &str = "smb_held_requests_total";
/// Times that events of the records were missed.
pub const EVENTS_MISSED: &str = "smb_events_missed_total";
/// What limits refused or closed, by limit.
pub const LIMIT_REFUSALS: &str = "smb_limit_refusals_total";
/// Calls under way into a share's file system, by share.
pub const SHARE_CALLS: &str = "smb_share_calls";
/// Gauge: how much asynchronous I/O a share may have in flight, in units of 64 KiB; by `share`.
pub const SHARE_QUEUE_DEPTH_LIMIT: &str = "smb_share_queue_depth_limit";
/// Age of the oldest of them, by share: one that grows is a file system that hangs.
pub const SHARE_OLDEST_CALL: &str = "smb_share_oldest_call_seconds";
/// Values of the limits in force, by limit.
pub const LIMIT: &str = "smb_limit";
/// Logons begun and not ended.
pub const LOGONS_UNDER_WAY: &str = "smb_logons_under_way";

/// Answered requests by command. The exporter's table is searched once for each command, not for
/// each request.
#[derive(Debug, Default)]
pub struct Requests([OnceLock<Box<OfCommand>>; Command::ALL.len()]);

#[derive(Debug)]
struct OfCommand {
    name: &'static str,
    count: Counter,
    seconds: Histogram,
    times: Durations,
}

impl Requests {
    pub(crate) fn count(&self, command: Command, took: Duration) {
        // Commands are numbered from zero; the last place is that of unknown ones.
        let place = usize::from(command.to_wire()).min(self.0.len() - 1);
        let name = command.name();
        let of_command = self.0[place].get_or_init(|| {
            Box::new(OfCommand {
                name,
                count: metrics::counter!(REQUESTS, "command" => name),
                seconds: metrics::histogram!(REQUEST_SECONDS, "command" => name),
                times: Durations::default(),
            })
        });
        of_command.count.increment(1);
        of_command.seconds.record(took);
        of_command.times.record(took);
    }

    /// Times of the commands that clients have sent.
    pub fn times(&self) -> impl Iterator<Item = (&'static str, DurationCounts)> {
        let used = self.0.iter().filter_map(OnceLock::get);
        used.map(|command| (command.name, command.times.counts()))
    }
}
