//! Every decoder on arbitrary bytes: it may refuse them, it must not panic.
#![allow(clippy::unwrap_used, reason = "tests")]

use bytes::Bytes;
use proptest::prelude::*;
use smb_proto::{Header, name, wildcard};

#[path = "../../fuzz/entries/contexts.rs"]
mod contexts;
#[path = "../../fuzz/entries/wire.rs"]
mod wire;

/// A message with a sound structure size and arbitrary bytes behind it.
fn message(size: u16, body: &[u8]) -> Bytes {
    let mut b = Vec::new();
    Header::request(smb_proto::Command::Echo, 1).encode(&mut b);
    b.extend_from_slice(&size.to_le_bytes());
    b.extend_from_slice(body);
    b.into()
}

/// The StructureSize of every message.
const SIZES: [u16; 16] = [2, 4, 9, 16, 17, 24, 25, 33, 36, 41, 44, 48, 49, 57, 60, 65];

/// The corpus of a fuzz target.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let folder = format!("{}/../fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
    let files = std::fs::read_dir(folder).unwrap();
    let inputs: Vec<_> = files
        .map(|file| std::fs::read(file.unwrap().path()).unwrap())
        .collect();
    assert!(inputs.len() >= 10, "{target}: {} inputs", inputs.len());
    inputs
}

#[test]
fn the_corpora_of_the_tree() {
    corpus("messages")
        .iter()
        .for_each(|data| wire::messages(data));
    corpus("buffers")
        .iter()
        .for_each(|data| wire::buffers(data));
    for data in corpus("aapl") {
        contexts::aapl(&data);
    }
    for data in corpus("posix") {
        contexts::posix(&data);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn messages(
        size in prop::sample::select(&SIZES[..]),
        mut body in prop::collection::vec(any::<u8>(), 0..400),
        small in any::<bool>(),
    ) {
        if small {
            // Small offsets and lengths reach deeper than random ones.
            body.iter_mut().enumerate().for_each(|(i, b)| if i % 2 == 1 { *b = 0 });
        }
        wire::bodies(&message(size, &body));
    }

    #[test]
    fn frames(bytes in prop::collection::vec(any::<u8>(), 0..300), kind in 0usize..4) {
        let mut b = bytes;
        if let Some(head) = b.get_mut(..6) {
            head.copy_from_slice(&[[0xFEu8, 0xFD, 0xFC, 0xFF][kind], b'S', b'M', b'B', 64, 0]);
        }
        wire::messages(&b);
    }

    #[test]
    fn buffers(mut b in prop::collection::vec(any::<u8>(), 0..300), small in any::<bool>()) {
        if small {
            b.iter_mut().enumerate().for_each(|(i, x)| if i % 4 != 0 { *x = 0 });
        }
        wire::buffers(&b);
    }

    #[test]
    fn names_and_patterns(pattern in ".{0,40}", text in ".{0,80}") {
        let _ = wildcard::matches(&pattern, &text);
        let _ = name::ParsedName::parse(&text);
        prop_assert!(wildcard::matches("*", &text));
    }
}
