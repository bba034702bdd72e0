//! The requests with which two nodes compare their directories of a share. Decides nothing.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use holdfast_base::{
    may_hang,
    peers::{self, PeerCall},
};
use persistence::Store;
use persistence_model::{Node, NodeId, ShareId};
use serde::{Deserialize, Serialize};
use smb_backend::VisibilityFile;
use tokio::time::{Instant, timeout_at};

use super::{
    Admission, Directory,
    decision::{Comparison, Facts, Peer, Phase},
};

/// Longest wait for other nodes while clients may be waiting for this one.
const SHORT: Duration = Duration::from_secs(1);
/// Longest wait otherwise, and for one step.
const LONG: Duration = Duration::from_secs(5);

/// A request about a share's directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Question {
    /// How far the node is. Is answered from memory.
    Status,
    /// Works on a test file.
    Step(Step, VisibilityFile),
    /// The node shall compare its directory with those of the others again.
    CompareAgain,
}

/// What to do with a [`VisibilityFile`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Step {
    /// Creates the file.
    Create,
    /// Looks the file up.
    Look,
    /// Removes the file.
    Remove,
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Answer {
    /// How far the node is.
    Status {
        /// The state of its admission.
        phase: Phase,
        /// The inode number of the share's marker there.
        marker_inode: Option<u64>,
        /// It can write to the directory.
        is_writable: bool,
    },
    /// None: it has failed. False: the file is not visible.
    Step(Option<bool>),
}

/// Answers another node.
pub async fn answer(share: ShareId, question: Question) -> Answer {
    let admission = Admission::current();
    match question {
        Question::Step(step, file) => Answer::Step(match admission {
            Some(admission) => admission.step(share, step, file).await,
            None => None,
        }),
        Question::Status | Question::CompareAgain => {
            let status = admission.map(|admission| {
                let entry = admission.entry(share);
                if matches!(question, Question::CompareAgain) {
                    entry.state.lock().needs_comparison = true;
                    admission.compare_in_background(share, &entry);
                }
                let state = entry.state.lock();
                (state.phase, state.directory.clone())
            });
            let (phase, directory) = status.unwrap_or_default();
            Answer::Status {
                phase,
                marker_inode: directory.as_ref().map(|found| found.marker_inode),
                is_writable: directory.is_some_and(|found| found.is_writable),
            }
        }
    }
}

/// Has all live file servers compare their directories of a share again.
pub async fn compare_everywhere(store: &Store, share: ShareId) {
    let nodes: Vec<NodeId> = store.with_state(|state| {
        let is_server = |node: &&Node| node.is_live() && !node.is_voter_only();
        state
            .nodes()
            .filter(is_server)
            .map(|node| node.id)
            .collect()
    });
    let asked = |node| ask(store, node, share, Question::CompareAgain);
    join_all(nodes.into_iter().map(asked)).await;
}

pub(super) async fn ask(
    store: &Store,
    node: NodeId,
    share: ShareId,
    question: Question,
) -> Option<Answer> {
    let request = ShareDirectory(share, question);
    peers::ask(store, node, &request, LONG).await.ok()
}

impl Admission {
    /// Compares this node's directory with those of all live file servers. `is_serving`: no client
    /// waits for the result, so every answer is awaited.
    pub(super) async fn gather(
        self: &Arc<Self>,
        share: ShareId,
        own: &Directory,
        is_serving: bool,
    ) -> Facts {
        let node = self.store.node();
        let (mut volume, others) = self.store.with_state(|state| {
            let is_other = |other: &&Node| other.id != node && !other.is_voter_only();
            let others = state.nodes().filter(is_other);
            let others: Vec<_> = others.map(|other| (other.id, other.is_live())).collect();
            (state.share_volume(share), others)
        });
        let mut facts = Facts {
            node,
            marker_inode: own.marker_inode,
            recorded_inode: volume.marker_inode,
            recorded_refusal: volume.refusals.remove(&node),
            peers: Vec::new(),
            has_silent_peer: false,
            has_dead_peer: others.iter().any(|(_, is_live)| !is_live),
        };
        let is_urgent = !is_serving && facts.is_known_directory();
        let deadline = Instant::now() + if is_urgent { SHORT } else { LONG };
        let live = others.into_iter().filter(|(_, is_live)| *is_live);
        let mut answers: FuturesUnordered<_> = live
            .map(|(other, _)| self.compare(share, other, own.is_writable, deadline))
            .collect();
        while let Some(peer) = answers.next().await {
            facts.has_silent_peer |= peer.is_none();
            facts.peers.extend(peer);
            if !is_serving && peer.as_ref().is_some_and(Peer::confirms) {
                break;
            }
        }
        facts
    }

