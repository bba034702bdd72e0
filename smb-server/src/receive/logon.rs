//! One leg of a conversation in which a client proves who it is: with a password by NTLM, against
//! the accounts of the records, or with a ticket of a domain by Kerberos.
//!
//! Knows nothing of what the proof is for: a session, a channel or a renewal.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use persistence_model::{ClusterOption, Command, User as UserRecord};
use smb_auth::{
    Acceptor, AcceptorStep, Account, AuthError, LogonKind, NtHash, SessionKey,
    domain::{DomainAccount, DomainControllers, NtlmClaim},
    kerberos::{KerberosAcceptor, KerberosError, KerberosLogon, KerberosStep},
    spnego::{
        Accepted,
        authenticator::{AuthenticatorId, authenticator_of},
        prefers_kerberos,
    },
};
use smb_types::{NtStatus, Sid};
use tokio::time::Instant;

use super::RequestContext;
use crate::{
    access::Token,
    blocking::blocking,
    clock::random,
    error::Refusal,
    failed_logons::{Answer, Claimant, Logged},
    logon_policy::allows_ntlm,
    metrics as names,
    state::{Server, User, session::Conversation},
    store::StoreExt as _,
};

/// What a leg led to.
pub(super) enum Leg {
    /// The client has to answer this token.
    Continue(Vec<u8>),
    /// It has proved who it is.
    Done(Box<Proof>),
}

/// Who has logged on.
pub(super) struct Proof {
    /// The last token for the client.
    pub(super) token: Vec<u8>,
    pub(super) user: User,
    /// What keys are derived from.
    pub(super) session_key: SessionKey,
    /// For how long it counts; None: as long as the account does.
    pub(super) valid_for: Option<Duration>,
}

impl Proof {
    /// A ticket answers no challenge of this server: it may be a recording.
    pub(super) fn is_by_ticket(&self) -> bool {
        self.valid_for.is_some()
    }
}

/// Accepts each authenticator once.
struct WithoutReplays {
    acceptor: Box<dyn KerberosAcceptor>,
    server: std::sync::Weak<Server>,
    authenticator: Option<AuthenticatorId>,
}

impl KerberosAcceptor for WithoutReplays {
    fn step(&mut self, token: &[u8]) -> Result<KerberosStep, KerberosError> {
        let refused = |because: &str| KerberosError(because.to_owned());
        let found = authenticator_of(token).map_err(|error| refused(&error.to_string()))?;
        if found.is_some_and(|id| self.authenticator.replace(id).is_some()) {
            return Err(refused("the logon has two authenticators"));
        }
        let step = self.acceptor.step(token)?;
        // Only valid tickets are recorded: strangers cannot fill the cache.
        if matches!(step, KerberosStep::Done(_)) {
            let (server, id) = (self.server.upgrade().zip(self.authenticator))
                .ok_or_else(|| refused("the logon has no authenticator"))?;
            if !server.replay_cache.admit(id) {
                return Err(refused(
                    "its authenticator has been used before: a replay attack",
                ));
            }
        }
        Ok(step)
    }
}

/// One leg of a conversation.
// MS-SMB2 3.3.5.5.3
pub(super) async fn step(
    ctx: &mut RequestContext,
    conversation: &mut Conversation,
    token: &[u8],
) -> Result<Leg, Refusal> {
    if matches!(conversation, Conversation::Ntlm(_))
        && let Some(kerberos) = &ctx.server.config.kerberos
        && prefers_kerberos(token)
        && let Some(acceptor) = kerberos.acceptor()
    {
        *conversation = Conversation::Kerberos(Box::new(WithoutReplays {
            acceptor,
            server: Arc::downgrade(&ctx.server),
            authenticator: None,
        }));
    }
    let leg = match conversation {
        Conversation::Ntlm(acceptor) => ntlm(ctx, acceptor, token).await?,
        Conversation::Kerberos(acceptor) => by_ticket(ctx, &mut **acceptor, token)?,
    };
    if let Leg::Done(proof) = &leg
        && let Some(account) = &proof.user.domain
        && ctx.server.has_option(&ClusterOption::DirectoryIds)
    {
        ctx.server.config.domain_ids.complete(account).await;
    }
    Ok(leg)
}

