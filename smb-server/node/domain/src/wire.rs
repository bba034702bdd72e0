//! What nodes say to each other of the domain: the one that leads asks its controllers for all.
//!
//! It travels as JSON. Nodes of other versions pass over fields that they do not know; a field that
//! is new must make sense when it is missing.

use std::fmt;

use holdfast_base::peers::PeerCall;
use serde::{Deserialize, Serialize};
use smb_auth::{
    Secret,
    domain::{DomainAccount, DomainLogon, DomainName, DomainNameKind, DomainRefusal, NtlmClaim},
};
use smb_types::NtStatus;

/// A question on its way to the node that leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DomainRequest {
    /// Is a password right?
    Logon(Claim),
    /// What are these SIDs called?
    NamesOf(Vec<String>),
    /// Which SIDs have these names?
    SidsOf(Vec<String>),
    /// Which domains does ours trust?
    TrustedDomains,
}

/// An [`NtlmClaim`] on its way.
#[derive(Clone, Serialize, Deserialize)]
pub struct Claim {
    user: String,
    domain: String,
    workstation: String,
    challenge: [u8; 8],
    nt_response: Vec<u8>,
    lm_response: Vec<u8>,
    /// Its domain is the cluster's, or one that is trusted: a controller that cannot say is in
    /// trouble.
    #[serde(default)]
    pub(super) is_of_known_domain: bool,
    /// The channel whose answer has turned out wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) doubted: Option<u64>,
}

impl Claim {
    pub(super) fn of(claim: &NtlmClaim) -> Self {
        Self {
            user: claim.user.clone(),
            domain: claim.domain.clone(),
            workstation: claim.workstation.clone(),
            challenge: claim.challenge,
            nt_response: claim.nt_response.clone(),
            lm_response: claim.lm_response.clone(),
            is_of_known_domain: false,
            doubted: None,
        }
    }

    pub(super) fn to_ntlm(&self) -> NtlmClaim {
        NtlmClaim {
            user: self.user.clone(),
            domain: self.domain.clone(),
            workstation: self.workstation.clone(),
            challenge: self.challenge,
            nt_response: self.nt_response.clone(),
            lm_response: self.lm_response.clone(),
            signed: None,
        }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Claim({}\\{})", self.domain, self.user)
    }
}

/// What the domain says.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The password is right.
    Right {
        /// The account's SID.
        sid: String,
        /// The account's name.
        name: String,
        /// The SIDs of its groups.
        groups: Vec<String>,
        /// The SID of its primary group.
        primary_group: String,
        /// The key of the NTLM session.
        session_base_key: [u8; 16],
        /// The secure channel that the key came through.
        #[serde(default)]
        channel: u64,
    },
    /// The client is refused, or the domain cannot be asked.
    Refused {
        /// The NTSTATUS.
        status: u32,
        /// The reason, for the operator.
        because: String,
        /// The node that was asked does not lead: another one does, or will soon.
        #[serde(default)]
        does_not_lead: bool,
    },
    /// Names in the order of the question.
    Names(Vec<Option<NameWord>>),
    /// Short and DNS names of domains.
    Domains(Vec<String>),
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Right { name, .. } => write!(f, "Right({name})"),
            Self::Refused {
                status, because, ..
            } => write!(f, "Refused({status:#010x}, {because})"),
            Self::Names(names) => write!(f, "Names({})", names.len()),
            Self::Domains(domains) => write!(f, "Domains({domains:?})"),
        }
    }
}

/// A [`DomainName`] on its way.
#[derive(Clone, Serialize, Deserialize)]
pub struct NameWord {
    domain: String,
    name: String,
    sid: String,
    is_user: bool,
}

impl NameWord {
    fn of(name: &DomainName) -> Self {
        Self {
            domain: name.domain.clone(),
            name: name.name.clone(),
            sid: name.sid.to_string(),
            is_user: name.kind == DomainNameKind::User,
        }
    }

