//! The cluster's secure channel to its domain, at the node that leads.
//!
//! A controller keeps one key for each computer account, and the cluster has one account: the node
//! that opens a channel makes those before it useless. So a channel ends with the lead that it was
//! opened in. What it says may still have been said with another node's key; the client's signature
//! tells, and the question comes again ([`Claim::doubted`]).

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use netlogon::{Channel, ChannelError, ServerAccount};
use persistence::{Leader, Store};
use persistence_model::Domain;
use smb_auth::{NtHash, domain::DomainLogon};
use smb_types::{NtStatus, Sid};
use tokio::time::timeout;

use super::{
    adcli, present,
    wire::{Claim, DomainRequest, Reply},
};

/// How long the node that leads tries, so that its reason arrives before the client's time is up.
const ASK_MAX: Duration = Duration::from_secs(8);
/// How long one controller may take to open a channel.
const CONTROLLER_MAX: Duration = Duration::from_secs(3);
/// How long it may take to answer: it may have to ask a controller of another domain.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// The cluster's secure channel, while this node leads.
pub struct SecureChannel {
    store: Store,
    open: tokio::sync::Mutex<Option<OpenChannel>>,
    opened: Arc<AtomicU64>,
}

struct OpenChannel {
    channel: Channel,
    account: ServerAccount,
    /// The lead of this node that it belongs to.
    lead: Leader,
    /// Tells it from those that this node has opened before.
    number: u64,
}

impl SecureChannel {
    /// Opens nothing yet.
    pub fn new(store: Store) -> Arc<Self> {
        let channel = Arc::new(Self {
            store,
            open: tokio::sync::Mutex::default(),
            opened: Arc::default(),
        });
        let mut leaders = channel.store.watch_leader();
        let ends = Arc::downgrade(&channel);
        tokio::spawn(async move {
            while leaders.changed().await.is_ok() {
                let Some(channel) = ends.upgrade() else {
                    return;
                };
                let mut open = channel.open.lock().await;
                let lead = channel.lead();
                if open.as_ref().is_some_and(|open| Some(open.lead) != lead) {
                    *open = None;
                }
            }
        });
        channel
    }

    /// The lead that this node has, if it leads.
    fn lead(&self) -> Option<Leader> {
        let leader = *self.store.watch_leader().borrow();
        leader.filter(|leader| leader.node_id == self.store.node().0)
    }

    /// Asks the domain.
    pub async fn answer(&self, question: DomainRequest) -> Reply {
        match timeout(ASK_MAX, self.ask(&question)).await {
            Ok(reply) => reply,
            Err(_) => Reply::unreachable("no domain controller answers in time"),
        }
    }

    async fn ask(&self, question: &DomainRequest) -> Reply {
        let mut open = self.open.lock().await;
        // Looked at behind the lock: others may have waited for it as long as a lead lasts.
        let Some(lead) = self.lead() else {
            *open = None;
            return Reply::does_not_lead();
        };
        let Some(domain) = present(&self.store) else {
            *open = None;
            return Reply::unreachable("the cluster is not joined to a domain");
        };
        let accounts = accounts(&domain);
        let doubted = match question {
            DomainRequest::Logon(claim) => claim.doubted,
            _ => None,
        };
        let is_good = |open: &OpenChannel| {
            open.lead == lead && accounts.contains(&open.account) && Some(open.number) != doubted
        };
        let before = open.take().filter(is_good);
        let way = Way {
            domain,
            accounts,
            lead,
            opened: Arc::clone(&self.opened),
        };
        match first_answer(before, &way, question).await {
            Ok((channel, reply)) => {
                *open = Some(channel);
                reply
            }
            Err(because) => Reply::unreachable(because),
        }
    }
}

/// How controllers are found and asked.
trait Controllers {
    type Channel;

    async fn addresses(&self) -> Result<Vec<IpAddr>, String>;

    async fn open(&self, controller: IpAddr) -> Result<Self::Channel, String>;

    /// Puts a question. An error is the channel's end: it, or its controller, is no good.
    async fn put(
        &self,
        channel: &mut Self::Channel,
        question: &DomainRequest,
    ) -> Result<Reply, String>;
}

