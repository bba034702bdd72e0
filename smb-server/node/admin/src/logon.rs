//! Logging on to the admin API with the password of a user of the cluster or of its domain.
//!
//! A logon gives a token that only this node knows. Its role follows from the user's groups at each
//! request. Failures are delayed and counted towards lockouts together with those over SMB.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, SystemTime},
};

use admin_api::tokens::{CreatedAdminToken, PasswordLogon};
use axum::{
    Extension, Json,
    extract::State,
    http::{Method, StatusCode},
};
use holdfast_base::clock::unix_s;
use holdfast_domain::rpc_logons::RpcLogons;
use holdfast_monitor::health::access::OPERATORS;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{AdminRole, State as Records, User};
use smb_auth::{
    NtHash,
    domain::{DomainAccount, DomainControllers as _, NtlmClaim},
};
use smb_server::{access::Token, failed_logons::FailedLogons};
use smb_types::{FileTime, NtStatus, Sid};
use witness::{Attempt, LogonWatch as _};

use super::{
    Admin, Problem,
    caller::{Requester, read_body},
    problem::Answer,
    token::{TokenText, hash_of, view_of},
};

/// The members of this group are viewers.
const VIEWERS: &str = "dashboard-viewers";
const LIFETIME: Duration = Duration::from_hours(8);
/// A further logon of a user ends its oldest one.
const LOGONS_OF_USER_MAX: usize = 64;
/// The same for a wrong password, an unknown user and one without a role.
const REFUSED: &str = "the user or the password is wrong, the account is disabled or locked out, or it has no role: add it to Administrators or dashboard-viewers";

enum Account {
    /// With the generation that a new password ends.
    Local(Sid, u32),
    Domain(DomainAccount),
}

/// One logon.
pub(super) struct Logon {
    pub(super) name: String,
    account: Account,
    expires_unix_s: u64,
}

impl std::fmt::Debug for Logon {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Logon({})", self.name)
    }
}

impl Logon {
    /// None: it has expired, or its user may not use the API any more.
    pub(super) fn role(&self, records: &Records) -> Option<AdminRole> {
        let token = match &self.account {
            _ if unix_s(SystemTime::now()) >= self.expires_unix_s => return None,
            Account::Local(sid, generation) => {
                let user = records.user_by_sid(sid);
                user.filter(|user| !user.disabled && user.generation == *generation)?;
                Token::of_user(records, sid)?
            }
            Account::Domain(account) => records
                .domain()
                .map(|_| Token::of_domain_account(records, account))?,
        };
        role_of(records, &token)
    }
}

/// The role that a logon by password gives.
pub(super) fn role_of(records: &Records, token: &Token) -> Option<AdminRole> {
    let is_in = |name| {
        records
            .group_by_name(name)
            .map(|group| token.is(&group.sid))
    };
    if is_in(OPERATORS).unwrap_or(token.is_administrator()) {
        return Some(AdminRole::Operator);
    }
    (is_in(VIEWERS) == Some(true)).then_some(AdminRole::Viewer)
}

/// The logons at this node, by the hashes of their tokens.
pub struct Logons {
    watch: RpcLogons,
    all: Mutex<VecDeque<([u8; 32], Arc<Logon>)>>,
}

impl Logons {
    /// Shares the count of failed logons with SMB and RPC.
    pub fn new(store: &Store, failed: &Arc<FailedLogons>) -> Self {
        Self {
            watch: RpcLogons::new(store.clone(), Arc::clone(failed)),
            all: Mutex::default(),
        }
    }

    pub(super) fn find(&self, hash: &[u8; 32]) -> Option<Arc<Logon>> {
        let all = self.all.lock();
        let found = all.iter().find(|(known, _)| known == hash);
        found.map(|(_, logon)| Arc::clone(logon))
    }

    fn add(&self, hash: [u8; 32], logon: Logon) {
        let (mut all, now) = (self.all.lock(), unix_s(SystemTime::now()));
        all.retain(|(_, known)| known.expires_unix_s > now);
        let own = all
            .iter()
            .enumerate()
            .filter(|(_, (_, known))| known.name == logon.name);
        if let Some((oldest, _)) = own.rev().nth(LOGONS_OF_USER_MAX - 1) {
            all.remove(oldest);
        }
        all.push_back((hash, Arc::new(logon)));
    }
}

