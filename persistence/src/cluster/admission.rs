//! Lets new nodes in: redeems their token, gives them an id and a certificate.
//!
//! A joining node comes to any member. One without the authority's key passes the request on to one
//! that has it, which redeems the token itself: docs/design/membership.md, Joining through any
//! node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use persistence_model::{Command, NodeId, Outcome, Rejection};
use raftstore::pki::{ClusterCa, JoinToken};
use raftstore::{Admitted, JoinRequest, JoinTrial};

use crate::barrier::propose::Proposer;
use crate::cluster::certificates::{Certificates, NO_HOLDER};
use crate::cluster::config_record::ConfigChange;
use crate::cluster::format_level::propose_change;
use crate::cluster::member_rules::Seat;
use crate::cluster::membership::Membership;
use crate::cluster::newcomer::Newcomer;
use crate::error::StoreError;
use crate::peer::codec;
use crate::peer::rpc::{Answer, Call};
use crate::replica::log_entry::Entry;

/// Longest wait for a token to be spent.
const REDEEM_MAX: Duration = Duration::from_secs(5);

/// Longest wait for a member that looks for a newcomer, which takes five seconds at most.
const FIND_MAX: Duration = Duration::from_secs(8);

/// Decides about nodes that want to join, one at a time.
pub(crate) struct Admissions {
    proposer: Arc<Proposer>,
    certificates: Arc<Certificates>,
    membership: Arc<Membership>,
    /// Ids given a moment ago: they are in no membership yet.
    given: tokio::sync::Mutex<BTreeSet<u64>>,
}

