//! A client's session at one node: its channels, its trees, and how it answers breaks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use raftstore::environment::Random;
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreakResponse};
use smb_types::FileId;
use tokio::sync::{mpsc::UnboundedReceiver, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::wire::Granted;
use super::{Feature, Features, INNER_SHARE};
use crate::client::{ClientError, ClientIdentity, Session, Tree};

/// A late acknowledgement comes within this time. After it, a client that never acknowledges
/// drops its connections: otherwise each such break would stop the run for 35 s.
const LATE_MS: u64 = 300;
/// Pause between two keepalives, and the longest wait for the answer to one.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));

pub(super) struct Link {
    node: SocketAddr,
    /// Requests go through the first one.
    channels: Vec<Session>,
    /// The share, and the inner one if the run has it.
    trees: Vec<Tree>,
    breaks: Vec<UnboundedReceiver<OplockBreakResponse>>,
    answerers: Vec<AbortOnDropHandle<()>>,
    is_cut: Arc<AtomicBool>,
    acknowledged: Acknowledged,
    known: watch::Sender<Vec<FileId>>,
}

/// The breaks that a client has begun to acknowledge.
type Acknowledged = Arc<Mutex<Vec<OplockBreakResponse>>>;

impl Link {
    /// Logs on, which ends the session `previous`.
    pub(super) async fn log_on(
        node: SocketAddr,
        identity: &ClientIdentity,
        previous: u64,
    ) -> Result<Self, ClientError> {
        let (session, breaks) = Session::connect(node, identity, previous).await?;
        Ok(Self {
            node,
            channels: vec![session],
            trees: Vec::new(),
            breaks: vec![breaks],
            answerers: Vec::new(),
            is_cut: Arc::default(),
            acknowledged: Arc::default(),
            known: watch::Sender::default(),
        })
    }

    /// Connects the trees, binds a second channel if `second` is given, and begins to answer breaks.
    pub(super) async fn prepare(
        &mut self,
        features: &Features,
        second: Option<&ClientIdentity>,
        mut random: Random,
    ) -> Result<(), ClientError> {
        let server = self.node.ip().to_string();
        let count = 1 + usize::from(features.has(Feature::NestedShares));
        for share in &[features.outer_share(), INNER_SHARE][..count] {
            let tree = Tree::connect(self.session(), &server, share).await?;
            self.trees.push(tree);
        }
        if let Some(identity) = second {
            let (channel, breaks) = self.session().bind(self.node, identity).await?;
            self.channels.push(channel);
            self.breaks.push(breaks);
        }
        for breaks in self.breaks.drain(..) {
            let answerer = Answerer {
                channels: self.channels.clone(),
                trees: self.trees.clone(),
                is_cut: Arc::clone(&self.is_cut),
                acknowledged: Arc::clone(&self.acknowledged),
                known: self.known.subscribe(),
                delays: features.has(Feature::LateAcks).then(|| random.fork()),
            };
            let task = tokio::spawn(answerer.run(breaks));
            self.answerers.push(AbortOnDropHandle::new(task));
        }
        Ok(())
    }

    /// Closes each channel whose machine stops answering. A machine that loses power resets no
    /// connection, and a pending request would wait for it.
    pub(super) fn keep_alive(&mut self) {
        for channel in self.channels.clone() {
            let task = tokio::spawn(async move {
                let mut pauses = tokio::time::interval(KEEPALIVE.0);
                while !channel.connection.is_closed() {
                    pauses.tick().await;
                    if !matches!(timeout(KEEPALIVE.1, channel.echo()).await, Ok(Ok(()))) {
                        return channel.connection.sever();
                    }
                }
            });
            self.answerers.push(AbortOnDropHandle::new(task));
        }
    }

    pub(super) fn session(&self) -> &Session {
        &self.channels[0]
    }

    pub(super) fn tree(&self, is_inner: bool) -> &Tree {
        &self.trees[usize::from(is_inner)]
    }

    /// Tells whether the client itself has closed a connection.
    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.load(Relaxed)
    }

    /// The client has got a handle.
    pub(super) fn got(&self, handle: &Granted) {
        self.known.send_modify(|known| known.push(handle.file));
    }

    /// Tells whether the client has given a handle's cache up, or a part of it.
    pub(super) fn has_given_up(&self, handle: &Granted) -> bool {
        self.acknowledged.lock().iter().any(|notice| match notice {
            OplockBreakResponse::LeaseNotification(it) => it.lease_key == handle.key,
            OplockBreakResponse::Oplock(it) => it.file_id == handle.file,
            OplockBreakResponse::Lease(_) => false,
        })
    }

    /// Closes the channel in use.
    pub(super) fn cut(&self) {
        self.is_cut.store(true, Relaxed);
        self.session().connection.sever();
    }

    /// Goes on through the second channel. False: there is none.
    pub(super) fn change_channel(&mut self) -> bool {
        if self
            .channels
            .get(1)
            .is_none_or(|it| it.connection.is_closed())
        {
            return false;
        }
        self.channels.remove(0).connection.sever();
        for tree in &mut self.trees {
            tree.session = self.channels[0].clone();
        }
        true
    }

    /// Answers no more breaks. The node does not notice that the client has left.
    pub(super) fn fall_silent(&mut self) {
        self.answerers.clear();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.channels.iter().for_each(|it| it.connection.sever());
    }
}

