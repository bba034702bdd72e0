//! Asks the other nodes which names they have added to a large directory, and answers them.

use std::time::Duration;

use holdfast_base::{
    may_hang,
    peers::{self, PeerCall},
};
use persistence::Store;
use persistence_model::NodeId;
use serde::{Deserialize, Serialize};
use smb_backend::{NameChange, NamePeers, recent_name_changes};
use tokio::runtime::Handle;

/// After so long the directory is read instead. A question is no longer on its way.
const ANSWER_MAX: Duration = Duration::from_millis(100);

/// The fields of each change.
type Changes = Option<Vec<(u64, u64, Option<u64>)>>;

pub(super) struct OtherNodes {
    pub(super) store: Store,
    pub(super) runtime: Handle,
}

impl std::fmt::Debug for OtherNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OtherNodes")
    }
}

impl NamePeers for OtherNodes {
    fn changes(&self, inode: u64, within: Duration) -> Option<Vec<NameChange>> {
        let (store, own) = (self.store.clone(), self.store.node());
        let others: Vec<NodeId> = store.with_state(|state| {
            let others = state
                .nodes()
                .filter(|node| node.id != own && node.is_live() && !node.is_voter_only());
            others.map(|node| node.id).collect()
        });
        if others.is_empty() {
            return Some(Vec::new());
        }
        let within = within + ANSWER_MAX;
        let (sender, answers) = std::sync::mpsc::channel();
        self.runtime.spawn(async move {
            let request = NameChanges { inode, within };
            let ask = |node| peers::ask(&store, node, &request, ANSWER_MAX);
            sender.send(futures::future::try_join_all(others.into_iter().map(ask)).await)
        });
        let answers = answers.recv_timeout(ANSWER_MAX).ok()?.ok()?;
        let answers: Vec<_> = answers.into_iter().collect::<Option<_>>()?;
        let change = |(before, after, added)| NameChange {
            before,
            after,
            added,
        };
        Some(answers.into_iter().flatten().map(change).collect())
    }
}

/// Answers another node.
pub async fn answer(NameChanges { inode, within }: NameChanges) -> Changes {
    let changes = may_hang::start(move || recent_name_changes(inode, within));
    let fields = |change: NameChange| (change.before, change.after, change.added);
    Some(changes.await.ok()??.into_iter().map(fields).collect())
}

/// Fetches a node's latest changes to a large directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct NameChanges {
    inode: u64,
    within: Duration,
}

impl PeerCall for NameChanges {
    const NAME: &str = "name_changes";
    type Reply = Changes;
}
