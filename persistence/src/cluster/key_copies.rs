//! Every member keeps a copy of the CA key, so that any quorum can admit nodes and renew
//! certificates. It travels over the members' mutual TLS, and is in no record and no backup.

use std::time::Duration;

use persistence_model::NodeId;
use raftstore::pki::{ClusterCa, NodeKey};

use super::certificates::Certificates;
use crate::peer::rpc::{Answer, Call, SecretText};

/// Pause after the first attempt that failed; each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Pause between two checks that the key is still there.
const CHECK_PAUSE: Duration = Duration::from_hours(1);

impl Certificates {
    fn is_member(&self, node: NodeId) -> bool {
        self.node.raft.status().members.contains_key(&node.0)
    }

    /// Answers a member that lacks the key.
    pub(crate) async fn give_key(&self, to: NodeId) -> Answer {
        match self.held_authority().await {
            Ok(Some(authority)) if self.is_member(to) => {
                tracing::info!(node = to.0, "CA key copied to a member");
                Answer::AuthorityKey {
                    certificate_pem: authority.certificate_pem,
                    key_pem: SecretText(authority.key_pem),
                }
            }
            Ok(_) | Err(_) => Answer::NotMine,
        }
    }

    /// Fetches the key whenever this node lacks that of the issuing authority.
    pub(super) async fn keep_key(&self) {
        if self.node.config.keeper.is_none() {
            return;
        }
        let mut cluster_config = self.node.replica.watch_cluster_config();
        let mut retry = PAUSE_MIN;
        loop {
            cluster_config.mark_unchanged();
            let has_key = self.fetch_key().await.unwrap_or_else(|error| {
                tracing::warn!(error, "CA key not copied to this node, retrying");
                false
            });
            let pause = if has_key { CHECK_PAUSE } else { retry };
            retry = (2 * retry).min(PAUSE_MAX);
            tokio::select! {
                changed = cluster_config.changed() => match changed {
                    Ok(()) => retry = PAUSE_MIN,
                    Err(_) => return,
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Tells whether this node has the key afterwards.
    async fn fetch_key(&self) -> Result<bool, String> {
        if self.held_authority().await?.is_some() {
            return Ok(true);
        }
        if !self.is_member(self.node.id) {
            return Ok(false);
        }
        let Some(Answer::AuthorityKey {
            certificate_pem,
            key_pem,
        }) = self.ask_holders(&Call::AuthorityKey).await
        else {
            return Ok(false);
        };
        let authority = ClusterCa {
            cluster: self.node.config.identity.cluster,
            certificate_pem,
            key_pem: key_pem.0,
        };
        // The sender may be ahead of this node, or behind it.
        if !self.is_issuing(&authority)? {
            return Ok(false);
        }
        let tried =
            NodeKey::generate().and_then(|key| authority.certify(self.node.id.0, &key.public()));
        tried.map_err(|error| error.to_string())?;
        if self.held_authority().await?.is_none() {
            self.with_keeper(move |keeper| {
                keeper.save_next_authority(&authority)?;
                keeper.promote_next_authority()
            })
            .await?;
        }
        Ok(true)
    }
}
