//! The state machine against the bytes of MS-SMBD, against itself, and against damaged packets.
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../../fuzz/entries/direct.rs"]
mod entry;

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use entry::SETTINGS;
use proptest::{prelude::*, test_runner::RngSeed};
use smb_direct::{Connection, Descriptor, Error, PACKET_BYTES, RECEIVES};

const START: Duration = Duration::ZERO;

fn packet(short: &[u16], long: &[u32]) -> Vec<u8> {
    let short = short.iter().flat_map(|field| field.to_le_bytes());
    let long = long.iter().flat_map(|field| field.to_le_bytes());
    short.chain(long).collect()
}

// MS-SMBD 4.1
fn request() -> Vec<u8> {
    packet(&[0x100, 0x100, 0, 10], &[1024, 1024, 131_072])
}

fn next(side: &mut Connection) -> Option<Vec<u8>> {
    let mut buffer = [0; PACKET_BYTES];
    let length = side.next_packet(&mut buffer)?.length;
    Some(buffer[..length].to_vec())
}

#[test]
fn a_request_gets_its_credits_and_no_longer_packets_than_it_takes() {
    let (_, response) = SETTINGS.accept(&request(), START).unwrap();
    let sizes = [0, 1 << 20, 1024, 1364, 1 << 17];
    assert_eq!(response, packet(&[0x100, 0x100, 0x100, 0, 255, 10], &sizes));
}

// MS-SMBD 3.1.5.6
#[test]
fn bad_requests_are_refused() {
    for bad in [
        packet(&[0x100, 0x100, 0, 0], &[1024, 1024, 131_072]),
        packet(&[0x100, 0x100, 0, 10], &[1024, 127, 131_072]),
        packet(&[0x100, 0x100, 0, 10], &[1024, 1024, 131_071]),
        request()[..19].to_vec(),
    ] {
        assert_eq!(SETTINGS.accept(&bad, START).unwrap_err().response, None);
    }
    let newer = packet(&[0x200, 0x200, 0, 10], &[1024, 1024, 131_072]);
    let refusal = packet(&[0x100, 0x100, 0, 0, 0, 0], &[0xC000_00BB, 0, 0, 0, 0]);
    let rejected = SETTINGS.accept(&newer, START).unwrap_err();
    assert_eq!(rejected.response, Some(refusal));
}

// MS-SMBD 3.1.5.8
#[test]
fn bad_packets_end_the_connection() {
    let data = |fields: [u32; 3]| [packet(&[10, 1, 0, 0], &fields), vec![0; 12]].concat();
    for (packets, is_good) in [
        (vec![data([8, 24, 8]), data([0, 24, 8])], true),
        (vec![data([8, 24, 8]), data([1, 24, 8])], false),
        (vec![data([0, 24, 9])], false),
        (vec![data([0, 20, 8])], false),
        (vec![data([993, 24, 8])], false),
        (vec![data([0, 0, 0]); 10], true),
        (vec![data([0, 0, 0]); 11], false),
    ] {
        let (mut server, _) = SETTINGS.accept(&request(), START).unwrap();
        let mut taken = packets.iter().map(|p| server.receive(p, 1000, START));
        assert_eq!(taken.all(|taken| taken.is_ok()), is_good, "{packets:?}");
    }
}

fn pair(request: &[u8]) -> [Connection; 2] {
    let (server, response) = SETTINGS.accept(request, START).unwrap();
    [SETTINGS.connected(&response, START).unwrap(), server]
}

// MS-SMBD 3.1.6.2
#[test]
fn an_idle_peer_is_asked_and_a_silent_one_given_up() {
    let [mut client, mut server] = pair(&SETTINGS.request());
    let at = Duration::from_secs;
    server
        .receive(&next(&mut client).unwrap(), 0, START)
        .unwrap();
    assert_eq!((server.tick(at(9)), next(&mut server)), (Ok(at(10)), None));
    assert_eq!(server.tick(at(10)), Ok(at(20)));
    client
        .receive(&next(&mut server).unwrap(), 0, at(10))
        .unwrap();
    server
        .receive(&next(&mut client).unwrap(), 0, at(11))
        .unwrap();
    assert_eq!(server.tick(at(20)), Ok(at(21)));
    assert_eq!(server.tick(at(21)), Ok(at(31)));
    assert_eq!(server.tick(at(31)), Err(Error::Silent));
}

