//! `store certificate`: a new identity for a stopped node whose own is expired, stale or corrupt.

use std::{path::Path, time::SystemTime};

use holdfast_base::{
    data::identity,
    exit::{CONFIG, DATA, Failure, NO_INPUT},
};
use holdfast_cli::command::{say, say_json};
use persistence::{ClusterCa, PkiError, offline};
use serde::Serialize;
use uuid::Uuid;

use super::{StoreCertificateArgs, data_dir, failure, records};

/// What `store certificate --json` prints.
#[derive(Debug, Serialize)]
struct NewCertificate {
    node: u64,
    days: i64,
}

/// The node that the directory belongs to.
struct Owner {
    cluster: Uuid,
    node: u64,
    /// The trusted CAs according to the database, and according to the identity. Either may be
    /// behind the other. A database of a cluster with its first CA lists none.
    trusted: Vec<Vec<String>>,
}

pub(super) fn certificate(args: &StoreCertificateArgs) -> Result<(), Failure> {
    let unusable = |e: PkiError| Failure::new(DATA, e.to_string());
    let dir = data_dir(&args.dir);
    let owner = owner(&dir)?;
    let authority = authority(&dir, args.authority.as_deref())?;
    if authority.cluster != owner.cluster {
        let message = format!(
            "the CA key is that of cluster {}, but this node belongs to {}; {EXPORT}",
            authority.cluster, owner.cluster
        );
        return Err(Failure::new(CONFIG, message));
    }
    let mut renewed = authority.issue(owner.node).map_err(unusable)?;
    if !owner.trusted.is_empty() {
        let mut lists = owner.trusted.iter();
        renewed = lists
            .find_map(|list| renewed.trusting(list).ok())
            .ok_or_else(|| {
                Failure::new(
                    CONFIG,
                    format!("the CA key was retired or replaced; {EXPORT}"),
                )
            })?;
    }
    let left_s = renewed.facts().map_err(unusable)?.left_s(SystemTime::now());
    identity::save(&dir, &renewed)?;
    let (node, days) = (owner.node, left_s.div_euclid(24 * 3600));
    if args.json {
        return say_json(&NewCertificate { node, days });
    }
    say(&format!(
        "node {node} has a certificate that is valid for {days} days, and uses it after its next \
         start"
    ));
    Ok(())
}

const EXPORT: &str = "export the current key on another node with `holdfast authority export --to \
    FILE`, and pass --authority FILE";

/// The database names the node if its identity is corrupt.
fn owner(dir: &Path) -> Result<Owner, Failure> {
    let state = offline::read(&records(dir));
    let mut owner = match (identity::load(dir), &state) {
        (Ok(own), _) => Owner {
            cluster: own.cluster,
            node: own.node_id,
            trusted: vec![own.authorities_pem()],
        },
        (Err(corrupt), Ok(state)) if corrupt.code == DATA => Owner {
            cluster: state.cluster,
            node: state.node_id,
            trusted: Vec::new(),
        },
        (Err(corrupt), Err(_)) if corrupt.code == DATA => {
            return state.map_err(failure).and(Err(corrupt));
        }
        (Err(other), _) => return Err(other),
    };
    let listed = state.ok().filter(|state| state.cluster == owner.cluster);
    let listed = listed.map(|state| offline::trusted_authorities(&state));
    owner
        .trusted
        .splice(..0, listed.filter(|list| !list.is_empty()));
    Ok(owner)
}

fn authority(dir: &Path, export: Option<&Path>) -> Result<ClusterCa, Failure> {
    match export {
        Some(file) => identity::import_authority(file),
        None => identity::load_authority(dir)?.ok_or_else(|| {
            let message = format!("{} does not hold the CA key: {EXPORT}", dir.display());
            Failure::new(NO_INPUT, message)
        }),
    }
}