/// A leg with a ticket. Tickets cannot be guessed: a failure delays no further try.
fn by_ticket(
    ctx: &RequestContext,
    acceptor: &mut dyn KerberosAcceptor,
    token: &[u8],
) -> Result<Leg, Refusal> {
    // The keytab is a file.
    match blocking(|| acceptor.step(token)) {
        Ok(KerberosStep::Continue(token)) => Ok(Leg::Continue(token)),
        Ok(KerberosStep::Done(logon)) => {
            let KerberosLogon {
                token,
                session_key,
                account,
                delegated_by,
                valid_for,
            } = *logon;
            if !delegated_by.is_empty() {
                let (user, address) = (&account.name, ctx.connection.peer.ip());
                tracing::info!(user, %address, ?delegated_by, "logon with a delegated ticket");
            }
            let user =
                user_of_domain(ctx, account).map_err(|because| ticket_refused(ctx, &because))?;
            Ok(Leg::Done(Box::new(Proof {
                token,
                user,
                session_key,
                valid_for: Some(valid_for),
            })))
        }
        Err(error) => Err(ticket_refused(ctx, &error)),
    }
}

/// The user of a session that an account of a domain has begun.
fn user_of_domain(ctx: &RequestContext, account: DomainAccount) -> Result<User, &'static str> {
    let is_of_domain = ctx
        .server
        .store
        .with_state(|state| Token::may_come_from_a_domain(state, &account.sid));
    if !is_of_domain {
        return Err("it is for an account of the cluster itself");
    }
    Ok(User {
        sid: account.sid.clone(),
        name: account.name.clone(),
        is_anonymous: false,
        generation: 0,
        domain: Some(Arc::new(account)),
    })
}

fn ticket_refused(ctx: &RequestContext, because: &dyn std::fmt::Display) -> Refusal {
    let address = ctx.connection.peer.ip();
    if let Logged::Yes(left_out) = ctx.server.failed_logons.ticket_refused(Instant::now()) {
        tracing::warn!(%address, %because, left_out, "Kerberos logon refused");
    }
    metrics::counter!(names::LOGON_FAILURES, "reason" => "ticket").increment(1);
    Refusal::new(NtStatus::LOGON_FAILURE, "the ticket is refused")
}

/// A leg with a password.
async fn ntlm(
    ctx: &mut RequestContext,
    acceptor: &mut Acceptor,
    token: &[u8],
) -> Result<Leg, Refusal> {
    check_ntlm_allowed(ctx, acceptor, token)?;
    if let Some(domain) = ctx.server.config.domain_controllers.clone()
        && let Some(claim) = acceptor.claim(token)
    {
        let store = &ctx.server.store;
        let is_here = store.with_state(|state| state.user_by_name(&claim.user).is_some());
        if domain.is_meant(&claim, is_here) {
            return by_domain(ctx, acceptor, token, &*domain, claim).await;
        }
    }
    let named = Mutex::new(None);
    let lookup = |user: &str, _domain: &str| {
        let record = ctx
            .server
            .store
            .with_state(|state| state.user_by_name(user).cloned());
        let account = record.as_ref().map(|record| Account {
            nt_hash: NtHash::from_bytes(record.nt_hash),
            disabled: record.disabled,
        });
        *named.lock() = Some((Claimant::new(user, ctx.connection.peer.ip()), record));
        account
    };
    let result = acceptor.step(token, random(), ctx.server.clock.now(), &lookup);
    let Some((claimant, record)) = named.into_inner() else {
        let step = result.map_err(|error| without_name(ctx, error))?;
        return leg(step, None);
    };
    let result = match (
        result,
        record.as_ref().is_some_and(|record| record.is_locked_out()),
    ) {
        // windows: who is locked out hears that whatever his password is; so the right one cannot
        // be found meanwhile.
        (_, true) => Err((
            NtStatus::ACCOUNT_LOCKED_OUT,
            "account is locked out".to_owned(),
        )),
        (result, false) => result.map_err(|error| (error.status(), error.to_string())),
    };
    let step = answered(ctx, &claimant, record.as_ref(), result).await?;
    leg(step, record)
}

