//! The cluster's failovers: what all nodes have recorded, and the handles that are still waiting.

use std::{collections::BTreeMap, time::SystemTime};

use admin_api::failovers::{FailoverFile, FailoverView, HandleOutcome};
use holdfast_base::clock::time_text;
use persistence_model::{LogTime, Node, Open, State as Records};

use super::failover::{concerns, count, count_from_outage, merge};

/// Merges the records of the nodes. Returns the newest failover first.
#[must_use]
pub fn merged(mut recorded: Vec<FailoverView>) -> Vec<FailoverView> {
    // A node that was down has seen a failover late, so its times are wrong.
    recorded.sort_by(|a, b| a.ended.cmp(&b.ended));
    let mut all: BTreeMap<(u64, u64), FailoverView> = BTreeMap::new();
    for failover in recorded {
        let key = (failover.node, failover.incarnation);
        match all.get_mut(&key) {
            Some(known) => merge(known, failover),
            None => _ = all.insert(key, failover),
        }
    }
    let mut all: Vec<FailoverView> = all.into_values().collect();
    for failover in &mut all {
        count_from_outage(failover);
        let begin = failover.begin_ms();
        failover
            .clients
            .iter_mut()
            .for_each(|client| client.pause_ms = client.last_ms - begin);
    }
    all.sort_by(|a, b| b.ended.cmp(&a.ended));
    all
}

/// Adds the handles that wait for their clients, and the failovers that wait for a fence.
pub fn add_waiting(all: &mut Vec<FailoverView>, records: &Records, now: LogTime) {
    for open in records.detached_opens() {
        if let Some((away, deadline)) = open.away.as_ref().zip(open.expires_at())
            && let Some(failover) = all.iter_mut().rfind(|it| {
                concerns(
                    it,
                    (away.node, records.disconnected_at(open.id, away.since)),
                )
            })
        {
            let seconds = deadline.0.saturating_sub(now.0).div_ceil(1000);
            count(failover, HandleOutcome::Waiting, || {
                let reason = if records.waits_for_unfenced_node(open) {
                    "for an unfenced node to return, or to be confirmed dead".to_owned()
                } else {
                    format!("for its client to reconnect, for another {seconds} s")
                };
                waiting(records, open, reason)
            });
        }
    }
    for file in all.iter_mut().flat_map(|it| &mut it.files) {
        add_journal(file, records);
    }
    all.splice(
        ..0,
        records
            .nodes()
            .filter_map(|node| not_fenced(records, node, now)),
    );
}

fn add_journal(file: &mut FailoverFile, records: &Records) {
    let mut all = records.journals();
    if all.any(|it| it.path == file.path && records.name_of_share(it.share) == Some(&file.share)) {
        file.reason += "; the file's failover journal is not merged yet";
    }
}

fn not_fenced(records: &Records, node: &Node, now: LogTime) -> Option<FailoverView> {
    let failure = records.fence_failure(node.id)?;
    let mut failover = FailoverView {
        node: node.id.0,
        name: node.name.clone(),
        incarnation: node.incarnation.0,
        ended: time_text(SystemTime::now()),
        cause: "not_fenced".to_owned(),
        log_time_ms: Some(now.0),
        is_complete: true,
        ..FailoverView::default()
    };
    for open in records.opens_of_node(node.id) {
        count(&mut failover, HandleOutcome::Waiting, || {
            waiting(records, open, format!("for the fence: {failure}"))
        });
    }
    Some(failover)
}

fn waiting(records: &Records, open: &Open, reason: String) -> Option<FailoverFile> {
    let party = records.party_of_open(open.id)?;
    Some(FailoverFile {
        handle: open.id.to_string(),
        client: party.client.to_string(),
        user: party.user.to_string(),
        share: records.name_of_share(open.share)?.to_owned(),
        path: open.path.to_string(),
        outcome: HandleOutcome::Waiting,
        reason,
    })
}
