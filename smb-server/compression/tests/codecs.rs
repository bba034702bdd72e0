//! The algorithms against MS-XCA's examples and other implementations, and the transform.
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../../fuzz/entries/compression.rs"]
mod entry;

use std::io::Write as _;
use std::process::{Command, Stdio};

use lab::Need;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use smb_compression::{Agreement, Algorithm, Error};

/// What Samba 4.25's lzxpress_huffman_compress makes of [`lines`]: three blocks.
const LINES_BY_SAMBA: &[u8] = include_bytes!("lines.huffman");

fn lines() -> Vec<u8> {
    let line = |n: usize| format!("line {} {}\n", n % 97, "x".repeat(n * n % 701));
    (0..400).flat_map(|n| line(n).into_bytes()).collect()
}

fn encoded(algorithm: Algorithm, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    assert!(algorithm.encode(data, &mut out));
    out
}

fn decoded(algorithm: Algorithm, data: &[u8], size: usize) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    algorithm.decode(data, size, &mut out).map(|()| out)
}

/// Runs, repetitions and noise.
fn mixed() -> impl Strategy<Value = Vec<u8>> {
    let piece = (
        prop::collection::vec(any::<u8>(), 1..40),
        prop_oneof![1..4_usize, 1..300_usize],
    );
    let repeat = |(bytes, times): (Vec<u8>, usize)| bytes.repeat(times);
    prop::collection::vec(piece.prop_map(repeat), 1..20).prop_map(|pieces| pieces.concat())
}

// MS-XCA 3.1
#[test]
fn lz77_gives_the_examples_of_the_specification() {
    let alphabet = b"abcdefghijklmnopqrstuvwxyz";
    for (plain, compressed) in [
        (alphabet.to_vec(), [b"\x3f\0\0\0", &alphabet[..]].concat()),
        (
            b"abc".repeat(100),
            b"\xff\xff\xff\x1fabc\x17\x00\x0f\xff\x26\x01".to_vec(),
        ),
    ] {
        assert_eq!(encoded(Algorithm::Lz77, &plain), compressed);
        let of_size = |size| decoded(Algorithm::Lz77, &compressed, size);
        assert_eq!(of_size(plain.len() - 1), Err(Error::Corrupt));
        assert_eq!(of_size(plain.len() + 1), Err(Error::Corrupt));
        assert_eq!(of_size(plain.len()), Ok(plain));
    }
}

#[test]
fn huffman_blocks_of_samba_are_decoded() {
    let lines = lines();
    assert!(lines.len() > 2 << 16);
    let decoded = decoded(Algorithm::Lz77Huffman, LINES_BY_SAMBA, lines.len());
    assert!(decoded == Ok(lines));
}

#[test]
fn the_lz4_program_decodes_our_blocks() {
    lab::require!(Need::Program("lz4"));
    let block = encoded(Algorithm::Lz4, &lines());
    // The legacy frame format: a magic number, and each block behind its length.
    let header = [0x184C_2102, u32::try_from(block.len()).unwrap()].map(u32::to_le_bytes);
    let mut lz4 = Command::new("lz4")
        .arg("-dc")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("lz4 runs");
    let frame = [header.concat(), block].concat();
    lz4.stdin.take().unwrap().write_all(&frame).unwrap();
    assert!(lz4.wait_with_output().unwrap().stdout == lines());
}

// MS-SMB2 2.2.42.2
#[test]
fn a_block_of_zeros_is_a_header_and_a_pattern() {
    let message = [&b"head"[..], &[0; 8192]].concat();
    let mut out = Vec::new();
    let agreement = Agreement::of(1, &[2, 4]).unwrap();
    assert!(agreement.compress(&message, 4, &mut out));
    let expected: [&[u8]; 3] = [
        b"\xFCSMB\x04\x20\0\0",
        b"\0\0\x01\0\x04\0\0\0head",
        b"\x04\0\0\0\x08\0\0\0\0\0\0\0\0\x20\0\0",
    ];
    assert_eq!(out, expected.concat());
    assert_eq!(agreement.decompress(&out, 8196), Ok(message));
    assert_eq!(agreement.decompress(&out, 8195), Err(Error::TooLong));
    for (flags, offered) in [(0, &[2, 4][..]), (1, &[2])] {
        let other = Agreement::of(flags, offered).unwrap();
        assert_eq!(other.decompress(&out, 8196), Err(Error::NotNegotiated));
    }
}