/// Refuses NTLM where the operator has switched it off, before the password is looked at.
fn check_ntlm_allowed(
    ctx: &RequestContext,
    acceptor: &Acceptor,
    token: &[u8],
) -> Result<(), Refusal> {
    let (server, address) = (&ctx.server, ctx.connection.peer.ip());
    let is_off = server.has_option(&ClusterOption::NtlmOff);
    let Some(claim) = is_off.then(|| acceptor.claim(token)).flatten() else {
        return Ok(());
    };
    if server
        .store
        .with_state(|state| allows_ntlm(state, &claim.user, address))
    {
        return Ok(());
    }
    if let Logged::Yes(left_out) = server.failed_logons.ticket_refused(Instant::now()) {
        tracing::warn!(user = ?claim.user, %address, left_out, "logon refused, NTLM is off: use Kerberos, or add the user or address to ntlm-exceptions");
    }
    metrics::counter!(names::LOGON_FAILURES, "reason" => "ntlm-off").increment(1);
    Err(Refusal::new(NtStatus::NTLM_BLOCKED, "NTLM is switched off"))
}

/// A logon that has failed before the client named an account. Where no password would have helped,
/// the log says what would.
fn without_name(ctx: &RequestContext, error: AuthError) -> Refusal {
    let address = ctx.connection.peer.ip();
    let log = || ctx.server.failed_logons.ticket_refused(Instant::now());
    match error.remedy().map(|remedy| (remedy, log())) {
        Some((remedy, Logged::Yes(left_out))) => {
            tracing::info!(%address, because = %error, remedy, left_out, "logon refused: the \
                client's authentication method is not accepted");
        }
        Some((_, Logged::No)) | None => tracing::debug!(%address, %error, "logon failed"),
    }
    Refusal::new(error.status(), "the logon failed")
}

/// A leg with the password of a domain's user, which a domain controller checks.
// MS-APDS 3.1.5.1
async fn by_domain(
    ctx: &mut RequestContext,
    acceptor: &mut Acceptor,
    token: &[u8],
    domain: &dyn DomainControllers,
    claim: NtlmClaim,
) -> Result<Leg, Refusal> {
    let claimant = Claimant::new(&claim.user, ctx.connection.peer.ip());
    let cancelled = ctx.cancelled();
    let checked = tokio::select! {
        checked = domain.log_on(claim) => checked,
        () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while the domain checked a password")),
    };
    let result = match checked {
        Ok(logon) => {
            let step = acceptor.step_checked(token, logon.session_base_key);
            let user = user_of_domain(ctx, logon.account);
            let user = user.map_err(|because| (NtStatus::LOGON_FAILURE, because.to_owned()));
            step.map_err(|error| (error.status(), error.to_string()))
                .and_then(|step| Ok((step, user?)))
        }
        // It says nothing of the password.
        Err(refusal) if refusal.status == NtStatus::NO_LOGON_SERVERS => {
            if let Logged::Yes(left_out) = ctx.server.failed_logons.ticket_refused(Instant::now()) {
                let (user, because) = (&claimant.user, &refusal.because);
                tracing::warn!(
                    ?user,
                    because,
                    left_out,
                    "logon refused: no domain controller is available"
                );
            }
            metrics::counter!(names::LOGON_FAILURES, "reason" => "no-domain").increment(1);
            return Err(Refusal::new(refusal.status, "the domain cannot be asked"));
        }
        Err(refusal) => Err((refusal.status, refusal.because)),
    };
    match answered(ctx, &claimant, None, result).await? {
        (AcceptorStep::Done(accepted), user) => Ok(Leg::Done(Box::new(Proof {
            user,
            token: accepted.token,
            session_key: accepted.session_key,
            valid_for: None,
        }))),
        (AcceptorStep::Continue(token), _) => Ok(Leg::Continue(token)),
    }
}

/// Gives the result of a logon with a password when the client may have it: later, whatever it is,
/// if logons of this account have failed before.
async fn answered<T>(
    ctx: &mut RequestContext,
    claimant: &Claimant,
    record: Option<&UserRecord>,
    result: Result<T, (NtStatus, String)>,
) -> Result<T, Refusal> {
    let answer = ctx.server.failed_logons.answer(claimant, Instant::now());
    match &result {
        Ok(_) if matches!(answer, Answer::Never) => {}
        Ok(_) => succeeded(ctx, claimant, record),
        Err((status, because)) => failed(ctx, claimant, record, *status, because),
    }
    match answer {
        Answer::AtOnce => {}
        Answer::At(at, _permit) => {
            metrics::counter!(names::LOGONS_DELAYED).increment(1);
            let cancelled = ctx.cancelled();
            tokio::select! {
                () = tokio::time::sleep_until(at) => {}
                () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while the answer to a logon waited")),
            }
        }
        Answer::Never => {
            return Err(Refusal::new(
                NtStatus::LOGON_FAILURE,
                "too many logons wait for their answers",
            ));
        }
    }
    result.map_err(|(status, _)| Refusal::new(status, "the logon failed"))
}

