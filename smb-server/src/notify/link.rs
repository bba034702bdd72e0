//! This node's subscription at one other node: keeps its directories true, and fetches its changes.
//!
//! The watching side asks, so it notices every loss by itself: after any request without a usable
//! answer its clients list their directories, and again when a new subscription stands.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use persistence_model::{NodeId, ShareId};
use smb_backend::RelPath;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep},
};

use super::{
    message::{Directory, News, SentChange, Subscription},
    registry::Source,
    route::{Origin, route},
    subscribers::FETCH_WAIT,
};
use crate::{
    peers::{self, Peers, Reply, Request},
    state::Server,
};

/// Time that an answer has for its way.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Changes gather so long between two fetches: a busy writer pays for few messages.
const GATHER: Duration = Duration::from_millis(8);
/// Pauses before a new subscription; they double while the node does not answer.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Changes that wait for the rights of one share to be looked up.
const INBOX_MAX: usize = 4096;

type Inbox = mpsc::Sender<(Origin, Vec<SentChange>)>;

pub(super) struct Link {
    pub(super) server: Arc<Server>,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) node: NodeId,
    /// Fires when the node's backlog has grown.
    pub(super) wake: Arc<Notify>,
}

impl Link {
    /// Runs until it is dropped. Sends nothing while this node has no watcher.
    pub(super) async fn run(self, first_number: u64) {
        let source = Source::Node(self.node);
        let mut pause = RETRY_MIN;
        for number in first_number..=u64::MAX {
            let id = (self.server.store.incarnation().0, number);
            if self.subscribe(id, true).await.is_some() {
                pause = RETRY_MIN;
                if self.follow(id).await.is_some() {
                    continue;
                }
            }
            self.server.notify.with(|tables| tables.lose_all(source));
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
            self.server.notify.with(|tables| tables.restart(source));
        }
    }

    /// Some: the last watch has ended, and the other node knows it.
    async fn follow(&self, id: (u64, u64)) -> Option<()> {
        let keep_true = async {
            while self.subscribe(id, false).await? {}
            Some(())
        };
        tokio::select! {
            ended = keep_true => ended,
            () = self.fetch_all(id) => None,
        }
    }

    /// Sends the next part of the backlog, when there is one. Says whether a directory is left.
    async fn subscribe(&self, id: (u64, u64), is_new: bool) -> Option<bool> {
        let (registry, source) = (&self.server.notify, Source::Node(self.node));
        let directories: Vec<(Directory, bool)> = loop {
            match registry.with(|tables| (tables.next_for(source), tables.has_watchers())) {
                (next, _) if !next.is_empty() => break next,
                (_, false) if !is_new => return Some(false),
                _ => self.wake.notified().await,
            }
        };
        let request = Request::Subscribe(Subscription {
            id,
            is_new,
            directories,
        });
        let reply = peers::ask(&*self.peers, self.node, &request, ANSWER_MAX).await;
        registry.worked_off(source);
        (reply == Some(Reply::Done)).then_some(true)
    }

    /// Returns when changes may have been lost.
    async fn fetch_all(&self, subscription: (u64, u64)) {
        let request = Request::Fetch { subscription };
        let (mut inboxes, mut fetched) = (BTreeMap::new(), 0);
        loop {
            let sent = Instant::now();
            let reply = peers::ask(&*self.peers, self.node, &request, FETCH_WAIT + ANSWER_MAX);
            let Some(Reply::Changes(batch)) = reply.await else {
                return;
            };
            if batch.before != fetched {
                return;
            }
            fetched += u64::from(!batch.news.is_empty());
            let offset = Duration::from_micros(batch.oldest_us.unsigned_abs());
            let since = if batch.oldest_us < 0 {
                sent.checked_sub(offset)
            } else {
                sent.checked_add(offset)
            };
            let Some(since) = since else { return };
            self.hand_on(batch.news, since, &mut inboxes);
            if !batch.has_more {
                sleep(GATHER).await;
            }
        }
    }

    /// Each share has a task of its own for the rights, so that one that hangs holds up no other.
    fn hand_on(&self, all: Vec<News>, since: Instant, inboxes: &mut BTreeMap<ShareId, Inbox>) {
        let (registry, source) = (&self.server.notify, Source::Node(self.node));
        let mut full = Vec::new();
        for news in all {
            match news {
                News::Lost(directory) => registry.with(|tables| tables.lose(&directory, source)),
                News::Changed {
                    share,
                    mount,
                    changes,
                } => {
                    let inbox = inboxes.entry(share).or_insert_with(|| self.inbox(share));
                    let origin = Origin {
                        remote: Some((self.node, since)),
                        mount,
                    };
                    if inbox.try_send((origin, changes)).is_err() && !full.contains(&share) {
                        full.push(share);
                    }
                }
            }
        }
        for share in full {
            registry.with(|tables| {
                let lost: Vec<_> = tables
                    .directories
                    .all()
                    .filter(|d| d.share == share)
                    .collect();
                lost.iter()
                    .for_each(|directory| tables.lose(directory, source));
            });
        }
    }

    fn inbox(&self, share: ShareId) -> Inbox {
        let (inbox, mut arrived): (Inbox, _) = mpsc::channel(INBOX_MAX);
        let server = Arc::clone(&self.server);
        tokio::spawn(async move {
            while let Some((origin, sent)) = arrived.recv().await {
                let paths: Vec<_> = sent
                    .iter()
                    .map(|change| RelPath::parse_smb(&change.path).ok())
                    .collect();
                let changes = sent
                    .iter()
                    .zip(&paths)
                    .filter_map(|(change, path)| change.at(path.as_ref()?));
                route(&server, share, &changes.collect::<Vec<_>>(), origin);
            }
        });
        inbox
    }
}