    /// None: the node does not answer.
    async fn compare(
        self: &Arc<Self>,
        share: ShareId,
        node: NodeId,
        can_write: bool,
        deadline: Instant,
    ) -> Option<Peer> {
        let status = ask(&self.store, node, share, Question::Status);
        let Answer::Status {
            phase,
            marker_inode,
            is_writable,
        } = timeout_at(deadline, status).await.ok()??
        else {
            return None;
        };
        let own = self.store.node();
        // In a task of its own, so that the file is removed after the deadline, too.
        let direction = async |writer, reader, is_possible: bool| {
            let task = || tokio::spawn(Arc::clone(self).sees(share, writer, reader));
            let done = timeout_at(deadline, is_possible.then(task)?).await;
            done.ok()?.ok()?
        };
        let comparison = if phase == Phase::Waiting {
            Comparison::Unknown
        } else if !can_write && !is_writable {
            Comparison::ReadOnly
        } else {
            let (theirs, ours) = (
                direction(node, own, is_writable),
                direction(own, node, can_write),
            );
            match tokio::join!(theirs, ours) {
                (Some(false), _) | (_, Some(false)) => Comparison::Different,
                (None, None) => Comparison::Unknown,
                _ => Comparison::Same,
            }
        };
        Some(Peer {
            node,
            phase,
            marker_inode,
            comparison,
        })
    }

    /// Tells whether one node sees a file that the other creates; None if a step fails.
    async fn sees(self: Arc<Self>, share: ShareId, writer: NodeId, reader: NodeId) -> Option<bool> {
        let file = VisibilityFile {
            writer: writer.0,
            reader: reader.0,
            id: uuid::Uuid::new_v4().as_u64_pair().1,
        };
        self.step_at(writer, share, Step::Create, file).await?;
        let seen = self.step_at(reader, share, Step::Look, file).await;
        tokio::spawn(async move { self.step_at(writer, share, Step::Remove, file).await });
        seen
    }

    async fn step_at(
        &self,
        node: NodeId,
        share: ShareId,
        step: Step,
        file: VisibilityFile,
    ) -> Option<bool> {
        if node == self.store.node() {
            return self.step(share, step, file).await;
        }
        match ask(&self.store, node, share, Question::Step(step, file)).await? {
            Answer::Step(done) => done,
            Answer::Status { .. } => None,
        }
    }

    async fn step(&self, share: ShareId, step: Step, file: VisibilityFile) -> Option<bool> {
        let entry = self.entry(share);
        let Directory { path, root, .. } = entry.state.lock().directory.clone()?;
        let thread = Arc::clone(&entry.threads).try_acquire_owned().ok()?;
        let done = may_hang::briefly(move || {
            let _thread = thread;
            match step {
                Step::Create => file.create(&path, root).map(|()| true),
                Step::Look => file.is_visible(&path, root),
                Step::Remove => file.remove(&path, root).map(|()| true),
            }
        });
        let log = |error: &_| tracing::debug!(%error, ?step, "share directories not compared");
        done.await?.inspect_err(log).ok()
    }
}

/// A step of the check that two nodes have the same directory of a share.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShareDirectory(pub ShareId, pub Question);

impl PeerCall for ShareDirectory {
    const NAME: &str = "share_directory";
    type Reply = Answer;
}