/// What a step of NTLM means; `named` is the account that the client has named in it.
fn leg(step: AcceptorStep, named: Option<UserRecord>) -> Result<Leg, Refusal> {
    Ok(match step {
        AcceptorStep::Continue(token) => Leg::Continue(token),
        AcceptorStep::Done(accepted) => Leg::Done(Box::new(Proof {
            user: user_of(named, &accepted)?,
            token: accepted.token,
            session_key: accepted.session_key,
            valid_for: None,
        })),
    })
}

/// Says and counts that a logon failed. The records are not waited for: an account that is there
/// must not take longer than one that is not.
fn failed(
    ctx: &RequestContext,
    who: &Claimant,
    record: Option<&UserRecord>,
    status: NtStatus,
    because: &str,
) {
    let server = &ctx.server;
    if let Logged::Yes(left_out) = server.failed_logons.failed(who, Instant::now()) {
        let (user, address) = (&who.user, who.address);
        tracing::warn!(?user, %address, because, left_out, "logon refused: repeated failures may \
            be a password-guessing attack");
    }
    metrics::counter!(names::LOGON_FAILURES, "reason" => reason(status)).increment(1);
    let counts = server.settings().lockout_threshold > 0;
    let Some(record) = record.filter(|record| counts && !record.is_locked_out()) else {
        return;
    };
    to_records(
        server,
        Command::LogonFailed {
            name: record.name.clone(),
        },
    );
}

/// What everyone may read in the metrics: no more than the client itself was told. An account that
/// is there looks as one that is not.
fn reason(status: NtStatus) -> &'static str {
    match status {
        NtStatus::ACCOUNT_LOCKED_OUT => "locked-out",
        NtStatus::ACCOUNT_DISABLED => "disabled",
        NtStatus::PASSWORD_EXPIRED | NtStatus::PASSWORD_MUST_CHANGE => "password-expired",
        NtStatus::ACCOUNT_EXPIRED
        | NtStatus::ACCOUNT_RESTRICTION
        | NtStatus::INVALID_LOGON_HOURS
        | NtStatus::INVALID_WORKSTATION => "restricted",
        _ => "credentials",
    }
}

fn succeeded(ctx: &RequestContext, who: &Claimant, record: Option<&UserRecord>) {
    ctx.server.failed_logons.succeeded(who, Instant::now());
    if let Some(record) = record.filter(|record| record.failures.count > 0) {
        to_records(
            &ctx.server,
            Command::LogonSucceeded {
                name: record.name.clone(),
            },
        );
    }
}

fn to_records(server: &Arc<Server>, command: Command) {
    let Ok(permit) = Arc::clone(&server.failures_to_count).try_acquire_owned() else {
        return;
    };
    let server = Arc::clone(server);
    tokio::spawn(async move {
        if let Err(refusal) = server.propose(command).await {
            tracing::debug!(
                because = refusal.because,
                "a logon is not counted for lockouts"
            );
        }
        drop(permit);
    });
}

/// Whose logon it was.
fn user_of(named: Option<UserRecord>, accepted: &Accepted) -> Result<User, Refusal> {
    match accepted.identity.kind {
        kind @ (LogonKind::Anonymous | LogonKind::Guest) => Ok(User {
            sid: Sid::anonymous(),
            name: (if kind == LogonKind::Guest {
                User::GUEST
            } else {
                ""
            })
            .to_owned(),
            is_anonymous: true,
            generation: 0,
            domain: None,
        }),
        LogonKind::User => {
            let record = named.ok_or(Refusal::new(
                NtStatus::LOGON_FAILURE,
                "no account was named",
            ))?;
            Ok(User {
                sid: record.sid,
                name: record.name,
                is_anonymous: false,
                generation: record.generation,
                domain: None,
            })
        }
    }
}