/// POST /api/v1/logon.
pub(super) async fn log_on(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
    body: axum::body::Body,
) -> Answer<CreatedAdminToken> {
    let wanted: PasswordLogon = serde_json::from_slice(&read_body(body).await?)
        .map_err(|_| Problem::new(StatusCode::BAD_REQUEST, "send JSON with user and password"))?;
    let made = token_for(&admin, &requester, &wanted).await;
    let (status, error) = match &made {
        Ok(_) => (StatusCode::OK, None),
        Err(problem) => (problem.status(), Some(problem.text().to_owned())),
    };
    let user: String = wanted.user.chars().take(104).collect();
    let line = (Method::POST, "/api/v1/logon".to_owned());
    let mut entry = requester.entry(
        &line,
        Some(serde_json::json!({"user": user})),
        status,
        error,
    );
    if let Ok(made) = &made {
        entry.who.clone_from(&made.name);
    }
    // A stranger must not be able to fill the log of changes.
    if made.is_err() {
        entry.result = admin_api::audit::AuditResult::Forbidden;
    }
    admin.audit.write(entry).await;
    made.map(Json)
}

async fn token_for(
    admin: &Admin,
    requester: &Requester,
    wanted: &PasswordLogon,
) -> Result<CreatedAdminToken, Problem> {
    let refused = || Problem::new(StatusCode::UNAUTHORIZED, REFUSED);
    let name = wanted.user.trim();
    let (domain, user) = name.split_once('\\').unwrap_or(("", name));
    let hash = NtHash::of_password(&wanted.password);
    let local = admin
        .store
        .with_state(|state| state.user_by_name(user).cloned());
    let claim = claim_of(admin, (domain, user), &hash)
        .filter(|claim| admin.domain.is_meant(claim, local.is_some()));
    let attempt = Attempt {
        user,
        is_of_domain: claim.is_some(),
        peer: requester.address(),
    };
    let watch = &admin.logons.watch;
    if !watch.may_try(attempt) {
        return Err(Problem::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too many failed logons: wait a few seconds",
        ));
    }
    let found = match claim {
        Some(claim) => match admin.domain.log_on(claim).await {
            Err(refusal) if refusal.status == NtStatus::NO_LOGON_SERVERS => {
                return Err(Problem::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "no domain controller answers: log on as a user of the cluster, or with a token",
                ));
            }
            logon => logon
                .ok()
                .map(|logon| (logon.account.name.clone(), Account::Domain(logon.account))),
        },
        None => local.and_then(|user| local_account(user, &hash)),
    };
    let expires_unix_s = unix_s(SystemTime::now() + LIFETIME);
    let logon = found.map(|(name, account)| Logon {
        name,
        account,
        expires_unix_s,
    });
    let failure: &dyn std::fmt::Display = &"dashboard logon refused: wrong user or password";
    watch.ended(attempt, logon.is_none().then_some(failure));
    let logon = logon.ok_or_else(refused)?;
    let role = admin
        .store
        .with_state(|state| logon.role(state))
        .ok_or_else(refused)?;
    let (text, name) = (TokenText::create()?, logon.name.clone());
    admin
        .logons
        .add(hash_of(text.expose()).ok_or_else(refused)?, logon);
    Ok(CreatedAdminToken {
        name,
        role: view_of(role),
        expires_unix_s: Some(expires_unix_s),
        token: text.expose().to_owned(),
    })
}

/// None: the password is wrong, or the user is locked out.
fn local_account(user: User, hash: &NtHash) -> Option<(String, Account)> {
    aws_lc_rs::constant_time::verify_slices_are_equal(&user.nt_hash, hash.expose()).ok()?;
    (!user.is_locked_out()).then_some((user.name, Account::Local(user.sid, user.generation)))
}

/// None: the cluster is in no domain.
fn claim_of(admin: &Admin, account: (&str, &str), hash: &NtHash) -> Option<NtlmClaim> {
    let server = admin.domain.server_names()?;
    let mut challenges = [[0; 8]; 2];
    aws_lc_rs::rand::fill(challenges.as_flattened_mut()).ok()?;
    let now = FileTime::from_unix(unix_s(SystemTime::now()).cast_signed(), 0);
    Some(NtlmClaim::of_password(
        account, hash, &server, challenges, now,
    ))
}