    pub(super) fn into_name(self) -> Option<DomainName> {
        Some(DomainName {
            sid: self.sid.parse().ok()?,
            domain: self.domain,
            name: self.name,
            kind: if self.is_user {
                DomainNameKind::User
            } else {
                DomainNameKind::Group
            },
        })
    }
}

impl Reply {
    pub(super) fn into_logon(self) -> Result<DomainLogon, DomainRefusal> {
        let odd = || DomainRefusal {
            status: NtStatus::INTERNAL_ERROR,
            because: "unexpected response from the leader".to_owned(),
        };
        match self {
            Self::Refused {
                status, because, ..
            } => Err(DomainRefusal {
                status: NtStatus(status),
                because,
            }),
            Self::Names(_) | Self::Domains(_) => Err(odd()),
            Self::Right {
                sid,
                name,
                groups,
                primary_group,
                session_base_key,
                channel: _,
            } => {
                let groups = groups.iter().map(|group| group.parse());
                let account = DomainAccount {
                    sid: sid.parse().map_err(|_| odd())?,
                    name,
                    groups: groups.collect::<Result<_, _>>().map_err(|_| odd())?,
                    primary_group: primary_group.parse().map_err(|_| odd())?,
                };
                Ok(DomainLogon {
                    account,
                    session_base_key: Secret::new(session_base_key),
                })
            }
        }
    }

    pub(super) fn of_logon(logon: &DomainLogon, channel: u64) -> Self {
        let account = &logon.account;
        Self::Right {
            sid: account.sid.to_string(),
            name: account.name.clone(),
            groups: account.groups.iter().map(ToString::to_string).collect(),
            primary_group: account.primary_group.to_string(),
            session_base_key: *logon.session_base_key.expose(),
            channel,
        }
    }

    pub(super) fn of_names(names: &[Option<DomainName>]) -> Self {
        let word = |name: &Option<DomainName>| name.as_ref().map(NameWord::of);
        Self::Names(names.iter().map(word).collect())
    }

    pub(super) fn refused(status: NtStatus, because: impl Into<String>) -> Self {
        Self::Refused {
            status: status.0,
            because: because.into(),
            does_not_lead: false,
        }
    }

    pub(super) fn unreachable(because: impl Into<String>) -> Self {
        Self::refused(NtStatus::NO_LOGON_SERVERS, because)
    }

    pub(super) fn does_not_lead() -> Self {
        Self::Refused {
            status: NtStatus::NO_LOGON_SERVERS.0,
            because: "the leader changed while it was contacting the domain controller".to_owned(),
            does_not_lead: true,
        }
    }
}

impl PeerCall for DomainRequest {
    const NAME: &str = "domain";
    type Reply = Reply;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As nodes of the first version with domains write them.
    #[test]
    fn words_of_older_nodes_are_understood() {
        let claim = r#"{"logon":{"user":"ann","domain":"CORP","workstation":"PC","challenge":[1,2,3,4,5,6,7,8],"nt_response":[1],"lm_response":[]}}"#;
        let Ok(DomainRequest::Logon(claim)) = serde_json::from_str(claim) else {
            panic!("not understood")
        };
        assert_eq!(
            (claim.to_ntlm().user.as_str(), claim.doubted),
            ("ann", None)
        );
        let refused = r#"{"refused":{"status":3221225581,"because":"no"}}"#;
        let refused: Reply = serde_json::from_str(refused).unwrap();
        assert!(matches!(
            refused,
            Reply::Refused {
                does_not_lead: false,
                ..
            }
        ));
        let right = r#"{"right":{"sid":"S-1-5-21-1-2-3-1104","name":"CORP\\ann","groups":[],"primary_group":"S-1-5-21-1-2-3-513","session_base_key":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]}}"#;
        let right: Reply = serde_json::from_str(right).unwrap();
        assert!(matches!(right, Reply::Right { channel: 0, .. }));
        assert_eq!(right.into_logon().unwrap().account.name, "CORP\\ann");
    }
}
