//! The fence of a simulated node: it switches the machine off, and is judged for whom it hits.
//!
//! By the seed there is no fence, one that works, or one that fails until an operator switches the
//! machine off and confirms its death.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use persistence::{Fence, FenceAgent, Store};
use persistence_model::Node;

use super::super::Bug;
use super::super::process::Process;
use super::super::world::End;
use super::node::{LEASE, MARGIN};

/// From the order to a management controller until the power is off.
const SWITCHING: Duration = Duration::from_millis(40);

struct PowerSwitch {
    process: Process,
    /// Where an operator confirms a death; None if the fence works.
    operator: Option<Store>,
}

/// Tells whether the cluster has no fence, and so blocks the files of a silent node.
pub(super) fn is_missing(process: &Process) -> bool {
    process.shared.seed.is_multiple_of(3)
}

/// The fence in a node's configuration. Beside the power switch, which covers all storage, the
/// unsafe setting only lets a node decide every command locally, as with a watchdog.
pub(super) fn configured(process: &Process, bug: Option<Bug>) -> Fence {
    match is_missing(process) && bug != Some(Bug::AssumeDead) {
        true => Fence::None,
        false => Fence::UnsafeAssumeDead,
    }
}

/// Gives a node the fence of its seed.
pub(super) fn install(process: &Process, store: &Store) {
    let operator = match process.shared.seed % 3 {
        0 => return,
        1 => None,
        _ => Some(store.clone()),
    };
    let process = process.clone();
    store.fence_with(Arc::new(PowerSwitch { process, operator }));
}

impl PowerSwitch {
    /// A node that nothing has set apart during the silence that it is fenced for could reach a
    /// quorum whenever there was one.
    fn judge(&self, target: u64) {
        let own = self.process.node;
        self.process.shared.with(|world| {
            world.say(format!("node {own} fences node {target}"));
            let well_for = world.now.saturating_sub(world.host(target).impaired_until);
            if well_for > LEASE + MARGIN {
                world.broke(format!(
                    "node {own} fences node {target}, which has been healthy for {well_for:?}"
                ));
            }
        });
    }
}

impl FenceAgent for PowerSwitch {
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let has_ended = || self.process.run.is_over();
            if !has_ended() {
                self.judge(node.id.0);
            }
            tokio::time::sleep(SWITCHING).await;
            if has_ended() {
                return std::future::pending().await;
            }
            let shared = &self.process.shared;
            shared.with(|world| world.end(&[node.id.0].into(), End::PowerLost));
            let Some(store) = self.operator.clone() else {
                return Ok(());
            };
            let (process, dead) = (self.process.clone(), node.id);
            tokio::spawn(async move {
                let answer = store.confirm_dead(dead).await;
                process.say(&format!("confirms the death of node {dead}: {answer:?}"));
            });
            Err("the management controller does not answer".to_owned())
        })
    }
}