/// Puts a question to the channel that is open, then to one controller after the other, until one
/// can answer it. Gives the channel that it came through. One that is silent must not use up the
/// time of the next.
async fn first_answer<C: Controllers>(
    open: Option<C::Channel>,
    controllers: &C,
    question: &DomainRequest,
) -> Result<(C::Channel, Reply), String> {
    if let Some(mut channel) = open {
        match in_time(ANSWER_MAX, controllers.put(&mut channel, question)).await {
            Ok(reply) => return Ok((channel, reply)),
            Err(because) => tracing::debug!(because, "the secure channel is opened anew"),
        }
    }
    let mut because = "the domain has no controller".to_owned();
    for controller in controllers.addresses().await? {
        let refused = match in_time(CONTROLLER_MAX, controllers.open(controller)).await {
            Ok(mut channel) => {
                match in_time(ANSWER_MAX, controllers.put(&mut channel, question)).await {
                    Ok(reply) => return Ok((channel, reply)),
                    Err(refused) => refused,
                }
            }
            Err(refused) => refused,
        };
        because = format!("{controller}: {refused}");
    }
    Err(because)
}

/// What a controller says, if it does so in time.
async fn in_time<T>(
    max: Duration,
    said: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let said = timeout(max, said).await;
    said.unwrap_or_else(|_| Err("the domain controller does not answer in time".to_owned()))
}

/// The controllers of the cluster's domain.
struct Way {
    domain: Domain,
    accounts: Vec<ServerAccount>,
    lead: Leader,
    opened: Arc<AtomicU64>,
}

impl Controllers for Way {
    type Channel = OpenChannel;

    async fn addresses(&self) -> Result<Vec<IpAddr>, String> {
        let names = match &self.domain.controller {
            Some(controller) => vec![controller.clone()],
            None => adcli::controllers(&self.domain.realm.to_lowercase()).await?,
        };
        let mut addresses = Vec::new();
        let mut because = None;
        for name in names {
            match tokio::net::lookup_host((name.as_str(), 0)).await {
                Ok(found) => addresses.extend(found.map(|address| address.ip())),
                Err(error) => because = Some(format!("{name}: {error}")),
            }
        }
        match because {
            Some(because) if addresses.is_empty() => Err(because),
            _ => Ok(addresses),
        }
    }

    /// Opens a channel with the password that counts.
    async fn open(&self, controller: IpAddr) -> Result<OpenChannel, String> {
        let mut because =
            "the cluster's account was imported from a keytab, so its password is unknown"
                .to_owned();
        for account in &self.accounts {
            let refused = match Channel::open(controller, account).await {
                Ok(channel) => {
                    return Ok(OpenChannel {
                        channel,
                        account: account.clone(),
                        lead: self.lead,
                        number: self.opened.fetch_add(1, Ordering::Relaxed) + 1,
                    });
                }
                Err(refused) => refused,
            };
            because = refused.to_string();
            if !matches!(refused, ChannelError::OwnAccount(_)) {
                break;
            }
        }
        Err(because)
    }

    async fn put(&self, open: &mut OpenChannel, question: &DomainRequest) -> Result<Reply, String> {
        let channel = &mut open.channel;
        let reply = match question {
            DomainRequest::Logon(claim) => {
                let judged = channel.log_on(&claim.to_ntlm()).await;
                return judgement(claim, judged, open.number);
            }
            DomainRequest::NamesOf(sids) => {
                let sids: Vec<Sid> = sids.iter().filter_map(|sid| sid.parse().ok()).collect();
                let names = channel.names_of(&sids).await;
                names.map(|names| Reply::of_names(&names))
            }
            DomainRequest::SidsOf(names) => {
                let names = channel.sids_of(names).await;
                names.map(|names| Reply::of_names(&names))
            }
            DomainRequest::TrustedDomains => channel.trusted_domains().await.map(Reply::Domains),
        };
        reply.map_err(|error| error.to_string())
    }
}

