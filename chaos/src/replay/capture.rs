//! Reads the SMB2 messages of a pcap or pcapng file. Bytes that were not captured are zeros.

use std::collections::{BTreeMap, btree_map::Entry};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use etherparse::{LaxNetSlice, LaxSlicedPacket, TransportSlice};
use pcap_parser::{Block, Linktype, PcapBlockOwned, PcapError};
use smb_proto::frame::{self, Element, MessageKind, PREFIX_SIZE};

use super::Report;

/// Larger than any packet.
const BUFFER_BYTES: usize = 4 << 20;
/// After so many later segments, a missing one counts as lost.
const EARLY_SEGMENTS_MAX: usize = 64;

/// A TCP connection, by its client and its server.
pub(super) type Ends = (SocketAddr, SocketAddr);

/// A message in either direction, or the end of a connection.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) packet: u64,
    pub(super) ends: Ends,
    /// The message without the zeros at its end, which may be most of a trace.
    start: Vec<u8>,
    length: usize,
}

impl Event {
    /// Its requests or responses; none at the end of a connection.
    pub(super) fn elements(&self) -> Vec<Element> {
        let mut whole = self.start.clone();
        whole.resize(self.length, 0);
        frame::split(&Bytes::from(whole)).unwrap_or_default()
    }

    pub(super) const fn is_end(&self) -> bool {
        self.length == 0
    }
}

/// One direction of a connection.
#[derive(Default)]
struct Stream {
    next: u32,
    bytes: Vec<u8>,
    early: Vec<(u32, Vec<u8>)>,
    ends: Option<Ends>,
}

fn begins_message(bytes: &[u8]) -> bool {
    matches!(bytes, [0, _, _, _, 0xFC..=0xFF, b'S', b'M', b'B', ..])
}

impl Stream {
    /// Takes a segment in any order. False: bytes are missing for good.
    fn add(&mut self, sequence: u32, payload: Vec<u8>) -> bool {
        self.early.push((sequence, payload));
        let known = |next: u32, at| usize::try_from(next.wrapping_sub(at).cast_signed()).ok();
        while let Some((index, skip)) = (self.early.iter().enumerate())
            .find_map(|(index, (at, _))| Some((index, known(self.next, *at)?)))
        {
            let (_, payload) = self.early.remove(index);
            let new = payload.get(skip..).unwrap_or_default();
            self.next = self.next.wrapping_add(new.len() as u32);
            self.bytes.extend_from_slice(new);
        }
        self.early.len() < EARLY_SEGMENTS_MAX
    }

    fn next_message(&mut self) -> Option<Vec<u8>> {
        let length = u32::from_be_bytes(*self.bytes.first_chunk()?) & 0xFF_FFFF;
        let end = PREFIX_SIZE + length as usize;
        (self.bytes.len() >= end).then(|| self.bytes.drain(..end).skip(PREFIX_SIZE).collect())
    }
}

struct Reader<'a> {
    packet: u64,
    /// By sender and receiver.
    streams: BTreeMap<(SocketAddr, SocketAddr), Stream>,
    events: Vec<Event>,
    report: &'a mut Report,
}

pub(super) fn read(path: &Path, report: &mut Report) -> anyhow::Result<Vec<Event>> {
    let file = pcap_parser::create_reader(BUFFER_BYTES, std::fs::File::open(path)?);
    let mut file = (file.ok()).context("it is neither pcap nor pcapng: convert it with editcap")?;
    let mut reader = Reader {
        packet: 0,
        streams: BTreeMap::new(),
        events: Vec::new(),
        report,
    };
    let mut links = Vec::new();
    loop {
        let (length, block) = match file.next() {
            Ok(next) => next,
            Err(PcapError::Eof) => break,
            Err(PcapError::UnexpectedEof) => {
                reader
                    .report
                    .skip("packet that is cut off at the end of the file");
                break;
            }
            Err(PcapError::Incomplete(_)) => {
                file.refill().ok().context("reading has failed")?;
                continue;
            }
            Err(_) => bail!("it is corrupt after packet {}", reader.packet),
        };
        match block {
            PcapBlockOwned::LegacyHeader(header) => links = vec![header.network],
            PcapBlockOwned::Legacy(it) => {
                reader.add(links.first(), it.data, (it.caplen, it.origlen))
            }
            PcapBlockOwned::NG(Block::SectionHeader(_)) => links.clear(),
            PcapBlockOwned::NG(Block::InterfaceDescription(it)) => links.push(it.linktype),
            PcapBlockOwned::NG(Block::EnhancedPacket(it)) => {
                reader.add(
                    links.get(it.if_id as usize),
                    it.data,
                    (it.caplen, it.origlen),
                );
            }
            PcapBlockOwned::NG(_) => {}
        }
        file.consume(length);
    }
    for _ in reader.streams.values().filter(|it| !it.early.is_empty()) {
        reader.report.skip(GAP);
    }
    Ok(reader.events)
}

