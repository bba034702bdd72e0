//! Records whether this node has a Kerberos keytab. A keytab makes signing required, and every node
//! must give a client the same answer about that.

use std::time::Duration;

use persistence::Store;
use persistence_model::Command;

/// Pause between two tries without quorum.
const RETRY: Duration = Duration::from_secs(2);

/// Tries once. True: the records are right.
pub(super) async fn try_once(store: &Store, has_keytab: bool) -> bool {
    let node = store.node();
    let known = store.with_state(|state| state.has_keytab(node));
    let report = Command::Keytab(node, has_keytab);
    known == Some(has_keytab) || store.propose(report).await.is_ok()
}

/// Tries until the records are right.
pub(super) async fn run(store: Store, has_keytab: bool) {
    while !try_once(&store, has_keytab).await {
        tokio::time::sleep(RETRY).await;
    }
}
