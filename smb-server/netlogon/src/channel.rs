//! The secure channel between a member of a domain and a controller: opened with the member's
//! password, good for many questions.

use std::net::{IpAddr, SocketAddr};

use aws_lc_rs::rand;
use dcerpc_rs::interface::lsarpc::LSARPC;
use dcerpc_rs::ndr::{CountedBytes, CountedText, Octets};
use dcerpc_rs::{AuthLevel, Client, ClientError, ClientSecurity, epm};
use smb_auth::domain::{DomainLogon, DomainName, NtlmClaim};
use smb_auth::{NtHash, Secret};
use smb_types::Sid;

use crate::credential::ChannelKey;
use crate::declaration::{
    AuthenticateRequest, ChallengeRequest, LogonRequest, NETLOGON, NETWORK_LOGON, NetlogonCalls,
    NetworkLogon, OF_WORKSTATION, SAM_INFO_2, TRUSTED, TrustsRequest,
};
use crate::logon_info::LogonInfoError;
use crate::lookup::{self, LookupCalls};
use crate::protection::{AUTH_TYPE, ChannelProtection};

/// The endpoint mapper of a controller.
const MAPPER_PORT: u16 = 135;
/// NegotiateFlags: what Windows asks for; AES among it.
// MS-NRPC 3.1.4.2
const FLAGS: u32 = 0x612F_FFFF;
const FLAG_AES: u32 = 0x0100_0000;
/// ParameterControl: accounts of computers may log on, too.
// MS-NRPC 2.2.1.4.15 (bits F and K)
const COMPUTERS_MAY: u32 = 0x820;

/// The server's own account in its domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAccount {
    /// The domain's short name.
    pub domain: String,
    /// The account, with its `$`.
    pub name: String,
    /// Its password's hash.
    pub password: NtHash,
}

