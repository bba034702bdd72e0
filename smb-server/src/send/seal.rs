//! Turns finished responses into one frame: headers, links of a compound, signatures, compression,
//! encryption (MS-SMB2 3.3.4.1).
//!
//! Knows nothing of what the responses say. Each payload stays in the buffer its handler filled.

use std::sync::Arc;

use smb_auth::{Role, SigningKey, sealing::TRANSFORM_HEADER_LENGTH};
use smb_proto::{HEADER_SIZE, Header, HeaderFlags, frame::MESSAGE_BYTES_MAX};

use super::{
    frame::{Frame, HEADROOM, PREFIX},
    response::Response,
};
use crate::{
    error::Disconnect,
    state::{Connection, Request, Session},
    trace,
};

/// A response with its header, ready to be framed.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// The response header; NextCommand and Signature are filled in here.
    pub(crate) header: Header,
    /// What the handler said.
    pub(crate) response: Response,
    /// Signs it, unless the frame is encrypted.
    pub(crate) key: Option<Arc<SigningKey>>,
    /// The key signs it in an encrypted frame, too.
    pub(crate) is_proof: bool,
    /// The request that it ends.
    pub(crate) request: Option<Arc<Request>>,
}

impl Outgoing {
    /// Its request may have become overdue since the header was made.
    fn routed(mut self) -> Self {
        if let Some(async_id) = self.request.as_ref().and_then(|it| it.end_silence()) {
            self.header.routing = smb_proto::Routing::Async { async_id };
        }
        self
    }
}

impl Outgoing {
    fn memory_in_transfer(&mut self) -> Option<crate::state::memory_budget::Reservation> {
        let mut memory = self.response.memory.take()?;
        memory.begin_transfer();
        Some(memory)
    }
}

/// Makes the frame of one message (a compound if there are several). With `seal` the whole is
/// encrypted with that session's keys.
pub(crate) fn frame(
    connection: &Connection,
    mut outgoing: Vec<Outgoing>,
    seal: Option<&Session>,
) -> Result<Frame, Disconnect> {
    assert!(!outgoing.is_empty(), "a message has at least one element");
    let last = outgoing.len() - 1;
    let mut parts = Vec::with_capacity(outgoing.len());
    let invalidate = outgoing.iter().find_map(|one| one.response.invalidate);
    let mut memory = outgoing.iter_mut().flat_map(Outgoing::memory_in_transfer);
    let memory = (memory.next(), memory.collect());
    let receipt = (outgoing.iter_mut().rev()).find_map(|it| it.response.receipt.take());
    let mut traced = trace::begin(connection);
    for (index, element) in outgoing.into_iter().enumerate() {
        let Outgoing {
            mut header,
            response,
            key,
            is_proof,
            ..
        } = element.routed();
        let hash_into = response.hash_into.clone();
        let compression = response.compression.clone().filter(|_| last == 0);
        let mut buffer = response.into_buffer();
        if last != 0 {
            let length = pad(&mut buffer)?;
            if index != last {
                header.next_command = length;
            }
        }
        // MS-SMB2 3.3.4.1.1, 3.3.5.5.3
        // The tag of the envelope stands for the signature. The final SESSION_SETUP response is
        // signed all the same: clients that encrypt look for its signature when they authenticate
        // anew.
        let key = key.filter(|_| seal.is_none() || is_proof);
        if key.is_some() {
            header.flags |= HeaderFlags::SIGNED;
        } else if seal.is_some() {
            header.flags = header.flags.without(HeaderFlags::SIGNED);
            header.signature = [0; 16];
        }
        let mut encoded = Vec::with_capacity(HEADER_SIZE);
        header.encode(&mut encoded);
        buffer[HEADROOM..HEADROOM + HEADER_SIZE].copy_from_slice(&encoded);
        if let Some(traced) = &mut traced {
            trace::add(traced, connection, &header, &buffer[HEADROOM..]);
        }
        if let Some(key) = key {
            key.sign(&mut buffer[HEADROOM..], Role::Server);
        }
        // MS-SMB2 3.3.5.5
        // The hash takes the element as it goes out, signature included.
        if let Some((session, connection)) = hash_into
            && let Some(authentication) = session.authentications.lock().get_mut(&connection)
        {
            authentication.preauth.update(&buffer[HEADROOM..]);
        }
        let compressed = compression.and_then(|agreement| compress(&agreement, &buffer));
        parts.push((compressed.unwrap_or(buffer), HEADROOM));
    }
    if let Some(traced) = traced {
        trace::record(traced, connection, false);
    }
    let mut frame = match seal {
        None => Frame::new(parts),
        Some(session) => encrypt(parts, session)?,
    };
    (frame.invalidate, frame.memory, frame.receipt) = (invalidate, memory, receipt);
    Ok(frame)
}

/// Tells whether one frame has room for a further response.
pub(crate) fn has_room(outgoing: &[Outgoing], further: &Response) -> bool {
    let all = outgoing.iter().map(|it| &it.response).chain([further]);
    let lengths = all.map(|it| HEADER_SIZE + it.body().len().next_multiple_of(8));
    TRANSFORM_HEADER_LENGTH + lengths.sum::<usize>() <= MESSAGE_BYTES_MAX
}

/// Pads an element of a compound, and gives its length.
// MS-SMB2 3.3.4.1.3
// Each element is padded to 8; the padding belongs to it and is signed with it.
// windows: the last one too.
fn pad(buffer: &mut Vec<u8>) -> Result<u32, Disconnect> {
    let length = (buffer.len() - HEADROOM).next_multiple_of(8);
    buffer.resize(HEADROOM + length, 0);
    u32::try_from(length).map_err(|_| Disconnect::because("a compound response is too long"))
}

/// A READ response with its data compressed; None when that does not pay.
// MS-SMB2 3.1.4.4
fn compress(agreement: &smb_compression::Agreement, buffer: &[u8]) -> Option<Vec<u8>> {
    const BEFORE_DATA: usize = HEADER_SIZE + 16;
    let mut out = vec![0; HEADROOM];
    let is_smaller = agreement.compress(&buffer[HEADROOM..], BEFORE_DATA, &mut out);
    is_smaller.then(|| {
        metrics::counter!(crate::metrics::COMPRESSION_SAVED, "direction" => "sent")
            .increment((buffer.len() - out.len()) as u64);
        out
    })
}

/// Encrypts a message in place; a compound is joined first.
// MS-SMB2 3.1.4.3
fn encrypt(parts: Vec<(Vec<u8>, usize)>, session: &Session) -> Result<Frame, Disconnect> {
    let mut parts = parts.into_iter();
    let (mut whole, _) = parts.next().expect("a message has at least one element");
    for (part, start) in parts {
        whole.extend_from_slice(&part[start..]);
    }
    let sealing = session
        .security()
        .and_then(|security| security.sealing.as_ref())
        .ok_or(Disconnect::because("no key to encrypt a response with"))?;
    let nonce = sealing
        .nonces
        .draw()
        .map_err(|_| Disconnect::because("the session's nonces are used up"))?;
    debug_assert_eq!(
        HEADROOM - PREFIX,
        TRANSFORM_HEADER_LENGTH,
        "room for exactly a transform header"
    );
    sealing
        .encryption
        .encrypt(&mut whole[PREFIX..], session.session_id.0, nonce)
        .map_err(|_| Disconnect::because("a response cannot be encrypted"))?;
    Ok(Frame::new(vec![(whole, PREFIX)]))
}