#[test]
fn descriptors_are_cut_to_the_data() {
    let list = Descriptor::list(&packet(&[], &[8, 0, 1, 100, 16, 0, 2, 100])).unwrap();
    let lengths = |bytes| {
        Some(
            Descriptor::covering(&list, bytes)?
                .into_iter()
                .map(|d| d.length),
        )
    };
    assert!(lengths(150).unwrap().eq([100, 50]) && lengths(100).unwrap().eq([100]));
    assert!(lengths(201).is_none());
    assert_eq!(Descriptor::list(&[0; 17]), None);
}

#[test]
fn the_fuzzer_s_corpus_passes() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/direct");
    let run = |file: std::fs::DirEntry| entry::direct(&std::fs::read(file.path()).unwrap());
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
        cases: 64,
        ..ProptestConfig::default()
    })]

    /// In any order of sending, delivering and reading, every message arrives, no packet finds the
    /// receives used up, and the two sides fall silent.
    #[test]
    fn messages_arrive_in_any_schedule(
        credits in prop_oneof![1..12_u16, Just(255)],
        sizes in prop::collection::vec((0..2_usize, 1..131_072_usize), 1..12),
        schedule in prop::collection::vec((0..2_usize, 0..3_u8, 1..300_usize), 0..60),
    ) {
        let mut sides = pair(&packet(&[0x100, 0x100, 0, credits], &[1364, 1364, 131_072]));
        let mut to_send = [VecDeque::new(), VecDeque::new()];
        for (from, size) in sizes {
            to_send[from].push_back(Bytes::from(vec![size.to_le_bytes()[0]; size]));
        }
        let mut expected = to_send.clone();
        let mut wires: [VecDeque<Vec<u8>>; 2] = Default::default();
        let fair = (0..).map(|n: u32| ((n % 2) as usize, (n % 3) as u8, 300)).take(6000);
        for (side, action, times) in schedule.into_iter().chain(fair) {
            let own = &mut sides[side];
            match action {
                0 => for _ in 0..times {
                    if let Some(message) = to_send[side].pop_front_if(|_| !own.is_sending()) {
                        own.send(vec![message.slice(..1), message.slice(1..)], None).unwrap();
                    }
                    let Some(packet) = next(own) else { break };
                    wires[side].push_back(packet);
                    prop_assert!(wires[side].len() < RECEIVES);
                },
                1 => for packet in (0..times).map_while(|_| wires[1 - side].pop_front()) {
                    own.receive(&packet, usize::MAX, START).unwrap();
                },
                _ => while let Some(message) = own.take_message() {
                    prop_assert!(expected[1 - side].pop_front() == Some(message.freeze()));
                },
            }
        }
        prop_assert!(expected.iter().all(VecDeque::is_empty));
        prop_assert!(wires.iter().all(VecDeque::is_empty));
        prop_assert!(sides.iter_mut().all(|side| next(side).is_none()));
    }

    #[test]
    fn no_damage_makes_it_panic(
        damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let data = |fields: [u32; 3]| [packet(&[10, 2, 1, 0], &fields), vec![0; 12]].concat();
        let packets = [request(), data([8, 24, 8]), data([0, 24, 8]), data([0, 0, 0])];
        let framed = packets.map(|packet| [vec![u8::try_from(packet.len()).unwrap()], packet].concat());
        for shift in 0..framed.concat().len() {
            let mut input = framed.concat();
            let length = input.len();
            for (at, byte) in &damage {
                input[(at.index(length) + shift) % length] = *byte;
            }
            entry::direct(&input);
        }
    }
}
