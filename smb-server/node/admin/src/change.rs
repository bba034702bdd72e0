//! What operators can change. Every change is a command in the log; it holds on every node when the
//! answer comes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::{
    answer::{Done, Named},
    changes::ChangePlan,
    nodes::{
        CreateTokenRequest, DRAIN_SECONDS_MAX, Drain, Drained, Moved, NodeWord, Remove, Replace,
        Token,
    },
    users::UserChange,
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use persistence_model::{Command, NodeId, Open, OpenId, Outcome};
use smb_auth::NtHash;
use smb_types::Sid;
use tokio::time::Instant;

use super::{Admin, Problem, groups::unix_user, problem::Answer};

/// Pause between two looks at the handles of a node that is being drained.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// How long a drain waits for the other nodes to be able to take over.
const OTHERS_WAIT: Duration = Duration::from_secs(5);
/// How long a drain waits for the reclaim of a persistent handle. Linux never reclaims one that a
/// program has closed meanwhile, and the node's stop does not affect it.
const RECLAIM_WAIT: Duration = Duration::from_secs(5);
/// Handles that are looked at while nothing is applied.
const OPENS_AT_ONCE: usize = 1000;
/// Longest validity of a join token, s.
const TOKEN_SECONDS_MAX: u64 = 7 * 24 * 3600;

fn check_seconds(seconds: u64) -> Result<(), Problem> {
    if seconds == 0 || seconds > TOKEN_SECONDS_MAX {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("seconds must be 1 to {TOKEN_SECONDS_MAX}"),
        ));
    }
    Ok(())
}

pub(super) async fn carry_out(admin: &Admin, command: Command) -> Answer<Done> {
    match admin.store.propose(command).await? {
        Outcome::Rejected(rejection) => Err(rejection.into()),
        _ => Ok(Json(Done { done: true })),
    }
}

fn hash(text: &str) -> Result<[u8; 16], Problem> {
    let bad = || {
        Problem::new(
            StatusCode::BAD_REQUEST,
            "nt_hash must be 32 hexadecimal digits",
        )
    };
    NtHash::from_hex(text)
        .map(|hash| *hash.expose())
        .ok_or_else(bad)
}

/// The SID of another server's user: none that is built in, the cluster's own or its domain's.
fn foreign_sid(admin: &Admin, text: &str) -> Result<Sid, Problem> {
    let is_foreign = |sid: &Sid| {
        admin.store.with_state(|state| {
            let domain = state.domain().and_then(|domain| domain.name.as_ref());
            let is_of_domain = domain
                .is_some_and(|(_, own)| sid.sub_authorities.starts_with(&own.sub_authorities));
            sid.is_of_domain()
                && smb_server::access::Token::may_come_from_a_domain(state, sid)
                && !is_of_domain
        })
    };
    let because = || {
        Problem::new(
            StatusCode::BAD_REQUEST,
            format!("{text} is not the SID of a user of another server"),
        )
    };
    text.parse().ok().filter(is_foreign).ok_or_else(because)
}

pub(super) fn add_user(admin: &Admin, user: &UserChange) -> Result<Command, Problem> {
    let sid = user.sid.as_deref().map(|sid| foreign_sid(admin, sid));
    Ok(Command::UserAdd {
        unix: unix_user(user.uid, user.gid)?,
        nt_hash: hash(&user.nt_hash)?,
        name: user.name.clone(),
        sid: sid.transpose()?,
    })
}

pub(super) fn set_password(user: &UserChange) -> Result<Command, Problem> {
    Ok(Command::UserSetPassword {
        nt_hash: hash(&user.nt_hash)?,
        name: user.name.clone(),
    })
}

pub(super) async fn user_add(
    State(admin): State<Arc<Admin>>,
    Json(user): Json<UserChange>,
) -> Answer<Done> {
    carry_out(&admin, add_user(&admin, &user)?).await
}

pub(super) async fn user_password(
    State(admin): State<Arc<Admin>>,
    Json(user): Json<UserChange>,
) -> Answer<Done> {
    carry_out(&admin, set_password(&user)?).await
}

pub(super) async fn user_unlock(
    State(admin): State<Arc<Admin>>,
    Json(user): Json<Named>,
) -> Answer<Done> {
    carry_out(&admin, Command::UserUnlock { name: user.name }).await
}

pub(super) async fn token_create(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<CreateTokenRequest>,
) -> Answer<Token> {
    check_seconds(body.seconds)?;
    let token = admin
        .store
        .create_token(Duration::from_secs(body.seconds))
        .await?;
    Ok(Json(Token {
        token: token.to_string(),
    }))
}

