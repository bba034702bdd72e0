//! What an operator changes about the cluster: its beginning, members, certificates, leaders.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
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
    pub fn init_cluster<'a>(
        &'a self,
        net_name: &'a str,
        server_guid: Guid,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let node = &self.parts.node;
            node.raft.bootstrap().await?;
            node.raft.read_barrier(INIT_MAX).await?;
            // A new cluster has no other member, and begins at the newest level.
            let newest = node.config.versions.newest;
            let is_due =
                || node.replica.level() < newest && node.with_state(|it| it.cluster().is_none());
            if is_due()
                && let Err(error) =
                    propose_change(&self.parts.proposer, ConfigChange::Level(newest)).await
                && is_due()
            {
                return Err(error);
            }
            let init = Command::ClusterInit {
                net_name: net_name.to_owned(),
                server_guid,
            };
            match self.propose_within(init, INIT_MAX).await? {
                Outcome::Done | Outcome::Rejected(Rejection::AlreadyInitialised) => Ok(()),
                outcome => Err(StoreError::rejected(&outcome)),
            }
        })
    }

    /// Makes a token that lets one node join through this one, once. A node without the authority
    /// passes the joining one on.
    pub fn create_token(&self, ttl: Duration) -> BoxFuture<'_, Result<JoinToken, StoreError>> {
        Box::pin(async move {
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
        })
    }

    /// Makes a node a voter, when it has caught up. Nodes that join with a token become voters by
    /// themselves.
    ///
    /// # Errors
    /// It does not answer, or it is no member.
    pub fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.parts
                .membership
                .judge(MembershipChange::Promote { node })
                .await?;
            Ok(self.parts.node.raft.promote(node.0).await?)
        })
    }

    /// Removes a node from the cluster for good. One that serves is told to stop first; a leader
    /// hands over first. `force`: also when the only known key of the cluster's authority goes with
    /// it.
    ///
    /// # Errors
    /// It is the only voter, or this node itself, or it is alive and does not stop; those that are
    /// left would have no majority; it may hold the only key.
    pub fn remove(&self, node: NodeId, force: bool) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let membership = &self.parts.membership;
            membership
                .judge(MembershipChange::Remove { node, force })
                .await?;
            membership.dismiss(node).await
        })
    }

    /// Removes a node that will not come back, and makes a token for the one that takes its place.
    ///
    /// # Errors
    /// It is alive, or as [`Store::remove`].
    pub fn replace(
        &self,
        node: NodeId,
        force: bool,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<JoinToken, StoreError>> {
        Box::pin(async move {
            let membership = &self.parts.membership;
            membership
                .judge(MembershipChange::Replace { node, force })
                .await?;
            membership.dismiss(node).await?;
            self.create_token(ttl).await
        })
    }

    /// Tells all nodes where a member is reached from now on. A node that runs tells it by itself
    /// when it starts.
    ///
    /// # Errors
    /// It is no member, or does not answer there.
    pub fn change_address<'a>(
        &'a self,
        node: NodeId,
        address: &'a str,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let request = MembershipChange::Address { node, address };
            self.parts.membership.judge(request).await?;
            Ok(self.parts.node.raft.change_address(node.0, address).await?)
        })
    }

    /// Follows whether this node was told that it is being removed. It serves no client then; the
    /// program should end when it is no member any more.
    #[must_use]
    pub fn watch_leaving(&self) -> watch::Receiver<bool> {
        self.parts.membership.watch_leaving()
    }

    /// Returns when this node is known to be removed from the cluster, with the member that said
    /// so. The program ends then: the directory is of no use any more.
    pub fn removed(&self) -> BoxFuture<'_, NodeId> {
        Box::pin(async move {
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
        })
    }

    /// Makes another voter the leader.
    ///
    /// # Errors
    /// It does not answer, or does not vote.
    pub fn transfer_leader(&self, node: NodeId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.parts
                .membership
                .judge(MembershipChange::Lead { node })
                .await?;
            Ok(self.parts.node.raft.transfer_leader(node.0).await?)
        })
    }

    /// Drains a node, or ends that. When this returns, a drained node does not lead, unless no
    /// other can. Returns the leader.
    ///
    /// # Errors
    /// There is no such node, it is down, or the cluster has no leader.
    pub fn drain(
        &self,
        node: NodeId,
        on: bool,
    ) -> BoxFuture<'_, Result<Option<NodeId>, StoreError>> {
        Box::pin(async move {
            drain::drain(&self.parts.proposer, node, on).await?;
            Ok(self.leader())
        })
    }

    /// Gives an asymmetric share to a node that serves. When this returns, every node knows its new
    /// owner.
    ///
    /// # Errors
    /// There is no such share or node, the share is not asymmetric, or the node does not serve.
    pub fn move_share(&self, share: ShareId, to: NodeId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { share_placement::move_share(&self.parts.proposer, share, to).await })
    }

    /// Looks which members answer and whether a majority has a leader; takes one and a half seconds
    /// at most.
    pub fn quorum(&self) -> BoxFuture<'_, Arc<Quorum>> {
        Box::pin(async move { self.parts.quorum.quorum().await })
    }

    /// [`Self::quorum`] without a kept result, for a decision that depends on the answer.
    pub fn quorum_now(&self) -> BoxFuture<'_, Quorum> {
        Box::pin(self.parts.quorum.quorum_now())
    }

    /// Fails when no majority can decide about a change, so that it is not sent at all.
    ///
    /// # Errors
    /// A majority of the nodes that vote cannot be reached, and why.
    pub fn check_majority(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.parts.quorum.check_majority().await })
    }

    /// What this node shows, and whom it trusts.
    ///
    /// # Errors
    /// Its certificates cannot be read.
    pub fn certificate(&self) -> Result<CertificateReport, StoreError> {
        self.parts.certificates.report_blocking()
    }

    /// What every member shows, and whom it trusts, as far as it answers.
    pub fn certificates(&self) -> BoxFuture<'_, Vec<(NodeId, Result<CertificateReport, String>)>> {
        Box::pin(async move { self.parts.certificates.reports().await })
    }

    /// Gets a new key and certificate for this node. Connections made from now on use it; no client
    /// is disconnected.
    ///
    /// # Errors
    /// No node that holds the authority answers, or the disk.
    pub fn renew_certificate(&self) -> BoxFuture<'_, Result<CertificateReport, StoreError>> {
        Box::pin(async move {
            self.parts.certificates.renew_own().await?;
            self.parts.certificates.report().await
        })
    }

    /// Makes a new authority and has every node use it; the old one stays trusted until it is
    /// retired. Only on a node that holds the authority. Can be repeated when it was interrupted.
    ///
    /// # Errors
    /// This node does not hold the authority, or a member does not know the new one yet; nothing is
    /// lost then.
    pub fn renew_authority(&self) -> BoxFuture<'_, Result<Renewal, StoreError>> {
        Box::pin(async move {
            authority_renewal::renew_authority(&self.parts.proposer, &self.parts.certificates).await
        })
    }

    /// Stops trusting every authority but the one that issues certificates. Returns how many that
    /// were.
    ///
    /// # Errors
    /// A member still shows a certificate of one of them.
    pub fn retire_authorities(&self) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(async move {
            authority_renewal::retire_authorities(&self.parts.proposer, &self.parts.certificates)
                .await
        })
    }
}
