//! Replies that do not fit into one message. The answering node keeps such a reply, and sends its
//! id and length instead. The caller then fetches the parts.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use persistence::{AskError, PROGRAM_BYTES_MAX};
use persistence_model::NodeId;
use serde::{Deserialize, Serialize};

use super::call::PeerError;

/// Starts the announcement of a long reply, and each request for a part. No JSON starts with it.
const MARK: &[u8] = b"\0";
/// Older replies are dropped when all together exceed this size, or this age.
const KEPT_BYTES_MAX: usize = 64 << 20;
const KEPT_MAX: Duration = Duration::from_mins(1);

/// The bytes of a kept reply that the caller still lacks.
#[derive(Serialize, Deserialize)]
struct Rest {
    id: u64,
    offset: usize,
    end: usize,
}

impl Rest {
    fn encode(&self) -> Vec<u8> {
        [MARK, &serde_json::to_vec(self).expect("numbers are JSON")].concat()
    }

    fn decode(message: &[u8]) -> Option<Self> {
        serde_json::from_slice(message.strip_prefix(MARK)?).ok()
    }
}

struct Kept {
    id: u64,
    since: Instant,
    bytes: Vec<u8>,
}

/// The replies that are being fetched from this node, the newest first.
#[derive(Default)]
pub(super) struct LongReplies(Mutex<VecDeque<Kept>>);

impl LongReplies {
    /// Returns the message to send: the reply itself, or its announcement.
    pub(super) fn offer(&self, bytes: Vec<u8>) -> Vec<u8> {
        let (mut kept, mut total) = (self.0.lock(), bytes.len());
        kept.retain(|older| {
            total += older.bytes.len();
            total <= KEPT_BYTES_MAX && older.since.elapsed() < KEPT_MAX
        });
        if bytes.len() <= PROGRAM_BYTES_MAX {
            return bytes;
        }
        let (id, end) = (uuid::Uuid::new_v4().as_u64_pair().0, bytes.len());
        kept.push_front(Kept {
            id,
            since: Instant::now(),
            bytes,
        });
        Rest { id, offset: 0, end }.encode()
    }

    /// Answers a request for a part. None: it is another request, or the reply was dropped.
    pub(super) fn part(&self, request: &[u8]) -> Option<Vec<u8>> {
        let Rest { id, offset, .. } = Rest::decode(request)?;
        let mut kept = self.0.lock();
        let index = kept.iter().position(|reply| reply.id == id)?;
        let rest = kept[index].bytes.get(offset..)?;
        let part = rest[..rest.len().min(PROGRAM_BYTES_MAX)].to_vec();
        if part.len() == rest.len() {
            kept.remove(index);
        }
        Some(part)
    }
}

/// Sends a request, and returns its whole reply.
pub(super) async fn fetch<F: Future<Output = Result<Vec<u8>, AskError>>>(
    node: NodeId,
    request: Vec<u8>,
    send: impl Fn(Vec<u8>) -> F,
) -> Result<Vec<u8>, PeerError> {
    let first = send(request).await?;
    let Some(mut rest) = Rest::decode(&first) else {
        return Ok(first);
    };
    let mut reply = Vec::new();
    while rest.offset < rest.end {
        let part = send(rest.encode()).await?;
        if part.is_empty() {
            return Err(PeerError::Incomplete(
                node,
                "the node has restarted or is overloaded",
            ));
        }
        rest.offset += part.len();
        reply.extend(part);
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn transfer(
        reply: &[u8],
        offering: &LongReplies,
        answering: &LongReplies,
    ) -> Result<Vec<u8>, PeerError> {
        let send = |request: Vec<u8>| {
            let message = match request.as_slice() {
                b"call" => offering.offer(reply.to_vec()),
                request => answering.part(request).unwrap_or_default(),
            };
            assert!(message.len() <= PROGRAM_BYTES_MAX);
            std::future::ready(Ok(message))
        };
        fetch(NodeId(2), b"call".to_vec(), send).await
    }

    #[tokio::test]
    async fn a_reply_of_any_length_arrives_whole_and_is_not_kept() {
        let node = LongReplies::default();
        for length in [
            0,
            1,
            PROGRAM_BYTES_MAX,
            PROGRAM_BYTES_MAX + 1,
            3 * PROGRAM_BYTES_MAX,
            1 << 20,
        ] {
            let reply: Vec<u8> = (1..=251).cycle().take(length).collect();
            assert!(
                transfer(&reply, &node, &node).await == Ok(reply),
                "{length}"
            );
            assert!(node.0.lock().is_empty());
        }
    }

    #[tokio::test]
    async fn a_restart_between_two_parts_is_an_error() {
        let (before, after) = Default::default();
        let result = transfer(&vec![1; 100_000], &before, &after).await;
        assert!(matches!(result, Err(PeerError::Incomplete(..))));
    }

    #[test]
    fn replies_that_nobody_fetches_are_bounded() {
        let node = LongReplies::default();
        (0..5).for_each(|_| drop(node.offer(vec![0; KEPT_BYTES_MAX / 2])));
        assert_eq!(node.0.lock().len(), 2);
    }

    #[test]
    fn the_bytes_of_an_announcement_stay() {
        let rest = Rest {
            id: 7,
            offset: 0,
            end: 50_000,
        };
        assert_eq!(rest.encode(), b"\0{\"id\":7,\"offset\":0,\"end\":50000}");
    }
}
