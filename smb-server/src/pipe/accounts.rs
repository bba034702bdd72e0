//! Names and SIDs for clients that show or change permissions: those of the records, and those of
//! the domain.

use std::sync::{Arc, Weak};

use dcerpc_rs::{
    Identity,
    interface::{
        lsarpc::{Account, AccountKind, AccountProvider, Domain, FoundAccounts},
        samr::{SamAccount, SamProvider, USER_DISABLED, USER_LOCKED_OUT, USER_NORMAL},
    },
    ndr::RpcSid,
};
use persistence_model::User as UserRecord;
use smb_auth::domain::{DomainControllers, DomainName, DomainNameKind, DomainNames};
use smb_types::Sid;

use super::opener::Opener;
use crate::{
    principal::{self, Principal, PrincipalKind},
    state::{Server, User},
    store::{Store, StoreExt as _},
};

/// The accounts that this server can name.
pub(super) struct Accounts {
    store: Arc<dyn Store>,
    server: Weak<Server>,
    domain: String,
    opener: Arc<Opener>,
}

impl Accounts {
    pub(super) fn new(server: &Arc<Server>, opener: Arc<Opener>) -> Self {
        Self {
            store: Arc::clone(&server.store),
            server: Arc::downgrade(server),
            domain: server.config.domain_name.to_uppercase(),
            opener,
        }
    }

    /// A domain's account that has a session here: known also while the domain does not answer.
    fn with_session(&self, is_wanted: impl Fn(&User) -> bool) -> Option<Account> {
        let sessions = self.server.upgrade()?.sessions();
        let mut users = sessions.iter().filter_map(|session| session.user());
        let user = users.find(|user| user.domain.is_some() && is_wanted(user))?;
        let (domain, name) = user.name.split_once('\\')?;
        account(Principal {
            domain: domain.to_owned(),
            name: name.to_owned(),
            sid: user.sid.clone(),
            kind: PrincipalKind::User,
        })
    }
}

impl Accounts {
    /// BUILTIN, the cluster or its domain: their own names can be looked up, too.
    fn domain_itself(&self, is_wanted: impl Fn(&Domain) -> bool) -> Option<Account> {
        let built_in = Domain {
            name: "BUILTIN".to_owned(),
            sid: to_rpc(&Sid::new(5, &[32])),
        };
        let domain = [built_in, self.account_domain(), self.primary_domain()]
            .into_iter()
            .find(is_wanted)?;
        Some(Account {
            name: domain.name.clone(),
            sid: domain.sid.clone()?,
            kind: AccountKind::Unknown,
            domain,
        })
    }

    /// Asks the domain for what was not found here.
    async fn completed<T>(
        &self,
        mut found: Vec<Option<Account>>,
        asked: Vec<Option<T>>,
        ask: impl for<'a> Fn(&'a dyn DomainControllers, Vec<T>) -> DomainNames<'a>,
    ) -> Vec<Option<Account>> {
        let missing = found.iter().map(Option::is_none).zip(asked).enumerate();
        let (places, wanted): (Vec<usize>, Vec<T>) = missing
            .filter_map(|(at, (is_missing, asked))| Some((at, asked.filter(|_| is_missing)?)))
            .unzip();
        let server = self.server.upgrade();
        let controllers = server.and_then(|server| server.config.domain_controllers.clone());
        if let Some(controllers) = controllers.filter(|_| !wanted.is_empty()) {
            let names = ask(&*controllers, wanted).await;
            for (at, name) in places.into_iter().zip(names) {
                found[at] = name.and_then(of_domain);
            }
        }
        found
    }
}

fn of_domain(name: DomainName) -> Option<Account> {
    let kind = match name.kind {
        DomainNameKind::User => AccountKind::User,
        DomainNameKind::Group => AccountKind::Group,
    };
    named(name.domain, name.name, &name.sid, kind)
}

fn named(domain: String, name: String, sid: &Sid, kind: AccountKind) -> Option<Account> {
    Some(Account {
        domain: Domain {
            name: domain,
            sid: to_rpc(&domain_of(sid)),
        },
        name,
        sid: to_rpc(sid)?,
        kind,
    })
}

fn to_rpc(sid: &Sid) -> Option<RpcSid> {
    RpcSid::from_bytes(&sid.to_bytes())
}

/// The domain of a SID: all but its last number.
fn domain_of(sid: &Sid) -> Sid {
    let mut domain = sid.clone();
    domain.sub_authorities.pop();
    domain
}

fn account(principal: Principal) -> Option<Account> {
    let kind = match principal.kind {
        PrincipalKind::User => AccountKind::User,
        PrincipalKind::Group => AccountKind::Alias,
        PrincipalKind::WellKnown => AccountKind::WellKnown,
    };
    named(principal.domain, principal.name, &principal.sid, kind)
}

impl AccountProvider for Accounts {
    fn primary_domain(&self) -> Domain {
        let joined = self.store.with_state(|state| state.domain()?.name.clone());
        match joined {
            Some((name, sid)) => Domain {
                name,
                sid: to_rpc(&sid),
            },
            None => Domain {
                name: self.domain.clone(),
                sid: None,
            },
        }
    }

