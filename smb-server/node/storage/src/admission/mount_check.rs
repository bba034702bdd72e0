//! Checks whether the mounts of two nodes are coherent, and have locks between them. Works in a
//! directory of that pair of nodes, which no client sees. Decides nothing.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use holdfast_base::{
    may_hang,
    peers::{self, PeerCall, PeerError},
};
use persistence_model::{CoherenceFault, MountKey, NodeId, ShareId};
use serde::{Deserialize, Serialize};
use smb_backend::{CoherenceCheck, Sight, VisibilityFile};

use super::{Admission, Directory};

/// Changes in each of the two runs of a check.
const ROUNDS: u32 = 6;
/// Timeout for a question that is answered from memory.
const ASK_MAX: Duration = Duration::from_secs(2);
/// Timeout for one step of one node.
const STEP_MAX: Duration = Duration::from_secs(5);
/// Timeout for a run.
const RUN_MAX: Duration = Duration::from_secs(30);

/// What a check has found; empty if the mounts are coherent.
pub(super) type Faults = BTreeSet<CoherenceFault>;

/// A request about the mount of a share.
#[derive(Debug, Serialize, Deserialize)]
pub struct MountCheck(ShareId, Question);

#[derive(Debug, Serialize, Deserialize)]
enum Question {
    Mount,
    /// The receiver leads a run with the node `guest`.
    Run {
        guest: NodeId,
        guest_writes: bool,
    },
    Step {
        place: VisibilityFile,
        round: u32,
        changes: bool,
    },
}

/// The answer to a [`MountCheck`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The node's mount.
    Mount(MountView),
    /// The result of a run.
    Faults(Faults),
    /// What the node sees after a step. None: it does not find the files of the check.
    Seen(Option<Sight>),
    /// The node cannot take part, for this reason.
    Failed(String),
}

/// A node's mount, as far as a check depends on it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct MountView {
    pub(super) key: MountKey,
    /// The node can create files in the share's root.
    pub(super) can_write: bool,
    pub(super) reports_caches: bool,
}

/// Why a check has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("node {0} has not found the share's directory")]
    NoDirectory(NodeId),
    #[error("neither node can write to the share's directory")]
    ReadOnly,
    #[error("at node {0}: {1}")]
    Failed(NodeId, String),
    #[error(transparent)]
    NoReply(#[from] PeerError),
}

impl PeerCall for MountCheck {
    const NAME: &str = "mount_check";
    type Reply = Answer;
}

/// Answers another node.
pub async fn answer(MountCheck(share, question): MountCheck) -> Answer {
    let Some(own) = Admission::current() else {
        return Answer::Failed("the node is not in service".to_owned());
    };
    let answer = match question {
        Question::Mount => (own.entry(share).state.lock().serving.view)
            .map(Answer::Mount)
            .ok_or(CheckError::NoDirectory(own.store.node())),
        Question::Run {
            guest,
            guest_writes,
        } => (own.run(share, guest, guest_writes).await).map(Answer::Faults),
        Question::Step {
            place,
            round,
            changes,
        } => {
            let step = move |at: Directory| match place.step(&at.path, at.root, round, changes) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                seen => seen.map(Some),
            };
            own.in_directory(share, step).await.map(Answer::Seen)
        }
    };
    answer.unwrap_or_else(|error| Answer::Failed(error.to_string()))
}

impl Admission {
    /// Checks this node's mount with that of another node, which it returns too. Each node that can
    /// write leads one run, because only the leader keeps a file open.
    pub(super) async fn check_mounts(
        &self,
        share: ShareId,
        own: MountView,
        node: NodeId,
    ) -> Result<(MountKey, Faults), CheckError> {
        let Answer::Mount(other) = self.ask(node, share, Question::Mount, ASK_MAX).await? else {
            return Err(PeerError::Unexpected(node).into());
        };
        // Such caches can win the race against a check.
        if own.reports_caches || other.reports_caches {
            return Ok((other.key, [CoherenceFault::Caches].into()));
        }
        if !own.can_write && !other.can_write {
            return Err(CheckError::ReadOnly);
        }
        let mut faults = Faults::new();
        if own.can_write {
            faults = self.run(share, node, other.can_write).await?;
        }
        if other.can_write && faults.is_empty() {
            let run = Question::Run {
                guest: self.store.node(),
                guest_writes: own.can_write,
            };
            let Answer::Faults(found) = self.ask(node, share, run, RUN_MAX).await? else {
                return Err(PeerError::Unexpected(node).into());
            };
            faults = found;
        }
        Ok((other.key, faults))
    }

