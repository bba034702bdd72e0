//! Certificates while the cluster runs.
//!
//! Every member gets the authority's key (`key_copies.rs`); until then it asks one that has it.
//! Every node renews its certificate when a third of its validity is left. Why it is like this:
//! docs/design/membership.md, Certificates.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use persistence_model::NodeId;
use raftstore::pki::{ClusterCa, NodeIdentity, NodeKey, PkiError, fingerprint_of_pem};

use crate::config::Keeper;
use crate::error::StoreError;
use crate::peer::rpc::{Answer, Call, CertificateReport};
use crate::replica::local_node::LocalNode;

/// Longest wait for one holder of the authority.
const ASK_MAX: Duration = Duration::from_secs(8);
/// Longest wait for one node's report.
const REPORT_MAX: Duration = Duration::from_secs(2);
/// Pause between two looks at one's own certificate.
const LOOK_PAUSE: Duration = Duration::from_secs(3600);
/// Pause before a renewal that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// From this many seconds before its end on, a certificate is warned about.
const WARN_S: i64 = 30 * 24 * 3600;

pub(crate) const NO_HOLDER: &str = "no member that holds the CA key is reachable: start one, or \
    import the key on another node with `holdfast authority import`";

pub(crate) fn unusable(error: PkiError) -> StoreError {
    StoreError::Refused(error.to_string())
}

/// This node's certificate, and the cluster's authority where this node holds it.
pub(crate) struct Certificates {
    pub(crate) node: Arc<LocalNode>,
    /// One change of this node's certificate at a time.
    turn: tokio::sync::Mutex<()>,
    /// One access to the keeper's files at a time.
    files: Arc<tokio::sync::Mutex<()>>,
}

impl Certificates {
    pub(crate) fn new(node: Arc<LocalNode>) -> Self {
        Self {
            node,
            turn: tokio::sync::Mutex::default(),
            files: Arc::default(),
        }
    }

