//! Takes the messages of a connection from its transport, within the limits, and hands each to a
//! task of its own.

use std::sync::Arc;

use bytes::BytesMut;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

use crate::{
    error::Disconnect,
    executor,
    limits::Limit,
    metrics as names,
    receive::{
        arrival::{message_bytes_max, take_in},
        memory, message,
    },
    state::{Connection, Server, memory_budget::Reservation},
};

/// Room for a message where no user has proved himself, and how long it may be without room of the
/// node's for such messages.
pub const SMALL_BYTES: usize = 4 << 10;
/// Messages that are worked on at one time where no user has proved himself.
const MESSAGES_BEFORE_LOGON: usize = 4;
/// The limit counts messages of 1 MiB. Each takes a place for each 64 KiB, as with credits.
const PLACES_OF_MIB: usize = 16;

/// The incoming half of a transport. A message is announced before it is taken, so that a stream
/// buffers nothing that the limits refuse.
pub(super) trait Messages: Send {
    /// Waits for the next message, and returns its length.
    fn next_length(
        &mut self,
        is_admitted: bool,
    ) -> impl Future<Output = Result<usize, Disconnect>> + Send;

    /// That message.
    fn take(&mut self, length: usize) -> impl Future<Output = Result<BytesMut, Disconnect>> + Send;
}

/// Reads until the connection ends; returns why it did.
pub(super) async fn run(
    server: &Arc<Server>,
    connection: &Arc<Connection>,
    messages: &mut impl Messages,
    tasks: &TaskTracker,
) -> Disconnect {
    let bytes_in = metrics::counter!(names::BYTES_IN);
    let messages_max = server.config.limits.messages_per_connection;
    let before_logon = messages_max.min(MESSAGES_BEFORE_LOGON);
    let places = Arc::new(Semaphore::new(before_logon * PLACES_OF_MIB));
    let mut was_proved = false;
    loop {
        let next = next_frame(server, connection, messages).await;
        let (frame, room, memory) = match next {
            Ok(frame) => frame,
            Err(because) => return because,
        };
        if connection.is_admitted() && !was_proved {
            was_proved = true;
            places.add_permits((messages_max - before_logon) * PLACES_OF_MIB);
        }
        bytes_in.increment(frame.len() as u64);
        let received = match take_in(server, connection, frame, memory).await {
            Ok(Some(received)) => received,
            Ok(None) => continue,
            Err(because) => return because,
        };
        let wanted = match was_proved {
            true => places_for(&received).min(messages_max * PLACES_OF_MIB),
            false => PLACES_OF_MIB,
        };
        let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(&places).acquire_many_owned(wanted).await else {
            return Disconnect::because("ended");
        };
        let serving = message::serve(
            Arc::clone(server),
            Arc::clone(connection),
            received,
            Some(permit),
        );
        match room {
            None => executor::spawn(tasks.track_future(serving)),
            Some(room) => executor::spawn(tasks.track_future(serving.map(|()| drop(room)))),
        }
    }
}

/// The memory that a message and its response may take. A host with many virtual disks has
/// thousands of small ones in flight, and only those that were read can be scheduled fairly.
fn places_for(received: &message::Received) -> usize {
    let charges = (received.elements.iter()).map(|element| element.header.credit_charge.max(1));
    let charged: usize = charges.map(usize::from).sum();
    charged.max(received.bytes.len() >> 16).max(2)
}

/// The next message, with its part of the room before a logon, or of the memory budget.
async fn next_frame(
    server: &Server,
    connection: &Connection,
    messages: &mut impl Messages,
) -> Result<(BytesMut, Option<OwnedSemaphorePermit>, Option<Reservation>), Disconnect> {
    let length = messages.next_length(connection.is_admitted()).await?;
    let room = if connection.is_admitted() {
        None
    } else {
        room_before_logon(server, connection, length)?
    };
    if length > message_bytes_max(connection) {
        return Err(Disconnect::because("the message is too long"));
    }
    let mut memory = memory::for_message(server, connection, length).await?;
    memory.iter_mut().for_each(Reservation::begin_transfer);
    let message = messages.take(length).await?;
    memory.iter_mut().for_each(Reservation::end_transfer);
    Ok((message, room, memory))
}

/// What a message needs of the node's room for long ones where no user has proved himself.
fn room_before_logon(
    server: &Server,
    connection: &Connection,
    length: usize,
) -> Result<Option<OwnedSemaphorePermit>, Disconnect> {
    let refuse = |limit, because| {
        server.refused(limit, connection.peer.ip());
        Err(Disconnect::because(because))
    };
    if length > server.config.limits.message_bytes_before_logon {
        return refuse(
            Limit::MessageBytesBeforeLogon,
            "oversized message before authentication",
        );
    }
    if length <= SMALL_BYTES {
        return Ok(None);
    }
    let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
    match Arc::clone(&server.room_before_logon).try_acquire_many_owned(kib) {
        Ok(room) => Ok(Some(room)),
        Err(_) => refuse(
            Limit::BytesBeforeLogon,
            "too many large messages before authentication",
        ),
    }
}
