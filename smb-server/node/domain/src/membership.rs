//! What an operator does with the membership: joining, joining with keys made elsewhere, leaving.

use std::time::{SystemTime, UNIX_EPOCH};

use kerberos::Keytab;
use persistence::{Store, StoreError};
use persistence_model::{Command, Domain, Outcome, Rejection};
use smb_types::Sid;

use super::{
    directory::{Administrator, Joined, NewAccount},
    present,
};

pub use super::renewal::renew;

/// Longest name of a computer account, without `$`: NetBIOS.
const ACCOUNT_CHARS_MAX: usize = 15;
/// The domain's administrators, relative to its SID.
const DOMAIN_ADMINS: u32 = 512;

/// Why the membership stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum DomainError {
    /// What was asked for cannot be.
    #[error("{0}")]
    Refused(String),
    /// The records say no.
    #[error("{0}")]
    Rejected(Rejection),
    /// The domain, or the tool that asks it, says no.
    #[error("the domain controller refused the request or is unreachable: {0}")]
    Domain(String),
    /// The records cannot be changed now.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Who may change the domain's directory.
#[derive(Clone)]
pub struct Login {
    /// A user of the domain.
    pub user: String,
    /// Its password.
    pub password: String,
}

/// Which domain to join, and as whom.
pub struct JoinPlan {
    /// The domain's DNS name.
    pub domain: String,
    /// The computer account, without `$`; None: as the cluster is called.
    pub account: Option<String>,
    /// The only controller to ask; None: DNS names them.
    pub controller: Option<String>,
    /// The organisational unit for a new account.
    pub unit: Option<String>,
    /// Further names that clients mount by.
    pub aliases: Vec<String>,
}

/// Joins a domain: makes the cluster's account there, or takes it. Joining the same domain again
/// renews its keys and service principals.
///
/// # Errors
/// The names are none, the domain refuses, or the records cannot be changed.
pub async fn join(store: &Store, plan: &JoinPlan, login: &Login) -> Result<Domain, DomainError> {
    let domain = plan.domain.to_lowercase();
    let account = account_name(store, plan)?;
    let before = present(store);
    check_free(before.as_ref(), &domain)?;
    let administrator = Administrator {
        domain: &domain,
        controller: plan.controller.as_deref(),
        user: &login.user,
        password: &login.password,
    };
    let new = NewAccount {
        name: &account,
        aliases: &plan.aliases,
        unit: plan.unit.as_deref(),
        former_keytab: own_keys(before.as_ref()),
    };
    let joined = administrator
        .join(&new)
        .await
        .map_err(DomainError::Domain)?;
    let Joined {
        realm,
        name,
        password,
        keytab,
    } = joined;
    let admins = name.as_ref().map(|(_, sid)| admins_of(sid));
    let domain = Domain {
        realm,
        name,
        account: format!("{account}$"),
        controller: plan.controller.clone(),
        keytab,
        password: Some(password),
        next_password: None,
        password_set_unix_s: unix_s(),
    };
    // The account has this password whatever the records said meanwhile.
    loop {
        match set(store, Some(domain.clone()), present(store)).await {
            Err(DomainError::Rejected(Rejection::Changed)) => {}
            done => break done?,
        }
    }
    if let Some(admins) = admins {
        administrators(store, admins, true).await?;
    }
    Ok(domain)
}

/// Becomes a member with the keys of an account that was made elsewhere; they are renewed by hand.
///
/// # Errors
/// The keytab has no key, or the records cannot be changed.
pub async fn join_with_keys(
    store: &Store,
    plan: &JoinPlan,
    keytab: Vec<u8>,
) -> Result<Domain, DomainError> {
    let account = account_name(store, plan)?;
    let before = present(store);
    check_free(before.as_ref(), &plan.domain)?;
    Keytab::of_content(&keytab)
        .map_err(|error| DomainError::Refused(format!("the keytab cannot be used: {error}")))?;
    let domain = Domain {
        realm: plan.domain.to_uppercase(),
        name: before.as_ref().and_then(|before| before.name.clone()),
        account: format!("{account}$"),
        controller: plan.controller.clone(),
        keytab,
        password: None,
        next_password: None,
        password_set_unix_s: unix_s(),
    };
    set(store, Some(domain.clone()), before).await?;
    Ok(domain)
}

