//! Who loses access by a change: the server's own access checks, run before and after it.
//!
//! Only local users are checked. The groups of a domain account are known only at its logon.

use std::collections::{BTreeMap, BTreeSet};

use persistence_model::{AdminRole, ShareId, State as Records};
use smb_server::access::{Token, share_rights};
use smb_types::AccessMask;

use crate::logon::role_of;

fn anyone(records: &Records, may: impl Fn(&Records, &Token) -> bool) -> bool {
    let enabled = records.users().filter(|user| !user.disabled);
    enabled
        .filter_map(|user| Token::of_user(records, &user.sid))
        .any(|token| may(records, &token))
}

fn rights(records: &Records, share: ShareId, token: &Token) -> AccessMask {
    records.share(share).map_or(AccessMask::NONE, |share| {
        share_rights(&share.settings, token)
    })
}

/// What some user could do before the change, and no user can do after it.
pub(super) fn of_accounts(before: &Records, after: &Records) -> Vec<String> {
    let is_lost =
        |may: &dyn Fn(&Records, &Token) -> bool| !anyone(after, may) && anyone(before, may);
    let accounts_differ = before.groups().ne(after.groups())
        || before
            .users()
            .any(|user| after.user_by_sid(&user.sid) != Some(user));
    let mut lines = Vec::new();
    if accounts_differ && is_lost(&|_, token| token.is_administrator()) {
        lines.push("no enabled local user is an administrator any more".to_owned());
    }
    if accounts_differ
        && is_lost(&|records, token| role_of(records, token) == Some(AdminRole::Operator))
    {
        lines.push("no local user can log on to the dashboard as an operator any more".to_owned());
    }
    let affected = after.shares().filter(|new| {
        before
            .share(new.id)
            .is_some_and(|old| accounts_differ || old.settings != new.settings)
    });
    let closed = affected.filter(|share| {
        is_lost(&|records, token| rights(records, share.id, token) != AccessMask::NONE)
    });
    let names = Vec::from_iter(closed.map(|share| share.name.as_str()));
    if !names.is_empty() {
        lines.push(format!(
            "no local user can connect to {} any more",
            names.join(", ")
        ));
    }
    lines
}

/// The users whose open handles lose permissions through a change of groups.
pub(super) fn of_handles(before: &Records, after: &Records) -> Vec<String> {
    if before.groups().eq(after.groups()) {
        return Vec::new();
    }
    let mut losers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for user in before
        .users()
        .filter(|user| before.sessions_of_user(&user.sid).next().is_some())
    {
        let Some((old, new)) =
            Token::of_user(before, &user.sid).zip(Token::of_user(after, &user.sid))
        else {
            continue;
        };
        let mut lost = BTreeMap::new();
        for open in before
            .sessions_of_user(&user.sid)
            .flat_map(|session| before.opens_of_session(session.id))
        {
            let lost = lost.entry(open.share).or_insert_with(|| {
                rights(after, open.share, &old).0 & !rights(after, open.share, &new).0
            });
            if open.granted_access.0 & *lost != 0 {
                losers
                    .entry(before.name_of_share(open.share).unwrap_or_default())
                    .or_default()
                    .insert(&user.name);
            }
        }
    }
    let line = |(share, users)| {
        format!(
            "the open handles of {} on {share} lose permissions",
            Vec::from_iter(users).join(", ")
        )
    };
    losers.into_iter().map(line).collect()
}