    fn dns_domain(&self) -> Option<String> {
        self.store
            .with_state(|state| Some(state.domain()?.realm.to_lowercase()))
    }

    fn account_domain(&self) -> Domain {
        self.store.with_state(|state| {
            let cluster = state.cluster();
            Domain {
                name: cluster
                    .map(|cluster| cluster.net_name.to_uppercase())
                    .unwrap_or_default(),
                sid: cluster.and_then(|cluster| to_rpc(&cluster.accounts_domain())),
            }
        })
    }

    fn by_sids(&self, sids: Vec<Option<RpcSid>>) -> FoundAccounts<'_> {
        Box::pin(async move {
            let read = |sid: &RpcSid| Some(Sid::from_bytes(sid.as_bytes())?.0);
            let sids: Vec<Option<Sid>> =
                sids.iter().map(|sid| sid.as_ref().and_then(read)).collect();
            let here = |sid: &Sid| {
                self.store
                    .with_state(|state| principal::by_sid(state, sid))
                    .and_then(account)
                    .or_else(|| self.domain_itself(|it| it.sid == to_rpc(sid)))
                    .or_else(|| self.with_session(|user| user.sid == *sid))
            };
            let found = sids.iter().map(|sid| here(sid.as_ref()?)).collect();
            let of_domain = |sid: &Option<Sid>| sid.clone().filter(Sid::is_of_domain);
            let asked = sids.iter().map(of_domain).collect();
            self.completed(found, asked, |controllers, sids| controllers.names_of(sids))
                .await
        })
    }

    fn by_names(&self, names: Vec<String>) -> FoundAccounts<'_> {
        Box::pin(async move {
            let here = |name: &String| {
                self.store
                    .with_state(|state| principal::by_name(state, name))
                    .and_then(account)
                    .or_else(|| {
                        self.domain_itself(|it| {
                            it.name.eq_ignore_ascii_case(name.trim_end_matches('\\'))
                        })
                    })
                    .or_else(|| self.with_session(|user| user.name.eq_ignore_ascii_case(name)))
            };
            let found = names.iter().map(here).collect();
            let asked = names.into_iter().map(Some).collect();
            self.completed(found, asked, |controllers, names| {
                controllers.sids_of(names)
            })
            .await
        })
    }
}

/// The place of BUILTIN among the domains; before it come the cluster's own accounts.
const BUILTIN: usize = 1;

/// Tells whether an account is of this one of the domains.
fn is_in(domain: usize, sid: &Sid) -> bool {
    sid.is_built_in() == (domain == BUILTIN)
}

fn sam_account(sid: &Sid, name: &str, comment: &str) -> Option<SamAccount> {
    Some(SamAccount {
        relative_id: *sid.sub_authorities.last()?,
        name: name.to_owned(),
        comment: comment.to_owned(),
    })
}

impl SamProvider for Accounts {
    fn is_administrator(&self, caller: Option<&Identity>) -> bool {
        self.opener.is_administrator(caller)
    }

    fn domains(&self) -> [Domain; 2] {
        let built_in = Domain {
            name: "Builtin".to_owned(),
            sid: to_rpc(&Sid::new(5, &[32])),
        };
        [self.account_domain(), built_in]
    }

    fn users(&self, domain: usize) -> Vec<SamAccount> {
        self.store.with_state(|state| {
            let users = state.users().filter(|user| is_in(domain, &user.sid));
            users
                .filter_map(|user| sam_account(&user.sid, &user.name, ""))
                .collect()
        })
    }

    fn users_with_control(&self, domain: usize) -> Vec<(SamAccount, u32)> {
        let control = |user: &UserRecord| {
            let disabled = if user.disabled { USER_DISABLED } else { 0 };
            let locked_out = if user.is_locked_out() {
                USER_LOCKED_OUT
            } else {
                0
            };
            USER_NORMAL | disabled | locked_out
        };
        self.store.with_state(|state| {
            let users = state.users().filter(|user| is_in(domain, &user.sid));
            users
                .filter_map(|user| Some((sam_account(&user.sid, &user.name, "")?, control(user))))
                .collect()
        })
    }

    fn lockout(&self) -> (u16, u32) {
        let settings = self.store.with_state(|state| state.settings());
        let threshold = u16::try_from(settings.lockout_threshold).unwrap_or(u16::MAX);
        (threshold, settings.lockout_minutes)
    }

    fn aliases(&self, domain: usize) -> Vec<SamAccount> {
        self.store.with_state(|state| {
            let groups = state.groups().filter(|group| is_in(domain, &group.sid));
            groups
                .filter_map(|group| sam_account(&group.sid, &group.name, &group.comment))
                .collect()
        })
    }

    fn members(&self, domain: usize, alias: u32) -> Option<Vec<RpcSid>> {
        self.store.with_state(|state| {
            let mut groups = state.groups().filter(|group| is_in(domain, &group.sid));
            let group = groups.find(|group| group.sid.sub_authorities.last() == Some(&alias))?;
            Some(group.members.iter().filter_map(to_rpc).collect())
        })
    }
}
