//! Replaces the cluster's authority while the cluster runs: every member trusts the new one before
//! it issues certificates, and the old one until it is retired: docs/design/membership.md,
//! Certificates.

use std::time::Duration;

use persistence_model::NodeId;
use raftstore::pki::ClusterCa;
use raftstore::pki::fingerprint_of_pem;
use tokio::time::Instant;

use crate::barrier::propose::Proposer;
use crate::cluster::certificates::{Certificates, unusable};
use crate::cluster::config_record::ConfigChange;
use crate::cluster::format_level::propose_change;
use crate::error::StoreError;
use crate::peer::rpc::CertificateReport;

/// Longest wait for all nodes to follow.
const FOLLOW_MAX: Duration = Duration::from_secs(60);
/// Pause between two looks at whether they have.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);

/// What became of the renewal of the authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    /// The one that issues certificates now.
    pub active: [u8; 32],
    /// The one that did before, still trusted.
    pub former: [u8; 32],
    /// Nodes that have not renewed their certificates yet.
    pub behind: Vec<NodeId>,
}

/// Makes a new authority and has every node use it; the old one stays trusted until it is retired.
/// Can be repeated when it was interrupted.
pub(crate) async fn renew_authority(
    proposer: &Proposer,
    certificates: &Certificates,
) -> Result<Renewal, StoreError> {
    let keeper = proposer
        .node
        .config
        .keeper
        .clone()
        .ok_or_else(|| StoreError::Refused("this node has no certificate files".to_owned()))?;
    let Some(held) = certificates
        .held_authority()
        .await
        .map_err(StoreError::Refused)?
    else {
        let holders: Vec<String> = certificates
            .holders()
            .await
            .iter()
            .map(|node| format!("node {node}"))
            .collect();
        let where_to = if holders.is_empty() {
            "no reachable node holds it".to_owned()
        } else {
            format!("ask {}", holders.join(" or "))
        };
        return Err(StoreError::Refused(format!(
            "this node does not hold the CA key; {where_to}"
        )));
    };
    // Only an interrupted renewal is resumed: a restored file may hold a CA that was retired.
    let newest = proposer.node.replica.cluster_config().authorities.pop();
    let is_pending = |next: &ClusterCa| {
        let pem = next.certificate_pem.trim();
        pem != held.certificate_pem.trim() && newest.as_deref().map(str::trim) == Some(pem)
    };
    let saved = keeper.next_authority().map_err(StoreError::Refused)?;
    let next = match saved.filter(is_pending) {
        Some(next) => next,
        None => {
            let next = held.successor().map_err(unusable)?;
            keeper
                .save_next_authority(&next)
                .map_err(StoreError::Refused)?;
            next
        }
    };
    let (former, active) = (
        held.fingerprint().map_err(unusable)?,
        next.fingerprint().map_err(unusable)?,
    );
    propose_change(
        proposer,
        ConfigChange::Trust {
            pems: vec![held.certificate_pem.clone(), next.certificate_pem.clone()],
        },
    )
    .await?;
    // A node that has not heard of the new one would turn the others away for good.
    let behind = wait_all(certificates, |report| {
        report
            .trusted
            .iter()
            .any(|facts| facts.fingerprint == active)
    })
    .await;
    if !behind.is_empty() {
        let because = format!(
            "{} trust the new CA yet; nothing has changed: start them, or remove them, and run \
             this again",
            all_of(&behind, "does not", "do not")
        );
        return Err(StoreError::Refused(because));
    }
    propose_change(
        proposer,
        ConfigChange::Activate {
            fingerprint: active,
        },
    )
    .await?;
    certificates
        .take_up_next_authority()
        .await
        .map_err(StoreError::Refused)?;
    let behind = wait_all(certificates, |report| report.issuer == active).await;
    Ok(Renewal {
        active,
        former,
        behind,
    })
}

/// Stops trusting every authority but the one that issues certificates. Returns how many that were.
pub(crate) async fn retire_authorities(
    proposer: &Proposer,
    certificates: &Certificates,
) -> Result<usize, StoreError> {
    let cluster_config = proposer.node.replica.cluster_config();
    let Some(active) = cluster_config.active else {
        return Err(StoreError::Refused(
            "there is only one certificate authority, and it is in use; `holdfast authority renew` \
             creates a new one"
                .to_owned(),
        ));
    };
    let behind: Vec<NodeId> = behind(certificates, |report| report.issuer == active).await;
    if !behind.is_empty() {
        let because = format!(
            "{} have a certificate from the current CA; start them, or remove them, and run this \
             again",
            all_of(
                &behind,
                "does not answer or does not",
                "do not answer or do not"
            )
        );
        return Err(StoreError::Refused(because));
    }
    let prints = cluster_config
        .authorities
        .iter()
        .map(|pem| fingerprint_of_pem(pem))
        .collect::<Result<Vec<_>, _>>()
        .map_err(unusable)?;
    let former: Vec<_> = prints
        .into_iter()
        .filter(|fingerprint| *fingerprint != active)
        .collect();
    for fingerprint in &former {
        propose_change(
            proposer,
            ConfigChange::Forget {
                fingerprint: *fingerprint,
            },
        )
        .await?;
    }
    Ok(former.len())
}

/// The members of which something is not known to be true.
async fn behind(
    certificates: &Certificates,
    is_true: impl Fn(&CertificateReport) -> bool,
) -> Vec<NodeId> {
    let reports = certificates.reports().await;
    reports
        .into_iter()
        .filter(|(_, report)| !report.as_ref().is_ok_and(&is_true))
        .map(|(node, _)| node)
        .collect()
}

/// Waits until something is true of every member that runs. Returns those of which it is not known.
async fn wait_all(
    certificates: &Certificates,
    is_true: impl Fn(&CertificateReport) -> bool,
) -> Vec<NodeId> {
    let deadline = Instant::now() + FOLLOW_MAX;
    loop {
        let behind = behind(certificates, &is_true).await;
        // A node that is down will not follow however long it is waited for.
        let hopeless = certificates.node.with_state(|state| {
            behind
                .iter()
                .all(|node| state.node(*node).is_some_and(|node| !node.is_live()))
        });
        if behind.is_empty()
            || hopeless
            || Instant::now() >= deadline
            || certificates.node.stop.is_cancelled()
        {
            return behind;
        }
        tokio::time::sleep(FOLLOW_PAUSE).await;
    }
}

fn all_of(nodes: &[NodeId], one: &str, many: &str) -> String {
    match nodes {
        [node] => format!("node {node} {one}"),
        nodes => format!(
            "nodes {} {many}",
            nodes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        ),
    }
}
