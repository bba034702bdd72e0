//! Asks what a user or group may do with a file, as if it had connected to the share.

use std::{net::IpAddr, sync::Arc};

use persistence_model::{Network, ShareSettings};
use smb_auth::domain::DomainAccount;
use smb_backend::RelPath;
use smb_types::{AccessMask, Sid};

use super::{
    AclError, Action, Decision, Rule,
    path::{Named, in_turn},
};
use crate::{
    access::{Asker, Members, Token, share_rights},
    blocking::blocking,
    fs::{home_folders, view},
    state::{Server, User, features::Features},
    store::StoreExt as _,
};

/// Whose access is checked.
#[derive(Debug, Clone)]
pub enum Subject {
    /// A local user, or a member of a group who is in no other group.
    Account(Sid),
    /// A user of a domain.
    Domain(Arc<DomainAccount>),
    /// A client without a password.
    Guest,
}

/// What a user may do with a file or folder.
#[derive(Debug, Clone)]
pub struct Checked {
    /// Its path behind symbolic links, as it is spelled on disk.
    pub path: RelPath,
    /// It is a folder.
    pub is_directory: bool,
    /// The decision about each action.
    pub decisions: Vec<(Action, Decision)>,
    /// The decisions hold for clients in these networks. Empty: for all clients.
    pub networks: Vec<Network>,
}

/// A user at a share.
struct Visitor {
    user: Arc<User>,
    token: Arc<Token>,
    /// Why it cannot connect, whatever the share permissions allow.
    refusal: Option<Rule>,
}

/// Checks what a user may do at a path of a share.
///
/// # Errors
/// See [`AclError`].
pub async fn check(
    server: &Arc<Server>,
    at: (&str, &str),
    subject: &Subject,
) -> Result<Checked, AclError> {
    let named = Named::find(server, at).await?;
    let id = named.share.share_id;
    // From the records: the server may not have seen a change that was just committed.
    let (features, settings) = server.store.with_state(|state| {
        let settings = state.origin_of(id).or(state.share(id));
        (
            Features::of(state, id),
            settings.map(|it| it.settings.clone()),
        )
    });
    let (features, settings) = (Arc::new(features), settings.ok_or(AclError::NotServed)?);
    let visitor = visitor(server, &named, subject);
    let from = (settings.hosts_allow.first()).map_or(IpAddr::from([0; 4]), |it| it.address);
    let through_share = features.rules.maximal(&visitor.token, from);
    let who = (Arc::clone(&visitor.user), Arc::clone(&visitor.token));
    let asker = server.asker_of((Arc::clone(&named.names), features), who, through_share);
    let decide = |action| {
        let mut decision = decide(server, (&named, &visitor, &asker), action)?;
        if decision.rule == Rule::SharePermission {
            decision.rule = rule_of_share(&settings, &visitor.token, action.right());
        }
        Ok::<_, AclError>((action, decision))
    };
    let all = async {
        blocking(|| {
            Action::ALL
                .into_iter()
                .map(decide)
                .collect::<Result<_, _>>()
        })
    };
    Ok(Checked {
        decisions: in_turn(server, &named.share, all).await??,
        is_directory: named.entry.metadata.is_directory(),
        path: named.entry.path,
        networks: settings.hosts_allow,
    })
}

fn visitor(server: &Server, named: &Named, subject: &Subject) -> Visitor {
    let (store, accounts) = (&*server.store, server.accounts());
    let mut user = User {
        sid: Sid::anonymous(),
        name: String::new(),
        is_anonymous: false,
        generation: 0,
        domain: None,
    };
    let mut refusal = None;
    let token = match subject {
        Subject::Account(sid) => {
            user.sid = sid.clone();
            if let Some(record) = store.with_state(|state| state.user_by_sid(sid).cloned()) {
                refusal = record.disabled.then_some(Rule::Disabled);
                user.name = record.name;
            }
            Members { store, accounts }.token(sid)
        }
        Subject::Domain(account) => {
            (user.sid, user.name) = (account.sid.clone(), account.name.clone());
            user.domain = Some(Arc::clone(account));
            let ids = &server.config.domain_ids;
            store.with_state(|state| Token::of_mapped_account(state, account, ids))
        }
        Subject::Guest => {
            user.is_anonymous = true;
            refusal = (!server.admits_guests(&named.share)).then_some(Rule::NoGuests);
            Token::guest()
        }
    };
    Visitor {
        user: Arc::new(user),
        token: Arc::new(token),
        refusal,
    }
}

/// Applies the rules in the order of a client's requests: logon, tree connect, CREATE. Blocks.
fn decide(
    server: &Server,
    (named, visitor, asker): (&Named, &Visitor, &Asker),
    action: Action,
) -> Result<Decision, AclError> {
    let refused = |rule| Ok(Decision::refused(rule));
    let (path, has_homes) = (&named.entry.path, asker.features().home_folders);
    if let Some(rule) = visitor.refusal.clone() {
        return refused(rule);
    }
    if !asker.share_allows(action.right()) {
        return refused(Rule::SharePermission);
    }
    let present = path.clone().without_snapshot();
    let is_own = |folder| home_folders::is_own(server, &named.share, &visitor.user, folder);
    if has_homes && !(present.components().next()).map_or(Ok(false), is_own)? {
        return refused(Rule::OtherHome);
    }
    // The way to a symbolic link counts, too.
    for way in [path, &named.typed] {
        if let Some(rule) = asker.closed_way(way)? {
            return refused(rule);
        }
    }
    let is_root = present.components().count() == usize::from(has_homes)
        || view::check_not_configured(server, named.share.share_id, &present).is_err();
    if action == Action::Delete && is_root {
        return refused(Rule::Root);
    }
    Ok(asker.explain(path, action)?)
}

/// The setting by which a share does not allow a right.
fn rule_of_share(settings: &ShareSettings, token: &Token, right: AccessMask) -> Rule {
    let mut relaxed = ShareSettings {
        read_only: false,
        security: None,
        ..settings.clone()
    };
    if !share_rights(&relaxed, token).contains(right) {
        return Rule::ValidUsers;
    }
    relaxed.read_only = settings.read_only;
    if share_rights(&relaxed, token).contains(right) {
        Rule::SharePermission
    } else {
        Rule::ReadOnlyShare
    }
}