impl Admissions {
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        certificates: Arc<Certificates>,
        membership: Arc<Membership>,
    ) -> Self {
        Self {
            proposer,
            certificates,
            membership,
            given: tokio::sync::Mutex::default(),
        }
    }

    /// Admits a node that came here: with the own authority, or with that of another member.
    pub(crate) async fn admit(&self, request: JoinRequest) -> Result<Admitted, String> {
        if let Some(authority) = self.certificates.held_authority().await? {
            return self.admit_with(&authority, request).await;
        }
        let JoinRequest {
            secret,
            node_id,
            address,
            public_key,
            about,
        } = request;
        let call = Call::Admit {
            secret,
            node_id,
            address,
            public_key,
            about,
        };
        match self.certificates.ask_holders(&call).await {
            Some(Answer::Admitted {
                node_id,
                certificate_pem,
                authorities_pem,
            }) => Ok(Admitted {
                node_id,
                certificate_pem,
                authorities_pem,
            }),
            Some(Answer::Refused(because)) => Err(because),
            _ => Err(NO_HOLDER.to_owned()),
        }
    }

    /// Another member passes on a node that came to it.
    pub(crate) async fn admit_for_another(&self, request: JoinRequest) -> Answer {
        match self.certificates.held_authority().await {
            Ok(Some(authority)) => match self.admit_with(&authority, request).await {
                Ok(Admitted {
                    node_id,
                    certificate_pem,
                    authorities_pem,
                }) => Answer::Admitted {
                    node_id,
                    certificate_pem,
                    authorities_pem,
                },
                Err(because) => Answer::Refused(because),
            },
            Ok(None) => Answer::NotMine,
            Err(because) => Answer::Refused(because),
        }
    }

    async fn admit_with(
        &self,
        authority: &ClusterCa,
        request: JoinRequest,
    ) -> Result<Admitted, String> {
        let public_key = request.public_key.clone();
        let node_id = self.redeem(request).await?;
        let certificate_pem = authority
            .certify(node_id, &public_key)
            .map_err(|error| error.to_string())?;
        Ok(Admitted {
            node_id,
            certificate_pem,
            authorities_pem: self.certificates.trusted_pem(authority)?,
        })
    }

    /// Looks whether all members that answer reach a node that wants to join. Returns them.
    pub(crate) async fn try_out(&self, trial: JoinTrial) -> Result<BTreeMap<u64, String>, String> {
        self.check_token(&trial.secret).await?;
        let node = &self.proposer.node;
        let call = Call::FindNewcomer {
            address: trial.address.clone(),
            mark: trial.mark,
        };
        let members = node.raft.status().members;
        let asked = members.into_iter().map(|(id, member)| {
            let (call, trial) = (&call, &trial);
            async move {
                let answer = if id == node.id.0 {
                    match node.raft.finds(&trial.address, trial.mark).await {
                        Ok(()) => Answer::Done,
                        Err(error) => Answer::Refused(error.to_string()),
                    }
                } else {
                    // One that does not answer is in no node's way.
                    node.call(NodeId(id), call, FIND_MAX).await.ok()?
                };
                Some((id, member.address, answer))
            }
        });
        let (mut members, mut missing) = (BTreeMap::new(), Vec::new());
        for (id, address, answer) in join_all(asked).await.into_iter().flatten() {
            if let Answer::Refused(because) = answer {
                missing.push(format!("node {id}: {because}"));
            }
            members.insert(id, address);
        }
        if missing.is_empty() {
            return Ok(members);
        }
        Err(format!(
            "the members cannot reach this machine at {} ({}): open that port for them in all \
             firewalls, then join with the same token, which is still valid",
            trial.address,
            missing.join("; ")
        ))
    }

    /// Refuses a token that is not good at this moment. Without one nothing is told of the cluster.
    async fn check_token(&self, secret: &[u8; 32]) -> Result<(), String> {
        let node = &self.proposer.node;
        node.raft
            .read_barrier(REDEEM_MAX)
            .await
            .map_err(|error| error.to_string())?;
        let (hash, now) = (JoinToken::secret_id(secret), node.replica.log_time());
        let is_good = node.with_state(|state| state.is_join_token_good(&hash, now));
        if is_good {
            Ok(())
        } else {
            Err(Rejection::TokenInvalid.to_string())
        }
    }

    /// Spends a token and gives the new node its id, which no node had before.
    async fn redeem(&self, request: JoinRequest) -> Result<u64, String> {
        let newcomer: Newcomer = codec::decode(&request.about).ok_or(
            "this node runs a different version than the cluster: install the cluster's \
                version",
        )?;
        let mut given = self.given.lock().await;
        let node = &self.proposer.node;
        let text = |error: StoreError| error.to_string();
        self.check_token(&request.secret).await?;
        let hash = JoinToken::secret_id(&request.secret);
        let level = node.replica.cluster_config().level;
        newcomer.fits_now((level, node.config.versions.newest))?;
        let seat = Seat {
            name: newcomer.name,
            raft: request.address,
            serves: newcomer.serves,
        };
        let judged = self.membership.judge_newcomer(&seat, newcomer.instead_of);
        let instead_of = judged.await.map_err(text)?;
        let node_id = self.choose_id(request.node_id, &given)?;
        let spend = Entry::Plain(Command::TokenUse { hash });
        match self
            .proposer
            .propose(spend, REDEEM_MAX)
            .await
            .map_err(text)?
        {
            Outcome::Done => {}
            outcome => return Err(StoreError::rejected(&outcome).to_string()),
        }
        if let Some(lost) = instead_of {
            self.membership.dismiss(lost).await.map_err(|error| {
                format!("node {lost} could not be removed: {error}; join again with another token")
            })?;
            tracing::info!(
                lost = lost.0,
                node = node_id,
                "a new node replaces a lost node"
            );
        }
        given.insert(node_id);
        let give = ConfigChange::Give {
            node: NodeId(node_id),
            seat,
        };
        propose_change(&self.proposer, give).await.map_err(|error| {
            format!(
                "{error}; another node may have joined at the same moment with the same name or address; join again with another token"
            )
        })?;
        Ok(node_id)
    }

    /// An id that no node has or had: the preferred one, or the next.
    fn choose_id(&self, wanted: Option<u64>, given: &BTreeSet<u64>) -> Result<u64, String> {
        let node = &self.proposer.node;
        let next = node.replica.cluster_config().next_node;
        let mut known: BTreeSet<u64> = node.raft.status().members.keys().copied().collect();
        known.extend(node.with_state(|state| {
            let ids = state.nodes().map(|node| node.id.0);
            ids.collect::<Vec<_>>()
        }));
        let free = known
            .iter()
            .chain(given)
            .max()
            .map_or(1, |max| max + 1)
            .max(next);
        match wanted {
            None => Ok(free),
            Some(0) => Err("node ids start at 1".to_owned()),
            Some(wanted) if known.contains(&wanted) => Err(format!(
                "node {wanted} already exists; choose another id or remove it first"
            )),
            Some(wanted) if wanted < next || given.contains(&wanted) => Err(format!(
                "node id {wanted} was used before and cannot be reused; id {free} is free"
            )),
            Some(wanted) => Ok(wanted),
        }
    }
}
