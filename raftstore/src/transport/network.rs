//! Raft's messages over the transport.

use std::fmt::Display;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::RaftNetworkFactory;
use openraft::errors::NetworkError;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answer_times::AnswerTimes;
use super::append_window::{APPENDS_MAX, AppendWindow, Sent, Turn};
use super::commit_notice::{self, CommitNotices};
use super::peers::{Lane, Peers};
use crate::environment::{DiskFile, Environment, OpenFile};
use crate::error::CallError;
use crate::faults::{Passed, Point};
use crate::storage::log::backlog::STALL_MAX;
use crate::storage::snapshot::{self, SnapshotFile};
use crate::types::{Blob, LeaderId, Node, Snapshot, TypeConfig, Vote};
use crate::wire::{self, Request, Response};

/// Bytes of a snapshot sent with one request.
const CHUNK_BYTES: usize = 1 << 20;
/// Longest wait for one chunk, and for the installation at the end.
const CHUNK_MAX: Duration = Duration::from_secs(10);
const INSTALL_MAX: Duration = Duration::from_secs(600);
/// Pause before a peer that cannot be reached is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longest wait for entries to be written: a batch has to be synced, which takes longer than a
/// heartbeat on a slow disk.
const APPEND_MAX: Duration = Duration::from_secs(2);
/// Longest wait for a vote.
pub(crate) const VOTE_MAX: Duration = Duration::from_millis(500);

/// A leader whose process is known to be dead. While it is set, our requests for votes for the time
/// after it say that its lease may be disregarded: the port that refused us belongs to the process
/// that held the lease.
#[derive(Debug, Default)]
pub(crate) struct DeadLeader(Mutex<Option<LeaderId>>);

impl DeadLeader {
    pub(crate) fn set(&self, leader: LeaderId) {
        *self.0.lock() = Some(leader);
    }

    /// Forgets it when another node leads.
    pub(crate) fn superseded_by(&self, leader: LeaderId) {
        self.0.lock().take_if(|dead| *dead != leader);
    }

    fn covers(&self, vote: &Vote) -> bool {
        self.0.lock().is_some_and(|dead| dead < vote.leader_id)
    }
}

/// Makes a [`PeerNetwork`] per peer.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) own_id: u64,
    pub(crate) cluster: u128,
    pub(crate) peers: Arc<Peers>,
    pub(crate) dead_leader: Arc<DeadLeader>,
    pub(crate) commit_notices: Arc<CommitNotices>,
    pub(crate) answer_times: Arc<AnswerTimes>,
    pub(crate) append_window: Arc<AppendWindow>,
    pub(crate) snapshot_ids: Arc<AtomicU64>,
    pub(crate) environment: Environment,
}

/// One peer, for Raft.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    network: Network,
    target: u64,
}

/// What became of an append.
struct Appended {
    result: AppendResult<TypeConfig>,
    /// The peer took all of it.
    whole: bool,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &Node) -> PeerNetwork {
        self.peers.set_address(target, &node.addr);
        PeerNetwork {
            network: self.clone(),
            target,
        }
    }
}

