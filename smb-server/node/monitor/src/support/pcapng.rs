//! Writes traced messages as TCP packets in a pcapng file, with one interface for each node.
//!
//! What a trace leaves out at the end of a message is missing as with a short snapshot length.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    net::{IpAddr, SocketAddr},
};

use admin_api::support::TracedMessage;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use etherparse::{IpNumber, Ipv4Header, Ipv6Header, TcpHeader};

// The block types and options of draft-ietf-opsawg-pcapng.
const SECTION_HEADER: u32 = 0x0A0D_0D0A;
const BYTE_ORDER_MAGIC: u32 = 0x1A2B_3C4D;
const INTERFACE_DESCRIPTION: u32 = 1;
const ENHANCED_PACKET: u32 = 6;
const OPTION_IF_NAME: u16 = 2;
const LINKTYPE_RAW: u32 = 101;

/// Dissectors know SMB by this port, whatever the transport was.
const SMB_PORT: u16 = 445;
const SEGMENT_BYTES_MAX: usize = 65_000;
const HOPS: u8 = 64;

/// A file that is being written.
pub struct Writer<W> {
    out: W,
    /// The interface of each node.
    interfaces: BTreeMap<u64, u32>,
    /// The next sequence number, by sender and receiver.
    sequences: BTreeMap<(SocketAddr, SocketAddr), u32>,
}

fn number<T: TryFrom<usize>>(length: usize) -> io::Result<T> {
    T::try_from(length).map_err(|_| io::Error::other("a message is too long"))
}

impl<W: Write> Writer<W> {
    /// Writes the header of a capture file.
    pub fn new(out: W) -> io::Result<Self> {
        let mut writer = Self {
            out,
            interfaces: BTreeMap::new(),
            sequences: BTreeMap::new(),
        };
        // Version 1.0, and a section of unknown length.
        writer.block(
            SECTION_HEADER,
            &[BYTE_ORDER_MAGIC, 1, u32::MAX, u32::MAX],
            &[],
        )?;
        Ok(writer)
    }

    fn block(&mut self, kind: u32, fields: &[u32], data: &[u8]) -> io::Result<()> {
        let padded = data.len().next_multiple_of(4);
        let length: u32 = number(12 + 4 * fields.len() + padded)?;
        for field in [kind, length].iter().chain(fields) {
            self.out.write_all(&field.to_le_bytes())?;
        }
        self.out.write_all(data)?;
        self.out.write_all(&[0; 3][..padded - data.len()])?;
        self.out.write_all(&length.to_le_bytes())
    }

    fn interface(&mut self, node: u64) -> io::Result<u32> {
        if let Some(known) = self.interfaces.get(&node) {
            return Ok(*known);
        }
        let (name, index) = (format!("node {node}"), number(self.interfaces.len())?);
        let mut options = [OPTION_IF_NAME, number(name.len())?]
            .map(u16::to_le_bytes)
            .concat();
        options.extend(name.bytes());
        options.resize(options.len().next_multiple_of(4) + 4, 0);
        self.block(INTERFACE_DESCRIPTION, &[LINKTYPE_RAW, 0], &options)?;
        self.interfaces.insert(node, index);
        Ok(index)
    }

    /// Appends the packets of a message.
    pub fn add(&mut self, node: u64, message: &TracedMessage) -> io::Result<()> {
        let mut kept = STANDARD.decode(&message.bytes).map_err(io::Error::other)?;
        let (mut from, mut to, mut length) = (message.server, message.client, message.length);
        if !message.is_rpc {
            from.set_port(SMB_PORT);
        }
        if !message.is_rpc && length > 0 {
            kept.splice(..0, number::<u32>(length)?.to_be_bytes());
            length += 4;
        }
        if message.is_from_client {
            (from, to) = (to, from);
        }
        let interface = self.interface(node)?;
        let time = [message.unix_us >> 32, message.unix_us].map(|half| half as u32);
        for at in (0..length.max(1)).step_by(SEGMENT_BYTES_MAX) {
            let size = SEGMENT_BYTES_MAX.min(length - at);
            let mut packet = self.headers(from, to, size)?;
            let whole = number(packet.len() + size)?;
            packet.extend(kept.iter().skip(at).take(size));
            let fields = [interface, time[0], time[1], number(packet.len())?, whole];
            self.block(ENHANCED_PACKET, &fields, &packet)?;
        }
        Ok(())
    }

    /// The IP and TCP headers of the next segment. An empty segment ends the connection.
    fn headers(&mut self, from: SocketAddr, to: SocketAddr, size: usize) -> io::Result<Vec<u8>> {
        let next = self.sequences.entry((from, to)).or_insert(1);
        let mut tcp = TcpHeader::new(from.port(), to.port(), *next, u16::MAX);
        *next = next.wrapping_add(number(size)?);
        tcp.acknowledgment_number = *self.sequences.entry((to, from)).or_insert(1);
        (tcp.ack, tcp.psh, tcp.fin) = (true, size > 0, size == 0);
        let (mut headers, payload_length) = (Vec::new(), number(tcp.header_len() + size)?);
        let long = |address| match address {
            IpAddr::V4(short) => short.to_ipv6_mapped().octets(),
            IpAddr::V6(long) => long.octets(),
        };
        match (from.ip().to_canonical(), to.ip().to_canonical()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                Ipv4Header::new(
                    payload_length,
                    HOPS,
                    IpNumber::TCP,
                    from.octets(),
                    to.octets(),
                )
                .map_err(io::Error::other)?
                .write(&mut headers)?;
            }
            (from, to) => Ipv6Header {
                payload_length,
                next_header: IpNumber::TCP,
                hop_limit: HOPS,
                source: long(from),
                destination: long(to),
                ..Ipv6Header::default()
            }
            .write(&mut headers)?,
        }
        tcp.write(&mut headers)?;
        Ok(headers)
    }
}