    /// Uses the keeper on another thread: its disk may be stalled, and the store's thread renews
    /// the node lease. Returns `None` without a keeper.
    pub(super) async fn with_keeper<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Keeper) -> Result<T, String> + Send + 'static,
    ) -> Result<Option<T>, String> {
        let Some(keeper) = self.node.config.keeper.clone() else {
            return Ok(None);
        };
        let turn = self.files.clone().lock_owned().await;
        let work = move || {
            let _turn = turn;
            work(&*keeper).map(Some)
        };
        self.node.config.environment.block(work).await
    }

    async fn kept_authority(&self) -> Result<Option<ClusterCa>, String> {
        let kept = self.with_keeper(|keeper| keeper.authority()).await?;
        Ok(kept.unwrap_or_else(|| self.node.config.ca.clone()))
    }

    /// The authority, if this node holds the one that issues certificates now.
    pub(crate) async fn held_authority(&self) -> Result<Option<ClusterCa>, String> {
        let Some(held) = self.kept_authority().await? else {
            return Ok(None);
        };
        Ok(self.is_issuing(&held)?.then_some(held))
    }

    /// Tells whether an authority is the one that issues certificates now.
    pub(super) fn is_issuing(&self, held: &ClusterCa) -> Result<bool, String> {
        let own = held.fingerprint().map_err(|error| error.to_string())?;
        if held.cluster != self.node.config.identity.cluster {
            return Err("the CA key on this node belongs to another cluster".to_owned());
        }
        let is_active = match self.node.replica.cluster_config().active {
            Some(active) => active == own,
            None => {
                let trusted = self
                    .node
                    .raft
                    .identity()
                    .authorities_facts()
                    .map_err(|error| error.to_string())?;
                trusted.iter().any(|facts| facts.fingerprint == own)
            }
        };
        Ok(is_active)
    }

    /// The trusted authorities as a joining node gets them: the issuing one first.
    pub(crate) fn trusted_pem(&self, issuing: &ClusterCa) -> Result<String, String> {
        let cluster_config = self.node.replica.cluster_config();
        let own = issuing.fingerprint().map_err(|error| error.to_string())?;
        let all = if cluster_config.authorities.is_empty() {
            self.node.raft.identity().authorities_pem()
        } else {
            cluster_config.authorities
        };
        let others = all
            .into_iter()
            .filter(|pem| fingerprint_of_pem(pem) != Ok(own));
        Ok(std::iter::once(issuing.certificate_pem.clone())
            .chain(others)
            .map(|pem| pem.trim_end().to_owned() + "\n")
            .collect())
    }

    /// A member wants a certificate, which it gets for itself only.
    pub(crate) async fn certify(&self, from: NodeId, public_key: &[u8]) -> Answer {
        let made = self.held_authority().await.and_then(|held| {
            let Some(authority) = held else {
                return Ok(Answer::NotMine);
            };
            let certificate_pem = authority
                .certify(from.0, public_key)
                .map_err(|error| error.to_string())?;
            tracing::info!(node = from.0, "certificate issued to a member");
            Ok(Answer::Certified {
                certificate_pem,
                authority_pem: authority.certificate_pem,
            })
        });
        made.unwrap_or_else(Answer::Refused)
    }

    /// The first answer of a member that holds the authority.
    pub(crate) async fn ask_holders(&self, call: &Call) -> Option<Answer> {
        let status = self.node.raft.status();
        let leader = status.leader.map(|leader| leader.node_id);
        let mut members: Vec<u64> = status
            .members
            .keys()
            .copied()
            .filter(|id| *id != self.node.id.0)
            .collect();
        members.sort_by_key(|id| (Some(*id) != leader, *id));
        // One after the other: a token is redeemed once, at whichever member.
        for member in members {
            match self.node.call(NodeId(member), call, ASK_MAX).await {
                Ok(Answer::NotMine | Answer::Nonsense) | Err(_) => {}
                Ok(answer) => return Some(answer),
            }
        }
        None
    }

    /// What this node shows, and whom it trusts.
    pub(crate) async fn report(&self) -> Result<CertificateReport, StoreError> {
        self.report_with(self.kept_authority().await)
    }

    /// The report for a caller whose thread may wait for the disk.
    pub(crate) fn report_blocking(&self) -> Result<CertificateReport, StoreError> {
        self.report_with(match &self.node.config.keeper {
            Some(keeper) => keeper.authority(),
            None => Ok(self.node.config.ca.clone()),
        })
    }

    fn report_with(
        &self,
        kept: Result<Option<ClusterCa>, String>,
    ) -> Result<CertificateReport, StoreError> {
        let identity = self.node.raft.identity();
        Ok(CertificateReport {
            certificate: identity.facts().map_err(unusable)?,
            issuer: identity.issuer_fingerprint().map_err(unusable)?,
            trusted: identity.authorities_facts().map_err(unusable)?,
            holds: kept
                .map_err(StoreError::Refused)?
                .map(|held| held.fingerprint())
                .transpose()
                .map_err(unusable)?,
        })
    }

    /// What every member shows, and whom it trusts, as far as it answers.
    pub(crate) async fn reports(&self) -> Vec<(NodeId, Result<CertificateReport, String>)> {
        let members: Vec<u64> = self.node.raft.status().members.keys().copied().collect();
        join_all(members.into_iter().map(|member| async move {
            let member = NodeId(member);
            if member == self.node.id {
                return (
                    member,
                    self.report().await.map_err(|error| error.to_string()),
                );
            }
            let call = self.node.call(member, &Call::Certificates, REPORT_MAX);
            let report = match call.await {
                Ok(Answer::Certificates(report)) => Ok(report),
                Ok(Answer::Refused(because)) => Err(because),
                Ok(_) => Err(format!(
                    "node {member} does not support the request: it runs an older version"
                )),
                Err(error) => Err(error.to_string()),
            };
            (member, report)
        }))
        .await
    }

    /// Gets a new key and certificate, keeps it, uses it.
    pub(crate) async fn renew_own(&self) -> Result<(), StoreError> {
        let _turn = self.turn.lock().await;
        let identity = self.node.raft.identity();
        let key = NodeKey::generate().map_err(unusable)?;
        let public_key = key.public();
        let (certificate_pem, authority_pem) =
            match self.held_authority().await.map_err(StoreError::Refused)? {
                Some(authority) => (
                    authority
                        .certify(self.node.id.0, &public_key)
                        .map_err(unusable)?,
                    authority.certificate_pem,
                ),
                None => match self.ask_holders(&Call::Certify { public_key }).await {
                    Some(Answer::Certified {
                        certificate_pem,
                        authority_pem,
                    }) => (certificate_pem, authority_pem),
                    Some(Answer::Refused(because)) => return Err(StoreError::Refused(because)),
                    _ => return Err(StoreError::Refused(NO_HOLDER.to_owned())),
                },
            };
        let issuer = fingerprint_of_pem(&authority_pem).map_err(unusable)?;
        if !identity
            .authorities_facts()
            .map_err(unusable)?
            .iter()
            .any(|facts| facts.fingerprint == issuer)
        {
            return Err(StoreError::Refused(
                "the new certificate was issued by a CA that this node does not trust".to_owned(),
            ));
        }
        let trusted = identity.authorities_pem();
        let renewed = key
            .into_identity(
                identity.cluster,
                identity.node_id,
                certificate_pem,
                authority_pem,
            )
            .map_err(unusable)?;
        // Its issuer alone is known to it so far.
        let first = renewed.ca_pem.clone();
        let others = trusted
            .into_iter()
            .filter(|pem| fingerprint_of_pem(pem) != Ok(issuer));
        let ca_pem = std::iter::once(first)
            .chain(others)
            .map(|pem| pem.trim_end().to_owned() + "\n")
            .collect();
        self.use_identity(NodeIdentity { ca_pem, ..renewed })
            .await?;
        tracing::info!("node certificate renewed");
        Ok(())
    }

    async fn use_identity(&self, identity: NodeIdentity) -> Result<(), StoreError> {
        let saved = identity.clone();
        self.with_keeper(move |keeper| keeper.save_identity(&saved))
            .await
            .map_err(StoreError::Refused)?;
        self.node.raft.use_identity(identity).map_err(unusable)
    }

    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_certificate(), self.keep_key());
    }

    /// Keeps this node's certificate young, and its trust what the cluster configuration says.
    async fn keep_certificate(&self) {
        let mut cluster_config = self.node.replica.watch_cluster_config();
        loop {
            cluster_config.mark_unchanged();
            let pause = match self.look_at_certificate().await {
                Ok(true) => LOOK_PAUSE,
                Ok(false) => RETRY_PAUSE,
                Err(error) => {
                    tracing::warn!(%error, "this node's certificate was not renewed, retrying: \
                        check that a node with the CA key is running (`holdfast certificate \
                        show`)");
                    RETRY_PAUSE
                }
            };
            tokio::select! {
                changed = cluster_config.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Does what is due. Says whether everything was done: before this node is a member, no other
    /// would answer it.
    async fn look_at_certificate(&self) -> Result<bool, StoreError> {
        let cluster_config = self.node.replica.cluster_config();
        if !cluster_config.authorities.is_empty() {
            let _turn = self.turn.lock().await;
            let identity = self.node.raft.identity();
            let mut wanted: Vec<_> = cluster_config
                .authorities
                .iter()
                .map(|pem| fingerprint_of_pem(pem))
                .collect::<Result<_, _>>()
                .map_err(unusable)?;
            let mut trusted: Vec<_> = identity
                .authorities_facts()
                .map_err(unusable)?
                .iter()
                .map(|facts| facts.fingerprint)
                .collect();
            wanted.sort_unstable();
            trusted.sort_unstable();
            if wanted != trusted {
                let all = &cluster_config.authorities;
                let updated = match identity.trusting(all) {
                    Ok(updated) => updated,
                    Err(_) => self.issue_own().await?.trusting(all).map_err(unusable)?,
                };
                self.use_identity(updated).await?;
                tracing::info!(
                    authorities = wanted.len(),
                    "trusted certificate authorities updated"
                );
            }
        }
        self.take_up_next_authority()
            .await
            .map_err(StoreError::Refused)?;
        let identity = self.node.raft.identity();
        let (facts, now) = (identity.facts().map_err(unusable)?, SystemTime::now());
        let issuer = identity.issuer_fingerprint().map_err(unusable)?;
        warn_of_expiry(&identity, now)?;
        if !facts.is_old(now) && cluster_config.active.is_none_or(|active| active == issuer) {
            return Ok(true);
        }
        if !self
            .node
            .raft
            .status()
            .members
            .contains_key(&self.node.id.0)
        {
            return Ok(false);
        }
        self.renew_own().await?;
        // A member that has not applied the change of the CA yet still issues from the old one.
        let renewed = self.node.raft.identity();
        let issuer = renewed.issuer_fingerprint().map_err(unusable)?;
        Ok(cluster_config.active.is_none_or(|active| active == issuer))
    }

    /// A new identity in place of a stale one whose CA is retired. No member answers this node, so
    /// only its own copy of the CA key can issue it.
    async fn issue_own(&self) -> Result<NodeIdentity, StoreError> {
        let held = self.held_authority().await.map_err(StoreError::Refused)?;
        let stale = "the cluster does not trust the CA of this node's certificate: if that lasts, \
            stop the node, and run `holdfast store certificate --authority FILE` with an export of \
            the current CA key";
        let held = held.ok_or_else(|| StoreError::Refused(stale.to_owned()))?;
        held.issue(self.node.id.0).map_err(unusable)
    }

    /// A renewal that was interrupted between the agreement and the file.
    pub(crate) async fn take_up_next_authority(&self) -> Result<(), String> {
        let Some(active) = self.node.replica.cluster_config().active else {
            return Ok(());
        };
        let promoted = self.with_keeper(move |keeper| match keeper.next_authority()? {
            Some(next) if next.fingerprint().map_err(|error| error.to_string())? == active => {
                keeper.promote_next_authority()
            }
            _ => Ok(()),
        });
        promoted.await.map(drop)
    }

    /// The nodes that hold the authority that issues certificates.
    pub(crate) async fn holders(&self) -> Vec<NodeId> {
        let cluster_config = self.node.replica.cluster_config();
        let reports = self.reports().await;
        let holds = |report: &CertificateReport| report.holds_authority(cluster_config.active);
        reports
            .into_iter()
            .filter(|(_, report)| report.as_ref().is_ok_and(holds))
            .map(|(node, _)| node)
            .collect()
    }
}

/// Logs the certificates and CAs of a node that have expired or expire soon.
fn warn_of_expiry(identity: &NodeIdentity, now: SystemTime) -> Result<(), StoreError> {
    let left_s = identity.facts().map_err(unusable)?.left_s(now);
    if left_s < 0 {
        tracing::error!(
            "this node's certificate has expired: other nodes refuse it; see docs/operations/certificates.md"
        );
    } else if left_s < WARN_S {
        tracing::warn!(
            days = left_s / (24 * 3600),
            "this node's certificate expires soon: it is renewed automatically while a node with the CA key runs"
        );
    }
    for authority in identity.authorities_facts().map_err(unusable)? {
        let left_s = authority.left_s(now);
        if left_s < WARN_S * 6 {
            tracing::warn!(
                days = left_s / (24 * 3600),
                "a certificate authority of the cluster expires soon: renew it with `holdfast authority renew`"
            );
        }
    }
    Ok(())
}
