//! What clients and operators lose by a change.

use holdfast_monitor::health::{self, Facts};
use persistence::Quorum;
use persistence_model::{Share, SnapshotOrigin, State as Records};

use super::{Draft, lost_access};
use crate::Admin;

/// The health findings that the change would start, and the handles and identities that it ends.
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
    let configs = before.share_config(id).zip(after.share_config(id));
    let effect = match &configs {
        None => Some("are closed, because the share is removed"),
        Some((old, new)) if old.root_and_identity() != new.root_and_identity() => {
            Some("are closed")
        }
        Some((old, new)) if new.settings.read_only && !old.settings.read_only => {
            Some("can no longer write")
        }
        Some((old, new)) if new.settings.encrypt && !old.settings.encrypt => {
            Some("fail until their clients reconnect, unless they encrypt already")
        }
        Some((old, new)) if admission(&old.settings) != admission(&new.settings) => {
            Some("lose any access that the new permissions do not give")
        }
        Some(_) => None,
    };
    let handles = effect
        .map(|effect| (before.opens_of_share(id).len(), effect))
        .filter(|(count, _)| *count > 0);
    let mut lines = Vec::from_iter(
        handles.map(|(count, effect)| format!("the open handles of {name} ({count}) {effect}")),
    );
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
        if configs.is_none() {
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

fn admission(settings: &persistence_model::ShareSettings) -> impl PartialEq {
    (
        &settings.valid_users,
        &settings.hosts_allow,
        &settings.security,
    )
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
