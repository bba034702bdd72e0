//! Messages and attributes of netlink(7). Knows no family.

use std::{io, time::Duration};

use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send,
    socket_with, sockopt,
};

/// Longest wait for the kernel's answer, which comes at once.
const ANSWER_MAX: Duration = Duration::from_secs(2);
pub(crate) const ERROR: u16 = 2;
const REQUEST: u16 = 0x1;

/// A connection to the kernel.
#[derive(Debug)]
pub(crate) struct Socket {
    socket: rustix::fd::OwnedFd,
    sequence: u32,
}

impl Socket {
    /// None is the family of routes.
    pub(crate) fn open(family: Option<Protocol>) -> io::Result<Self> {
        let socket = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            family,
        )?;
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(ANSWER_MAX))?;
        Ok(Self {
            socket,
            sequence: 0,
        })
    }

    pub(crate) fn send(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let length = u32::try_from(16 + body.len()).expect("an order has some bytes");
        let mut message = length.to_ne_bytes().to_vec();
        message.extend(kind.to_ne_bytes());
        message.extend((flags | REQUEST).to_ne_bytes());
        message.extend(self.sequence.to_ne_bytes());
        message.extend([0; 4]);
        message.extend(body);
        send(&self.socket, &message, SendFlags::empty())?;
        Ok(())
    }

    /// The messages of a datagram that answer the last order, by kind.
    pub(crate) fn receive(&self) -> io::Result<Vec<(u16, Vec<u8>)>> {
        let mut buffer = vec![0; 64 << 10];
        let (length, _) = recv(&self.socket, &mut buffer[..], RecvFlags::empty())?;
        buffer.truncate(length);
        Ok(messages(&buffer, self.sequence))
    }
}

pub(crate) fn attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(4 + value.len()).expect("an attribute has some bytes");
    body.extend(length.to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
}

pub(crate) fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

/// Kind and body of each message of this sequence number.
fn messages(mut bytes: &[u8], sequence: u32) -> Vec<(u16, Vec<u8>)> {
    let mut all = Vec::new();
    while let (Some(length), Some(kind), Some(of)) =
        (number(bytes, 0), number(bytes, 4), number(bytes, 8))
    {
        let length = u32::from_ne_bytes(length) as usize;
        let Some(body) = bytes.get(16..length) else {
            break;
        };
        if u32::from_ne_bytes(of) == sequence {
            all.push((u16::from_ne_bytes(kind), body.to_vec()));
        }
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    all
}

/// What an answer says: 0 is success.
pub(crate) fn result(body: &[u8]) -> io::Result<()> {
    match number(body, 0).map(i32::from_ne_bytes) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.wrapping_neg())),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Kind and value of each attribute.
pub(crate) fn attributes(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(number(rest, 0)?));
        let found = (u16::from_ne_bytes(number(rest, 2)?), rest.get(4..length)?);
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(found)
    })
}
