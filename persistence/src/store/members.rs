//! What an operator changes about the cluster: its beginning, members, certificates, leaders.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::{Command, NodeId, Outcome, Rejection, ShareId};
use raftstore::pki::{JoinToken, PkiError};
use smb_types::Guid;
use tokio::sync::watch;

use super::Store;
use crate::cluster::authority_renewal::{self, Renewal};
use crate::cluster::config_record::ConfigChange;
use crate::cluster::format_level::propose_change;
use crate::cluster::member_rules::MembershipChange;
use crate::cluster::{drain, share_placement};
use crate::error::StoreError;
use crate::liveness::quorum::Quorum;
use crate::peer::rpc::CertificateReport;

/// Longest wait until a new cluster takes its first command.
const INIT_MAX: Duration = Duration::from_secs(10);

impl Store {
    /// Makes this node a cluster of one. A cluster that exists already is left as it is.
    pub async fn init_cluster(&self, net_name: &str, server_guid: Guid) -> Result<(), StoreError> {
        let node = &self.parts.node;
        node.raft.bootstrap().await?;
        let init = Command::ClusterInit {
            net_name: net_name.to_owned(),
            server_guid,
        };
        match self.propose_within(init, INIT_MAX).await? {
            Outcome::Done | Outcome::Rejected(Rejection::AlreadyInitialised) => {}
            outcome => return Err(StoreError::rejected(&outcome)),
        }
        // No other member has to be heard: the next node that joins meets a cluster that can say
        // all there is to say.
        let newest = node.config.versions.newest;
        let is_agreed = || node.replica.cluster_config().level >= newest;
        if is_agreed() {
            return Ok(());
        }
        let raised = propose_change(&self.parts.proposer, ConfigChange::Level(newest)).await;
        if is_agreed() { Ok(()) } else { raised }
    }

    /// Makes a token that lets one node join through this one, once. A node without the authority
    /// passes the joining one on.
    pub async fn create_token(&self, ttl: Duration) -> Result<JoinToken, StoreError> {
        let unusable = |error: PkiError| StoreError::Refused(error.to_string());
        let node = &self.parts.node;
        let address = node
            .config
            .advertise
            .clone()
            .unwrap_or_else(|| self.raft_addr().to_string());
        // The joining node knows this one by the authority of its certificate.
        let issuer = node.raft.identity().issuer_fingerprint();
        let token = JoinToken::create(address, issuer.map_err(unusable)?).map_err(unusable)?;
        let hash = JoinToken::secret_id(&token.secret);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        match self.propose(Command::TokenAdd { hash, ttl_ms }).await? {
            Outcome::Done => Ok(token),
            outcome => Err(StoreError::rejected(&outcome)),
        }
    }

    /// Makes a node a voter, when it has caught up. Nodes that join with a token become voters by
    /// themselves.
    ///
    /// # Errors
    /// It does not answer, or it is no member.
    pub async fn promote(&self, node: NodeId) -> Result<(), StoreError> {
        self.parts
            .membership
            .judge(MembershipChange::Promote { node })
            .await?;
        Ok(self.parts.node.raft.promote(node.0).await?)
    }

    /// Removes a node from the cluster for good. One that serves is told to stop first; a leader
    /// hands over first. `force`: also when the only known key of the cluster's authority goes with
    /// it.
    ///
    /// # Errors
    /// It is the only voter, or this node itself, or it is alive and does not stop; those that are
    /// left would have no majority; it may hold the only key.
    pub async fn remove(&self, node: NodeId, force: bool) -> Result<(), StoreError> {
        let membership = &self.parts.membership;
        membership
            .judge(MembershipChange::Remove { node, force })
            .await?;
        membership.dismiss(node).await
    }

    /// Removes a node that will not come back, and makes a token for the one that takes its place.
    ///
    /// # Errors
    /// It is alive, or as [`Store::remove`].
    pub async fn replace(
        &self,
        node: NodeId,
        force: bool,
        ttl: Duration,
    ) -> Result<JoinToken, StoreError> {
        let membership = &self.parts.membership;
        membership
            .judge(MembershipChange::Replace { node, force })
            .await?;
        membership.dismiss(node).await?;
        self.create_token(ttl).await
    }

