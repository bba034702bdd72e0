//! Messages between the file services of two nodes, outside the log (docs/formats/peer-wire.md).
//!
//! Knows no socket and no certificate: the node program carries the bytes.

mod incoming;

use std::time::Duration;

use persistence_model::{FileKey, NodeId, ShareId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smb_types::NtStatus;

pub use self::incoming::answer;
use crate::{
    notify::message::{Batch, Subscription},
    state::throttle::Usage,
    store::BoxFuture,
};

/// The first byte of every message.
const VERSION: u8 = 1;
/// Memory that the decoding of a message may ask for.
const DECODED_BYTES_MAX: usize = 1 << 20;

/// The other nodes, as one node reaches them.
pub trait Peers: Send + Sync + 'static {
    /// Has [`answer`] called at another node, with at most 48 KiB each way. None: no answer came in
    /// time, and the message may have arrived or not.
    fn ask(
        &self,
        node: NodeId,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'_, Option<Vec<u8>>>;
}

/// New variants are added at the end: the position is part of the format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Changes the directories of which the sender gets changes.
    Subscribe(Subscription),
    /// Waits for changes, and takes them.
    Fetch { subscription: (u64, u64) },
    /// Has clients write what they cache of a share.
    WriteBack { share: ShareId, wait: Duration },
    /// Kerberos authenticators that the sender has accepted.
    Authenticators(Vec<[u8; 16]>),
    /// What the sender has served of shares with limits.
    Usage(Vec<(ShareId, Usage)>),
    /// Syncs the cached writes of the receiver's handles of a file.
    Flush(FileKey),
    /// Asks for a sign of life.
    Ping,
    /// The sender's mount of a volume is about to be evicted.
    Eviction { volume: u64 },
    /// Waits for the receiver's accesses to a share that are in progress.
    Drain { share: ShareId },
    /// Makes new changes of a share wait, for the last pass of a snapshot.
    Hold { share: ShareId, id: u64 },
    /// Ends that hold.
    Release { id: u64 },
}

/// As [`Request`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The request or its subscription is not known.
    Unknown,
    Done,
    Changes(Batch),
    /// Caches that were not written, for people.
    Unwritten(Vec<String>),
    /// A sync has failed.
    Failed(NtStatus),
}

/// None: no usable answer.
pub(crate) async fn ask(
    peers: &dyn Peers,
    node: NodeId,
    request: &Request,
    timeout: Duration,
) -> Option<Reply> {
    decode(&peers.ask(node, encode(request), timeout).await?)
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec((VERSION, message), bincode::config::standard())
        .expect("plain data in memory")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let bytes = bytes.strip_prefix(&[VERSION])?;
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    let (message, length) = bincode::serde::decode_from_slice(bytes, config).ok()?;
    (length == bytes.len()).then_some(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::message::{Directory, News, SentChange};

    #[test]
    fn bytes_of_an_eviction_stay() {
        assert_eq!(encode(&Request::Eviction { volume: 5 }), [1, 7, 5]);
    }

    #[test]
    fn bytes_of_a_hold_stay() {
        let (share, id) = (ShareId(3), 7);
        assert_eq!(encode(&Request::Drain { share }), [1, 8, 3]);
        assert_eq!(encode(&Request::Hold { share, id }), [1, 9, 3, 7]);
        assert_eq!(encode(&Request::Release { id }), [1, 10, 7]);
    }

    #[test]
    fn bytes_of_a_write_back_stay() {
        let request = Request::WriteBack {
            share: ShareId(3),
            wait: Duration::from_secs(10),
        };
        assert_eq!(encode(&request), [1, 2, 3, 10, 0]);
        assert_eq!(
            encode(&Reply::Unwritten(vec!["a".to_owned()])),
            [1, 3, 1, 1, b'a']
        );
    }

    #[test]
    fn bytes_of_a_flush_stay() {
        let file = FileKey {
            volume: 2,
            inode: 3,
            generation: 4,
            ..FileKey::default()
        };
        assert_eq!(encode(&Request::Flush(file)), [1, 5, 2, 3, 4, 0]);
        assert_eq!(
            encode(&Reply::Failed(NtStatus::DISK_FULL)),
            [1, 4, 252, 0x7f, 0, 0, 0xc0]
        );
    }

    #[test]
    fn bytes_of_a_ping_stay() {
        assert_eq!(encode(&Request::Ping), [1, 6]);
    }

    #[test]
    fn bytes_of_authenticators_stay() {
        let request = Request::Authenticators(vec![[7; 16]]);
        assert_eq!(encode(&request), [&[1, 3, 1][..], &[7; 16]].concat());
    }

    #[test]
    fn bytes_of_version_1_stay() {
        let directory = Directory {
            share: ShareId(3),
            recursive: true,
            path: "D".to_owned(),
        };
        let request = Request::Subscribe(Subscription {
            id: (4, 5),
            is_new: true,
            directories: vec![(directory.clone(), true)],
        });
        assert_eq!(encode(&request), [1, 0, 4, 5, 1, 1, 3, 1, 1, b'D', 1]);
        assert_eq!(
            encode(&Request::Fetch {
                subscription: (4, 5)
            }),
            [1, 1, 4, 5]
        );
        let changes = vec![SentChange {
            path: "f".to_owned(),
            stream: None,
            action: 2,
            filter: 1,
        }];
        let news = vec![
            News::Changed {
                share: ShareId(3),
                mount: Some(9),
                changes,
            },
            News::Lost(directory),
        ];
        let reply = Reply::Changes(Batch {
            before: 6,
            oldest_us: -1,
            news,
            has_more: false,
        });
        let bytes = [
            1, 2, 6, 1, 2, 0, 3, 1, 9, 1, 1, b'f', 0, 2, 1, 1, 3, 1, 1, b'D', 0,
        ];
        assert_eq!(encode(&reply), bytes);
        assert_eq!(decode(&bytes), Some(reply));
        assert!((0..bytes.len()).all(|cut| decode::<Reply>(&bytes[..cut]).is_none()));
        assert_eq!(decode::<Reply>(&[2, 1]), None, "another version");
    }
}
