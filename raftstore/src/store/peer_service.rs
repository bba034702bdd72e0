//! What this node does for other nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::Core;
use super::power_loss_recovery::{Standing, commit_shown};
use crate::config::{Admitted, JoinRequest, JoinTrial};
use crate::faults::{Passed, Point};
use crate::storage::room::is_lack_of_room;
use crate::storage::snapshot::Incoming;
use crate::transport::server::Service;
use crate::types::{SnapshotMeta, Vote};
use crate::wire::{AskToJoin, MembershipChange, OpeningReply, Proposed, Request, Response, TryOut};

/// Snapshots that are received at once; an older one of the same peer is given up first.
const INCOMING_MAX: usize = 4;
/// Longest wait that another node can ask for.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// How long a joined node may take to start and catch up before it stays a learner.
const PROMOTE_MAX: Duration = Duration::from_secs(600);
/// Pause before a corrupt snapshot is refused.
const CORRUPT_PAUSE: Duration = Duration::from_secs(1);

const SNAPSHOT_CORRUPT: &str = "the snapshot arrived corrupt";
const DISK_STALLED: &str = "the disk of this node's data directory is stalled";

/// When a wait for another node ends at the latest.
fn wait_end(timeout: Duration) -> tokio::time::Instant {
    tokio::time::Instant::now() + timeout.min(WAIT_MAX)
}

impl Service for Core {
    fn serve(self: Arc<Self>, from: u64, request: Request) -> BoxFuture<'static, Response> {
        self.last_heard.note(from);
        async move { self.answer(from, request).await }.boxed()
    }

    fn join(self: Arc<Self>, join: AskToJoin) -> BoxFuture<'static, OpeningReply> {
        async move { self.admit(join).await.unwrap_or_else(OpeningReply::Refused) }.boxed()
    }

    fn try_out(self: Arc<Self>, newcomer: TryOut) -> BoxFuture<'static, OpeningReply> {
        async move {
            let Some(admission) = &self.config.admission else {
                return OpeningReply::Refused(
                    "this node does not admit nodes; use another one's token".to_owned(),
                );
            };
            let TryOut {
                secret,
                address,
                mark,
            } = newcomer;
            let tried = admission
                .try_out(JoinTrial {
                    secret,
                    address,
                    mark,
                })
                .await;
            tried.map_or_else(OpeningReply::Refused, |members| OpeningReply::TriedOut {
                members,
            })
        }
        .boxed()
    }

    fn closed(&self, from: u64) {
        // A full queue is being worked on already.
        let _ = self.closed.try_send(from);
    }
}

