//! One connection to a node: opened, used by many requests, kept awake, ended.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::super::framing::{self, OPENING_BYTES_MAX, Waiting};
use super::{ASK_PAUSE, Answer, Lane, Peers, QUEUE_FRAMES_MAX, SILENCE_MAX, STUCK_AFTER, Shared};
use crate::error::CallError;
use crate::faults::{Passed, Point};
use crate::pki;
use crate::wire::{Opening, OpeningReply, Request, Response};

pub(super) struct Connection {
    address: String,
    pub(super) lane: Lane,
    frames: mpsc::Sender<Waiting>,
    pub(super) shared: Arc<Shared>,
}

impl Connection {
    /// It leads to this address and has not broken.
    pub(super) fn is_to(&self, address: &str) -> bool {
        self.address == address && !self.shared.closed.is_cancelled()
    }

    /// Requests have timed out for a while, and nothing has arrived.
    pub(super) fn is_stuck(&self) -> bool {
        (self.shared.unanswered_since.lock()).is_some_and(|since| since.elapsed() >= STUCK_AFTER)
    }

    pub(super) async fn open(
        peers: &Peers,
        node: u64,
        lane: Lane,
        address: String,
    ) -> Result<Self, CallError> {
        let unreachable = |because: String| CallError::Unreachable { node, because };
        match peers.faults.reach(peers.own_id, Point::Connect).await {
            Passed::On | Passed::Twice => {}
            Passed::Lost => std::future::pending().await,
            Passed::Failed => return Err(unreachable("a fault on purpose".to_owned())),
        }
        let stream = peers
            .network
            .connect(address.clone())
            .await
            .map_err(|err| match err.kind() {
                io::ErrorKind::ConnectionRefused => CallError::Refused { node },
                _ => unreachable(format!("{address}: {err}")),
            })?;
        let mut stream = peers
            .security
            .connect(pki::server_name(peers.cluster, node), stream)
            .await
            .map_err(|err| {
                let because = format!(
                    "{address} is not node {node} of cluster {}, or the connection broke: {err}",
                    peers.cluster
                );
                // Its certificate, or ours, is not what it should be: that does not go away by
                // itself.
                if err.kind() == io::ErrorKind::InvalidData
                    && peers.peer_admission.turned_away_by(node, &because)
                {
                    tracing::warn!(node, because, "another process answers at a member's address: correct the address with `holdfast node address`");
                }
                unreachable(because)
            })?;
        let (oldest, newest) = peers.peer_admission.offer();
        let hello = Opening::Hello {
            oldest,
            newest,
            cluster: peers.cluster.as_u128(),
            from: peers.own_id,
            to: node,
        };
        let opened = async {
            let frame = framing::frame(0, &hello, OPENING_BYTES_MAX)
                .map_err(|_| io::Error::other("the handshake is too long"))?;
            tokio::io::AsyncWriteExt::write_all(&mut stream, &frame).await?;
            tokio::io::AsyncWriteExt::flush(&mut stream).await?;
            let (_, envelope) = framing::read(&mut stream, OPENING_BYTES_MAX).await?;
            framing::decode::<OpeningReply>(&envelope)
        };
        let version = match opened
            .await
            .map_err(|err| unreachable(format!("{address}: {err}")))?
        {
            OpeningReply::Welcome { version } => version,
            OpeningReply::Refused(because) => {
                if peers.peer_admission.turned_away_by(node, &because) {
                    tracing::warn!(node, because, "connection refused by a member");
                }
                return Err(CallError::Remote { node, because });
            }
            OpeningReply::Removed => {
                peers.peer_admission.was_removed(node);
                return Err(CallError::Remote {
                    node,
                    because: "this node was removed from the cluster".to_owned(),
                });
            }
            OpeningReply::Admitted { .. } | OpeningReply::TriedOut { .. } => {
                return Err(unreachable(format!("unexpected response from {address}")));
            }
        };
        peers
            .peer_admission
            .agreed(node, version)
            .map_err(unreachable)?;
        let (frames, queue) = mpsc::channel(QUEUE_FRAMES_MAX);
        let shared = Arc::new(Shared {
            next_id: AtomicU64::new(1),
            waiting: Mutex::default(),
            received: Mutex::new(Instant::now()),
            unanswered_since: Mutex::default(),
            closed: peers.stop.child_token(),
        });
        let (input, output) = tokio::io::split(stream);
        let (serving, counters, bytes_max) = (
            shared.clone(),
            peers.counters.clone(),
            peers.frame_bytes_max,
        );
        let asking = frames.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = run(&serving, input, framing::write_all(output, queue, counters.of(lane)), bytes_max) => {}
                () = keep_awake(&serving, asking) => {}
            }
            serving.closed.cancel();
            serving.waiting.lock().clear();
        });
        Ok(Self {
            address,
            lane,
            frames,
            shared,
        })
    }

    /// Makes the frame of a request, and gives it its number.
    pub(super) fn frame(
        &self,
        request: &Request,
        bytes_max: usize,
    ) -> Result<(u64, Waiting), CallError> {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let frame = framing::frame(id, request, bytes_max).map_err(|err| CallError::TooLarge {
            bytes: err.bytes,
            max: bytes_max,
        })?;
        let is_vote = matches!(
            request,
            Request::Vote(_) | Request::PreVote(_) | Request::TransferLeader(_)
        );
        let waiting = if is_vote {
            Waiting::vote(frame)
        } else {
            frame.into()
        };
        Ok((id, waiting))
    }

    /// Sends a frame whose answer is not waited for; a full queue loses it.
    pub(super) fn send_unasked(&self, frame: Waiting) {
        drop(self.frames.try_send(frame));
    }

    pub(super) async fn send(
        self: Arc<Self>,
        node: u64,
        id: u64,
        frame: Waiting,
        deadline: Instant,
    ) -> Result<Answer, CallError> {
        let (tell, answer) = oneshot::channel();
        self.shared.waiting.lock().insert(id, tell);
        let answer = Answer {
            connection: self,
            id,
            answer,
            node,
            sent: Instant::now(),
            deadline,
            grace: std::time::Duration::ZERO,
        };
        // Closing drops every waiting sender; one that was added after that must see it here.
        if answer.connection.shared.closed.is_cancelled() {
            return Err(CallError::Lost { node });
        }
        match timeout_at(deadline, answer.connection.frames.send(frame)).await {
            Ok(Ok(())) => Ok(answer),
            Ok(Err(_)) => Err(CallError::Lost { node }),
            Err(_) => Err(answer.connection.timed_out(node)),
        }
    }

    pub(super) fn probe(&self) {
        probe(&self.shared, &self.frames);
    }

    pub(super) fn timed_out(&self, node: u64) -> CallError {
        if self.shared.received.lock().elapsed() > SILENCE_MAX {
            self.shared.closed.cancel();
        }
        CallError::Timeout { node }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.closed.cancel();
    }
}

