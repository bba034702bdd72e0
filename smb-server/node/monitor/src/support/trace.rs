//! Hands this node's traced messages to the node that collects them.

use std::{net::IpAddr, num::NonZeroU32, time::UNIX_EPOCH};

use admin_api::support::{TraceLine, TracedMessage};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_base::peers::PeerCall;
use serde::{Deserialize, Serialize};
use smb_server::trace::{self, Record};

/// With Base64 and JSON, this much fits into an answer between nodes.
const PAGE_BYTES: usize = 30 << 10;

/// A request of the collecting node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TraceStep {
    /// Takes messages. It starts the trace if needed, so a restarted node takes part again.
    Collect(NonZeroU32, Vec<IpAddr>),
    /// Ends the trace.
    Stop(NonZeroU32),
}

impl TraceStep {
    /// Carries the step out at this node.
    pub fn answer(&self) -> TraceLine {
        let mut line = TraceLine::default();
        match self {
            Self::Stop(id) => trace::stop(*id),
            Self::Collect(id, clients) => match trace::collect(*id, clients, PAGE_BYTES) {
                Ok((records, lost)) => {
                    (line.messages, line.lost) = (records.iter().map(view).collect(), lost)
                }
                Err(busy) => line.error = Some(busy.to_string()),
            },
        }
        line
    }
}

fn view(record: &Record) -> TracedMessage {
    let time = record.time.duration_since(UNIX_EPOCH).unwrap_or_default();
    TracedMessage {
        unix_us: time.as_micros().try_into().unwrap_or(u64::MAX),
        client: record.ends.0,
        server: record.ends.1,
        is_rpc: record.is_rpc,
        is_from_client: record.is_from_client,
        bytes: STANDARD.encode(&record.bytes),
        length: record.length,
    }
}

impl PeerCall for TraceStep {
    const NAME: &str = "trace";
    type Reply = TraceLine;
}