impl Core {
    async fn answer(self: Arc<Self>, from: u64, request: Request) -> Response {
        let refused = |err: &dyn ToString| Response::Refused(err.to_string());
        match request {
            Request::Append(_) | Request::SnapshotBegin { .. } | Request::SnapshotEnd { .. } if self.is_deaf() => {
                Response::Refused("this node may have forgotten that it voted for another leader: it listens in a moment".to_owned())
            }
            Request::Append(rpc) if self.is_superseded_by(&rpc) => {
                let holds_stable_part = self.is_stable_part_held_by(rpc.vote.leader_id.node_id).await;
                Response::Refused(self.refuse_leader(rpc.vote, holds_stable_part).await)
            }
            Request::Append(mut rpc) => {
                self.pace.lock().hear(rpc.vote.leader_id, tokio::time::Instant::now());
                self.note_leader(rpc.vote);
                if !rpc.entries.is_empty() && !self.accepts_entries() {
                    return Response::Refused(DISK_STALLED.to_owned());
                }
                rpc.leader_commit = commit_shown(&rpc);
                let append = async { self.raft.append_entries(rpc).await.map_or_else(|err| refused(&err), |done| Response::Append(done.into())) };
                self.between(Point::FollowerBeforeAppend, append, Point::FollowerAfterAppend).await
            }
            Request::Vote(rpc) | Request::PreVote(rpc) if !self.may_vote(&rpc) => Response::Vote(self.no_vote()),
            Request::PreVote(_) if self.pace.lock().waits_for_leader(tokio::time::Instant::now()) => {
                Response::Vote(self.no_vote())
            }
            Request::Vote(rpc) => {
                let (term, last) = (rpc.vote.leader_id.term, rpc.last_log_id);
                let vote = async {
                    let answer = self.raft.vote(rpc.for_voter(self.vote())).await.map_or_else(|err| refused(&err), Response::Vote);
                    // After the answer: this voter's own election must not overtake it.
                    if self.report().last > last {
                        self.outlasted.send_if_modified(|outlasted| {
                            let newer = *outlasted < term;
                            *outlasted = term.max(*outlasted);
                            newer
                        });
                    }
                    answer
                };
                self.between(Point::VoteBeforeAnswer, vote, Point::VoteAfterAnswer).await
            }
            Request::PreVote(rpc) => self.raft.pre_vote(rpc.for_voter(self.vote())).await.map_or_else(|err| refused(&err), Response::Vote),
            Request::TransferLeader(_) if *self.standing.borrow() != Standing::Sound => Response::Refused(
                "this node may have lost something when the power went: it cannot lead before it has caught up".to_owned(),
            ),
            Request::TransferLeader(rpc) => {
                self.raft.handle_transfer_leader(rpc).await.map_or_else(|err| refused(&err), Response::TransferLeader)
            }
            Request::SnapshotBegin { id } => self.snapshot_begin(from, id).await.map_or_else(|err| refused(&err), |()| Response::Done),
            Request::SnapshotChunk { id, offset, chunk } => {
                self.snapshot_chunk(from, id, offset, chunk.0).await.map_or_else(|err| refused(&err), |()| Response::Done)
            }
            Request::SnapshotEnd { id, bytes, vote, meta } => {
                self.snapshot_end(from, id, bytes, vote, meta).await.unwrap_or_else(|err| refused(&err))
            }
            Request::Propose { leader, command } => {
                let max = self.config.limits.command_bytes_max;
                if command.data.0.len() > max {
                    return Response::Refused(format!("a command may have {max} bytes here"));
                }
                let proposed = self.submit(leader, command).await;
                if let Proposed::Committed { index } = proposed {
                    // It answers when it has applied it itself.
                    self.commit_notices.notify(index);
                }
                Response::Proposed(proposed)
            }
            Request::ReadIndex => match self.read_index().await {
                Some(index) => {
                    self.commit_notices.notify(index);
                    Response::Index(index)
                }
                None => Response::NotLeader,
            },
            Request::WaitEntry { entry, timeout } => match self.wait_settled(entry.index, wait_end(timeout)).await {
                // The log keeps what was applied from it, until the node starts over.
                Ok(_) if !self.agrees_with(entry.leader_id, entry.index) => {
                    Response::Refused(format!("another entry than that of term {} is in its log at {}", entry.leader_id.term, entry.index))
                }
                done => done.map_or_else(|err| refused(&err), |settled| settled_answer(entry.index, settled)),
            },
            Request::Standing => {
                let report = self.report();
                Response::Standing { in_doubt: report.in_doubt, last: report.last, votes: *self.standing.borrow() == Standing::Sound }
            }
            Request::LogEnd => self.log_end_as_leader().await.map_or(Response::NotLeader, Response::LogEnd),
            Request::Holds(entry) => match self.holds(entry) {
                Some(holds) => Response::Holds(holds),
                None => Response::Refused("this node is stopping".to_owned()),
            },
            Request::Membership(change) => self.change_as_leader(&change).await,
            Request::Call(payload) => self.call_handler(from, payload.0.to_vec()).await,
        }
    }

    /// Answers between two points. A fault at the first leaves the work undone, at the second it
    /// hides that it was done.
    async fn between(
        &self,
        before: Point,
        work: impl Future<Output = Response>,
        after: Point,
    ) -> Response {
        if matches!(self.reach(before).await, Passed::Lost | Passed::Failed) {
            return Response::Refused(format!("a fault on purpose at {before}"));
        }
        let response = work.await;
        match self.reach(after).await {
            Passed::On | Passed::Twice => response,
            Passed::Lost | Passed::Failed => {
                Response::Refused(format!("a fault on purpose at {after}"))
            }
        }
    }

    async fn call_handler(&self, from: u64, payload: Vec<u8>) -> Response {
        let max = self.config.limits.call_bytes_max;
        if payload.len() > max {
            return Response::Refused(format!("a call may have {max} bytes here"));
        }
        match &self.config.call_handler {
            Some(handler) => Response::Call(handler(from, payload).await.into()),
            None => Response::Refused("this node takes no calls".to_owned()),
        }
    }

    async fn snapshot_begin(&self, from: u64, id: u64) -> io::Result<()> {
        // A peer sends one snapshot at a time: what it began before will not be finished.
        let earlier = (from, 0)..=(from, u64::MAX);
        let old: Vec<_> = self
            .incoming
            .lock()
            .extract_if(earlier, |_, _| true)
            .collect();
        for (_, file) in old {
            self.discard(file).await;
        }
        if self.incoming.lock().len() >= INCOMING_MAX {
            return Err(io::Error::other("too many snapshots are being received"));
        }
        if !self.accepts_entries() {
            return Err(io::Error::other(DISK_STALLED));
        }
        let database = self.state.database().clone();
        let create = move || Incoming::create(&database, from, id);
        let file = self.config.environment.block(create).await?;
        self.incoming.lock().insert((from, id), file);
        Ok(())
    }

    async fn discard(&self, file: Incoming) {
        self.config.environment.block(move || file.discard()).await;
    }

