//! The fence of a failover storage without reservations: the former owner's machine is powered off.

use persistence::{Store, StoreError};
use persistence_model::{DeviceCommand, Node, NodeId};

use super::{FenceError, Fencer, Level, programs::Program};

impl Fencer {
    /// Tells whether a level is a program, which the operator may have declared to power off.
    pub fn has_program(&self) -> bool {
        (self.levels().iter()).any(|level| matches!(level, Level::Program(_)))
    }

    /// Runs the programs until one succeeds.
    pub(crate) async fn power_off(&self, node: NodeId) -> Result<(), FenceError> {
        let (record, mut failures) = (
            self.store.with_state(|it| it.node(node).cloned()),
            Vec::new(),
        );
        for level in self.levels() {
            if let (Level::Program(program), Some(record)) = (level, &record) {
                match self.run_program(&program, record).await {
                    Ok(()) => return Ok(()),
                    Err(error) => failures.push(error),
                }
            }
        }
        Err(match failures.is_empty() {
            true => FenceError::NoPowerFence(node),
            false => FenceError::Levels(failures),
        })
    }

    pub(super) async fn run_program(
        &self,
        program: &Program,
        node: &Node,
    ) -> Result<(), FenceError> {
        program.fence(node, &self.ceph.mounts_of(node.id)).await?;
        // The next owner runs the program again if the log has missed this.
        if let Err(error) = record_power_off(&self.store, node).await {
            tracing::debug!(%error, "a power-off was not recorded");
        }
        Ok(())
    }
}

/// Frees the storages that wait for a machine which has been powered off in this incarnation.
///
/// # Errors
/// The log has not decided.
pub async fn record_power_off(store: &Store, node: &Node) -> Result<(), StoreError> {
    let held = store.with_state(|it| Vec::from_iter(it.devices_held_by(node.id).cloned()));
    for storage in held {
        tracing::warn!(
            node = node.id.0,
            storage = storage.name,
            "former owner powered off"
        );
        (store.propose(DeviceCommand::PoweredOff(node.id, node.incarnation).of(&storage.name)))
            .await?;
    }
    Ok(())
}
