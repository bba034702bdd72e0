//! What clients and operators lose by a change.

use holdfast_monitor::health::{self, Facts};
use persistence::Quorum;
use persistence_model::{Share, SnapshotOrigin, State as Records};
use smb_server::state::handle_losses::{self, HandleLoss};

use super::{Draft, lost_access};
use crate::Admin;

/// What open handles lose by a change of their shares. Such a change needs a confirmation.
pub(super) fn for_handles(admin: &Admin, draft: &Draft) -> Vec<String> {
    admin.store.with_state(|before| {
        let line = |((share, loss), count)| {
            let effect = match loss {
                HandleLoss::ShareRemoved => "are closed, because the share is removed",
                HandleLoss::Closed => "are closed",
                HandleLoss::Vetoed => "lose all access, because their files are vetoed",
                HandleLoss::Access => "lose access that they were granted",
                HandleLoss::PossiblyAccess => {
                    "lose any access that the new permissions do not give"
                }
                HandleLoss::Unencrypted => {
                    "fail until their clients reconnect, unless they encrypt already"
                }
            };
            let name = before.name_of_share(share).unwrap_or_default();
            format!("the open handles of {name} ({count}) {effect}")
        };
        let losses = handle_losses::of_change(before, &draft.records);
        losses.into_iter().map(line).collect()
    })
}

/// The health findings that the change would start, and the snapshots and identities that it ends.
pub(super) fn of(admin: &Admin, draft: &Draft) -> Vec<String> {
    // Only the records differ, so the other nodes need not be asked.
    let quorum = Quorum {
        node: admin.store.node(),
        is_confirmed: true,
        members: [].into(),
        stalled: [].into(),
    };
    let (own, after) = (admin.store.status(), &draft.records);
    let findings = |records: &Records| {
        health::findings(&Facts {
            own: &own,
            config: &admin.config,
            quorum: &quorum,
            records,
            nodes: &[],
            missing: &[],
        })
    };
    let mut new = findings(after);
    let lost_access =
        lost_access::of_accounts(&admin.store.with_state(Records::configuration), after);
    admin.store.with_state(|before| {
        let known = findings(before);
        new.retain(|finding| !known.contains(finding));
        let shares = before
            .shares()
            .flat_map(|share| of_share(before, after, share));
        (new.iter().map(|finding| finding.line()))
            .chain(shares)
            .chain(of_accounts(before, after))
            .chain(lost_access.iter().cloned())
            .chain(lost_access::of_handles(before, after))
            .collect()
    })
}

fn of_share(before: &Records, after: &Records, share: &Share) -> Vec<String> {
    let (id, name) = (share.id, &share.name);
    let mut lines = Vec::new();
    if let Some(old) = before
        .snapshots_of(id)
        .filter(|it| !it.snapshots.is_empty())
    {
        let (was, is) = (
            old.keep,
            after.snapshots_of(id).map(|it| it.keep).unwrap_or_default(),
        );
        let keeps_fewer = is.hourly < was.hourly || is.daily < was.daily || is.weekly < was.weekly;
        let is_scheduled = old
            .snapshots
            .values()
            .any(|it| matches!(it.origin, SnapshotOrigin::Schedule));
        if after.share(id).is_none() {
            let is_listed = after
                .all_snapshots()
                .any(|it| it.snapshots == old.snapshots);
            let count = old.snapshots.len();
            lines.extend((!is_listed).then(|| {
                format!("the snapshots of {name} ({count}) are no longer listed, until the directory is shared again")
            }));
        } else if keeps_fewer && is_scheduled && is.total() > 0 {
            lines.push(format!(
                "the scheduled snapshots of {name} beyond the new numbers are deleted"
            ));
        }
    }
    lines
}

fn of_accounts(before: &Records, after: &Records) -> Vec<String> {
    let removed = before
        .groups()
        .filter(|it| after.group_by_sid(&it.sid).is_none() && !it.members.is_empty());
    let groups = removed.map(|it| {
        format!(
            "the members of {} lose the permissions of its SID {}",
            it.name, it.sid
        )
    });
    let ended = before
        .users()
        .filter(|it| !it.disabled && after.user_by_sid(&it.sid).is_none_or(|now| now.disabled));
    let sessions = ended
        .map(|it| (&it.name, before.sessions_of_user(&it.sid).count()))
        .filter(|(_, count)| *count > 0);
    groups
        .chain(sessions.map(|(name, count)| format!("the sessions of {name} ({count}) are closed")))
        .collect()
}
