//! Whether the fence would work, found out without fencing: for `doctor`, `setup` and `share add`.

use std::time::Duration;

use admin_api::doctor::Finding;
use futures::future::join_all;
use holdfast_base::{
    config::{Config, FenceConfig},
    may_hang,
    peers::{self, PeerCall},
    remote_error::RemoteError,
};
use holdfast_ceph::key_remedy;
use persistence::{Fence, Store};
use persistence_model::{
    CEPH_FENCE, Command, FenceCommand, FenceSettings, Node, NodeId, Outcome, Share, ShareTrouble,
};
use serde::{Deserialize, Serialize};
use smb_backend::CephMount;

use super::{FenceError, Fencer, Level, programs::Program};

/// Longest check of one level; another node waits for `doctor`'s answer a little longer.
const CHECK_MAX: Duration = Duration::from_secs(12);
/// For how long, and how often, a failed choice of the ceph fence is tried again.
const ADOPTION_MAX: Duration = Duration::from_secs(3);
const ADOPTION_PAUSE: Duration = Duration::from_secs(1);
const NOT_CHECKED: &str = "the fence was not checked: a file system does not answer";
const SLOW_FAILOVER: &str = "when a machine loses power, its open files stay blocked for about a minute, until Ceph times its session out";

/// Refuses a level whose program this node does not have.
pub fn find_programs(settings: &FenceSettings) -> Result<(), FenceError> {
    let named = settings.levels.iter().filter(|name| *name != CEPH_FENCE);
    named
        .map(|name| Program::named(name, CHECK_MAX).find())
        .try_for_each(|found| found.map(drop))
}

/// What the loss of a machine means for a share that no fence protects.
#[must_use]
pub const fn without_fence(assumes_dead: bool) -> &'static str {
    if assumes_dead {
        "a frozen machine could finish a write after a failover and corrupt a file"
    } else {
        "when a machine fails, the files that it was writing wait until it returns or an operator confirms its death"
    }
}

/// Why this node could not run one of its fence programs.
pub fn missing_program(store: &Store, config: &Config) -> Option<String> {
    let settings = store.with_state(|state| state.fence_settings().cloned());
    let configured = match &config.takeover.fence {
        FenceConfig::Command { program, .. } => Some(Program {
            path: program.clone(),
            args: Vec::new(),
            timeout: CHECK_MAX,
        }),
        FenceConfig::None | FenceConfig::UnsafeAssumeDead | FenceConfig::Watchdog { .. } => None,
    };
    let of_cluster = settings.and_then(|settings| find_programs(&settings).err());
    of_cluster
        .or_else(|| configured?.find().err())
        .map(|error| error.to_string())
}

impl Fencer {
    /// The mounts of the continuously available shares at this node. None: it is not CephFS.
    async fn ca_shares(&self) -> Result<Vec<(String, Option<CephMount>)>, may_hang::NoResult> {
        let shares: Vec<Share> = self.store.with_state(|state| {
            // Failover storage is its own fence.
            let ca = state
                .shares()
                .filter(|it| it.settings.ca && state.device_of(it.id).is_none());
            ca.cloned().collect()
        });
        let mount = |share: Share| {
            let path = share.settings.path.as_ref();
            let inner = CephMount::inside(path).into_iter().map(Some);
            let all = [CephMount::at(path)].into_iter().chain(inner);
            Vec::from_iter(all.map(|mount| (share.name.clone(), mount)))
        };
        let mounts = may_hang::briefly(move || shares.into_iter().flat_map(mount).collect());
        mounts.await.ok_or(may_hang::NoResult::TimedOut)
    }