pub(super) async fn node_drain(
    State(admin): State<Arc<Admin>>,
    Json(drain): Json<Drain>,
) -> Answer<Drained> {
    if drain.wait_s > DRAIN_SECONDS_MAX {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            format!("wait_s must be 0 to {DRAIN_SECONDS_MAX}"),
        ));
    }
    let node = NodeId(drain.id);
    let mut leaving = Leaving::new(node);
    leaving.update_and_count(&admin);
    let from = Instant::now();
    admin.store.drain(node, drain.on).await?;
    let deadline = Instant::now() + Duration::from_secs(if drain.on { drain.wait_s } else { 0 });
    while leaving.update_and_count(&admin) > 0 && Instant::now() < deadline {
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    // A node that has just been restarted needs a moment.
    let deadline = deadline.min(Instant::now() + OTHERS_WAIT);
    let risks = loop {
        let quorum = admin.store.quorum_now().await;
        let risks = (admin.store).with_state(|records| {
            holdfast_monitor::health::stopping::risks(&quorum, records, node)
        });
        if risks.is_empty() || Instant::now() >= deadline {
            break risks;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    };
    let leader = admin.store.leader();
    Ok(Json(Drained {
        node: drain.id,
        draining: drain.on,
        leader: leader.map(|leader| leader.0),
        handles: leaving.opens.len(),
        waited_ms: u64::try_from(from.elapsed().as_millis()).unwrap_or(u64::MAX),
        safe_to_stop: drain.on
            && leaving.opens.is_empty()
            && leader != Some(node)
            && risks.is_empty(),
        risks,
    }))
}

/// The handles of a node whose clients were asked to move.
struct Leaving {
    node: NodeId,
    /// Each with the time since which it has been disconnected.
    opens: BTreeMap<OpenId, Option<Instant>>,
}

impl Leaving {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            opens: BTreeMap::new(),
        }
    }

    /// Looks which are there; those that are closed, or served by another node, are gone. A handle
    /// between two nodes is not: its client may still be on its way.
    fn update_and_count(&mut self, admin: &Admin) -> usize {
        // One session after the other: no entry is applied while a session is looked at.
        let sessions: Vec<_> = admin.store.with_state(|state| {
            state
                .sessions_of_node(self.node)
                .map(|session| session.id)
                .collect()
        });
        for session in sessions {
            admin.store.with_state(|state| {
                self.opens
                    .extend(state.opens_of_session(session).map(|open| (open.id, None)))
            });
        }
        let all: Vec<OpenId> = self.opens.keys().copied().collect();
        for some in all.chunks(OPENS_AT_ONCE) {
            admin.store.with_state(|state| {
                for id in some {
                    if !state.open(*id).is_some_and(|open| self.stays(open)) {
                        self.opens.remove(id);
                    }
                }
            });
        }
        self.opens.len()
    }

    fn stays(&mut self, open: &Open) -> bool {
        if let Some(owner) = open.owner {
            return owner.node == self.node;
        }
        let since = self.opens.entry(open.id).or_default();
        !open.is_persistent() || since.get_or_insert_with(Instant::now).elapsed() < RECLAIM_WAIT
    }
}

pub(super) async fn node_promote(
    State(admin): State<Arc<Admin>>,
    Json(node): Json<NodeWord>,
) -> Answer<Done> {
    admin.store.promote(NodeId(node.id)).await?;
    Ok(Json(Done { done: true }))
}

/// Evicts the managed mounts of a node that is down, before the cluster forgets them. A node that
/// runs unmounts them when it is removed.
async fn evict_before_removal(admin: &Admin, node: NodeId, is_forced: bool) -> Result<(), Problem> {
    (admin.store).with_state(|it| super::storage::device::check_removal(it, node, is_forced))?;
    let Err(error) = admin.ceph.evict_managed_mounts(node).await else {
        return Ok(());
    };
    let message = format!("the CephFS mounts of node {node} were not evicted: {error}");
    if is_forced {
        tracing::warn!("{message}");
        return Ok(());
    }
    let message = format!("{message}; repeat this when Ceph answers, or use --force");
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, message))
}

pub(super) async fn node_replace(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<Replace>,
) -> Answer<Token> {
    check_seconds(body.seconds)?;
    evict_before_removal(&admin, NodeId(body.id), body.force).await?;
    let token = admin
        .store
        .replace(
            NodeId(body.id),
            body.force,
            Duration::from_secs(body.seconds),
        )
        .await?;
    Ok(Json(Token {
        token: token.to_string(),
    }))
}

pub(super) async fn node_address(
    State(admin): State<Arc<Admin>>,
    Json(moved): Json<Moved>,
) -> Answer<Done> {
    admin
        .store
        .change_address(NodeId(moved.id), &moved.raft.to_string())
        .await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn node_remove(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<Remove>,
) -> Answer<Done> {
    evict_before_removal(&admin, NodeId(body.id), body.force).await?;
    admin.store.remove(NodeId(body.id), body.force).await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn snapshot(State(admin): State<Arc<Admin>>) -> Answer<Done> {
    admin.store.snapshot().await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn node_lead(
    State(admin): State<Arc<Admin>>,
    Json(node): Json<NodeWord>,
) -> Answer<Done> {
    admin.store.transfer_leader(NodeId(node.id)).await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn node_drain_plan(
    State(admin): State<Arc<Admin>>,
    Query(NodeWord { id }): Query<NodeWord>,
) -> Json<ChangePlan> {
    let quorum = admin.store.quorum().await;
    let consequences = admin.store.with_state(|records| {
        holdfast_monitor::health::stopping::risks(&quorum, records, NodeId(id))
    });
    Json(ChangePlan {
        consequences,
        ..ChangePlan::default()
    })
}

pub(super) async fn node_removal_plan(
    State(admin): State<Arc<Admin>>,
    Query(NodeWord { id }): Query<NodeWord>,
) -> Json<ChangePlan> {
    let members = admin.store.status().raft.members;
    let voters = members.values().filter(|member| member.voter).count();
    let unserved = admin.store.with_state(|records| {
        holdfast_monitor::health::stopping::unserved(records, NodeId(id), |other| other.0 != id)
    });
    let mut consequences = Vec::from_iter(unserved);
    if voters == 3 && members.get(&id).is_some_and(|member| member.voter) {
        consequences
            .push("two voters are left, so the failure of either stops the cluster".to_owned());
    }
    Json(ChangePlan {
        consequences,
        ..ChangePlan::default()
    })
}
