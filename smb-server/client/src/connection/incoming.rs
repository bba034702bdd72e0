//! Cuts messages out of the stream from the server.

use bytes::BytesMut;
use smb_proto::frame::{self, PREFIX_SIZE};
use tokio::io::AsyncReadExt as _;

use super::Incoming;

/// The next message without its prefix; None at the end of the stream.
pub(super) async fn read_message(reader: &mut Incoming) -> Option<BytesMut> {
    let mut prefix = [0; PREFIX_SIZE];
    reader.read_exact(&mut prefix).await.ok()?;
    let length = frame::prefix_length(prefix).ok()?;
    // Not cleared first: that would take longer than a server needs for a long READ.
    let mut message = BytesMut::with_capacity(length);
    let mut rest = reader.take(length as u64);
    while message.len() < length {
        if rest.read_buf(&mut message).await.ok()? == 0 {
            return None;
        }
    }
    Some(message)
}
