//! SMB Direct without a device, for tests and the simulation: a queue pair over a byte stream, and a
//! client that turns it into the byte stream of TCP.

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use smb_direct::{Completion, Descriptor, Direction, Error, PACKET_BYTES, QueuePair, Settings};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream},
    sync::mpsc,
};
use tokio_util::task::AbortOnDropHandle;

use super::driver::Driver;
use crate::send::Frame;

/// The client's MaxFragmentedSize: the least that MS-SMBD allows.
pub const CLIENT_MESSAGE_BYTES: u32 = 128 << 10;

/// The memory that a client in this process has registered.
#[derive(Default)]
pub struct Memory {
    /// The buffers by their keys. Offsets count from the start of a buffer.
    pub buffers: BTreeMap<u32, Vec<u8>>,
    /// The keys that the server has invalidated.
    pub invalidated: Vec<u32>,
    /// Runs in the middle of the next transfer.
    pub during_transfer: Option<Box<dyn FnOnce() + Send>>,
}

type Event = Result<(Completion, Vec<u8>), Error>;

/// One end of a connection. In the stream each packet has a length of two bytes in front, and an
/// empty one acknowledges a send.
pub struct Emulated {
    packets: mpsc::UnboundedSender<Vec<u8>>,
    completed: mpsc::UnboundedSender<Event>,
    completions: mpsc::UnboundedReceiver<Event>,
    received: Vec<u8>,
    buffer: Vec<u8>,
    memory: Arc<Mutex<Memory>>,
    _device: AbortOnDropHandle<()>,
}

impl Emulated {
    /// An end over a stream. Its transfers reach `memory`.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        memory: Arc<Mutex<Memory>>,
    ) -> Self {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (packets, mut to_send) = mpsc::unbounded_channel::<Vec<u8>>();
        let (completed, completions) = mpsc::unbounded_channel();
        let (acknowledge, report) = (packets.clone(), completed.clone());
        let device = async move {
            let reading = async {
                loop {
                    let mut packet = vec![0; reader.read_u16().await?.into()];
                    reader.read_exact(&mut packet).await?;
                    if packet.is_empty() {
                        _ = report.send(Ok((Completion::Sent, packet)));
                    } else {
                        _ = acknowledge.send(Vec::new());
                        _ = report.send(Ok((Completion::Received, packet)));
                    }
                }
            };
            let writing = async {
                while let Some(packet) = to_send.recv().await {
                    let length = (packet.len() as u16).to_be_bytes();
                    writer.write_all(&[&length, &packet[..]].concat()).await?;
                }
                Ok(())
            };
            let ended: io::Result<()> = tokio::select! {
                biased;
                ended = reading => ended,
                ended = writing => ended,
            };
            _ = report.send(Err(Error::Device(format!("{ended:?}"))));
        };
        Self {
            packets,
            completed,
            completions,
            received: Vec::new(),
            buffer: vec![0; PACKET_BYTES],
            memory,
            _device: AbortOnDropHandle::new(tokio::spawn(device)),
        }
    }

    /// Negotiates as the client. The result carries each message behind its length.
    ///
    /// # Errors
    /// The server refuses, or does not answer.
    pub async fn connect(self, silence: Duration) -> io::Result<DuplexStream> {
        let settings = Settings {
            message_bytes_max: CLIENT_MESSAGE_BYTES,
            ..super::settings(silence)
        };
        let driver = Driver::connect(self, settings).await;
        let driver = driver.map_err(io::Error::other)?;
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(theirs);
            let ((inbox, mut arrived), (frames, queue)) = (mpsc::channel(1), mpsc::channel(1));
            let (outgoing, no_transfers) = (driver.outgoing(), mpsc::channel(1).1);
            let requests = async {
                while let Ok(length) = reader.read_u32().await {
                    let mut message = vec![0; length as usize];
                    reader.read_exact(&mut message).await?;
                    _ = frames.send(Frame::new(vec![(message, 0)])).await;
                }
                io::Result::Ok(())
            };
            let responses = async {
                while let Some(message) = arrived.recv().await {
                    writer
                        .write_u32(bytes::BytesMut::len(&message) as u32)
                        .await?;
                    writer.write_all(&message).await?;
                }
                io::Result::Ok(())
            };
            tokio::select! {
                biased;
                _ = responses => {}
                _ = requests => {}
                _ = driver.run(inbox, queue, no_transfers, &outgoing, || usize::MAX) => {}
            }
        });
        Ok(ours)
    }
}

impl QueuePair for Emulated {
    fn poll_completion(&mut self, cx: &mut Context<'_>) -> Poll<Result<Completion, Error>> {
        let event = ready!(self.completions.poll_recv(cx)).expect("it has a sender itself");
        let (completion, packet) = event?;
        self.received = packet;
        Poll::Ready(Ok(completion))
    }

    fn received(&self) -> &[u8] {
        &self.received
    }

    fn send_buffer(&mut self) -> &mut [u8] {
        &mut self.buffer
    }

    fn send(&mut self, length: usize, invalidate: Option<u32>) -> Result<(), Error> {
        self.memory.lock().invalidated.extend(invalidate);
        // The end of the stream is reported as a completion.
        _ = self.packets.send(self.buffer[..length].to_vec());
        Ok(())
    }

    fn transfer(
        &mut self,
        direction: Direction,
        mut buffer: Vec<u8>,
        start: usize,
        remote: &[Descriptor],
    ) -> Result<(), Error> {
        let (mut memory, mut ours) = (self.memory.lock(), &mut buffer[start..]);
        if let Some(meanwhile) = memory.during_transfer.take() {
            meanwhile();
        }
        for part in remote {
            let (offset, length) = (part.offset as usize, part.length as usize);
            let theirs = memory.buffers.get_mut(&part.token);
            let theirs = theirs.and_then(|buffer| buffer.get_mut(offset..)?.get_mut(..length));
            let (Some(theirs), Some(ours)) = (theirs, ours.split_off_mut(..length)) else {
                return Err(Error::Device("remote access error".to_owned()));
            };
            match direction {
                Direction::FromPeer => ours.copy_from_slice(theirs),
                Direction::ToPeer => theirs.copy_from_slice(ours),
            }
        }
        _ = (self.completed).send(Ok((Completion::Transferred(buffer), Vec::new())));
        Ok(())
    }
}
