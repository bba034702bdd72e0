//! What any node asks of the domain's controllers: whether a password is right, for clients that
//! cannot get a ticket because they connect to an address; who is called what; and which other
//! domains there are.
//!
//! An account has one secure channel to its domain, and the cluster has one account. So the node
//! that leads asks the domain for all of them; the others ask it.

use std::{
    collections::HashMap,
    fmt,
    hash::Hash,
    sync::Arc,
    time::{Duration, Instant},
};

use holdfast_base::peers;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{Domain, Event, NodeId};
use smb_auth::{
    Secret, ServerNames,
    domain::{DomainAnswer, DomainControllers, DomainName, DomainNames, DomainRefusal, NtlmClaim},
};
use smb_types::{NtStatus, Sid};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    present,
    wire::{Claim, DomainRequest, NameWord, Reply},
};

/// How long a client waits for its domain's answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Names that a node remembers, of each of the two kinds of questions.
const NAMES_MAX: usize = 10_000;
/// How long it takes them for true.
const NAME_LIFETIME: Duration = Duration::from_secs(600);
/// And that there is no such name.
const NO_NAME_LIFETIME: Duration = Duration::from_secs(30);
/// How long the list of trusted domains counts.
const TRUSTS_LIFETIME: Duration = Duration::from_secs(600);
/// After how long it is asked for again when no controller could say.
const TRUSTS_PAUSE: Duration = Duration::from_secs(30);

/// Answers that are good for a while. When there is no room for more, all are forgotten.
struct Known<K>(Mutex<HashMap<K, (Instant, Option<DomainName>)>>);

impl<K: Hash + Eq + Clone> Known<K> {
    fn new() -> Self {
        Self(Mutex::new(HashMap::new()))
    }

    fn get(&self, key: &K) -> Option<Option<DomainName>> {
        let known = self.0.lock();
        let (until, name) = known.get(key)?;
        (*until > Instant::now()).then(|| name.clone())
    }

    fn put(&self, key: K, name: Option<DomainName>) {
        let lifetime = if name.is_some() {
            NAME_LIFETIME
        } else {
            NO_NAME_LIFETIME
        };
        let mut known = self.0.lock();
        if known.len() >= NAMES_MAX {
            known.clear();
        }
        known.insert(key, (Instant::now() + lifetime, name));
    }
}

/// Domains whose users may come, beside the cluster's own.
#[derive(Default)]
struct Trusted {
    /// Who trusts them.
    realm: String,
    names: Vec<String>,
}

impl Trusted {
    /// Tells whether a user is of the domain, or of one that it trusts. A user may bring the
    /// domain behind an `@`.
    fn knows(&self, domain: &Domain, user: &str, of: &str) -> bool {
        let of = match user.rsplit_once('@') {
            Some((_, behind)) if of.is_empty() => behind,
            _ => of,
        };
        let is_trusted = |name: &String| name.eq_ignore_ascii_case(of);
        let short = domain.name.as_ref().map(|(short, _)| short);
        let mut own = short.into_iter().chain([&domain.realm]);
        own.any(is_trusted) || (self.realm == domain.realm && self.names.iter().any(is_trusted))
    }
}

/// A node's way to the domain's controllers.
pub struct DomainLink {
    store: Store,
    by_sid: Known<Sid>,
    by_name: Known<String>,
    trusted: Mutex<Trusted>,
}