    /// Checks that this node could evict its own mounts and those that the other nodes have
    /// recorded.
    pub async fn check_eviction(&self) -> Result<(), FenceError> {
        let mut mounts = Vec::new();
        for (share, mount) in self.ca_shares().await.map_err(FenceError::Mounts)? {
            if let Some(mount) = mount {
                mounts.push(mount.session.ok_or(FenceError::NoSession(share))?);
            }
        }
        self.store.with_state(|state| {
            let well = state.nodes().filter(|n| {
                n.is_live() && n.troubles.values().all(|it| *it == ShareTrouble::NotOwner)
            });
            let storage = well.filter_map(|node| state.node_storage(node.id, node.incarnation));
            let sessions = storage.flat_map(|storage| &storage.ceph);
            mounts.extend(sessions.map(|session| (session.fsid.clone(), session.client)));
        });
        self.ceph
            .check_eviction(&mounts, CHECK_MAX)
            .await
            .map_err(FenceError::CephCheck)
    }

    /// If a continuously available share is on CephFS: checks on every node that eviction works,
    /// and makes it the cluster's fence unless the operator has chosen one. Returns what the
    /// operator has to know.
    pub async fn adopt_cephfs(&self) -> Vec<String> {
        // The mounts are busy with the admission of the new share. A check that fails for a moment
        // must not leave the cluster without its fence.
        let began = tokio::time::Instant::now();
        loop {
            match self.try_to_adopt_cephfs().await {
                Err(_) if began.elapsed() < ADOPTION_MAX => {
                    tokio::time::sleep(ADOPTION_PAUSE).await
                }
                Ok(said) | Err(said) => return said,
            }
        }
    }

    async fn try_to_adopt_cephfs(&self) -> Result<Vec<String>, Vec<String>> {
        let Ok(shares) = self.ca_shares().await else {
            return Err(vec![format!("{NOT_CHECKED}; run `holdfast doctor`")]);
        };
        if shares.iter().all(|(_, mount)| mount.is_none()) {
            return Ok(Vec::new());
        }
        let chosen = self
            .store
            .with_state(|state| state.fence_settings().cloned());
        if chosen
            .as_ref()
            .is_some_and(|chosen| !chosen.evicts_ceph_sessions())
        {
            return Ok(vec![format!(
                "CephFS without the ceph fence: {SLOW_FAILOVER}. For a failover within seconds put ceph first in `holdfast cluster set fence=`"
            )]);
        }
        let failures = self.check_eviction_everywhere().await;
        if !failures.is_empty() {
            let (effect, then) = match chosen {
                Some(_) => ("the ceph fence cannot run on every node", ""),
                None => (
                    SLOW_FAILOVER,
                    "; then run `holdfast cluster set fence=ceph`",
                ),
            };
            let remedy = format!("{effect}. To fix that, {}{then}", key_remedy());
            return Err(failures.into_iter().chain([remedy]).collect());
        }
        if chosen.is_some() {
            return Ok(Vec::new());
        }
        let set = FenceCommand::Set {
            settings: FenceSettings {
                levels: vec![CEPH_FENCE.to_owned()],
                ..FenceSettings::default()
            },
            instead_of: None,
        };
        match self.store.propose(Command::Fence(set)).await {
            Ok(Outcome::Done) => Ok(vec![
                "CephFS detected, and eviction works on every node: the cluster's fence is now ceph"
                    .to_owned(),
            ]),
            _ => Err(vec![format!(
                "the fence was not set, so {SLOW_FAILOVER}: run `holdfast cluster set fence=ceph`"
            )]),
        }
    }