struct Answerer {
    channels: Vec<Session>,
    trees: Vec<Tree>,
    is_cut: Arc<AtomicBool>,
    acknowledged: Acknowledged,
    /// The handles that the client has got in this session.
    known: watch::Receiver<Vec<FileId>>,
    /// None: every break is acknowledged at once.
    delays: Option<Random>,
}

impl Answerer {
    async fn run(mut self, mut breaks: UnboundedReceiver<OplockBreakResponse>) {
        while let Some(notice) = breaks.recv().await {
            // MS-SMB2 3.2.5.19.1
            // The answer with the handle may be lost, and an acknowledgement would end its replay.
            if let OplockBreakResponse::Oplock(notice) = notice {
                let got = self.known.wait_for(|it| it.contains(&notice.file_id));
                if timeout(Duration::from_millis(LATE_MS), got).await.is_err() {
                    return self.cut();
                }
            }
            let delays = self.delays.as_mut();
            match delays.map(|random| (random.below(12), random.below(LATE_MS))) {
                Some((0, _)) => {
                    sleep(Duration::from_millis(LATE_MS)).await;
                    return self.cut();
                }
                Some((1..4, late)) => sleep(Duration::from_millis(late)).await,
                _ => {}
            }
            self.acknowledged.lock().push(notice);
            for channel in &self.channels {
                if !matches!(self.answer(channel, &notice).await, Err(ClientError::Lost)) {
                    break;
                }
            }
        }
    }

    fn cut(&self) {
        self.is_cut.store(true, Relaxed);
        self.channels.iter().for_each(|it| it.connection.sever());
    }

    /// An acknowledgement may cross the close of its handle, which is in one of the trees.
    async fn answer(
        &self,
        channel: &Session,
        notice: &OplockBreakResponse,
    ) -> Result<(), ClientError> {
        let mut result = Ok(());
        for tree in &self.trees {
            let tree = Tree {
                session: channel.clone(),
                ..tree.clone()
            };
            match notice {
                OplockBreakResponse::LeaseNotification(notice) if notice.ack_required() => {
                    let ack = LeaseBreakAck {
                        flags: 0,
                        lease_key: notice.lease_key,
                        state: notice.new_state,
                    };
                    return tree.acknowledge_lease(ack).await;
                }
                OplockBreakResponse::Oplock(notice) => {
                    result = tree.acknowledge_oplock(*notice).await;
                }
                OplockBreakResponse::LeaseNotification(_) | OplockBreakResponse::Lease(_) => {}
            }
        }
        result
    }
}
