//! Findings about what has happened. They last until an operator acknowledges them.

use admin_api::health::{Code, Finding};

use super::Facts;

const THEN: &str = "then run `holdfast failovers --acknowledge`";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (incidents, mut found) = (facts.records.incidents(), Vec::new());
    if incidents.lost_handles > 0 {
        let files = incidents.lost_files.join(", ");
        let message = match incidents.lost_handles {
            1 => format!("a persistent handle was lost, for {files}"),
            count => format!("{count} persistent handles were lost, including those for {files}"),
        };
        let hint = format!(
            "check the applications that used the files (`holdfast failovers`, `holdfast events --kind handle_lost`), {THEN}"
        );
        found.push(Finding::new(Code::HandlesLost, message, hint));
    }
    if !incidents.restored_fences.is_empty() {
        let message = format!(
            "the blocklist entry of the evicted CephFS mount {} was removed in Ceph, and has been restored",
            incidents.restored_fences.join(", ")
        );
        let hint = format!(
            "do not clear Ceph's blocklist; if that machine reached Ceph meanwhile, check the files that it had open (`holdfast failovers`), {THEN}"
        );
        found.push(Finding::new(Code::BlocklistRestored, message, hint));
    }
    for (node, crashes) in &incidents.crashes {
        let times = match crashes.unacknowledged {
            0 => continue,
            1 => "once".to_owned(),
            count => format!("{count} times"),
        };
        let message = format!(
            "{} has crashed or was declared dead {times}",
            facts.name(node.0)
        );
        let hint = format!(
            "find the cause with `holdfast failovers` and `journalctl -u holdfast` on that node, {THEN}"
        );
        found.push(Finding::new(Code::NodeCrashed, message, hint).at(node.0));
    }
    found
}
