//! The first packet of each side (MS-SMBD 2.2.1, 2.2.2, 3.1.5.6, 3.1.5.7).

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

use crate::{Connection, Error, PACKET_BYTES};

const VERSION: u16 = 0x0100;
const NOT_SUPPORTED: u32 = 0xC000_00BB;
/// Credits that are granted, and asked for.
pub(crate) const CREDITS: u16 = 255;
const RECEIVE_BYTES_MIN: u32 = 128;
const MESSAGE_BYTES_MIN: u32 = 128 << 10;

/// What one side offers.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// MaxFragmentedSize: the longest message that it receives.
    pub message_bytes_max: u32,
    /// MaxReadWriteSize: the longest transfer.
    pub transfer_bytes_max: u32,
    /// A peer that sends nothing for so long is given up; it is asked after half of the time.
    pub silence: Duration,
}

/// A negotiate request is refused.
#[derive(Debug)]
pub struct Rejected {
    /// Why.
    pub error: Error,
    /// The response to send before disconnecting, if there is one.
    pub response: Option<Vec<u8>>,
}

/// The sizes that both negotiate messages end with.
pub(crate) struct PeerSizes {
    pub(crate) packet_bytes: usize,
    pub(crate) message_bytes: usize,
}

impl PeerSizes {
    fn read(mut fields: &[u8]) -> Result<Self, Error> {
        let (_preferred, receive, message) = (
            fields.get_u32_le(),
            fields.get_u32_le(),
            fields.get_u32_le(),
        );
        if receive < RECEIVE_BYTES_MIN || message < MESSAGE_BYTES_MIN {
            return Err(Error::Protocol("the peer's sizes are too small"));
        }
        Ok(Self {
            packet_bytes: PACKET_BYTES.min(receive as usize),
            message_bytes: message as usize,
        })
    }
}

impl Settings {
    fn put_sizes(&self, out: &mut Vec<u8>, send_bytes: usize) {
        out.put_u32_le(send_bytes as u32);
        out.put_u32_le(PACKET_BYTES as u32);
        out.put_u32_le(self.message_bytes_max);
    }

    /// The client's first packet.
    #[must_use]
    pub fn request(&self) -> Vec<u8> {
        let mut out = [VERSION, VERSION, 0, CREDITS]
            .map(u16::to_le_bytes)
            .concat();
        self.put_sizes(&mut out, PACKET_BYTES);
        out
    }

    /// The server's side of a connection, and its response.
    ///
    /// # Errors
    /// The request is malformed, or names no known version.
    pub fn accept(self, request: &[u8], now: Duration) -> Result<(Connection, Vec<u8>), Rejected> {
        let rejected = |error| Rejected {
            error,
            response: None,
        };
        let Some(mut fields) = request.get(..20) else {
            return Err(rejected(Error::Protocol("a short negotiate request")));
        };
        let versions = fields.get_u16_le()..=fields.get_u16_le();
        let (_reserved, wanted) = (fields.get_u16_le(), fields.get_u16_le());
        if !versions.contains(&VERSION) {
            let mut response = [VERSION, VERSION, 0, 0, 0, 0]
                .map(u16::to_le_bytes)
                .concat();
            response.put_u32_le(NOT_SUPPORTED);
            response.resize(32, 0);
            return Err(Rejected {
                error: Error::Protocol("no common version of SMB Direct"),
                response: Some(response),
            });
        }
        let peer = PeerSizes::read(fields).map_err(rejected)?;
        let mut connection = Connection::new(self, &peer, wanted, 0, now).map_err(rejected)?;
        let fields = [VERSION, VERSION, VERSION, 0, CREDITS, connection.grant(0)];
        let mut response = fields.map(u16::to_le_bytes).concat();
        response.put_u32_le(0);
        response.put_u32_le(self.transfer_bytes_max);
        self.put_sizes(&mut response, peer.packet_bytes);
        Ok((connection, response))
    }

    /// The client's side of a connection, from the server's response.
    ///
    /// # Errors
    /// The response is malformed, or a refusal.
    pub fn connected(self, response: &[u8], now: Duration) -> Result<Connection, Error> {
        let mut fields = response
            .get(4..32)
            .ok_or(Error::Protocol("a short negotiate response"))?;
        let [version, _, wanted, granted] = [(); 4].map(|()| fields.get_u16_le());
        let (status, _transfer_bytes) = (fields.get_u32_le(), fields.get_u32_le());
        if version != VERSION || status != 0 || granted == 0 {
            return Err(Error::Protocol("the server refuses SMB Direct"));
        }
        Connection::new(self, &PeerSizes::read(fields)?, wanted, granted, now)
    }
}
