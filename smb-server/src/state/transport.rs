//! The transport of a connection, as far as requests depend on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use parking_lot::Mutex;
use smb_auth::sealing::TRANSFORM_HEADER_LENGTH;
use smb_direct::{Descriptor, Direction};
use smb_proto::HEADER_SIZE;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// What carries a connection (MS-SMB2 2.1).
#[derive(Debug)]
pub enum Transport {
    /// Direct TCP.
    Tcp,
    /// SMB over QUIC.
    Quic,
    /// SMB Direct.
    Rdma(Rdma),
}

impl Transport {
    /// Its name for operators.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Quic => "quic",
            Self::Rdma(_) => "rdma",
        }
    }

    pub(crate) const fn rdma(&self) -> Option<&Rdma> {
        match self {
            Self::Rdma(rdma) => Some(rdma),
            Self::Tcp | Self::Quic => None,
        }
    }
}

/// A connection of SMB Direct.
#[derive(Debug)]
pub struct Rdma {
    /// The longest message that the client receives.
    pub(crate) message_bytes_max: usize,
    pub(crate) transfers: mpsc::Sender<Transfer>,
    /// The bytes that all transfers of the node may have registered.
    pub(crate) memory: Arc<Semaphore>,
}

/// An RDMA READ or WRITE of `buffer[start..]`.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) direction: Direction,
    pub(crate) buffer: Vec<u8>,
    pub(crate) start: usize,
    pub(crate) remote: Vec<Descriptor>,
    pub(crate) done: oneshot::Sender<Vec<u8>>,
    pub(crate) memory: OwnedSemaphorePermit,
}

impl Rdma {
    /// The longest READ and WRITE.
    pub(crate) const TRANSFER_BYTES_MAX: u32 = 1 << 20;

    /// The data that fit into one READ response beside its headers.
    pub(crate) const fn payload_bytes_max(&self) -> usize {
        self.message_bytes_max - (TRANSFORM_HEADER_LENGTH + HEADER_SIZE + 16)
    }

    /// Moves `buffer[start..]`, and gives the buffer back. None: the connection has ended.
    pub(crate) async fn transfer(
        &self,
        direction: Direction,
        (buffer, start): (Vec<u8>, usize),
        remote: Vec<Descriptor>,
    ) -> Option<Vec<u8>> {
        if remote.is_empty() {
            return Some(buffer);
        }
        // In this order, one connection holds no more memory than its own queue takes.
        let place = self.transfers.reserve().await.ok()?;
        let bytes = u32::try_from(buffer.len()).ok()?;
        let memory = Arc::clone(&self.memory).acquire_many_owned(bytes);
        let (done, result) = oneshot::channel();
        place.send(Transfer {
            direction,
            buffer,
            start,
            remote,
            done,
            memory: memory.await.ok()?,
        });
        result.await.ok()
    }
}

/// What the node reports of its listeners beside TCP.
#[derive(Debug, Default)]
pub struct Listeners {
    /// The addresses that accept SMB Direct.
    pub rdma: Mutex<BTreeSet<IpAddr>>,
    /// Why a transport does not listen at an address.
    pub problems: Mutex<BTreeMap<(&'static str, IpAddr), String>>,
}