const GAP: &str = "stretches after a packet that was not captured";

/// Takes a packet apart. The numbers are those of tcpdump's list of link-layer header types.
fn slice(link: Linktype, data: &[u8]) -> Option<LaxSlicedPacket<'_>> {
    let before_ip = match link.0 {
        1 => return LaxSlicedPacket::from_ethernet(data).ok(),
        101 | 228 | 229 => 0,
        0 => 4,
        113 => 16,
        276 => 20,
        _ => return None,
    };
    LaxSlicedPacket::from_ip(data.get(before_ip..)?).ok()
}

impl Reader<'_> {
    fn add(&mut self, link: Option<&Linktype>, data: &[u8], (captured, sent): (u32, u32)) {
        self.packet += 1;
        let mut data = data[..data.len().min(captured as usize)].to_vec();
        data.resize(data.len().max(BUFFER_BYTES.min(sent as usize)), 0);
        let Some(packet) = link.and_then(|link| slice(*link, &data)) else {
            return;
        };
        let (from, to): (IpAddr, IpAddr) = match &packet.net {
            Some(LaxNetSlice::Ipv4(ip)) => (
                ip.header().source().into(),
                ip.header().destination().into(),
            ),
            Some(LaxNetSlice::Ipv6(ip)) => (
                ip.header().source().into(),
                ip.header().destination().into(),
            ),
            _ => return,
        };
        let Some(TransportSlice::Tcp(tcp)) = packet.transport else {
            return;
        };
        let way = (
            (from, tcp.source_port()).into(),
            (to, tcp.destination_port()).into(),
        );
        if !tcp.payload().is_empty() {
            self.segment(way, tcp.sequence_number(), tcp.payload());
        }
        if tcp.fin() || tcp.rst() || tcp.syn() {
            let both = [way, (way.1, way.0)].map(|way| self.streams.remove(&way));
            if both.iter().flatten().any(|it| !it.early.is_empty()) {
                self.report.skip(GAP);
            }
            if let Some(ends) = both.iter().flatten().find_map(|it| it.ends) {
                self.events.push(Event {
                    packet: self.packet,
                    ends,
                    start: Vec::new(),
                    length: 0,
                });
            }
        }
    }

    fn segment(&mut self, way: (SocketAddr, SocketAddr), sequence: u32, payload: &[u8]) {
        let stream = match self.streams.entry(way) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) if begins_message(payload) => new.insert(Stream {
                next: sequence,
                ..Stream::default()
            }),
            Entry::Vacant(_) => {
                if matches!(payload, [5, 0, 0, _, 0x10, 0, 0, 0, ..]) {
                    self.report
                        .skip("RPC requests over TCP, such as those to the witness");
                }
                return;
            }
        };
        if !stream.add(sequence, payload.to_vec()) {
            self.streams.remove(&way);
            return self.report.skip(GAP);
        }
        while let Some(message) = stream.next_message() {
            let Ok(header) = smb_proto::Header::decode(&message) else {
                if !matches!(MessageKind::of(&message), Ok(MessageKind::Smb1)) {
                    self.report.skip("encrypted or compressed messages");
                }
                continue;
            };
            let ends = *stream.ends.insert(if header.is_response() {
                (way.1, way.0)
            } else {
                way
            });
            let used = message
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(0, |at| at + 1);
            self.events.push(Event {
                packet: self.packet,
                ends,
                start: message[..used].to_vec(),
                length: message.len(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_may_be_late_repeated_and_across_the_wrap() {
        let (bytes, first) = ([0, 0, 0, 4, 1, 2, 3, 4], u32::MAX - 2);
        let mut stream = Stream {
            next: first,
            ..Stream::default()
        };
        for (from, to) in [(0, 2), (5, 8), (0, 2), (1, 6)] {
            assert_eq!(stream.next_message(), None);
            assert!(stream.add(first.wrapping_add(from), bytes[from as usize..to].to_vec()));
        }
        assert_eq!(stream.next_message(), Some(vec![1, 2, 3, 4]));
    }
}
