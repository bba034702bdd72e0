//! Connects a server to the other nodes, and dispatches their requests.

use std::sync::Arc;

use persistence_model::NodeId;
use smb_types::NtStatus;

use super::{Peers, Reply, Request, decode, encode};
use crate::{notify::subscribers, snapshots::writers, state::Server};

impl Server {
    /// Gives the server its way to the other nodes, so that a FLUSH covers their cached writes.
    /// Only the first call counts.
    pub fn set_peers(&self, peers: Arc<dyn Peers>) {
        self.reporter.peers.get_or_init(|| peers);
    }
}

/// Answers a message of another node.
pub async fn answer(server: &Server, from: NodeId, message: &[u8]) -> Vec<u8> {
    let reply = match decode(message) {
        Some(Request::Subscribe(subscription)) => {
            subscribers::subscribe(&server.notify, from, subscription)
                .await
                .map(|()| Reply::Done)
        }
        Some(Request::Fetch { subscription }) => {
            subscribers::fetch(&server.notify, from, subscription)
                .await
                .map(Reply::Changes)
        }
        Some(Request::WriteBack { share, wait }) => Some(Reply::Unwritten(
            crate::snapshots::caches::write_back(server, share, wait).await,
        )),
        Some(Request::Authenticators(ids)) => {
            server.replay_cache.learn(ids);
            Some(Reply::Done)
        }
        Some(Request::Usage(shares)) => {
            let now = tokio::time::Instant::now();
            for (share, usage) in shares {
                server
                    .live_share(share)
                    .inspect(|live| live.throttle.learn(usage, now));
            }
            Some(Reply::Done)
        }
        Some(Request::Flush(file)) => {
            let synced = crate::cached_writes::sync_for_peer(server, file).await;
            Some(synced.map_or_else(Reply::Failed, |()| Reply::Done))
        }
        Some(Request::Ping) => Some(Reply::Done),
        Some(Request::Eviction { volume }) => {
            crate::failed_writers::note_failure(server, from, Some(volume));
            Some(Reply::Done)
        }
        Some(Request::Drain { share }) => Some(match writers::drain(server, share).await {
            true => Reply::Done,
            false => Reply::Failed(NtStatus::IO_TIMEOUT),
        }),
        Some(Request::Hold { share, id }) => {
            writers::hold(server, share, id);
            Some(Reply::Done)
        }
        Some(Request::Release { id }) => {
            server.snapshots.holds.release(id);
            Some(Reply::Done)
        }
        None => None,
    };
    encode(&reply.unwrap_or(Reply::Unknown))
}
