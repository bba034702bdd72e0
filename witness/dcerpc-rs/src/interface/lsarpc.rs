//! The local security authority (MS-LSAT, MS-LSAD), as far as clients of a file server ask it:
//! which name belongs to a SID, and the reverse. Who the accounts are comes through
//! [`AccountProvider`].

pub mod declaration;
mod policy;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use uuid::uuid;

use self::declaration::{
    CloseRequest, DomainInformation, HandleAnswer, LsarpcServer, LsarpcStub, Names2Answer,
    Names3Answer, NamesAnswer, NamesRequest, OpenRequest, PolicyAnswer, PolicyInformation,
    PolicyRequest, ReferencedDomains, Sids2Answer, SidsAnswer, SidsRequest, TranslatedName,
    TranslatedNameEx, TranslatedSid, TranslatedSidEx, TranslatedSidEx2, UserAnswer, UserRequest,
};
use super::{CallContext, Extended, Interface};
use crate::association::ContextHandle;
use crate::fault::Fault;
use crate::ndr::{CountedText, RpcSid, WireEnum};
use crate::syntax::SyntaxId;

/// The interface.
pub const LSARPC: SyntaxId = SyntaxId::new(uuid!("12345778-1234-abcd-ef00-0123456789ab"), 0, 0);

const STATUS_OK: u32 = 0;
const STATUS_SOME_NOT_MAPPED: u32 = 0x0000_0107;
const STATUS_INVALID_HANDLE: u32 = 0xC000_0008;
const STATUS_INVALID_PARAMETER: u32 = 0xC000_000D;
const STATUS_ACCESS_DENIED: u32 = 0xC000_0022;
const STATUS_NONE_MAPPED: u32 = 0xC000_0073;

/// Most names or SIDs of one call.
// MS-LSAT 2.2.15
const ACCOUNTS_MAX: usize = 1000;
/// No domain is referred to.
const NO_DOMAIN: u32 = u32::MAX;
const SID_TYPE_DOMAIN: WireEnum = WireEnum(3);

/// SID_NAME_USE.
// MS-LSAT 2.2.13
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountKind {
    /// SidTypeUser.
    User = 1,
    /// SidTypeGroup: of a domain.
    Group = 2,
    /// SidTypeAlias: of a machine.
    Alias = 4,
    /// SidTypeWellKnownGroup.
    WellKnown = 5,
    /// SidTypeUnknown.
    Unknown = 8,
}

impl AccountKind {
    const fn to_wire(self) -> WireEnum {
        WireEnum(self as u16)
    }
}

/// A domain by name and SID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    /// Its name, as NetBIOS has it.
    pub name: String,
    /// Its SID; a workgroup has none.
    pub sid: Option<RpcSid>,
}

/// An account with its name. With the SID of its domain, it is that domain itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// Where it belongs.
    pub domain: Domain,
    /// Its name there.
    pub name: String,
    /// Its SID.
    pub sid: RpcSid,
    /// What it is.
    pub kind: AccountKind,
}

/// Accounts in the order of the question; None for what has none.
pub type FoundAccounts<'a> = Pin<Box<dyn Future<Output = Vec<Option<Account>>> + Send + 'a>>;

/// Where accounts come from. Called for every request, from several tasks at once.
pub trait AccountProvider: Send + Sync {
    /// The domain that the server belongs to.
    fn primary_domain(&self) -> Domain;

    /// The DNS name of that domain; None in a workgroup.
    fn dns_domain(&self) -> Option<String> {
        None
    }

    /// The server as the domain of its own accounts.
    fn account_domain(&self) -> Domain;

    /// The accounts of SIDs. A domain may have to be asked for them.
    fn by_sids(&self, sids: Vec<Option<RpcSid>>) -> FoundAccounts<'_>;

    /// The accounts of names, `NAME` or `DOMAIN\NAME`.
    fn by_names(&self, names: Vec<String>) -> FoundAccounts<'_>;
}

/// The local security authority over a provider, as an interface.
pub fn interface(provider: Arc<dyn AccountProvider>) -> impl Interface {
    Extended(LsarpcStub(Arc::new(Service { provider })), policy::call)
}

struct Service {
    provider: Arc<dyn AccountProvider>,
}

/// Accounts of one answer, and the domains that they refer to.
struct Found {
    accounts: Vec<Option<Account>>,
    domains: Vec<Domain>,
}

impl Found {
    fn new(accounts: Vec<Option<Account>>) -> Self {
        let mut domains: Vec<Domain> = Vec::new();
        for account in accounts.iter().flatten() {
            if !domains.contains(&account.domain) {
                domains.push(account.domain.clone());
            }
        }
        Self { accounts, domains }
    }

