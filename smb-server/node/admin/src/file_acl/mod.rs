//! The routes of `holdfast acl`: the permissions of files and folders. The rules are the file
//! service's; this module finds the accounts, and puts the answers into words.

pub(crate) mod advice;
pub(crate) mod change;
mod words;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use admin_api::file_acl::{AccessQuery, AccessView, FileAclView, OfFile, split_path};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use persistence_model::Network;
use smb_auth::domain::{DomainAccount, DomainControllers as _, DomainNameKind};
use smb_backend::{FileKind, StoredDescriptor};
use smb_server::{
    Server,
    access::Token,
    file_acl::{self, AclError, FileAcl, Subject},
    principal::{self, PrincipalKind},
};
use smb_types::Sid;

use self::words::Words;
use crate::{
    Admin, Problem,
    problem::{Answer, bad},
    shares::lookup::named,
};

/// Longest wait for the permissions of one file.
const LOOK_MAX: Duration = Duration::from_secs(20);
/// The relative id of the group Domain Users (MS-DTYP 2.4.2.4).
const RID_DOMAIN_USERS: u32 = 513;

pub(super) async fn show(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<OfFile>,
) -> Answer<FileAclView> {
    let (share, path) = share_and_path(&admin, &of.path)?;
    let at = (share.clone(), path);
    let work = |server| async move { file_acl::show(&server, (&at.0, &at.1)).await };
    let acl = on_storage(&admin, LOOK_MAX, work).await?;
    let accounts = acl.entries.iter().filter_map(|it| it.account.as_ref());
    let words = Words::new(&admin, &share, accounts.chain(&acl.owner).chain(&acl.group)).await;
    let (decided_by, summary) = decided_by(&acl);
    let is_directory = acl.security.kind == FileKind::Directory;
    let entry = |entry| words.entry(entry, is_directory);
    Ok(Json(FileAclView {
        path: words.path(&acl.path),
        is_directory,
        decided_by: decided_by.to_owned(),
        summary: summary.to_owned(),
        owner: acl.owner.as_ref().map(|sid| words.name(sid)),
        group: acl.group.as_ref().map(|sid| words.name(sid)),
        protected: acl.is_protected,
        uid: acl.security.uid,
        gid: acl.security.gid,
        mode: format!("{:04o}", acl.security.mode),
        entries: acl.entries.iter().map(entry).collect(),
    }))
}

fn decided_by(acl: &FileAcl) -> (&'static str, &'static str) {
    match acl.security.stored {
        _ if acl.is_corrupt => ("corrupt", "corrupt: only administrators have access"),
        StoredDescriptor::None if acl.security.acl.is_empty() => {
            ("unix", "none: the entries show the Unix owner and mode")
        }
        StoredDescriptor::None => ("unix", "none: the entries show the POSIX ACL"),
        _ if acl.is_changed_on_disk => (
            "both",
            "limited by the Unix permissions, which were changed after it was set",
        ),
        _ if acl.is_protected => ("acl", "protected: it inherits nothing"),
        _ => ("acl", "inherits from its folder"),
    }
}

pub(super) async fn check(
    State(admin): State<Arc<Admin>>,
    Query(query): Query<AccessQuery>,
) -> Answer<AccessView> {
    let at = share_and_path(&admin, &query.path)?;
    let subject = subject(&admin, &query).await?;
    let mut view = access(&admin, at, (&query.user, subject.clone()), LOOK_MAX).await?;
    let is_user = |sid| {
        let found = admin.store.with_state(|it| principal::by_sid(it, sid));
        found.is_some_and(|it| it.kind == PrincipalKind::User)
    };
    if matches!(&subject, Subject::Account(sid) if !is_user(sid)) {
        let note = "this is a group: its members may have other entries and other groups";
        view.notes.push(note.to_owned());
    }
    Ok(Json(view))
}

/// What an account may do at a path of a share. `who` names the account in remedies.
async fn access(
    admin: &Admin,
    (share, path): (String, String),
    (who, subject): (&str, Subject),
    limit: Duration,
) -> Result<AccessView, Problem> {
    let at = (share.clone(), path);
    let work = |server| async move { file_acl::check(&server, (&at.0, &at.1), &subject).await };
    let checked = on_storage(admin, limit, work).await?;
    let accounts = (checked.decisions.iter()).filter_map(|(_, it)| words::account_in(&it.rule));
    let words = Words::new(admin, &share, Vec::from_iter(accounts).iter()).await;
    let networks = Vec::from_iter(checked.networks.iter().map(Network::to_string)).join(", ");
    let note = format!("hosts-allow refuses all clients outside {networks}");
    let decision = |(action, decision): &_| words.decision(*action, decision, (who, &checked));
    Ok(AccessView {
        path: words.path(&checked.path),
        user: who.to_owned(),
        decisions: checked.decisions.iter().map(decision).collect(),
        notes: Vec::from_iter((!networks.is_empty()).then_some(note)),
    })
}