#[test]
fn database_pages_with_an_empty_middle_are_compressed() {
    let mut state = 1_u64;
    let mut noise = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_be_bytes()[0]
    };
    let agreement = Agreement::of(0, &[2]).unwrap();
    for (page, length) in [(4096, 8192), (8192, 1 << 16), (16_384, 1 << 20)] {
        let mut data: Vec<u8> = (0..length).map(|_| noise()).collect();
        assert!(!agreement.compress(&data, 0, &mut Vec::new()));
        for one in data.chunks_mut(page) {
            one[page / 4..page * 3 / 4].fill(0);
        }
        assert!(agreement.compress(&data, 0, &mut Vec::new()), "{page}");
    }
}

#[test]
fn a_client_without_chaining_gets_one_algorithm() {
    let answer = |flags, offered| Agreement::of(flags, offered).map(|agreed| agreed.to_wire());
    assert_eq!(answer(0, &[4, 3, 2, 1]), Some((0, vec![2])));
    assert_eq!(answer(1, &[4, 3, 9, 2, 3]), Some((1, vec![4, 3, 2])));
    assert_eq!(answer(0, &[0, 4, 9]), None);
}

#[test]
fn the_fuzzer_s_corpus_passes() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/compression");
    let run = |file: std::fs::DirEntry| entry::compression(&std::fs::read(file.path()).unwrap());
    assert!(
        std::fs::read_dir(folder)
            .unwrap()
            .flatten()
            .map(run)
            .count()
            >= 10
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn other_implementations_agree(data in mixed()) {
        let ours = encoded(Algorithm::Lz77, &data);
        // This decoder refuses a last word of flags without an item, which MS-XCA 2.3.4 writes.
        let back = lzxpress::data::decompress(&ours)
            .or_else(|_| lzxpress::data::decompress(ours.strip_suffix(&[0xFF; 4]).unwrap()));
        prop_assert_eq!(&back.unwrap(), &data);
        let mut theirs = Vec::new();
        lznt1::compress(&data, &mut theirs);
        prop_assert_eq!(decoded(Algorithm::Lznt1, &theirs, data.len()), Ok(data));
    }

    #[test]
    fn a_message_comes_back_or_is_left_alone(
        data in mixed(),
        zeros in 0..200_usize,
        flags in 0..2_u32,
        algorithm in 1..6_u16,
    ) {
        let message = [vec![7; 80], vec![0; zeros], data, vec![9; zeros]].concat();
        let Some(agreement) = Agreement::of(flags, &[algorithm, 4]) else { return Ok(()) };
        let mut out = Vec::new();
        if agreement.compress(&message, 80, &mut out) {
            prop_assert!(out.len() < message.len());
            prop_assert_eq!(agreement.decompress(&out, message.len()), Ok(message));
        } else {
            prop_assert!(out.is_empty());
        }
    }

    #[test]
    fn no_damage_makes_a_decoder_panic(
        data in mixed(),
        damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..6),
    ) {
        let sized = |size: usize, input: &[u8]| {
            [&u16::try_from(size / 2).unwrap_or(u16::MAX).to_le_bytes(), input].concat()
        };
        let (mut lznt1, mut chain) = (Vec::new(), Vec::new());
        lznt1::compress(&data, &mut lznt1);
        Agreement::of(1, &[2, 4]).unwrap().compress(&data, 0, &mut chain);
        for mut input in [
            sized(data.len(), &encoded(Algorithm::Lz77, &data)),
            sized(data.len(), &encoded(Algorithm::Lz4, &data)),
            sized(data.len(), &lznt1),
            sized(usize::MAX, LINES_BY_SAMBA),
            chain,
        ] {
            for (at, byte) in damage.iter().take(input.len()) {
                *at.get_mut(&mut input) = *byte;
            }
            entry::compression(&input);
        }
    }
}