    /// One entry of the answer for each account, with the number of its domain.
    fn map<T>(&self, entry: impl Fn(usize, Option<&Account>, u32) -> T) -> Vec<T> {
        let number = |account: &Account| {
            let at = self
                .domains
                .iter()
                .position(|domain| *domain == account.domain);
            at.and_then(|at| u32::try_from(at).ok())
                .unwrap_or(NO_DOMAIN)
        };
        self.accounts
            .iter()
            .enumerate()
            .map(|(at, account)| {
                let account = account.as_ref();
                entry(at, account, account.map_or(NO_DOMAIN, number))
            })
            .collect()
    }

    fn mapped(&self) -> u32 {
        u32::try_from(self.accounts.iter().flatten().count()).unwrap_or(u32::MAX)
    }

    fn status(&self) -> u32 {
        match self.accounts.iter().flatten().count() {
            found if found == self.accounts.len() => STATUS_OK,
            0 => STATUS_NONE_MAPPED,
            _ => STATUS_SOME_NOT_MAPPED,
        }
    }

    fn referenced(self) -> Option<ReferencedDomains> {
        let entries_max = 32;
        let domains: Vec<DomainInformation> = self.domains.into_iter().map(information).collect();
        Some(ReferencedDomains {
            domains: domains.into(),
            entries_max,
        })
    }
}

fn information(domain: Domain) -> DomainInformation {
    DomainInformation {
        name: CountedText(domain.name),
        sid: domain.sid,
    }
}

fn is_domain(account: &Account) -> bool {
    account.domain.sid.as_ref() == Some(&account.sid)
}

fn kind(account: Option<&Account>) -> WireEnum {
    match account {
        None => AccountKind::Unknown.to_wire(),
        Some(account) if is_domain(account) => SID_TYPE_DOMAIN,
        Some(account) => account.kind.to_wire(),
    }
}

fn relative_id(account: Option<&Account>) -> u32 {
    match account {
        Some(account) if is_domain(account) => u32::MAX,
        _ => account.and_then(|account| account.sid.last()).unwrap_or(0),
    }
}

impl Service {
    /// A policy for a caller that has said who it is.
    // windows: RestrictAnonymous, on since Windows Server 2003.
    fn opened(context: &CallContext) -> Result<HandleAnswer, Fault> {
        Ok(if context.is_authenticated() {
            HandleAnswer {
                handle: context.association.open_handle(|| {})?,
                status: STATUS_OK,
            }
        } else {
            HandleAnswer {
                handle: ContextHandle::NULL,
                status: STATUS_ACCESS_DENIED,
            }
        })
    }

    fn policy_of(&self, request: &PolicyRequest, context: &CallContext) -> PolicyAnswer {
        let refused = |status| PolicyAnswer {
            information: None,
            status,
        };
        if !context.association.holds(&request.handle) {
            return refused(STATUS_INVALID_HANDLE);
        }
        let information = match request.class.0 {
            PolicyInformation::PRIMARY => {
                PolicyInformation::Primary(information(self.provider.primary_domain()))
            }
            PolicyInformation::ACCOUNTS => {
                PolicyInformation::Accounts(information(self.provider.account_domain()))
            }
            _ => return refused(STATUS_INVALID_PARAMETER),
        };
        PolicyAnswer {
            information: Some(information),
            status: STATUS_OK,
        }
    }

    /// The accounts of SIDs, or the status of a request that is refused.
    async fn find_sids(&self, request: &SidsRequest, context: &CallContext) -> Result<Found, u32> {
        let sids = request.sids.elements();
        check(&request.handle, sids.len(), context)?;
        let sids = sids.iter().map(|asked| asked.sid.clone()).collect();
        Ok(Found::new(self.provider.by_sids(sids).await))
    }

    async fn find_names(
        &self,
        request: &NamesRequest,
        context: &CallContext,
    ) -> Result<Found, u32> {
        check(&request.handle, request.names.len(), context)?;
        let names = request.names.iter().map(|name| name.0.clone()).collect();
        Ok(Found::new(self.provider.by_names(names).await))
    }
}

fn check(handle: &ContextHandle, count: usize, context: &CallContext) -> Result<(), u32> {
    if !context.association.holds(handle) {
        Err(STATUS_INVALID_HANDLE)
    } else if count > ACCOUNTS_MAX {
        Err(STATUS_INVALID_PARAMETER)
    } else {
        Ok(())
    }
}

/// What a SID without an account is called: its text, as Windows has it.
fn name(asked: &SidsRequest, at: usize, account: Option<&Account>) -> CountedText {
    CountedText(match account {
        Some(account) => account.name.clone(),
        None => asked
            .sids
            .elements()
            .get(at)
            .and_then(|asked| asked.sid.as_ref())
            .map(ToString::to_string)
            .unwrap_or_default(),
    })
}

