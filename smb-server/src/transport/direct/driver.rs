//! The task that owns a queue pair: it moves packets between the device and the state machine, and
//! starts transfers.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use smb_direct::{Completion, Connection, Error, QueuePair, SENDS_MAX, Settings, TRANSFERS_MAX};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};

use crate::{
    metrics as names,
    send::Frame,
    state::{outgoing::Outgoing, transport::Transfer},
};

/// The negotiation timer of a listener (MS-SMBD 3.1.7.2).
const NEGOTIATE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Driver<Q> {
    queue_pair: Q,
    protocol: Connection,
    began: Instant,
    /// The message bytes in each incomplete send.
    sends: VecDeque<usize>,
    /// Bytes of messages whose sends are not complete. A completion is the acknowledgement of the
    /// peer's device.
    unacknowledged: Arc<AtomicU64>,
    transfers: VecDeque<(oneshot::Sender<Vec<u8>>, OwnedSemaphorePermit)>,
}

async fn send_and_wait(queue_pair: &mut impl QueuePair, packet: &[u8]) -> Result<(), Error> {
    post(queue_pair, packet)?;
    let completion = timeout(NEGOTIATE_MAX, poll_fn(|cx| queue_pair.poll_completion(cx)));
    completion.await.map_err(|_| Error::Silent)?.map(drop)
}

fn post(queue_pair: &mut impl QueuePair, packet: &[u8]) -> Result<(), Error> {
    queue_pair.send_buffer()[..packet.len()].copy_from_slice(packet);
    queue_pair.send(packet.len(), None)
}

/// Waits for the peer's first packet.
async fn first_packet(queue_pair: &mut impl QueuePair) -> Result<(), Error> {
    let completion = timeout(NEGOTIATE_MAX, poll_fn(|cx| queue_pair.poll_completion(cx)));
    match completion.await.map_err(|_| Error::Silent)?? {
        Completion::Received => Ok(()),
        _ => Err(Error::Protocol("a completion before the negotiation")),
    }
}

impl<Q: QueuePair> Driver<Q> {
    /// Negotiates as the server.
    pub(super) async fn accept(mut queue_pair: Q, settings: Settings) -> Result<Self, Error> {
        first_packet(&mut queue_pair).await?;
        match settings.accept(queue_pair.received(), Duration::ZERO) {
            Ok((protocol, response)) => {
                post(&mut queue_pair, &response)?;
                Ok(Self::new(queue_pair, protocol, [0].into()))
            }
            Err(rejected) => {
                if let Some(response) = rejected.response {
                    send_and_wait(&mut queue_pair, &response).await?;
                }
                Err(rejected.error)
            }
        }
    }

    /// Negotiates as the client, on a queue pair that completes a send before its answer arrives.
    pub(super) async fn connect(mut queue_pair: Q, settings: Settings) -> Result<Self, Error> {
        send_and_wait(&mut queue_pair, &settings.request()).await?;
        first_packet(&mut queue_pair).await?;
        let protocol = settings.connected(queue_pair.received(), Duration::ZERO)?;
        Ok(Self::new(queue_pair, protocol, VecDeque::new()))
    }

    fn new(queue_pair: Q, protocol: Connection, sends: VecDeque<usize>) -> Self {
        Self {
            queue_pair,
            protocol,
            began: Instant::now(),
            sends,
            unacknowledged: Arc::default(),
            transfers: VecDeque::new(),
        }
    }

    pub(super) const fn send_bytes_max(&self) -> usize {
        self.protocol.send_bytes_max()
    }

    /// What [`Self::run`] is to be given.
    pub(super) fn outgoing(&self) -> Outgoing {
        let bytes = Arc::downgrade(&self.unacknowledged);
        Outgoing::new(Box::new(move || {
            Some(bytes.upgrade()?.load(Ordering::Acquire))
        }))
    }

    /// Runs until the connection breaks, or `frames` has no sender.
    pub(super) async fn run(
        mut self,
        inbox: mpsc::Sender<BytesMut>,
        mut frames: mpsc::Receiver<Frame>,
        mut transfers: mpsc::Receiver<Transfer>,
        outgoing: &Outgoing,
        message_bytes_max: impl Fn() -> usize,
    ) -> Result<(), Error> {
        let mut timer = pin!(sleep_until(self.began));
        loop {
            self.send_packets()?;
            tokio::task::coop::consume_budget().await;
            tokio::select! {
                biased;
                Ok(place) = inbox.reserve(), if self.protocol.has_message() => {
                    place.send(self.protocol.take_message().unwrap_or_default());
                }
                Some(transfer) = transfers.recv(), if self.transfers.len() < TRANSFERS_MAX => {
                    self.begin_transfer(transfer)?;
                }
                frame = frames.recv(), if !self.protocol.is_sending() => match frame {
                    Some(frame) => self.begin_message(frame, outgoing)?,
                    None => return Ok(()),
                },
                completion = poll_fn(|cx| self.queue_pair.poll_completion(cx)) => {
                    self.complete(completion?, &message_bytes_max)?;
                }
                () = &mut timer => {
                    let next = self.protocol.tick(self.began.elapsed())?;
                    timer.as_mut().reset(self.began + next);
                }
            }
        }
    }

    fn send_packets(&mut self) -> Result<(), Error> {
        while self.sends.len() < SENDS_MAX
            && let Some(packet) = self.protocol.next_packet(self.queue_pair.send_buffer())
        {
            self.queue_pair.send(packet.length, packet.invalidate)?;
            self.sends.push_back(packet.data_bytes);
        }
        Ok(())
    }

    fn begin_message(&mut self, mut frame: Frame, outgoing: &Outgoing) -> Result<(), Error> {
        let length = frame.len();
        self.protocol.send(frame.take_parts(), frame.invalidate)?;
        // In this order, the acknowledged position is never too high.
        (self.unacknowledged).fetch_add(length as u64, Ordering::Release);
        frame.written(outgoing.wrote(length));
        metrics::counter!(names::BYTES_OUT).increment(length as u64);
        Ok(())
    }

    fn begin_transfer(&mut self, transfer: Transfer) -> Result<(), Error> {
        let (direction, buffer, start) = (transfer.direction, transfer.buffer, transfer.start);
        metrics::counter!(names::RDMA_BYTES).increment((buffer.len() - start) as u64);
        self.transfers.push_back((transfer.done, transfer.memory));
        (self.queue_pair).transfer(direction, buffer, start, &transfer.remote)
    }

    fn complete(&mut self, completion: Completion, limit: impl Fn() -> usize) -> Result<(), Error> {
        match completion {
            Completion::Received => {
                let (packet, now) = (self.queue_pair.received(), self.began.elapsed());
                self.protocol.receive(packet, limit(), now)?;
            }
            Completion::Sent => {
                let bytes = self.sends.pop_front().unwrap_or(0);
                (self.unacknowledged).fetch_sub(bytes as u64, Ordering::Release);
            }
            Completion::Transferred(buffer) => {
                if let Some((done, _memory)) = self.transfers.pop_front() {
                    // Its request may have ended.
                    _ = done.send(buffer);
                }
            }
        }
        Ok(())
    }
}