impl DomainLink {
    /// For the clients of this node.
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self {
            store,
            by_sid: Known::new(),
            by_name: Known::new(),
            trusted: Mutex::default(),
        }
    }

    /// Asks the node that leads. While the lead changes hands it waits for who has it next.
    async fn ask(&self, question: DomainRequest) -> Result<Reply, String> {
        let mut because = "the cluster has no leader".to_owned();
        let answer = timeout(ANSWER_MAX, async {
            let mut leaders = self.store.watch_leader();
            loop {
                let leader = match leaders.wait_for(Option::is_some).await {
                    Ok(leader) => *leader,
                    Err(_) => return Err("the node is stopping".to_owned()),
                };
                let node = leader.map_or(self.store.node(), |leader| NodeId(leader.node_id));
                let answer = tokio::select! {
                    biased;
                    answer = peers::ask(&self.store, node, &question, ANSWER_MAX) => answer,
                    // A dead one does not say that it is.
                    _ = leaders.wait_for(|now| *now != leader) => continue,
                };
                because = match answer {
                    Ok(Reply::Refused {
                        because,
                        does_not_lead: true,
                        ..
                    }) => because,
                    Err(error) if error.is_transient() => error.to_string(),
                    Ok(reply) => return Ok(reply),
                    Err(error) => return Err(error.to_string()),
                };
                _ = leaders.wait_for(|now| *now != leader).await;
            }
        });
        let answer = answer.await;
        answer.unwrap_or(Err(because))
    }

    /// Knows which domains the cluster's own trusts, until cancelled.
    pub async fn follow_trusts(self: Arc<Self>, stop: CancellationToken) {
        let (changed, mut changes) = watch::channel(());
        self.store.observe(move |event| {
            if matches!(event, Event::DomainChanged) {
                changed.send_replace(());
            }
        });
        loop {
            let pause = self.ask_for_trusts().await;
            let again = async {
                match pause {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = again => {}
                // The sender lives as long as the store.
                _ = changes.changed() => {}
            }
        }
    }

    /// Gives when to ask again; None: when the membership has changed.
    async fn ask_for_trusts(&self) -> Option<Duration> {
        let domain = present(&self.store).filter(|domain| domain.password.is_some())?;
        match self.ask(DomainRequest::TrustedDomains).await {
            Ok(Reply::Domains(names)) => {
                tracing::debug!(?names, "trusted domains");
                *self.trusted.lock() = Trusted {
                    realm: domain.realm,
                    names,
                };
                Some(TRUSTS_LIFETIME)
            }
            answer => {
                tracing::debug!(?answer, "the domain does not say whom it trusts");
                Some(TRUSTS_PAUSE)
            }
        }
    }

    /// Answers from memory where it can, and asks for the rest.
    async fn names<K: Hash + Eq + Clone>(
        &self,
        known: &Known<K>,
        keys: Vec<K>,
        question: impl Fn(Vec<String>) -> DomainRequest,
        text: impl Fn(&K) -> String,
    ) -> Vec<Option<DomainName>> {
        let mut found: Vec<_> = keys.iter().map(|key| known.get(key)).collect();
        let unknown: Vec<usize> = (0..keys.len()).filter(|at| found[*at].is_none()).collect();
        let is_member = self.store.with_state(|state| state.domain().is_some());
        if is_member && !unknown.is_empty() {
            let texts = unknown.iter().map(|at| text(&keys[*at])).collect();
            match self.ask(question(texts)).await {
                Ok(Reply::Names(names)) => {
                    for (at, name) in unknown.into_iter().zip(names) {
                        let name = name.and_then(NameWord::into_name);
                        known.put(keys[at].clone(), name.clone());
                        found[at] = Some(name);
                    }
                }
                Ok(Reply::Refused { because, .. }) | Err(because) => {
                    tracing::info!(because, "name lookup in the domain failed");
                }
                Ok(Reply::Right { .. } | Reply::Domains(_)) => {}
            }
        }
        found.into_iter().map(Option::flatten).collect()
    }
}

impl fmt::Debug for DomainLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DomainLink")
    }
}

impl DomainControllers for DomainLink {
    // MS-NRPC 3.5.4.5.1: a challenge must name the account that asks about its answer.
    fn server_names(&self) -> Option<ServerNames> {
        let domain = present(&self.store)?;
        let (short, _) = domain.name?;
        let computer = domain.account.trim_end_matches('$').to_owned();
        let dns_domain = domain.realm.to_lowercase();
        Some(ServerNames {
            dns_computer: format!("{}.{dns_domain}", computer.to_lowercase()),
            nb_computer: computer,
            nb_domain: short,
            dns_domain,
        })
    }