impl LsarpcServer for Service {
    async fn close(
        self: Arc<Self>,
        request: CloseRequest,
        context: CallContext,
    ) -> Result<HandleAnswer, Fault> {
        let is_closed = context.association.close_handle(&request.handle);
        Ok(HandleAnswer {
            handle: ContextHandle::NULL,
            status: if is_closed {
                STATUS_OK
            } else {
                STATUS_INVALID_HANDLE
            },
        })
    }

    async fn open(
        self: Arc<Self>,
        _request: OpenRequest,
        context: CallContext,
    ) -> Result<HandleAnswer, Fault> {
        Self::opened(&context)
    }

    async fn open_2(
        self: Arc<Self>,
        _request: OpenRequest,
        context: CallContext,
    ) -> Result<HandleAnswer, Fault> {
        Self::opened(&context)
    }

    async fn policy(
        self: Arc<Self>,
        request: PolicyRequest,
        context: CallContext,
    ) -> Result<PolicyAnswer, Fault> {
        Ok(self.policy_of(&request, &context))
    }

    async fn policy_2(
        self: Arc<Self>,
        request: PolicyRequest,
        context: CallContext,
    ) -> Result<PolicyAnswer, Fault> {
        Ok(self.policy_of(&request, &context))
    }

    async fn user(
        self: Arc<Self>,
        request: UserRequest,
        context: CallContext,
    ) -> Result<UserAnswer, Fault> {
        let Some(identity) = &context.identity else {
            return Err(Fault::ACCESS_DENIED);
        };
        let text = |text: &str| Some(CountedText(text.to_owned()));
        Ok(UserAnswer {
            user: text(&identity.user),
            domain: request.domain.map(|_| text(&identity.domain)),
            status: STATUS_OK,
        })
    }

    async fn sids(
        self: Arc<Self>,
        request: SidsRequest,
        context: CallContext,
    ) -> Result<SidsAnswer, Fault> {
        Ok(match self.find_sids(&request, &context).await {
            Err(status) => SidsAnswer {
                status,
                ..SidsAnswer::default()
            },
            Ok(found) => SidsAnswer {
                names: found
                    .map(|at, account, domain| TranslatedName {
                        kind: kind(account),
                        name: name(&request, at, account),
                        domain,
                    })
                    .into(),
                mapped: found.mapped(),
                status: found.status(),
                domains: found.referenced(),
            },
        })
    }

    async fn sids_2(
        self: Arc<Self>,
        request: SidsRequest,
        context: CallContext,
    ) -> Result<Sids2Answer, Fault> {
        Ok(match self.find_sids(&request, &context).await {
            Err(status) => Sids2Answer {
                status,
                ..Sids2Answer::default()
            },
            Ok(found) => Sids2Answer {
                names: found
                    .map(|at, account, domain| TranslatedNameEx {
                        kind: kind(account),
                        name: name(&request, at, account),
                        domain,
                        flags: 0,
                    })
                    .into(),
                mapped: found.mapped(),
                status: found.status(),
                domains: found.referenced(),
            },
        })
    }

    async fn names(
        self: Arc<Self>,
        request: NamesRequest,
        context: CallContext,
    ) -> Result<NamesAnswer, Fault> {
        Ok(match self.find_names(&request, &context).await {
            Err(status) => NamesAnswer {
                status,
                ..NamesAnswer::default()
            },
            Ok(found) => NamesAnswer {
                sids: found
                    .map(|_, account, domain| TranslatedSid {
                        kind: kind(account),
                        relative_id: relative_id(account),
                        domain,
                    })
                    .into(),
                mapped: found.mapped(),
                status: found.status(),
                domains: found.referenced(),
            },
        })
    }

    async fn names_2(
        self: Arc<Self>,
        request: NamesRequest,
        context: CallContext,
    ) -> Result<Names2Answer, Fault> {
        Ok(match self.find_names(&request, &context).await {
            Err(status) => Names2Answer {
                status,
                ..Names2Answer::default()
            },
            Ok(found) => Names2Answer {
                sids: found
                    .map(|_, account, domain| TranslatedSidEx {
                        kind: kind(account),
                        relative_id: relative_id(account),
                        domain,
                        flags: 0,
                    })
                    .into(),
                mapped: found.mapped(),
                status: found.status(),
                domains: found.referenced(),
            },
        })
    }

    async fn names_3(
        self: Arc<Self>,
        request: NamesRequest,
        context: CallContext,
    ) -> Result<Names3Answer, Fault> {
        Ok(match self.find_names(&request, &context).await {
            Err(status) => Names3Answer {
                status,
                ..Names3Answer::default()
            },
            Ok(found) => Names3Answer {
                sids: found
                    .map(|_, account, domain| TranslatedSidEx2 {
                        kind: kind(account),
                        sid: account.map(|account| account.sid.clone()),
                        domain,
                        flags: 0,
                    })
                    .into(),
                mapped: found.mapped(),
                status: found.status(),
                domains: found.referenced(),
            },
        })
    }
}
