//! Findings about failover storage.

use admin_api::{
    health::{Code, Finding},
    storage::MountState,
};
use persistence_model::Device;

use super::Facts;

const HINT: &str = "docs/operations/failover-storage.md explains each state; the node keeps trying";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for storage in facts.records.devices() {
        found.extend(of_owner(facts, storage));
        for (node, machine) in facts.machines() {
            let (name, at) = (&storage.name, facts.name(node));
            let message = match machine.storage.devices.get(name) {
                _ if !storage.needs(persistence_model::NodeId(node)) => continue,
                Some(MountState::NotReady(reason)) => {
                    format!("{at} could not take storage {name} over: {reason}")
                }
                Some(MountState::Outdated(reason)) => {
                    format!("storage {name} is not safe at {at}: {reason}")
                }
                _ => continue,
            };
            found.push(Finding::new(Code::StorageDegraded, message, HINT).at(node));
        }
    }
    found
}

fn of_owner(facts: &Facts<'_>, storage: &Device) -> Option<Finding> {
    let (name, record) = (&storage.name, &storage.ownership);
    if storage.owner().is_some() {
        let message = format!("storage {name} is changing its owner");
        let hint = "wait for its unmount, or for the replay of its log";
        return (storage.serving_owner().is_none())
            .then(|| Finding::new(Code::StorageDegraded, message, hint));
    }
    let (cause, hint) = if record.is_paused {
        let hint = format!(
            "if none is in progress, run `holdfast storage renew {name}`; after a restore, add --take-over"
        );
        ("it waits for a check of its device".to_owned(), hint)
    } else if let Some(node) = record.unfenced {
        let hint = format!(
            "start that node, repair the fence, or switch its machine off and run `holdfast node confirm-dead {}`",
            node.0
        );
        (
            format!("{} may still have it mounted", facts.name(node.0)),
            hint,
        )
    } else if let Some(node) = record.only_current {
        let hint = format!(
            "start or repair that machine; if its disk is lost, run `holdfast storage move {name} NODE --accept-data-loss`"
        );
        (
            format!("only the disk of {} has all its writes", facts.name(node.0)),
            hint,
        )
    } else {
        (
            "no node is a standby".to_owned(),
            "`holdfast storage list` shows why".to_owned(),
        )
    };
    let message = format!("no node has mounted storage {name}: {cause}");
    Some(Finding::new(Code::StorageNotMounted, message, hint))
}
