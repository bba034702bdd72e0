//! The seam for domain accounts. They are checked elsewhere: this crate waits for no network.

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::pin::Pin;

use smb_types::{FileTime, NtStatus, Sid};

use crate::crypto::equal;
use crate::ntlm::av_pairs::{self, AvPairs};
use crate::ntlm::v2::{self, PROOF_LENGTH, nt_owf_v2, prove};
use crate::ntlm::{NtHash, ServerNames, SignedConversation};
use crate::secret::Secret;

/// An account of a domain, as its controller describes it (MS-PAC 2.5, MS-NRPC 2.2.1.4.12).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainAccount {
    /// Its SID.
    pub sid: Sid,
    /// As people write it, `DOMAIN\name`.
    pub name: String,
    /// The groups it belongs to, nested ones too, and SIDs it had in other domains.
    pub groups: BTreeSet<Sid>,
    /// The group of what it makes.
    pub primary_group: Sid,
}

/// A client's answer to an NTLM challenge, for a domain controller to check.
#[derive(Clone, PartialEq, Eq)]
pub struct NtlmClaim {
    /// User, as the client typed it.
    pub user: String,
    /// Domain, as the client typed it.
    pub domain: String,
    /// The client's machine, as it says.
    pub workstation: String,
    /// The challenge that the client answered.
    pub challenge: [u8; 8],
    /// NtChallengeResponse.
    pub nt_response: Vec<u8>,
    /// LmChallengeResponse.
    pub lm_response: Vec<u8>,
    /// The conversation that the client has signed, if it has; stays with who holds it.
    pub signed: Option<SignedConversation>,
}

impl NtlmClaim {
    /// The claim that a client would make to this server with a password. The two challenges, of
    /// server and client, are random.
    // MS-NLMP 3.3.2
    #[must_use]
    pub fn of_password(
        (domain, user): (&str, &str),
        hash: &NtHash,
        server: &ServerNames,
        [challenge, client_challenge]: [[u8; 8]; 2],
        now: FileTime,
    ) -> Self {
        let mut info = AvPairs::default();
        info.put_name(av_pairs::NB_DOMAIN_NAME, &server.nb_domain);
        info.put_name(av_pairs::NB_COMPUTER_NAME, &server.nb_computer);
        info.put(av_pairs::TIMESTAMP, now.0.to_le_bytes().to_vec());
        let temp = v2::temp(now, &client_challenge, &info.to_bytes());
        let proved = prove(&nt_owf_v2(hash, user, domain), &challenge, &temp);
        Self {
            user: user.to_owned(),
            domain: domain.to_owned(),
            workstation: server.nb_computer.clone(),
            challenge,
            nt_response: [&proved.nt_proof[..], &temp].concat(),
            lm_response: Vec::new(),
            signed: None,
        }
    }

    /// Tells whether a key that a controller gave is the client's, as far as the client has signed
    /// anything with it. If it is not, the controller took another key for the secure channel than
    /// the server, or a message was changed on its way.
    #[must_use]
    pub fn fits(&self, session_base_key: &Secret<16>) -> bool {
        let signed = self.signed.as_ref();
        signed.is_none_or(|signed| signed.is_signed_with(session_base_key))
    }

    /// What a controller finds out that has the account's hash: SessionBaseKey; None if the client
    /// does not know the password. For controllers that a test plays.
    // MS-NLMP 3.3.2
    #[must_use]
    pub fn session_base_key(&self, hash: &NtHash) -> Option<Secret<16>> {
        let (proof, temp) = self.nt_response.split_at_checked(PROOF_LENGTH)?;
        let owf = nt_owf_v2(hash, &self.user, &self.domain);
        let proved = prove(&owf, &self.challenge, temp);
        equal(&proved.nt_proof, proof).then(|| Secret::new(proved.session_base_key))
    }
}

impl fmt::Debug for NtlmClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NtlmClaim")
            .field("user", &self.user)
            .field("domain", &self.domain)
            .field("workstation", &self.workstation)
            .finish_non_exhaustive()
    }
}

/// A password that a domain controller found right.
#[derive(Clone, Debug)]
pub struct DomainLogon {
    /// The account that logged on.
    pub account: DomainAccount,
    /// SessionBaseKey, which the controller makes of the password.
    pub session_base_key: Secret<16>,
}

/// An account of a domain by its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainName {
    /// The domain's short name.
    pub domain: String,
    /// The account's name there.
    pub name: String,
    /// Its SID.
    pub sid: Sid,
    /// What it is.
    pub kind: DomainNameKind,
}

/// What a name stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DomainNameKind {
    /// A user or a computer.
    User,
    /// A group of any kind.
    Group,
}

/// Why a domain does not let an account in.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{because}")]
pub struct DomainRefusal {
    /// For the client.
    pub status: NtStatus,
    /// For the log.
    pub because: String,
}

/// The answer of a domain, which takes as long as the network does.
pub type DomainAnswer<'a> =
    Pin<Box<dyn Future<Output = Result<DomainLogon, DomainRefusal>> + Send + 'a>>;

/// Names that a domain knows, in the order of the question; None for what it does not know, and for
/// everything while it cannot be asked.
pub type DomainNames<'a> = Pin<Box<dyn Future<Output = Vec<Option<DomainName>>> + Send + 'a>>;

/// Asks the domain's controllers about passwords and names.
pub trait DomainControllers: fmt::Debug + Send + Sync {
    /// What the server has to call itself in challenges, so that controllers accept the answers to
    /// them; None while it is in no domain.
    fn server_names(&self) -> Option<ServerNames>;

    /// Tells whether the client means an account of the domain, or of one that it trusts.
    /// `is_here`: the server has an account of that name itself.
    fn is_meant(&self, claim: &NtlmClaim, is_here: bool) -> bool;

    /// Has a controller check a claim. The answer comes within some seconds in any case.
    fn log_on(&self, claim: NtlmClaim) -> DomainAnswer<'_>;

    /// Finds the names of SIDs.
    fn names_of(&self, sids: Vec<Sid>) -> DomainNames<'_>;

    /// Finds the SIDs of names, `DOMAIN\\name`.
    fn sids_of(&self, names: Vec<String>) -> DomainNames<'_>;
}