    // windows: an account of the server itself is preferred when the client names no domain, or one
    // that no controller knows: clients outside any domain give the name of their machine.
    fn is_meant(&self, claim: &NtlmClaim, is_here: bool) -> bool {
        let domain = present(&self.store).filter(|domain| domain.password.is_some());
        domain.is_some_and(|domain| {
            !is_here
                || self
                    .trusted
                    .lock()
                    .knows(&domain, &claim.user, &claim.domain)
        })
    }

    fn log_on(&self, claim: NtlmClaim) -> DomainAnswer<'_> {
        Box::pin(async move {
            let mut question = Claim::of(&claim);
            question.is_of_known_domain = present(&self.store).is_some_and(|domain| {
                let trusted = self.trusted.lock();
                trusted.knows(&domain, &claim.user, &claim.domain)
            });
            let mut answer = self.ask(DomainRequest::Logon(question.clone())).await;
            if let Ok(Reply::Right {
                session_base_key,
                channel,
                ..
            }) = &answer
                && !claim.fits(&Secret::new(*session_base_key))
            {
                // Another node may have opened a channel meanwhile: the controller knows that one's
                // key, and this one gives nonsense.
                question.doubted = Some(*channel);
                answer = self.ask(DomainRequest::Logon(question)).await;
            }
            match answer {
                Ok(reply) => reply.into_logon(),
                Err(because) => Err(DomainRefusal {
                    status: NtStatus::NO_LOGON_SERVERS,
                    because,
                }),
            }
        })
    }

    fn names_of(&self, sids: Vec<Sid>) -> DomainNames<'_> {
        Box::pin(self.names(&self.by_sid, sids, DomainRequest::NamesOf, Sid::to_string))
    }

    fn sids_of(&self, names: Vec<String>) -> DomainNames<'_> {
        let names = names.iter().map(|name| name.to_lowercase()).collect();
        Box::pin(self.names(&self.by_name, names, DomainRequest::SidsOf, String::clone))
    }
}

#[cfg(test)]
mod tests {
    use smb_auth::domain::DomainNameKind;

    use super::*;

    #[test]
    fn machines_outside_the_domain_are_no_domain() {
        let domain = Domain {
            realm: "CORP.TEST".to_owned(),
            name: Some(("CORP".to_owned(), Sid::new(5, &[21, 1, 2, 3]))),
            account: "FILES$".to_owned(),
            controller: None,
            keytab: Vec::new(),
            password: Some("secret".to_owned()),
            next_password: None,
            password_set_unix_s: 0,
        };
        let trusted = Trusted {
            realm: domain.realm.clone(),
            names: ["OTHER", "other.test"].map(str::to_owned).to_vec(),
        };
        for (user, of) in [
            ("anna", "corp"),
            ("anna", "corp.test"),
            ("anna@corp.test", ""),
            ("anna", "Other"),
            ("anna", "OTHER.TEST"),
            ("anna@other.test", ""),
        ] {
            assert!(trusted.knows(&domain, user, of), "{of}\\{user}");
        }
        for (user, of) in [
            ("anna", "DESKTOP-7"),
            ("anna", ""),
            ("anna@corp.test", "PC"),
        ] {
            assert!(!trusted.knows(&domain, user, of), "{of}\\{user}");
        }
        // Whom another domain trusted counts no more.
        let moved = Domain {
            realm: "NEW.TEST".to_owned(),
            ..domain
        };
        assert!(!trusted.knows(&moved, "anna", "OTHER"));
    }

    #[test]
    fn names_are_remembered_up_to_a_limit() {
        let known = Known::new();
        let name = DomainName {
            domain: "HOLD".to_owned(),
            name: "ann".to_owned(),
            sid: Sid::everyone(),
            kind: DomainNameKind::User,
        };
        assert_eq!(known.get(&0), None);
        known.put(0, Some(name.clone()));
        known.put(1, None);
        assert_eq!(
            (known.get(&0), known.get(&1)),
            (Some(Some(name)), Some(None))
        );
        for key in 2..=NAMES_MAX {
            known.put(key, None);
        }
        assert_eq!(known.get(&0), None);
        assert!(known.0.lock().len() <= NAMES_MAX);
    }
}