    async fn snapshot_chunk(
        &self,
        from: u64,
        id: u64,
        offset: u64,
        chunk: Arc<[u8]>,
    ) -> io::Result<()> {
        self.or_fail(Point::SnapshotChunk).await?;
        let mut file = self.take_incoming(from, id)?;
        let adding = move || {
            let added = file.add(offset, &chunk);
            (file, added)
        };
        let (file, added) = self.config.environment.block(adding).await;
        if added.as_ref().is_err_and(is_lack_of_room) {
            // The log may need what it has taken.
            self.discard(file).await;
        } else {
            self.incoming.lock().insert((from, id), file);
        }
        added
    }

    async fn snapshot_end(
        &self,
        from: u64,
        id: u64,
        bytes: u64,
        vote: Vote,
        meta: SnapshotMeta,
    ) -> io::Result<Response> {
        self.or_fail(Point::SnapshotEnd).await?;
        let file = self.take_incoming(from, id)?;
        // It replaces all that this node holds, also where the leader's history is another one.
        let holds_stable_part = self.is_stable_part_held_by(from).await;
        // A former leader need not hold the entries committed since: Raft tells it of the new
        // leader.
        let is_refused =
            holds_stable_part != Some(true) || self.is_superseded_by_snapshot(vote, &meta);
        if is_refused && !self.is_former(vote) {
            self.discard(file).await;
            return Ok(Response::Refused(
                self.refuse_leader(vote, holds_stable_part).await,
            ));
        }
        let announced = meta.clone();
        let finish = move || file.finish(bytes, &announced);
        let file = match self.config.environment.block(finish).await {
            Err(err) if err.kind() == io::ErrorKind::InvalidData => {
                return Ok(self.refuse_corrupt_snapshot(from, &err).await);
            }
            finished => finished?,
        };
        let snapshot = openraft::Snapshot {
            meta,
            snapshot: file,
        };
        self.raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map(Response::Snapshot)
            .map_err(io::Error::other)
    }

    async fn refuse_corrupt_snapshot(&self, from: u64, err: &io::Error) -> Response {
        if self.peer_admission.has_refused(from, SNAPSHOT_CORRUPT) {
            tracing::warn!(from, %err, "corrupt Raft snapshot received and discarded: if this node \
                does not catch up, restart the sender, and check the disks of both nodes");
        }
        // The sender tries again as soon as it is answered.
        tokio::time::sleep(CORRUPT_PAUSE).await;
        Response::Refused(SNAPSHOT_CORRUPT.to_owned())
    }

    async fn or_fail(&self, point: Point) -> io::Result<()> {
        match self.reach(point).await {
            Passed::On | Passed::Twice => Ok(()),
            Passed::Lost | Passed::Failed => {
                Err(io::Error::other(format!("a fault on purpose at {point}")))
            }
        }
    }

    fn take_incoming(&self, from: u64, id: u64) -> io::Result<Incoming> {
        self.incoming
            .lock()
            .remove(&(from, id))
            .ok_or_else(|| io::Error::other("this snapshot was not begun, or was given up"))
    }

    async fn admit(self: Arc<Self>, join: AskToJoin) -> Result<OpeningReply, String> {
        let admission = self
            .config
            .admission
            .as_ref()
            .ok_or("this node does not admit nodes; use another one's token")?;
        if join.address.is_empty() || join.address.len() > 255 {
            return Err(format!("the address \"{}\" is not usable", join.address));
        }
        let (secret, node_id, address) = (join.secret, join.node_id, join.address.clone());
        let request = JoinRequest {
            secret,
            node_id,
            address,
            public_key: join.public_key,
            about: join.about,
        };
        let admitted = admission.admit(request).await?;
        let Admitted {
            node_id,
            certificate_pem,
            authorities_pem,
        } = admitted;
        let members: BTreeMap<u64, String> = self
            .status()
            .members
            .into_iter()
            .map(|(id, member)| (id, member.address))
            .collect();
        tracing::info!(node_id, address = join.address, "a node joins");
        let core = self.clone();
        tokio::spawn(async move { core.welcome(node_id, join.address).await });
        let cluster = self.config.identity.cluster.as_u128();
        Ok(OpeningReply::Admitted {
            node_id,
            cluster,
            certificate_pem,
            authorities_pem,
            members,
        })
    }

    /// Adds a joined node as a learner, and makes it a voter when it has caught up.
    async fn welcome(self: Arc<Self>, node_id: u64, address: String) {
        let deadline = tokio::time::Instant::now() + PROMOTE_MAX;
        for change in [
            MembershipChange::AddLearner { node_id, address },
            MembershipChange::Promote { node_id },
        ] {
            if let Err(err) = self.change_membership(&change, deadline).await {
                tracing::warn!(node_id, %err, "joined node not added as a voter: run `holdfast node promote` when it runs");
                return;
            }
        }
    }
}

/// `Done` when everything up to the asked entry has settled.
fn settled_answer(asked: u64, settled: u64) -> Response {
    if settled >= asked {
        Response::Done
    } else {
        Response::Index(settled)
    }
}