impl PeerNetwork {
    async fn ask(
        &self,
        what: RPCTypes,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, RPCError<TypeConfig>> {
        let answered = self
            .network
            .peers
            .request(self.target, Lane::Raft, &request, timeout)
            .await;
        self.judge(what, answered, timeout)
    }

    fn judge(
        &self,
        what: RPCTypes,
        answered: Result<Response, CallError>,
        timeout: Duration,
    ) -> Result<Response, RPCError<TypeConfig>> {
        match answered {
            Ok(Response::Refused(because)) => {
                Err(RPCError::Network(NetworkError::from_string(because)))
            }
            Ok(response) => Ok(response),
            Err(CallError::Timeout { .. }) => Err(RPCError::Timeout(Timeout {
                action: what,
                id: self.network.own_id,
                target: self.target,
                timeout,
            })),
            Err(
                err @ (CallError::Refused { .. }
                | CallError::Unreachable { .. }
                | CallError::UnknownNode { .. }),
            ) => Err(RPCError::Unreachable(Unreachable::new(&err))),
            Err(err) => Err(RPCError::Network(NetworkError::new(&err))),
        }
    }

    /// Sends entries and gives what becomes of them: to be waited for while the next ones are sent.
    async fn append(
        self,
        rpc: AppendEntriesRequest<TypeConfig>,
        turn: Turn,
    ) -> BoxFuture<'static, Result<Appended, RPCError<TypeConfig>>> {
        let prev = rpc.prev_log_id;
        let last = rpc.entries.last().map_or(prev, |entry| Some(entry.log_id));
        let (times, target) = (self.network.answer_times.clone(), self.target);
        // A heartbeat has nothing to write, and the next one says the same.
        let is_heartbeat = rpc.entries.is_empty() && turn == Turn::Idle;
        let limit = if is_heartbeat {
            times.limit(target)
        } else {
            APPEND_MAX
        };
        let (asked, request) = (Instant::now(), Request::Append(rpc));
        let sent = (self.network.peers)
            .send(target, Lane::Raft, &request, limit)
            .await;
        async move {
            let answered = match sent {
                Ok(mut answer) => {
                    if !is_heartbeat {
                        answer.grace = STALL_MAX;
                    }
                    self.network.peers.answer(answer).await
                }
                Err(err) => Err(err),
            };
            if is_heartbeat {
                match &answered {
                    Ok(_) => {
                        times.answered(target, asked.elapsed());
                        self.network.append_window.heartbeat_answered(target, asked);
                    }
                    Err(CallError::Timeout { .. }) => times.unanswered(target),
                    Err(_) => {}
                }
            }
            match self.judge(RPCTypes::AppendEntries, answered, APPEND_MAX)? {
                Response::Append(response) => {
                    let result = response
                        .into_result(prev, last)
                        .ok_or_else(|| self.misfit())?;
                    let whole = result == Ok(last);
                    Ok(Appended { result, whole })
                }
                _ => Err(self.misfit()),
            }
        }
        .boxed()
    }

    fn misfit(&self) -> RPCError<TypeConfig> {
        RPCError::Network(NetworkError::from_string(format!(
            "unexpected response from node {}",
            self.target
        )))
    }

    async fn bulk(
        &self,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, StreamingError<TypeConfig>> {
        match self
            .network
            .peers
            .request(self.target, Lane::Bulk, &request, timeout)
            .await
        {
            Ok(Response::Refused(because)) => {
                Err(StreamingError::Network(NetworkError::from_string(because)))
            }
            Ok(response) => Ok(response),
            Err(err) => Err(StreamingError::Unreachable(Unreachable::new(&err))),
        }
    }

    /// Sends a snapshot's file, and returns its length if it is intact.
    async fn send_file(
        &self,
        id: u64,
        snapshot: &SnapshotFile,
    ) -> Result<u64, StreamingError<TypeConfig>> {
        let environment = &self.network.environment;
        let unusable = |err: io::Error| {
            // A file that was replaced is missing as a matter of course.
            if snapshot.mark_unusable() && err.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%err, "this node's Raft snapshot is unusable, and is made again: \
                    check the disk of the data directory");
            }
            not_sent(err)
        };
        // Opened first: a newer snapshot may remove the file while it is being sent.
        let (disk, path) = (environment.disk.clone(), snapshot.path.clone());
        let open = move || disk.open(&path, OpenFile::Read);
        let file = environment.block(open).await.map_err(unusable)?;
        self.bulk(Request::SnapshotBegin { id }, CHUNK_MAX).await?;
        let mut offset = 0;
        loop {
            let file = file.clone();
            let read = move || read_chunk(file.as_ref(), offset);
            let chunk = environment.block(read).await.map_err(unusable)?;
            if chunk.is_empty() {
                break;
            }
            let (sent, chunk) = (chunk.len() as u64, Blob::from(chunk));
            self.bulk(Request::SnapshotChunk { id, offset, chunk }, CHUNK_MAX)
                .await?;
            offset += sent;
        }
        // Last, so that it also covers what changed during the transfer. It closes the file, which
        // waits for the disk if the file was removed meanwhile.
        let (path, cluster) = (snapshot.path.clone(), self.network.cluster);
        let verify = move || snapshot::verify_open(file, &path, cluster);
        environment.block(verify).await.map_err(unusable)?;
        Ok(offset)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let id = self.network.snapshot_ids.fetch_add(1, Ordering::Relaxed);
        if self.network.environment.reach(Point::SnapshotBegin).await == Passed::Failed {
            return Err(not_sent("a fault on purpose"));
        }
        if snapshot.snapshot.is_unusable() {
            return Err(not_sent("it is being made again"));
        }
        let bytes = self.send_file(id, &snapshot.snapshot).await?;
        match self
            .bulk(
                Request::SnapshotEnd {
                    id,
                    bytes,
                    vote,
                    meta: snapshot.meta,
                },
                INSTALL_MAX,
            )
            .await?
        {
            Response::Snapshot(response) => Ok(response),
            _ => Err(StreamingError::Network(NetworkError::from_string(format!(
                "unexpected response from node {}",
                self.target
            )))),
        }
    }
}

