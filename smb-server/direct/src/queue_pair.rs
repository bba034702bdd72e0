//! What SMB Direct needs of a reliable RDMA connection.

use std::task::{Context, Poll};

use bytes::Buf as _;

use crate::Error;

/// The size of each buffer for sends and receives: the default of Windows and Linux.
pub const PACKET_BYTES: usize = 1364;
/// Receives that a queue pair keeps posted: one for each credit, and spares for the last credit and
/// for the packet that is being read.
pub const RECEIVES: usize = 260;
/// Sends that may be incomplete.
pub const SENDS_MAX: usize = 64;
/// Transfers that may be incomplete.
pub const TRANSFERS_MAX: usize = 8;
/// Descriptors of one transfer.
pub const DESCRIPTORS_MAX: usize = 32;

/// A buffer that the peer has registered (MS-SMBD 2.2.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// Its address.
    pub offset: u64,
    /// Its key.
    pub token: u32,
    /// Its size.
    pub length: u32,
}

impl Descriptor {
    /// The descriptors in the channel info of a READ or WRITE. None: there is none, a part of one,
    /// or more than [`DESCRIPTORS_MAX`].
    #[must_use]
    pub fn list(channel_info: &[u8]) -> Option<Vec<Self>> {
        let (entries, rest) = channel_info.as_chunks::<16>();
        let decode = |entry: &[u8; 16]| {
            let mut entry = &entry[..];
            Self {
                offset: entry.get_u64_le(),
                token: entry.get_u32_le(),
                length: entry.get_u32_le(),
            }
        };
        (rest.is_empty() && (1..=DESCRIPTORS_MAX).contains(&entries.len()))
            .then(|| entries.iter().map(decode).collect())
    }

    /// The start of a list, cut to exactly `bytes`. None: the list has fewer.
    #[must_use]
    pub fn covering(list: &[Self], bytes: usize) -> Option<Vec<Self>> {
        let mut left = u32::try_from(bytes).ok()?;
        let cut = list.iter().filter_map(|whole| {
            let length = whole.length.min(left);
            left -= length;
            (length > 0).then_some(Self { length, ..*whole })
        });
        let cut = cut.collect();
        (left == 0).then_some(cut)
    }
}

/// Which way the data of a transfer go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// RDMA READ.
    FromPeer,
    /// RDMA WRITE.
    ToPeer,
}

/// Something that the device has done. Sends complete in their order, and so do transfers.
#[derive(Debug)]
pub enum Completion {
    /// A packet is in [`QueuePair::received`] until the next completion is asked for.
    Received,
    /// The peer's device has acknowledged the oldest incomplete send.
    Sent,
    /// The oldest incomplete transfer is done with its buffer.
    Transferred(Vec<u8>),
}

/// A reliable connection with [`RECEIVES`] posted receives. Dropping it disconnects.
pub trait QueuePair: Send + 'static {
    /// The next completion.
    fn poll_completion(&mut self, cx: &mut Context<'_>) -> Poll<Result<Completion, Error>>;

    /// The packet of the last [`Completion::Received`].
    fn received(&self) -> &[u8];

    /// The buffer of the next send, of [`PACKET_BYTES`]. Fewer than [`SENDS_MAX`] are incomplete.
    fn send_buffer(&mut self) -> &mut [u8];

    /// Sends the start of that buffer, and has the peer's device invalidate a key.
    ///
    /// # Errors
    /// The connection is broken.
    fn send(&mut self, length: usize, invalidate: Option<u32>) -> Result<(), Error>;

    /// Moves `buffer[start..]` from or to the peer's buffers, which have exactly that size.
    ///
    /// # Errors
    /// The connection is broken, or the buffer cannot be registered.
    fn transfer(
        &mut self,
        direction: Direction,
        buffer: Vec<u8>,
        start: usize,
        remote: &[Descriptor],
    ) -> Result<(), Error>;
}