/// Why a controller gave no answer, or a bad one.
#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    /// It cannot be asked.
    #[error("the domain controller cannot be asked: {0}")]
    Call(#[from] ClientError),
    /// It refuses the server's own account.
    #[error("the domain controller does not accept the cluster's own account (status {0:#010x})")]
    OwnAccount(u32),
    /// It refuses the client's logon.
    #[error("the domain controller refuses the logon (status {0:#010x})")]
    Logon(u32),
    /// It cannot say whether the logon is right; another controller may.
    #[error("the domain controller cannot judge the logon (status {0:#010x})")]
    Unjudged(u32),
    /// It does not name the domains that are trusted.
    #[error("the domain controller does not name the trusted domains (error {0})")]
    Trusts(u32),
    /// What it says makes no sense.
    #[error(transparent)]
    Info(#[from] LogonInfoError),
    /// It does not prove that it knows the password, or speaks no AES.
    #[error("the domain controller failed to authenticate itself")]
    Impostor,
    /// This machine gives no random numbers.
    #[error("the system's random number generator failed")]
    Random,
}

/// An open channel.
pub struct Channel {
    calls: NetlogonCalls,
    /// Opened for the first question about names.
    lookups: Option<LookupCalls>,
    key: ChannelKey,
    domain: String,
    computer: String,
    controller: IpAddr,
}

impl Channel {
    /// Opens a channel to a controller. An account has one at a time: a second one takes its place.
    ///
    /// # Errors
    /// The controller does not answer within some seconds, or refuses the account.
    // MS-NRPC 3.4.5.2.1, 3.4.5.2.2
    pub async fn open(controller: IpAddr, account: &ServerAccount) -> Result<Self, ChannelError> {
        let address = epm::resolve(SocketAddr::new(controller, MAPPER_PORT), NETLOGON).await?;
        let calls = NetlogonCalls(Client::connect(address, NETLOGON, None).await?);
        let computer = account.name.trim_end_matches('$').to_owned();
        let mut own = [0; 8];
        rand::fill(&mut own).map_err(|_| ChannelError::Random)?;
        let asked = ChallengeRequest {
            server: None,
            computer: computer.clone(),
            challenge: Octets(own),
        };
        let theirs = calls.challenge(&asked).await?;
        accepted(theirs.status)?;
        let key = ChannelKey::new(&account.password, &own, &theirs.challenge.0);
        let proved = AuthenticateRequest {
            server: None,
            account: account.name.clone(),
            kind: OF_WORKSTATION,
            computer: computer.clone(),
            credential: Octets(key.credential(&own)),
            flags: FLAGS,
        };
        let answer = calls.authenticate(&proved).await?;
        accepted(answer.status)?;
        let is_proved = answer.credential.0 == key.credential(&theirs.challenge.0);
        if !is_proved || answer.flags & FLAG_AES == 0 {
            return Err(ChannelError::Impostor);
        }
        let domain = account.domain.clone();
        let security = protected(&key, &domain, &computer);
        Ok(Self {
            calls: NetlogonCalls(Client::connect(address, NETLOGON, Some(security)).await?),
            lookups: None,
            key,
            domain,
            computer,
            controller,
        })
    }

    /// The controller at the other end.
    #[must_use]
    pub const fn controller(&self) -> IpAddr {
        self.controller
    }

    /// The domains whose users may come, by their short and their DNS names: all of the forest, and
    /// those that the member's own domain trusts.
    ///
    /// # Errors
    /// The controller refuses, or cannot be asked any more: open another channel then.
    // MS-NRPC 3.5.4.7.1
    pub async fn trusted_domains(&mut self) -> Result<Vec<String>, ChannelError> {
        let asked = TrustsRequest {
            server: None,
            flags: TRUSTED,
        };
        let answer = self.calls.trusts(&asked).await?;
        if answer.status != 0 {
            return Err(ChannelError::Trusts(answer.status));
        }
        let domains = answer.domains.into_elements().into_iter();
        Ok(domains
            .flat_map(|domain| [domain.short, domain.dns])
            .flatten()
            .filter(|name| !name.is_empty())
            .collect())
    }

    async fn lookups(&mut self) -> Result<&LookupCalls, ChannelError> {
        if self.lookups.is_none() {
            let mapper = SocketAddr::new(self.controller, MAPPER_PORT);
            let address = epm::resolve(mapper, LSARPC).await?;
            let security = protected(&self.key, &self.domain, &self.computer);
            let client = Client::connect(address, LSARPC, Some(security)).await?;
            self.lookups = Some(LookupCalls(client));
        }
        Ok(self.lookups.as_ref().expect("opened above"))
    }

    /// Finds the names of SIDs, in their order.
    ///
    /// # Errors
    /// The controller cannot be asked any more: open another channel then.
    pub async fn names_of(
        &mut self,
        sids: &[Sid],
    ) -> Result<Vec<Option<DomainName>>, ChannelError> {
        let answer = self.lookups().await?.sids_3(&lookup::of_sids(sids)).await?;
        Ok(lookup::names_in(sids, answer))
    }

    /// Finds the SIDs of names, `DOMAIN\\name`, in their order.
    ///
    /// # Errors
    /// The controller cannot be asked any more: open another channel then.
    pub async fn sids_of(
        &mut self,
        names: &[String],
    ) -> Result<Vec<Option<DomainName>>, ChannelError> {
        let answer = self
            .lookups()
            .await?
            .names_4(&lookup::of_names(names))
            .await?;
        Ok(lookup::sids_in(names, answer))
    }

    /// Has the controller check a client's answer to a challenge. One question at a time: both ends
    /// count the messages of the channel.
    ///
    /// # Errors
    /// The controller refuses the logon, or cannot be asked any more: open another channel then.
    // MS-NRPC 3.5.4.5.1, MS-APDS 3.1.5.1
    pub async fn log_on(&mut self, claim: &NtlmClaim) -> Result<DomainLogon, ChannelError> {
        let text = |text: &str| CountedText(text.to_owned());
        let logon = NetworkLogon {
            domain: text(&claim.domain),
            control: COMPUTERS_MAY,
            logon_id: Octets::default(),
            user: text(&claim.user),
            workstation: text(&claim.workstation),
            challenge: Octets(claim.challenge),
            nt_response: CountedBytes(claim.nt_response.clone()),
            lm_response: CountedBytes(claim.lm_response.clone()),
        };
        let asked = LogonRequest {
            server: None,
            computer: Some(self.computer.clone()),
            level: NETWORK_LOGON,
            tag: NETWORK_LOGON,
            logon: Some(logon),
            validation: SAM_INFO_2,
            flags: 0,
        };
        let answer = self.calls.logon(&asked).await?;
        let account = match (answer.status, answer.account) {
            (0, Some(account)) => account,
            (0, None) => return Err(ChannelError::Impostor),
            // MS-NRPC 3.5.4.5.1
            // The answer is not final: this controller is in trouble, and says nothing of the
            // password.
            (status, _) if answer.is_authoritative == 0 => {
                return Err(ChannelError::Unjudged(status));
            }
            (status, _) => return Err(ChannelError::Logon(status)),
        };
        let mut key = account.session_key.0;
        // MS-NRPC 3.5.4.5.1: a key of zeros is none, and is not encrypted.
        if key != [0; 16] {
            self.key.decrypt(&[0; 16], &mut [&mut key]);
        }
        Ok(DomainLogon {
            account: account.account(&claim.user)?,
            session_base_key: Secret::new(key),
        })
    }
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Channel")
            .field("computer", &self.computer)
            .finish_non_exhaustive()
    }
}

fn protected(key: &ChannelKey, domain: &str, computer: &str) -> ClientSecurity {
    ClientSecurity {
        auth_type: AUTH_TYPE,
        level: AuthLevel::Privacy,
        context: Box::new(ChannelProtection::new(key.clone(), domain, computer)),
    }
}

fn accepted(status: u32) -> Result<(), ChannelError> {
    if status == 0 {
        Ok(())
    } else {
        Err(ChannelError::OwnAccount(status))
    }
}