fn not_sent(because: impl Display) -> StreamingError<TypeConfig> {
    let text = format!("the snapshot cannot be read: {because}");
    StreamingError::Network(NetworkError::from_string(text))
}

fn read_chunk(file: &dyn DiskFile, offset: u64) -> io::Result<Vec<u8>> {
    let left = file.len()?.saturating_sub(offset);
    let mut chunk = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(CHUNK_BYTES)];
    file.read_exact_at(&mut chunk, offset)?;
    Ok(chunk)
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.clone().append(rpc, Turn::Idle).await;
        Ok(answer.await?.result)
    }

    /// The next entries, or the news that the last ones are committed, need not wait for the answer
    /// to those before them.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let peer = self.clone();
        let input = commit_notice::hold_back(input, self.network.commit_notices.clone());
        let sent = stream::unfold(
            (peer, Box::pin(input), None),
            |(peer, mut input, last)| async move {
                let turn = peer.network.append_window.turn(peer.target, last).await?;
                let rpc = input.next().await?;
                let answer = peer.clone().append(rpc, turn).await;
                let (tell, stored) = oneshot::channel();
                let answer = async move {
                    let appended = answer.await;
                    if matches!(appended, Ok(Appended { whole: true, .. })) {
                        // The next request may have been sent already.
                        let _ = tell.send(());
                    }
                    appended
                };
                let at = Instant::now();
                Some((answer, (peer, input, Some(Sent { at, stored }))))
            },
        );
        let appended = sent.buffered(APPENDS_MAX).boxed();
        // What follows a failure, a conflict or a part was sent in vain: the stream ends there.
        let ends = stream::unfold(Some(appended), |appended| async move {
            let mut appended = appended?;
            let (item, goes_on) = match appended.next().await? {
                Ok(Appended { result, whole }) => (Ok(result), whole),
                Err(err) => (Err(err), false),
            };
            Some((item, goes_on.then_some(appended)))
        });
        future::ready(Ok(ends.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut rpc = wire::VoteRequest::from(rpc);
        rpc.overrides_lease |= self.network.dead_leader.covers(&rpc.vote);
        match self
            .ask(RPCTypes::Vote, Request::Vote(rpc), VOTE_MAX)
            .await?
        {
            Response::Vote(response) => Ok(response),
            _ => Err(self.misfit()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .ask(RPCTypes::PreVote, Request::PreVote(rpc.into()), VOTE_MAX)
            .await?
        {
            Response::Vote(response) => Ok(response),
            _ => Err(self.misfit()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .ask(
                RPCTypes::TransferLeader,
                Request::TransferLeader(req),
                option.hard_ttl(),
            )
            .await?
        {
            Response::TransferLeader(response) => Ok(response),
            _ => Err(self.misfit()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_PAUSE)))
    }
}