/// The user of a query, with its groups.
async fn subject(admin: &Admin, query: &AccessQuery) -> Result<Subject, Problem> {
    let user = query.user.trim();
    let is_local = |state: &_| principal::by_name(state, user).is_some();
    if user.eq_ignore_ascii_case("guest") && !admin.store.with_state(is_local) {
        return Ok(Subject::Guest);
    }
    let sid = account(admin, user).await?;
    let groups = query.groups.as_deref().filter(|it| !it.trim().is_empty());
    let is_of_domain = |state: &_| sid.is_of_domain() && Token::may_come_from_a_domain(state, &sid);
    if !admin.store.with_state(is_of_domain) {
        return match groups {
            None => Ok(Subject::Account(sid)),
            Some(_) => Err(bad("only a domain user takes a list of groups")),
        };
    }
    let name = admin
        .domain
        .names_of(vec![sid.clone()])
        .await
        .pop()
        .flatten();
    if (name.as_ref()).is_some_and(|it| it.kind == DomainNameKind::Group) {
        return Ok(Subject::Account(sid));
    }
    let Some(groups) = groups else {
        return logged_on(admin, &sid).map(Subject::Domain).ok_or_else(|| {
            bad(format!(
                "the groups of {user} are unknown, because the user has no session at this node: \
                 ask the node that `holdfast sessions` shows, or name each group with --group"
            ))
        });
    };
    let mut primary_group = sid.clone();
    primary_group.sub_authorities.pop();
    primary_group.sub_authorities.push(RID_DOMAIN_USERS);
    let mut sids = BTreeSet::new();
    for group in groups.split(';') {
        sids.insert(account(admin, group).await?);
    }
    Ok(Subject::Domain(Arc::new(DomainAccount {
        name: name.map_or_else(
            || user.to_owned(),
            |it| format!("{}\\{}", it.domain, it.name),
        ),
        groups: sids,
        primary_group,
        sid,
    })))
}

/// A domain user as the newest session at this node knows it.
fn logged_on(admin: &Admin, sid: &Sid) -> Option<Arc<DomainAccount>> {
    let sessions = admin.current.read().clone()?.sessions();
    let mut users = sessions.iter().rev().filter_map(|session| session.user());
    users.find(|user| user.sid == *sid)?.domain.clone()
}

async fn account(admin: &Admin, who: &str) -> Result<Sid, Problem> {
    let meant = admin.meant(who.trim()).await;
    (admin.store.with_state(|it| principal::sid_of(it, &meant))).map_err(bad)
}

/// The share of `SHARE/PATH` by its stored name, and the path in it.
fn share_and_path(admin: &Admin, path: &str) -> Result<(String, String), Problem> {
    let (share, path) = split_path(path);
    Ok((named(admin, share)?.name, path.to_owned()))
}

fn serving(admin: &Admin) -> Result<Arc<Server>, Problem> {
    (admin.current.read().clone()).ok_or_else(|| problem(&AclError::NotServed))
}

/// Runs work that hangs when the storage does, and waits for it for a limited time.
async fn on_storage<T: Send + 'static, F: Future<Output = Result<T, AclError>> + Send + 'static>(
    admin: &Admin,
    limit: Duration,
    work: impl FnOnce(Arc<Server>) -> F,
) -> Result<T, Problem> {
    let done = tokio::time::timeout(limit, tokio::spawn(work(serving(admin)?))).await;
    let result = done.ok().and_then(Result::ok);
    (result.unwrap_or(Err(AclError::NotServed))).map_err(|error| problem(&error))
}

fn problem(error: &AclError) -> Problem {
    let status = match error {
        AclError::NotServed | AclError::Interrupted => StatusCode::SERVICE_UNAVAILABLE,
        AclError::NotFound(_) => StatusCode::NOT_FOUND,
        AclError::InvalidPath => StatusCode::BAD_REQUEST,
        _ => StatusCode::CONFLICT,
    };
    Problem::new(status, error)
}
