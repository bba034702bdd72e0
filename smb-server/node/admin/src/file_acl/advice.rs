//! Warns an operator when a permission that was just given has no effect, or when a closed share
//! can be read through another share.

use std::time::Duration;

use admin_api::{
    changes::Step,
    file_acl::DecisionView,
    shares::{AclStep, EntryView},
};
use holdfast_monitor::health::access::is_for_servers;
use persistence_model::{Share, ShareOption};
use smb_server::{
    access::share_acl::ShareRights,
    file_acl::{self, Action, Rule, Subject},
    principal::{name_of, sid_of},
};
use smb_types::Sid;
use tokio::time::Instant;

use super::{
    access, on_storage,
    words::{account_in, command},
};
use crate::{Admin, planned::Item, shares::lookup::named};

/// Longest wait for one check.
const CHECK_MAX: Duration = Duration::from_secs(5);
/// No further check of a change begins after this time.
const ALL_CHECKS_MAX: Duration = Duration::from_secs(10);

/// Warnings about the shares of a committed change.
pub(crate) async fn after_change(admin: &Admin, items: &[Item]) -> Vec<String> {
    let (mut warnings, until) = (Vec::new(), Instant::now() + ALL_CHECKS_MAX);
    for item in items {
        let (name, entries) = match &item.step {
            Step::ShareAdd(it) => (&it.name, it.initial_acl.as_deref().unwrap_or_default()),
            Step::ShareSet(it) => (&it.name, it.acl.as_deref().unwrap_or_default()),
            Step::ShareAcl(it) => match &it.change {
                AclStep::Put(entry) => (&it.name, std::slice::from_ref(entry)),
                AclStep::Replace(entries) => (&it.name, &entries[..]),
                AclStep::Remove(_) | AclStep::Reset => continue,
            },
            _ => continue,
        };
        let Ok(share) = named(admin, name) else {
            continue;
        };
        for entry in entries.iter().filter(|it| !it.denies) {
            if Instant::now() > until {
                let unknown = "not all share permissions were compared with the file permissions, \
                               because that took too long: use `holdfast acl check`";
                warnings.push(unknown.to_owned());
                return warnings;
            }
            warnings.extend(without_effect(admin, &share, entry).await);
        }
        if item.directory.is_some() {
            let is_closed = matches!(&item.step, Step::ShareAdd(it) if it.close_directory);
            warnings.extend(open_from_outside(admin, &share, is_closed).await);
        }
    }
    warnings
}

/// Tells why an entry of the share permissions does not give what it names.
async fn without_effect(admin: &Admin, share: &Share, entry: &EntryView) -> Option<String> {
    let (sid, mut who, has_homes) = admin.store.with_state(|state| {
        let sid = sid_of(state, &entry.who).ok()?;
        let has_homes = state.share_has(share.id, &ShareOption::HomeFolders);
        Some((sid.clone(), name_of(state, &sid), has_homes))
    })?;
    // Home folders have their own permissions, and the others say nothing about single accounts.
    if has_homes || [Sid::administrators(), Sid::everyone()].contains(&sid) {
        return None;
    }
    admin.name_all(vec![&mut who]).await;
    let rights = entry.rights.parse().ok()?;
    still_refused(
        admin,
        (share.name.clone(), String::new()),
        (&who, sid, rights),
    )
    .await
}

/// Tells which rule refuses an account the rights that it was given at a path.
pub(super) async fn still_refused(
    admin: &Admin,
    at: (String, String),
    (who, sid, rights): (&str, Sid, ShareRights),
) -> Option<String> {
    if [Sid::creator_owner(), Sid::creator_group()].contains(&sid) {
        return None;
    }
    let view = match access(admin, at.clone(), (who, Subject::Account(sid)), CHECK_MAX).await {
        Ok(view) => view,
        Err(problem) => return Some(format!("it is unknown whether {who} has access: {problem}")),
    };
    let writes = matches!(rights, ShareRights::Full | ShareRights::Change);
    let refused = |action: &str| {
        let mut all = view.decisions.iter();
        all.find(|it| it.action == action && !it.allowed && it.rule != "home-folders")
    };
    let DecisionView {
        action,
        because,
        remedy,
        rule,
        ..
    } = (refused("write").filter(|_| writes)).or_else(|| refused("read"))?;
    // The remedy of a check gives the least that is needed.
    let remedy = remedy.as_ref().map(|it| match it.strip_suffix(" change") {
        Some(start) if rights == ShareRights::Full => format!("{start} full"),
        _ => it.clone(),
    });
    let remedy = remedy.map_or_else(String::new, |it| format!("; to allow it, run `{it}`"));
    let verb = if action == "write" {
        "write to"
    } else {
        "read"
    };
    let cause = if rule == "no-acl-entry" || rule == "disabled" {
        ""
    } else {
        " of"
    };
    Some(format!(
        "{who} cannot {verb} {}, because{cause} {because}{remedy}",
        view.path
    ))
}

/// Warns of each closed share that all users can read through a share around it. `share` is one of
/// the two; `is_closed`: the operator has just asked for that.
async fn open_from_outside(admin: &Admin, share: &Share, is_closed: bool) -> Vec<String> {
    let pairs = admin.store.with_state(|state| {
        let inside = state.shares_at_or_below(share.id, "").chain([share.id]);
        let mut pairs = Vec::new();
        for inner in inside.filter_map(|id| state.share(id)) {
            if !(is_for_servers(state, inner) || (is_closed && inner.id == share.id)) {
                continue;
            }
            let around = state.paths_of(inner.id, "");
            let around = around.filter(|(id, _)| *id != inner.id);
            for (outer, path) in around.filter(|(id, _)| [*id, inner.id].contains(&share.id)) {
                let outer = state.share(outer).map(|it| it.name.clone());
                pairs.extend(outer.map(|outer| (inner.name.clone(), outer, path)));
            }
        }
        pairs
    });
    let mut warnings = Vec::new();
    for (inner, outer, path) in pairs {
        let (name, anyone) = (outer.clone(), Subject::Account(Sid::authenticated_users()));
        let work = |server| async move { file_acl::check(&server, (&name, &path), &anyone).await };
        let decisions = match on_storage(admin, CHECK_MAX, work).await {
            Ok(checked) => checked.decisions,
            Err(problem) => {
                warnings.push(format!(
                    "it is unknown whether all users can read {inner} through {outer}: {problem}"
                ));
                continue;
            }
        };
        let reads =
            (decisions.iter()).find(|(action, it)| *action == Action::List && it.is_allowed);
        warnings.extend(reads.map(|(_, it)| exposed(admin, (&inner, &outer), &it.rule)));
    }
    warnings
}

fn exposed(admin: &Admin, (inner, outer): (&str, &str), rule: &Rule) -> String {
    let account = account_in(rule).unwrap_or_else(Sid::everyone);
    let who = admin.store.with_state(|state| name_of(state, &account));
    format!(
        "all users can read {inner} through the share {outer}; to close it, run `{}`",
        command(&["acl", "revoke", inner, &who, "--no-inherit"])
    )
}