    async fn run(
        &self,
        share: ShareId,
        guest: NodeId,
        guest_writes: bool,
    ) -> Result<Faults, CheckError> {
        let place = VisibilityFile {
            writer: self.store.node().0,
            reader: guest.0,
            id: uuid::Uuid::new_v4().as_u64_pair().1,
        };
        let begin = move |at: Directory| place.begin_check(&at.path, at.root);
        let check = Removed(Some(Arc::new(self.in_directory(share, begin).await?)));
        let own_step = |round, changes| {
            let check = check.0.clone().expect("it is taken by the drop only");
            self.in_directory(share, move |_| match changes {
                true => check.change(round).map(|()| Sight::default()),
                false => check.look(round),
            })
        };
        // In round 0 both only look, so that their caches have something to keep.
        for round in 0..=ROUNDS {
            let changes = round > 0 && round % 2 == 0 && guest_writes;
            if round > 0 && !changes {
                own_step(round, true).await?;
            }
            let step = Question::Step {
                place,
                round,
                changes,
            };
            let theirs = match self.ask(guest, share, step, STEP_MAX).await? {
                Answer::Seen(Some(sight)) => sight,
                Answer::Seen(None) => return Ok([CoherenceFault::Names].into()),
                _ => return Err(PeerError::Unexpected(guest).into()),
            };
            let faults = compare(round, &own_step(round, false).await?, &theirs);
            // A missing lock shows at once, and the operator should learn of the caches too.
            let only_locks = faults.iter().all(|it| *it == CoherenceFault::Locks);
            if !only_locks || (round >= 2 && !faults.is_empty()) {
                return Ok(faults);
            }
        }
        Ok(Faults::new())
    }

    async fn ask(
        &self,
        node: NodeId,
        share: ShareId,
        question: Question,
        timeout: Duration,
    ) -> Result<Answer, CheckError> {
        match peers::ask(&self.store, node, &MountCheck(share, question), timeout).await? {
            Answer::Failed(because) => Err(CheckError::Failed(node, because)),
            answer => Ok(answer),
        }
    }

    /// Calls the file system of a share, which may hang.
    pub(super) async fn in_directory<T: Send + 'static>(
        &self,
        share: ShareId,
        call: impl FnOnce(Directory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, CheckError> {
        let (node, entry) = (self.store.node(), self.entry(share));
        let failed = |error: &dyn ToString| CheckError::Failed(node, error.to_string());
        let directory = entry.state.lock().directory.clone();
        let directory = directory.ok_or(CheckError::NoDirectory(node))?;
        let thread = Arc::clone(&entry.threads).try_acquire_owned();
        let thread = thread.map_err(|_| failed(&may_hang::NoResult::TimedOut))?;
        let done = may_hang::within(STEP_MAX, move || {
            let _thread = thread;
            call(directory)
        });
        (done.await.map_err(|error| failed(&error))?).map_err(|error| failed(&error))
    }
}

/// Removes the files of a check on a thread that may hang.
struct Removed(Option<Arc<CoherenceCheck>>);

impl Drop for Removed {
    fn drop(&mut self) {
        let check = self.0.take();
        drop(may_hang::start(move || drop(check)));
    }
}

/// `ours` is the sight of the node that holds the lock.
fn compare(round: u32, ours: &Sight, theirs: &Sight) -> Faults {
    let round = Some(round);
    let attributes = |sight: &Sight| (sight.attribute, sight.modified_ns);
    let all = [
        (CoherenceFault::Data, [ours.data, theirs.data] != [round; 2]),
        (
            CoherenceFault::Names,
            [ours.name, theirs.name] != [round; 2],
        ),
        (
            CoherenceFault::Attributes,
            attributes(ours) != attributes(theirs),
        ),
        (CoherenceFault::Inodes, ours.inode != theirs.inode),
        (CoherenceFault::Locks, !theirs.is_locked),
    ];
    let found = all.into_iter().filter(|(_, is_found)| *is_found);
    found.map(|(fault, _)| fault).collect()
}