/// Returns when requests wait and the peer has given no answer for too long.
pub(super) async fn keep_awake(shared: &Shared, frames: mpsc::Sender<Waiting>) {
    let mut waiting_since = None;
    loop {
        tokio::time::sleep(ASK_PAUSE).await;
        if shared.waiting.lock().is_empty() {
            waiting_since = None;
            continue;
        }
        let since = *waiting_since.get_or_insert_with(Instant::now);
        let silent = shared.received.lock().max(since).elapsed();
        if silent > SILENCE_MAX {
            return;
        }
        if silent >= ASK_PAUSE / 2 {
            probe(shared, &frames);
        }
    }
}

/// Sends a request that the peer answers at once.
fn probe(shared: &Shared, frames: &mpsc::Sender<Waiting>) {
    let id = shared.next_id.fetch_add(1, Ordering::Relaxed);
    if let Ok(frame) = framing::frame(id, &Request::Standing, OPENING_BYTES_MAX) {
        // A full queue is being written, or its peer is silent: that shows.
        drop(frames.try_send(frame.into()));
    }
}

/// Serves a connection until either side ends it.
pub(super) async fn run(
    shared: &Shared,
    mut input: impl tokio::io::AsyncRead + Unpin,
    write: impl Future<Output = io::Result<()>>,
    bytes_max: usize,
) {
    let read = async {
        let mut newest = 0;
        loop {
            let (id, envelope) = framing::read(&mut input, bytes_max).await?;
            // The late answer to an older request does not show that requests still get through.
            if id > newest {
                newest = id;
                *shared.received.lock() = Instant::now();
                *shared.unanswered_since.lock() = None;
            }
            let response = framing::decode::<Response>(&envelope)?;
            if let Some(tell) = shared.waiting.lock().remove(&id) {
                // The caller may have given up in this moment.
                drop(tell.send(response));
            }
        }
    };
    let ended: io::Result<()> = tokio::select! {
        ended = read => ended,
        ended = write => ended,
        () = shared.closed.cancelled() => Ok(()),
    };
    if let Err(err) = ended {
        tracing::debug!(%err, "a connection to a peer ended");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_is_delivered_and_is_no_sign_that_requests_get_through() {
        let began = Instant::now();
        let (tell, late) = oneshot::channel();
        let shared = Shared {
            next_id: AtomicU64::new(3),
            waiting: Mutex::new([(1, tell)].into()),
            received: Mutex::new(began),
            unanswered_since: Mutex::default(),
            closed: CancellationToken::new(),
        };
        let (mut peer, input) = tokio::io::duplex(OPENING_BYTES_MAX);
        let answering = async move {
            for id in [2, 1] {
                tokio::time::sleep(ASK_PAUSE).await;
                let frame = framing::frame(id, &Response::Index(id), OPENING_BYTES_MAX);
                peer.write_all(&frame.ok().unwrap()).await.unwrap();
            }
        };
        let reading = run(&shared, input, std::future::pending(), OPENING_BYTES_MAX);
        tokio::join!(answering, reading);
        assert!(matches!(late.await, Ok(Response::Index(1))));
        assert_eq!(*shared.received.lock(), began + ASK_PAUSE);
    }
}
