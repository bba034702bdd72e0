//! An operator who works beside the clients on real nodes. None of the changes may cost a client a
//! handle or change an answer.

use raftstore::environment::Random;

use super::super::{INNER_SHARE, Site, Workload};
use super::options::OF_OPERATOR;
use super::{Installation, home};

/// A share that comes and goes, over the directory of one of the workload's.
const ALIAS: &str = "alias";

/// Makes changes until the clients stop, and undoes each drain and each new share.
///
/// # Errors
/// A command has failed in a run without faults.
pub(super) async fn run(
    installation: &impl Installation,
    workload: &Workload,
    site: &dyn Site,
) -> anyhow::Result<()> {
    let mut random = Random::new(crate::simulation::digest(workload.seed, b"operator"));
    let shares = [workload.features.outer_share(), INNER_SHARE];
    while site.goes_on() {
        let node = 1 + random.below(site.nodes().len() as u64);
        let lines = match random.below(6) {
            0 => vec![
                format!("node drain {node} --wait 0"),
                format!("node undrain {node}"),
            ],
            1 => vec![
                format!("share add {ALIAS}={}", home(installation.root())),
                format!("share remove {ALIAS}"),
            ],
            _ => {
                let option = usize::try_from(random.below(OF_OPERATOR.len() as u64))?;
                let (name, one, other) = OF_OPERATOR[option];
                let value = if random.one_in(2) { one } else { other };
                let share = shares[usize::from(random.one_in(2))];
                vec![format!("share set {share} {name}={value}")]
            }
        };
        for line in lines {
            site.note(format!("the operator runs {line}"), false);
            match installation.holdfast(workload.seed, &line).await {
                Err(error) if !workload.has_faults => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
    }
    Ok(())
}

/// Undoes what a fault has kept the operator from undoing.
pub(super) async fn clean_up(installation: &impl Installation, seed: u64, nodes: usize) {
    let undrains = (1..=nodes).map(|node| format!("node undrain {node}"));
    for line in undrains.chain([format!("share remove {ALIAS}")]) {
        // Most of it is undone already.
        _ = installation.holdfast(seed, &line).await;
    }
}