    /// Tells all nodes where a member is reached from now on. A node that runs tells it by itself
    /// when it starts.
    ///
    /// # Errors
    /// It is no member, or does not answer there.
    pub async fn change_address(&self, node: NodeId, address: &str) -> Result<(), StoreError> {
        let request = MembershipChange::Address { node, address };
        self.parts.membership.judge(request).await?;
        Ok(self.parts.node.raft.change_address(node.0, address).await?)
    }

    /// Follows whether this node was told that it is being removed. It serves no client then; the
    /// program should end when it is no member any more.
    #[must_use]
    pub fn watch_leaving(&self) -> watch::Receiver<bool> {
        self.parts.membership.watch_leaving()
    }

    /// Returns when this node is known to be removed from the cluster, with the member that said
    /// so. The program ends then: the directory is of no use any more.
    pub async fn removed(&self) -> NodeId {
        let mut removed = self.parts.node.raft.watch_removed_by();
        let by = removed
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|by| *by);
        match by {
            Some(by) => NodeId(by),
            None => std::future::pending().await,
        }
    }

    /// Makes another voter the leader.
    ///
    /// # Errors
    /// It does not answer, or does not vote.
    pub async fn transfer_leader(&self, node: NodeId) -> Result<(), StoreError> {
        self.parts
            .membership
            .judge(MembershipChange::Lead { node })
            .await?;
        Ok(self.parts.node.raft.transfer_leader(node.0).await?)
    }

    /// Drains a node, or ends that. When this returns, a drained node does not lead, unless no
    /// other can. Returns the leader.
    ///
    /// # Errors
    /// There is no such node, it is down, or the cluster has no leader.
    pub async fn drain(&self, node: NodeId, on: bool) -> Result<Option<NodeId>, StoreError> {
        drain::drain(&self.parts.proposer, node, on).await?;
        Ok(self.leader())
    }

    /// Gives an asymmetric share to a node that serves. When this returns, every node knows its new
    /// owner.
    ///
    /// # Errors
    /// There is no such share or node, the share is not asymmetric, the node does not serve, or the
    /// cluster is at a format level without owners.
    pub async fn move_share(&self, share: ShareId, to: NodeId) -> Result<(), StoreError> {
        share_placement::move_share(&self.parts.proposer, share, to).await
    }

    /// Looks which members answer and whether a majority has a leader; takes one and a half seconds
    /// at most.
    pub async fn quorum(&self) -> Arc<Quorum> {
        self.parts.quorum.quorum().await
    }

    /// Fails when no majority can decide about a change, so that it is not sent at all.
    ///
    /// # Errors
    /// A majority of the nodes that vote cannot be reached, and why.
    pub async fn check_majority(&self) -> Result<(), StoreError> {
        self.parts.quorum.check_majority().await
    }

    /// What this node shows, and whom it trusts.
    ///
    /// # Errors
    /// Its certificates cannot be read.
    pub fn certificate(&self) -> Result<CertificateReport, StoreError> {
        self.parts.certificates.report_blocking()
    }

    /// What every member shows, and whom it trusts, as far as it answers.
    pub async fn certificates(&self) -> Vec<(NodeId, Result<CertificateReport, String>)> {
        self.parts.certificates.reports().await
    }

    /// Gets a new key and certificate for this node. Connections made from now on use it; no client
    /// is disconnected.
    ///
    /// # Errors
    /// No node that holds the authority answers, or the disk.
    pub async fn renew_certificate(&self) -> Result<CertificateReport, StoreError> {
        self.parts.certificates.renew_own().await?;
        self.parts.certificates.report().await
    }

    /// Makes a new authority and has every node use it; the old one stays trusted until it is
    /// retired. Only on a node that holds the authority. Can be repeated when it was interrupted.
    ///
    /// # Errors
    /// This node does not hold the authority, or a member does not know the new one yet; nothing is
    /// lost then.
    pub async fn renew_authority(&self) -> Result<Renewal, StoreError> {
        authority_renewal::renew_authority(&self.parts.proposer, &self.parts.certificates).await
    }

    /// Stops trusting every authority but the one that issues certificates. Returns how many that
    /// were.
    ///
    /// # Errors
    /// A member still shows a certificate of one of them.
    pub async fn retire_authorities(&self) -> Result<usize, StoreError> {
        authority_renewal::retire_authorities(&self.parts.proposer, &self.parts.certificates).await
    }
}