/// Forgets the domain and its keys. With a login the account is removed from the directory first.
///
/// # Errors
/// The cluster is in no domain, the domain refuses, or the records cannot be changed.
pub async fn leave(store: &Store, login: Option<&Login>) -> Result<(), DomainError> {
    let before = present(store).ok_or_else(not_a_member)?;
    if let Some(login) = login {
        let domain = before.realm.to_lowercase();
        let administrator = Administrator {
            domain: &domain,
            controller: before.controller.as_deref(),
            user: &login.user,
            password: &login.password,
        };
        administrator
            .remove(before.account.trim_end_matches('$'))
            .await
            .map_err(DomainError::Domain)?;
    }
    if let Some((_, sid)) = &before.name {
        administrators(store, admins_of(sid), false).await?;
    }
    set(store, None, Some(before)).await
}

pub(super) fn not_a_member() -> DomainError {
    DomainError::Refused(
        "the cluster is not joined to a domain; join one with `holdfast domain join`".to_owned(),
    )
}

pub(super) fn unix_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// Puts a record in the place of the one that it was made from.
pub(super) async fn set(
    store: &Store,
    domain: Option<Domain>,
    instead_of: Option<Domain>,
) -> Result<(), DomainError> {
    let command = Command::DomainSet {
        domain: domain.map(Box::new),
        instead_of: instead_of.map(Box::new),
    };
    match store.propose(command).await? {
        Outcome::Rejected(rejection) => Err(DomainError::Rejected(rejection)),
        _ => Ok(()),
    }
}

fn account_name(store: &Store, plan: &JoinPlan) -> Result<String, DomainError> {
    let of_cluster = || {
        store.with_state(|state| {
            state
                .cluster()
                .map(|cluster| cluster.net_name.clone())
                .unwrap_or_default()
        })
    };
    let name = plan.account.clone().unwrap_or_else(of_cluster);
    let name = name.trim_end_matches('$').to_uppercase();
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    if !is_name(&name) || name.len() > ACCOUNT_CHARS_MAX {
        return Err(DomainError::Refused(format!(
            "{name:?} cannot be a computer account: specify a name of at most {ACCOUNT_CHARS_MAX} \
             letters, digits and hyphens with --account"
        )));
    }
    if !plan.domain.split('.').all(is_name) {
        return Err(DomainError::Refused(format!(
            "{:?} is not a DNS domain name like example.com",
            plan.domain
        )));
    }
    Ok(name)
}

/// The old domain's account would stay there, with a password that is never renewed.
fn check_free(before: Option<&Domain>, domain: &str) -> Result<(), DomainError> {
    match before {
        Some(before) if !before.realm.eq_ignore_ascii_case(domain) => {
            Err(DomainError::Refused(format!(
                "the cluster is already a member of {}; leave it first (holdfast domain leave)",
                before.realm
            )))
        }
        _ => Ok(()),
    }
}

/// The keys that joining made. Those brought by hand may be another account's.
fn own_keys(before: Option<&Domain>) -> Option<&[u8]> {
    let before = before.filter(|before| before.password.is_some())?;
    Some(&before.keytab)
}

fn admins_of(domain: &Sid) -> Sid {
    let mut sid = domain.clone();
    sid.sub_authorities.push(DOMAIN_ADMINS);
    sid
}

/// The domain's administrators administer the cluster, as they do every member of the domain.
async fn administrators(store: &Store, admins: Sid, on: bool) -> Result<(), DomainError> {
    let command = Command::GroupMember {
        group: "Administrators".to_owned(),
        member: admins,
        on,
    };
    // An operator may have done it already.
    store.propose(command).await?;
    Ok(())
}
