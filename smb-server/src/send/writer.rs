//! The task that writes a connection's frames to a byte stream, each behind its length. What has
//! queued up goes out in one vectored write.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
};
use tokio_util::sync::CancellationToken;

use super::frame::Frame;
use crate::state::outgoing::Outgoing;

/// Frames that wait for the socket; a full queue holds up the handlers of this connection only.
pub(crate) const QUEUE_FRAMES_MAX: usize = 256;
/// Frames of one write.
const BATCH_FRAMES_MAX: usize = 64;
/// A write of this size takes no further frame: its memory is released only when all is written.
const BATCH_BYTES: usize = 4 << 20;

/// Writes until the connection ends. Frames queued before the end are still written.
pub(crate) async fn run<W: AsyncWrite + Unpin>(
    mut socket: W,
    outgoing: Arc<Outgoing>,
    mut queue: mpsc::Receiver<Frame>,
    ended: CancellationToken,
) {
    let sent = metrics::counter!(crate::metrics::BYTES_OUT);
    let mut position = 0;
    // It grows as it is needed: most connections send one answer at a time, and then nothing for
    // hours.
    let mut batch = Vec::new();
    loop {
        let received = tokio::select! {
            biased;
            received = queue.recv() => received,
            () = ended.cancelled() => None,
        };
        let Some(first) = received else { break };
        let mut bytes = first.len();
        batch.push(first);
        while batch.len() < BATCH_FRAMES_MAX
            && bytes < BATCH_BYTES
            && let Ok(frame) = queue.try_recv()
        {
            bytes += frame.len();
            batch.push(frame);
        }
        batch.iter_mut().for_each(Frame::add_prefix);
        let written = tokio::select! {
            biased;
            written = write_all(&mut socket, &outgoing, &batch) => written,
            () = ended.cancelled() => break,
        };
        if written.is_err() {
            break;
        }
        let (before, is_awaited) = (position, batch.iter().any(Frame::has_receipt));
        for frame in batch.drain(..) {
            position += frame.len() as u64;
            frame.written(position);
        }
        sent.increment(position - before);
        // QUIC learns only by a flush what has been acknowledged.
        if is_awaited
            && !matches!(
                ended.run_until_cancelled(socket.flush()).await,
                Some(Ok(()))
            )
        {
            break;
        }
    }
    ended.cancel();
    // The peer is told, or has gone already: either way nothing more can be done for it.
    let _ = socket.shutdown().await;
}

async fn write_all<W: AsyncWrite + Unpin>(
    socket: &mut W,
    outgoing: &Outgoing,
    batch: &[Frame],
) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = batch
        .iter()
        .flat_map(Frame::slices)
        .map(IoSlice::new)
        .collect();
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        let written = socket.write_vectored(rest).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        outgoing.wrote(written);
        IoSlice::advance_slices(&mut rest, written);
    }
    Ok(())
}
