//! What happens to a message in the order of arrival: decryption, decompression, compounds and
//! message ids (MS-SMB2 3.3.5.2.1 to 3.3.5.2.3).

use std::{ops::Range, sync::Arc};

use bytes::{Buf as _, Bytes, BytesMut};
use persistence_model::SessionId;
use smb_auth::{TransformHeader, sealing::TRANSFORM_HEADER_LENGTH};
use smb_compression::Agreement;
use smb_proto::{
    Command, HEADER_SIZE, Header,
    frame::{COMPOUND_ELEMENTS_MAX, MessageKind},
};

use super::{
    cancel, memory,
    message::{Element, Received},
    negotiate,
    verify::{Verified, inherit_session_ids},
};
use crate::{
    error::Disconnect,
    executor, metrics as names,
    state::{
        Connection, Request, Server, Session,
        memory_budget::{Pool, Reservation},
    },
    trace,
};

/// Largest message without large MTU.
// MS-SMB2 3.3.5.2.1
const SMALL_MESSAGE_BYTES_MAX: usize = 68 << 10;
/// What a message may have beyond its payload: headers, contexts, a transform header.
const OVERHEAD_BYTES_MAX: usize = 1024;

/// The longest message that a connection takes, also after decompression.
// MS-SMB2 3.3.5.2.1
pub(crate) fn message_bytes_max(connection: &Connection) -> usize {
    match connection.negotiated() {
        Some(negotiated) if negotiated.supports_multi_credit => {
            let payload = negotiated
                .transact_bytes_max
                .max(negotiated.write_bytes_max);
            usize::try_from(payload)
                .unwrap_or(usize::MAX)
                .saturating_add(OVERHEAD_BYTES_MAX)
        }
        _ => SMALL_MESSAGE_BYTES_MAX,
    }
}

/// Takes a message through everything that must happen in the order of arrival. None: it is dealt
/// with already.
pub(crate) async fn take_in(
    server: &Arc<Server>,
    connection: &Arc<Connection>,
    frame: BytesMut,
    mut memory: Option<Reservation>,
) -> Result<Option<Received>, Disconnect> {
    let kind = MessageKind::of(&frame).map_err(|_| Disconnect::because("unknown ProtocolId"))?;
    let (mut bytes, decrypted_by) = match kind {
        MessageKind::Plain | MessageKind::Compressed => (frame, None),
        MessageKind::Encrypted => {
            let (bytes, session) = decrypt(connection, frame)?;
            (bytes, Some(session))
        }
        MessageKind::Smb1 => {
            negotiate::multi_protocol(server, connection, &frame).await?;
            return Ok(None);
        }
    };
    if matches!(MessageKind::of(&bytes), Ok(MessageKind::Compressed)) {
        let length = Agreement::decompressed_length(&bytes).unwrap_or(0);
        let length = length.min(message_bytes_max(connection));
        memory = memory::for_reader(server, connection, &[Pool::Decompressed], length).await?;
        bytes = decompress(connection, &bytes)?;
    }
    let mut headers = split(&bytes)?;
    if let Some(mut traced) = trace::begin(connection) {
        for (header, range) in &headers {
            trace::add(&mut traced, connection, header, &bytes[range.clone()]);
        }
        trace::record(traced, connection, true);
    }
    inherit_session_ids(headers.iter_mut().map(|(header, _)| header));
    let Some((first, range)) = headers.first() else {
        return Ok(None);
    };
    if first.command == Command::Cancel {
        // It is dealt with at once: it must overtake what it cancels.
        let message = &mut bytes[range.clone()];
        let verified = Verified::of((server, connection), first, message, decrypted_by.as_ref())?;
        cancel::handle(connection, first, &verified).await;
        return Ok(None);
    }
    let sealed_by = decrypted_by.as_ref().map(|session| session.session_id);
    let elements = register(connection, headers, sealed_by)?;
    // Behind other requests of a compound, it could keep the connection's other watches waiting.
    if elements[0].header.command == Command::ChangeNotify {
        *elements[0].request.place.lock() = Some(connection.notify_order.append());
    }
    if connection.negotiated().is_none() || elements[0].header.command == Command::Negotiate {
        negotiate::handle(server, connection, &bytes, elements).await?;
        return Ok(None);
    }
    Ok(Some(Received {
        bytes,
        elements,
        decrypted_by,
        memory,
    }))
}

