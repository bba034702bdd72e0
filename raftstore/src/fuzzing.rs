//! The entry of the fuzz target, and its corpus with what a test run has time for: bytes as another
//! node, or a stranger at its port, could send them.

use futures::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{self, Kind};
use crate::transport::framing::{self, OPENING_BYTES_MAX};
use crate::wire::{Opening, OpeningReply, Request, Response};

/// Decodes a payload in an envelope that is in order: the checksum would keep a fuzzer out. A
/// decoded value survives a round trip unchanged.
fn payload_of<T: Serialize + DeserializeOwned>(payload: &[u8]) {
    let Ok(value) = framing::decode::<T>(&codec::wrap(Kind::Frame, payload)) else {
        return;
    };
    let written = codec::encode(Kind::Frame, &value).expect("what was read can be written");
    let again: T = framing::decode(&written).expect("what was written can be read");
    assert_eq!(codec::encode(Kind::Frame, &again).ok(), Some(written));
}

/// The first byte chooses what the others are.
///
/// # Panics
/// When there is a mistake in the decoders.
pub fn peer_bytes(data: &[u8]) {
    let Some((choice, mut rest)) = data.split_first() else {
        return;
    };
    match choice % 5 {
        0 => payload_of::<Opening>(rest),
        1 => payload_of::<OpeningReply>(rest),
        2 => payload_of::<Request>(rest),
        3 => payload_of::<Response>(rest),
        _ => {
            let read = framing::read(&mut rest, OPENING_BYTES_MAX).now_or_never();
            if let Some(Ok((_, envelope))) = read {
                let _ = framing::decode::<Opening>(&envelope);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::types::Blob;
    use crate::wire::{AskToJoin, MembershipChange, Proposed};

    /// Messages as nodes send them, each behind its choice.
    fn seeds() -> Vec<(&'static str, Vec<u8>)> {
        fn seed<T: Serialize>(choice: u8, value: &T) -> Vec<u8> {
            let message = codec::encode(Kind::Frame, value).unwrap();
            [&[choice], &message[codec::HEADER_BYTES..]].concat()
        }
        let hello = Opening::Hello {
            oldest: 1,
            newest: 1,
            cluster: 7,
            from: 1,
            to: 2,
        };
        let join = Opening::AskToJoin(AskToJoin {
            secret: [3; 32],
            node_id: Some(4),
            address: "fs4:7450".to_owned(),
            public_key: vec![1, 2, 3],
            about: vec![4],
        });
        let admitted = OpeningReply::Admitted {
            node_id: 4,
            cluster: 7,
            certificate_pem: "c".to_owned(),
            authorities_pem: "a".to_owned(),
            members: BTreeMap::from([(1, "fs1:7450".to_owned())]),
        };
        let address = "fs4:7450".to_owned();
        let member = MembershipChange::AddLearner {
            node_id: 4,
            address,
        };
        let standing = Response::Standing {
            in_doubt: true,
            last: None,
            votes: false,
        };
        let committed = Response::Proposed(Proposed::Committed { index: 9 });
        vec![
            ("hello", seed(0, &hello)),
            ("join", seed(0, &join)),
            ("welcome", seed(1, &OpeningReply::Welcome { version: 1 })),
            ("admitted", seed(1, &admitted)),
            ("snapshot-begin", seed(2, &Request::SnapshotBegin { id: 5 })),
            ("member", seed(2, &Request::Membership(member))),
            ("call", seed(2, &Request::Call(Blob([1, 2][..].into())))),
            ("log-end", seed(2, &Request::LogEnd)),
            ("standing", seed(3, &standing)),
            ("committed", seed(3, &committed)),
            (
                "frame",
                [vec![4], framing::frame(3, &hello, 1000).unwrap()].concat(),
            ),
        ]
    }

    /// `HOLDFAST_BLESS=1` writes the messages of today into the corpus.
    #[test]
    fn the_corpus_of_the_tree_is_taken() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/peer_bytes");
        if std::env::var_os("HOLDFAST_BLESS").is_some() {
            std::fs::create_dir_all(corpus).unwrap();
            for (name, seed) in seeds() {
                std::fs::write(format!("{corpus}/{name}"), seed).unwrap();
            }
        }
        let mut inputs: Vec<Vec<u8>> = std::fs::read_dir(corpus)
            .unwrap()
            .map(|file| std::fs::read(file.unwrap().path()).unwrap())
            .collect();
        assert!(inputs.len() >= 10, "{} inputs", inputs.len());
        inputs.extend(seeds().into_iter().map(|(_, seed)| seed));
        inputs.iter().for_each(|input| peer_bytes(input));
    }

    proptest! {
        #[test]
        fn random_bytes_are_refused_or_read(
            choice in 0u8..5,
            rest in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            peer_bytes(&[vec![choice], rest].concat());
        }
    }
}