/// What a controller's words mean for the client. An error: nothing, another one has to say.
fn judgement(
    claim: &Claim,
    judged: Result<DomainLogon, ChannelError>,
    channel: u64,
) -> Result<Reply, String> {
    let error = match judged {
        Ok(logon) => return Ok(Reply::of_logon(&logon, channel)),
        Err(error) => error,
    };
    let because = error.to_string();
    let (status, is_judged) = match error {
        ChannelError::Logon(status) => (NtStatus(status), !is_trouble(NtStatus(status))),
        ChannelError::Unjudged(status) => (NtStatus(status), false),
        _ => return Err(because),
    };
    if is_judged {
        return Ok(Reply::refused(told_to_client(status), because));
    }
    // No controller knows more of a domain that none has heard of. Who names one must not have the
    // channel of all others opened anew.
    match status {
        _ if claim.is_of_known_domain => Err(because),
        NtStatus::NO_SUCH_USER => Ok(Reply::refused(NtStatus::LOGON_FAILURE, because)),
        _ => Ok(Reply::unreachable(because)),
    }
}

/// Tells whether a status is about controllers, and not about the account.
fn is_trouble(status: NtStatus) -> bool {
    /// STATUS_NO_TRUST_SAM_ACCOUNT, STATUS_TRUSTED_DOMAIN_FAILURE,
    /// STATUS_TRUSTED_RELATIONSHIP_FAILURE.
    const OF_TRUSTS: std::ops::RangeInclusive<u32> = 0xC000_018B..=0xC000_018D;
    /// STATUS_NETLOGON_NOT_STARTED, STATUS_DOMAIN_CONTROLLER_NOT_FOUND.
    const OF_CONTROLLERS: [u32; 2] = [0xC000_0192, 0xC000_0233];
    OF_TRUSTS.contains(&status.0)
        || OF_CONTROLLERS.contains(&status.0)
        || matches!(
            status,
            NtStatus::NO_LOGON_SERVERS
                | NtStatus::INTERNAL_ERROR
                | NtStatus::INSUFFICIENT_RESOURCES
                | NtStatus::IO_TIMEOUT
        )
}

/// Which of the two is wrong, name or password, is not told. What keeps out a user whose password
/// is right, is: he can do something about it.
fn told_to_client(status: NtStatus) -> NtStatus {
    match status {
        NtStatus::ACCOUNT_DISABLED
        | NtStatus::ACCOUNT_EXPIRED
        | NtStatus::ACCOUNT_LOCKED_OUT
        | NtStatus::ACCOUNT_RESTRICTION
        | NtStatus::INVALID_LOGON_HOURS
        | NtStatus::INVALID_WORKSTATION
        | NtStatus::PASSWORD_EXPIRED
        | NtStatus::PASSWORD_MUST_CHANGE => status,
        _ => NtStatus::LOGON_FAILURE,
    }
}

