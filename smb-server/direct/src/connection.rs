//! A negotiated connection: data transfer messages, credits and keepalive (MS-SMBD 3.1.5.1,
//! 3.1.5.8, 3.1.5.9, 3.1.6.2).

use std::{collections::VecDeque, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::{
    Error, RECEIVES, Settings,
    negotiate::{CREDITS, PeerSizes},
};

const HEADER_BYTES: usize = 20;
const DATA_OFFSET: usize = 24;
/// SMB_DIRECT_RESPONSE_REQUESTED.
const RESPONSE_REQUESTED: u16 = 1;
/// A peer gets so many credits even if it wants fewer. With one or two, each empty packet would
/// have to be answered by another.
const CREDITS_MIN: u16 = 8;
/// The most credits that a peer ever holds.
const CREDITS_MAX: u16 = RECEIVES as u16 - 2;
/// Received messages that may wait although no credits are granted, in longest messages.
const WAITING_MAX: usize = 8;

/// A packet to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Its size.
    pub length: usize,
    /// The bytes of a message that it carries.
    pub data_bytes: usize,
    /// The key that it invalidates.
    pub invalidate: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keepalive {
    NotDue,
    Due,
    Sent,
}

/// One side of a connection.
#[derive(Debug)]
pub struct Connection {
    silence: Duration,
    packet_bytes: usize,
    send_bytes_max: usize,
    receive_bytes_max: usize,
    send_credits: u32,
    /// Granted, and not used yet.
    peer_credits: u16,
    peer_wants: u16,
    /// The parts of the message that is being sent.
    sending: VecDeque<Bytes>,
    invalidate: Option<u32>,
    partial: BytesMut,
    missing: usize,
    arrived: VecDeque<BytesMut>,
    arrived_bytes: usize,
    heard_at: Duration,
    keepalive: Keepalive,
    owes_response: bool,
}

impl Connection {
    pub(crate) fn new(
        settings: Settings,
        peer: &PeerSizes,
        wanted: u16,
        granted: u16,
        now: Duration,
    ) -> Result<Self, Error> {
        Ok(Self {
            silence: settings.silence,
            packet_bytes: peer.packet_bytes,
            send_bytes_max: peer.message_bytes,
            receive_bytes_max: settings.message_bytes_max as usize,
            send_credits: granted.into(),
            peer_credits: 0,
            peer_wants: credit_target(wanted)?,
            sending: VecDeque::new(),
            invalidate: None,
            partial: BytesMut::new(),
            missing: 0,
            arrived: VecDeque::new(),
            arrived_bytes: 0,
            heard_at: now,
            keepalive: Keepalive::NotDue,
            owes_response: false,
        })
    }

    /// The longest message that the peer receives.
    #[must_use]
    pub const fn send_bytes_max(&self) -> usize {
        self.send_bytes_max
    }

    /// Takes a packet of the peer. A message of more than `bytes_max` is refused at its first
    /// fragment.
    ///
    /// # Errors
    /// The peer has broken the protocol, or a limit.
    pub fn receive(&mut self, packet: &[u8], bytes_max: usize, now: Duration) -> Result<(), Error> {
        let broken = |what| Err(Error::Protocol(what));
        let Some(mut header) = packet.get(..HEADER_BYTES) else {
            return broken("a short packet");
        };
        let [wanted, granted, flags, _] = [(); 4].map(|()| header.get_u16_le());
        let [remaining, offset, length] = [(); 3].map(|()| header.get_u32_le() as usize);
        if self.peer_credits == 0 {
            return broken("a packet without a credit");
        }
        self.peer_credits -= 1;
        self.peer_wants = credit_target(wanted)?;
        self.send_credits = self.send_credits.saturating_add(granted.into());
        self.owes_response |= flags & RESPONSE_REQUESTED != 0;
        (self.heard_at, self.keepalive) = (now, Keepalive::NotDue);
        if length == 0 {
            return Ok(());
        }
        let data = packet.get(offset..).and_then(|data| data.get(..length));
        let Some(data) = data.filter(|_| offset >= HEADER_BYTES && offset.is_multiple_of(8)) else {
            return broken("data outside their packet");
        };
        let (rest, bytes_max) = (length + remaining, bytes_max.min(self.receive_bytes_max));
        if self.missing == 0 {
            if rest > bytes_max || self.arrived_bytes > WAITING_MAX * bytes_max {
                return broken("a message is too long, or too many wait");
            }
            self.partial = BytesMut::with_capacity(rest);
        } else if rest != self.missing {
            return broken("a fragment does not continue its message");
        }
        self.partial.extend_from_slice(data);
        self.missing = remaining;
        if remaining == 0 {
            self.arrived_bytes += cost(&self.partial);
            self.arrived.push_back(std::mem::take(&mut self.partial));
        }
        Ok(())
    }

    /// Tells whether a whole message waits. Meanwhile the peer gets no further credits.
    #[must_use]
    pub fn has_message(&self) -> bool {
        !self.arrived.is_empty()
    }

    /// The oldest whole message.
    pub fn take_message(&mut self) -> Option<BytesMut> {
        let message = self.arrived.pop_front()?;
        self.arrived_bytes -= cost(&message);
        Some(message)
    }

    /// Tells whether a message is not all in packets yet.
    #[must_use]
    pub fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }

    /// Begins to send a message; its last packet invalidates a key of the peer.
    ///
    /// # Errors
    /// The message is longer than the peer receives.
    ///
    /// # Panics
    /// While [`Self::is_sending`].
    pub fn send(&mut self, parts: Vec<Bytes>, invalidate: Option<u32>) -> Result<(), Error> {
        assert!(!self.is_sending(), "fragments of two messages never mix");
        if parts.iter().map(Bytes::len).sum::<usize>() > self.send_bytes_max {
            return Err(Error::Protocol("a message is longer than the peer takes"));
        }
        self.sending = parts.into_iter().filter(|part| !part.is_empty()).collect();
        self.invalidate = invalidate;
        Ok(())
    }

    fn grantable(&self) -> u16 {
        let lacking = self.peer_wants.saturating_sub(self.peer_credits);
        if self.has_message() { 0 } else { lacking }
    }

    pub(crate) fn grant(&mut self, least: u16) -> u16 {
        let granted = self.grantable().max(least);
        self.peer_credits += granted;
        granted
    }

    /// Writes the next packet into a buffer of [`crate::PACKET_BYTES`]; None: nothing is to be
    /// sent, or there is no credit for it.
    pub fn next_packet(&mut self, buffer: &mut [u8]) -> Option<Packet> {
        let asks = self.keepalive == Keepalive::Due;
        let is_peer_low = self.grantable() > 0 && self.peer_credits <= self.peer_wants / 2;
        if self.send_credits == 0
            || !(self.is_sending() || asks || self.owes_response || is_peer_low)
        {
            return None;
        }
        // The last credit goes only with a grant, or both sides could wait for ever. A peer that
        // has to answer needs one, too.
        let must_grant = self.send_credits == 1 || (asks && self.peer_credits == 0);
        if must_grant && self.peer_credits >= CREDITS_MAX {
            return None;
        }
        self.send_credits -= 1;
        self.owes_response = false;
        if asks {
            self.keepalive = Keepalive::Sent;
        }
        let (mut header, data) = buffer[..self.packet_bytes].split_at_mut(DATA_OFFSET);
        let data_bytes = self.fill(data);
        let remaining: usize = self.sending.iter().map(Bytes::len).sum();
        let offset = if data_bytes > 0 { DATA_OFFSET } else { 0 };
        let flags = u16::from(asks) * RESPONSE_REQUESTED;
        for field in [CREDITS, self.grant(must_grant.into()), flags, 0] {
            header.put_u16_le(field);
        }
        for field in [remaining, offset, data_bytes, 0] {
            header.put_u32_le(field as u32);
        }
        Some(Packet {
            length: HEADER_BYTES.max(offset + data_bytes),
            data_bytes,
            invalidate: self.invalidate.take_if(|_| remaining == 0),
        })
    }

    fn fill(&mut self, data: &mut [u8]) -> usize {
        let mut filled = 0;
        while let Some(part) = self.sending.front_mut().filter(|_| filled < data.len()) {
            let count = part.len().min(data.len() - filled);
            part.copy_to_slice(&mut data[filled..filled + count]);
            filled += count;
            self.sending.pop_front_if(|part| part.is_empty());
        }
        filled
    }

    /// Lets time pass, and returns when to call it again.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub fn tick(&mut self, now: Duration) -> Result<Duration, Error> {
        let (ask_at, end_at) = (
            self.heard_at + self.silence / 2,
            self.heard_at + self.silence,
        );
        match self.keepalive {
            Keepalive::NotDue if now < ask_at => Ok(ask_at),
            // The peer has its whole time to answer, also if this call is late.
            Keepalive::NotDue => {
                (self.keepalive, self.heard_at) = (Keepalive::Due, now - self.silence / 2);
                Ok(self.heard_at + self.silence)
            }
            _ if now < end_at => Ok(end_at),
            _ => Err(Error::Silent),
        }
    }
}

/// The memory of a waiting message: short ones are not free.
fn cost(message: &BytesMut) -> usize {
    message.len() + size_of::<BytesMut>()
}

fn credit_target(wanted: u16) -> Result<u16, Error> {
    match wanted {
        0 => Err(Error::Protocol("the peer asks for no credits")),
        _ => Ok(wanted.clamp(CREDITS_MIN, CREDITS)),
    }
}
