//! SMB Direct: connections over an RDMA queue pair. The protocol is in `smb-direct`, and the caller
//! has the device. docs/design/transports.md has the reasons.

mod driver;
pub mod emulated;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::BytesMut;
use smb_direct::{QueuePair, Settings};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::driver::Driver;
use super::{
    connection::{self, Accepted, is_blocked},
    reader::Messages,
};
use crate::{
    error::Disconnect,
    executor::Spawner,
    state::{Connection, Server, Transport, transport::Rdma},
};

/// MaxFragmentedSize: the longest WRITE with its headers.
const MESSAGE_BYTES_MAX: u32 = Rdma::TRANSFER_BYTES_MAX + 1024;
/// The registered memory below which not even a few transfers fit.
pub const MEMORY_BYTES_MIN: usize = 16 << 20;

/// What all SMB Direct connections of a node have in common.
#[derive(Clone, Debug)]
pub struct Direct {
    /// The halves of the registered memory: connections cannot take that of transfers.
    for_packets: Arc<Semaphore>,
    for_transfers: Arc<Semaphore>,
    silence: Duration,
    spawner: Option<Spawner>,
}

/// The memory and the file descriptors of one connection, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Direct {
    /// At most `memory_bytes` are registered. A client that sends nothing for the time of `silence`
    /// is gone. Without a spawner, requests are served on tokio's threads.
    #[must_use]
    pub fn new(memory_bytes: usize, silence: Duration, spawner: Option<Spawner>) -> Self {
        let half = || Arc::new(Semaphore::new(memory_bytes.max(MEMORY_BYTES_MIN) / 2));
        Self {
            for_packets: half(),
            for_transfers: half(),
            silence,
            spawner,
        }
    }

    /// Room for a connection that registers so many bytes. None: the client is to be rejected.
    #[must_use]
    pub fn reserve(&self, server: &Server, peer: SocketAddr, bytes: u32) -> Option<Reservation> {
        let take =
            |from: &Arc<Semaphore>, count| Arc::clone(from).try_acquire_many_owned(count).ok();
        let _permits = [take(&self.for_packets, bytes)?, take(&server.sockets, 2)?];
        (!is_blocked(server, peer)).then_some(Reservation { _permits })
    }

    /// Serves a connection from `peer` to `local` until it ends. Returns when its opens have been
    /// dealt with.
    pub async fn serve(
        &self,
        server: Arc<Server>,
        queue_pair: impl QueuePair,
        (peer, local): (SocketAddr, SocketAddr),
        ended: CancellationToken,
    ) {
        let negotiated = Driver::accept(queue_pair, settings(self.silence));
        let driver = match ended.run_until_cancelled(negotiated).await {
            Some(Ok(driver)) => driver,
            Some(Err(error)) => return tracing::debug!(%peer, %error, "SMB Direct is refused"),
            None => return,
        };
        let ((inbox, arrived), (transfers, wanted)) = (mpsc::channel(1), mpsc::channel(1));
        let accepted = Accepted {
            peer,
            local,
            transport: Transport::Rdma(Rdma {
                message_bytes_max: driver.send_bytes_max(),
                transfers,
                memory: Arc::clone(&self.for_transfers),
            }),
            outgoing: driver.outgoing(),
            ended,
        };
        let before_logon = server.config.limits.message_bytes_before_logon;
        let drive = move |connection: &Arc<Connection>, frames, tasks: &TaskTracker| {
            let connection = Arc::clone(connection);
            tasks.spawn(async move {
                let bytes_max = || match connection.is_admitted() {
                    true => usize::MAX,
                    false => before_logon,
                };
                let running = driver.run(inbox, frames, wanted, &connection.outgoing, bytes_max);
                if let Some(Err(error)) = connection.ended.run_until_cancelled(running).await {
                    tracing::debug!(%peer, %error, "an SMB Direct connection ends");
                }
                connection.disconnect(Disconnect::because("the connection broke"));
            });
        };
        let messages = Reassembled {
            arrived,
            next: BytesMut::new(),
        };
        let tasks = TaskTracker::new();
        let serving = tasks.track_future(connection::run(server, accepted, messages, drive));
        let Some(spawner) = &self.spawner else {
            return serving.await;
        };
        spawner.spawn(serving);
        tasks.close();
        tasks.wait().await;
    }
}

const fn settings(silence: Duration) -> Settings {
    Settings {
        message_bytes_max: MESSAGE_BYTES_MAX,
        // Linux sizes its registrations by it, and a buffer that is not aligned has one page more.
        transfer_bytes_max: Rdma::TRANSFER_BYTES_MAX + (64 << 10),
        silence,
    }
}

/// The whole messages that the driver delivers.
struct Reassembled {
    arrived: mpsc::Receiver<BytesMut>,
    next: BytesMut,
}

impl Messages for Reassembled {
    async fn next_length(&mut self, _: bool) -> Result<usize, Disconnect> {
        let next = self.arrived.recv().await;
        self.next = next.ok_or(Disconnect::because("the connection broke"))?;
        Ok(self.next.len())
    }

    async fn take(&mut self, _: usize) -> Result<BytesMut, Disconnect> {
        Ok(std::mem::take(&mut self.next))
    }
}