/// The cluster's account, with each password that may count.
fn accounts(domain: &Domain) -> Vec<ServerAccount> {
    let short = domain.name.as_ref().map(|(short, _)| short.clone());
    let passwords = [domain.password.as_ref(), domain.next_password.as_ref()];
    let account = |password: &String| ServerAccount {
        domain: short.clone().unwrap_or_default(),
        name: domain.account.clone(),
        password: NtHash::of_password(password),
    };
    passwords.into_iter().flatten().map(account).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use smb_auth::domain::NtlmClaim;

    use super::*;

    const SICK: u8 = 1;
    const SILENT: u8 = 2;
    const MUTE: u8 = 3;
    const REFUSING: u8 = 4;

    /// Controllers by the last number of their addresses; others are well. A channel is its
    /// controller's number.
    struct Script {
        controllers: Vec<u8>,
        heard: RefCell<Vec<String>>,
    }

    impl Script {
        fn new(controllers: &[u8]) -> Self {
            Self {
                controllers: controllers.to_vec(),
                heard: RefCell::default(),
            }
        }
    }

    impl Controllers for Script {
        type Channel = u8;

        async fn addresses(&self) -> Result<Vec<IpAddr>, String> {
            let address = |last: &u8| IpAddr::from([192, 0, 2, *last]);
            Ok(self.controllers.iter().map(address).collect())
        }

        async fn open(&self, controller: IpAddr) -> Result<u8, String> {
            let IpAddr::V4(address) = controller else {
                return Err("is none".to_owned());
            };
            let [.., number] = address.octets();
            self.heard.borrow_mut().push(format!("open {number}"));
            match number {
                SILENT => std::future::pending().await,
                REFUSING => Err("is none".to_owned()),
                _ => Ok(number),
            }
        }

        async fn put(&self, channel: &mut u8, _: &DomainRequest) -> Result<Reply, String> {
            self.heard.borrow_mut().push(format!("ask {channel}"));
            match *channel {
                SICK => Err("cannot say".to_owned()),
                MUTE => std::future::pending().await,
                _ => Ok(Reply::Domains(Vec::new())),
            }
        }
    }

    async fn ask(open: Option<u8>, controllers: &[u8]) -> (Result<u8, String>, Vec<String>) {
        let script = Script::new(controllers);
        let question = DomainRequest::TrustedDomains;
        let answer = timeout(ASK_MAX, first_answer(open, &script, &question)).await;
        let channel = answer.unwrap().map(|(channel, _)| channel);
        (channel, script.heard.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_controller_is_asked_when_one_cannot_say() {
        let (channel, heard) = ask(None, &[SICK, 9]).await;
        assert_eq!(channel, Ok(9));
        assert_eq!(heard, ["open 1", "ask 1", "open 9", "ask 9"]);
        // The one that has answered goes on being asked.
        let (channel, heard) = ask(Some(9), &[SICK, 9]).await;
        assert_eq!((channel, heard), (Ok(9), vec!["ask 9".to_owned()]));
        for controllers in [&[SILENT, REFUSING, 9][..], &[MUTE, 9]] {
            assert_eq!(ask(None, controllers).await.0, Ok(9), "{controllers:?}");
        }
        assert_eq!(ask(Some(MUTE), &[REFUSING, 9]).await.0, Ok(9));
        let refused = ask(None, &[REFUSING, SICK]).await.0.unwrap_err();
        assert_eq!(refused, "192.0.2.1: cannot say");
        assert!(ask(None, &[]).await.0.is_err());
    }

    /// What a client hears; None: another controller is asked.
    fn told(is_of_known_domain: bool, error: ChannelError) -> Option<NtStatus> {
        let mut claim = Claim::of(&NtlmClaim {
            user: "ann".to_owned(),
            domain: "CORP".to_owned(),
            workstation: String::new(),
            challenge: [0; 8],
            nt_response: Vec::new(),
            lm_response: Vec::new(),
            signed: None,
        });
        claim.is_of_known_domain = is_of_known_domain;
        match judgement(&claim, Err(error), 1) {
            Ok(Reply::Refused { status, .. }) => Some(NtStatus(status)),
            Ok(other) => panic!("{other:?}"),
            Err(_) => None,
        }
    }

    // MS-NRPC 3.5.4.5.1
    #[test]
    fn users_hear_what_they_can_do_something_about() {
        for status in [
            NtStatus::PASSWORD_EXPIRED,
            NtStatus::PASSWORD_MUST_CHANGE,
            NtStatus::INVALID_LOGON_HOURS,
            NtStatus::INVALID_WORKSTATION,
            NtStatus::ACCOUNT_LOCKED_OUT,
        ] {
            assert_eq!(told(true, ChannelError::Logon(status.0)), Some(status));
        }
        let failure = Some(NtStatus::LOGON_FAILURE);
        let nobody = NtStatus::NO_SUCH_USER.0;
        let (judged, unjudged) = (ChannelError::Logon, ChannelError::Unjudged);
        assert_eq!(told(true, judged(nobody)), failure);
        // An answer that is not final says nothing of the password, and neither does one about
        // other controllers.
        let no_servers = NtStatus::NO_LOGON_SERVERS;
        assert_eq!(told(true, unjudged(nobody)), None);
        assert_eq!(told(true, judged(no_servers.0)), None);
        // Except about a domain that no controller has heard of.
        assert_eq!(told(false, unjudged(nobody)), failure);
        assert_eq!(told(false, judged(no_servers.0)), Some(no_servers));
    }
}