/// Opens an encrypted message in place.
// MS-SMB2 3.3.5.2.1.1
// Any doubt ends the connection. So does a session that has no channel here, though another
// connection of this node may have its keys: the answer would be one that its client cannot take
// for the session's, and the specification knows no refusal before the message is open.
fn decrypt(
    connection: &Connection,
    mut frame: BytesMut,
) -> Result<(BytesMut, Arc<Session>), Disconnect> {
    let header = TransformHeader::parse(&frame)
        .map_err(|_| Disconnect::because("malformed transform header"))?;
    let session = connection
        .session(SessionId(header.session_id))
        .ok_or(Disconnect::because("encrypted for an unknown session"))?;
    if !connection.is_proved() && !session.awaits_proof() {
        return Err(Disconnect::because(
            "encrypted message before authentication",
        ));
    }
    let sealing = session
        .security()
        .and_then(|security| security.sealing.as_ref())
        .ok_or(Disconnect::because("the session has no cipher keys"))?;
    sealing
        .decryption
        .decrypt(&mut frame)
        .map_err(|_| Disconnect::because("an encrypted message has a wrong tag"))?;
    frame.advance(TRANSFORM_HEADER_LENGTH);
    if !matches!(
        MessageKind::of(&frame),
        Ok(MessageKind::Plain | MessageKind::Compressed)
    ) {
        return Err(Disconnect::because(
            "an encrypted message holds no SMB2 message",
        ));
    }
    Ok((frame, session))
}

// MS-SMB2 3.3.5.2.1.2
fn decompress(connection: &Connection, frame: &[u8]) -> Result<BytesMut, Disconnect> {
    let agreement = connection.compression.get();
    let agreement = agreement.ok_or(Disconnect::because("compression was not negotiated"))?;
    if !connection.is_admitted() {
        return Err(Disconnect::because("compressed message before a logon"));
    }
    executor::expect_long();
    let message = agreement
        .decompress(frame, message_bytes_max(connection))
        .map_err(|error| {
            tracing::debug!(%error, "a compressed message is refused");
            Disconnect::because("a message cannot be decompressed")
        })?;
    metrics::counter!(names::COMPRESSION_SAVED, "direction" => "received")
        .increment(message.len().saturating_sub(frame.len()) as u64);
    Ok(Bytes::from(message).into())
}

/// Finds the elements of a message.
// MS-SMB2 3.3.5.2.7
fn split(bytes: &[u8]) -> Result<Vec<(Header, Range<usize>)>, Disconnect> {
    let mut headers = Vec::with_capacity(1);
    let mut start = 0;
    loop {
        let rest = bytes.get(start..).unwrap_or_default();
        let header = Header::decode(rest).map_err(|_| Disconnect::because("malformed header"))?;
        if header.is_response() || headers.len() >= COMPOUND_ELEMENTS_MAX {
            return Err(Disconnect::because(
                "a response from a client, or too long a compound",
            ));
        }
        let next = usize::try_from(header.next_command).unwrap_or(usize::MAX);
        if next == 0 {
            headers.push((header, start..bytes.len()));
            return Ok(headers);
        }
        if !next.is_multiple_of(8) || next < HEADER_SIZE || next >= rest.len() {
            return Err(Disconnect::because("NextCommand leads nowhere"));
        }
        headers.push((header, start..start + next));
        start += next;
    }
}

/// Takes the message ids from the window and enters the requests in the request table.
// MS-SMB2 3.3.5.2.3
fn register(
    connection: &Connection,
    headers: Vec<(Header, Range<usize>)>,
    sealed_by: Option<SessionId>,
) -> Result<Vec<Element>, Disconnect> {
    let multi_credit = connection
        .negotiated()
        .is_some_and(|negotiated| negotiated.supports_multi_credit);
    let mut elements = Vec::with_capacity(headers.len());
    for (header, range) in headers {
        let charge = if multi_credit {
            header.credit_charge
        } else {
            1
        };
        if header.command != Command::Cancel {
            connection
                .window
                .lock()
                .take(header.message_id, charge)
                .map_err(|_| Disconnect::because("a message id outside the window"))?;
        }
        let request = Arc::new(Request::received(&header, sealed_by, &connection.ended));
        connection.add_request(&request);
        elements.push(Element {
            header,
            range,
            request,
        });
    }
    Ok(elements)
}