    async fn check_eviction_everywhere(&self) -> Vec<String> {
        let nodes: Vec<NodeId> = self.store.with_state(|state| {
            let live = state
                .nodes()
                .filter(|node| node.is_live() && !node.is_voter_only());
            live.map(|node| node.id).collect()
        });
        let ask = |node| async move {
            let answer = peers::ask(&self.store, node, &CheckEviction, 2 * CHECK_MAX).await;
            let checked = answer.unwrap_or_else(|error| Err(RemoteError::of(error)));
            let error = checked.err()?;
            Some(format!("node {node} cannot evict CephFS sessions: {error}"))
        };
        let answers = join_all(nodes.into_iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    /// Checks every level from this node, for every other node.
    pub async fn examine(&self) -> Vec<Finding> {
        self.test_again.notify_one();
        let own = self.store.node();
        let others: Vec<Node> = self.store.with_state(|state| {
            let others = state
                .nodes()
                .filter(|node| node.id != own && !node.is_voter_only());
            others.cloned().collect()
        });
        if others.is_empty() {
            return Vec::new();
        }
        let (mut levels, Ok(mut shares)) = (self.levels(), self.ca_shares().await) else {
            return vec![Finding::doubtful(
                "fence",
                NOT_CHECKED,
                "`holdfast status` names the share",
            )];
        };
        // As the leader it has a file server evict CephFS sessions.
        if self
            .store
            .with_state(|state| state.node(own).is_some_and(Node::is_voter_only))
        {
            levels.retain(|level| !matches!(level, Level::Ceph));
            shares.clear();
        }
        let checks = levels
            .iter()
            .map(|level| self.examine_level(level, &others));
        let mut findings = join_all(checks).await.concat();
        let has_more = levels.iter().any(|level| !matches!(level, Level::Ceph));
        let on = |ceph: bool| shares.iter().find(|(_, mount)| mount.is_some() == ceph);
        if let Some((share, _)) = on(true).filter(|_| !self.ceph.evicts()) {
            findings.push(Finding::doubtful(
                "fence",
                format!(
                    "{share} is on CephFS, and the cluster's fence is not ceph: {SLOW_FAILOVER}"
                ),
                format!(
                    "{}; then run `holdfast cluster set fence=ceph`",
                    key_remedy()
                ),
            ));
        }
        if let Some((share, _)) = on(false).filter(|_| !has_more) {
            findings.push(Finding::doubtful(
                "fence",
                format!("none is configured, and {share} is continuously available: {}", without_fence(self.configured == Fence::UnsafeAssumeDead)),
                "`holdfast cluster set fence=NAME`: docs/operations/fencing.md has a fence for each kind of machine",
            ));
        }
        findings
    }

    async fn examine_level(&self, level: &Level, others: &[Node]) -> Vec<Finding> {
        match level {
            Level::Ceph => {
                let (checked, settings) =
                    tokio::join!(self.check_eviction(), self.ceph.examine_settings(CHECK_MAX));
                let eviction = match checked {
                    Ok(()) => Finding::good("fence", "ceph: this node can evict CephFS sessions"),
                    Err(error) => Finding::bad("fence", format!("ceph: {error}"), key_remedy()),
                };
                [eviction].into_iter().chain(settings).collect()
            }
            Level::Program(program) => {
                join_all(others.iter().map(|node| examine_program(program, node))).await
            }
            Level::Watchdog(_) => vec![Finding::good("fence", "a watchdog is configured")],
        }
    }
}

async fn examine_program(program: &Program, node: &Node) -> Finding {
    let (path, name) = (program.path.display(), &node.name);
    let checked = tokio::time::timeout(CHECK_MAX, program.check(name)).await;
    match checked.unwrap_or_else(|_| Err(FenceError::CheckTimedOut(program.path.clone()))) {
        Ok(true) => Finding::good("fence", format!("{path} can fence {name}")),
        Ok(false) => Finding::doubtful(
            "fence",
            format!("{path} has no check, so it is unknown whether it can fence {name}"),
            "add `check NODE` to the program: docs/operations/fencing.md",
        ),
        Err(error) => Finding::bad(
            "fence",
            format!("{name} cannot be fenced: {error}"),
            "repair the fence: while every level fails, the handles of a dead machine stay blocked",
        ),
    }
}

/// Checks whether a node could evict CephFS sessions.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckEviction;

impl PeerCall for CheckEviction {
    const NAME: &str = "check_eviction";
    type Reply = Result<(), RemoteError>;
}
