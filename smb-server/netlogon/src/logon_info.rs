//! What a domain controller says of an account, in its tickets (MS-PAC 2.5) and when it is asked
//! about a password (MS-NRPC 2.2.1.4.12), as far as a file server needs it.

use std::collections::BTreeSet;

use dcerpc_rs::TransferSyntax;
use dcerpc_rs::ndr::{Counted, CountedText, Ndr, NdrError, NdrReader, Octets, RpcSid};
use smb_auth::domain::DomainAccount;
use smb_types::Sid;

/// Type serialization version 1 (MS-RPCE 2.2.6): its common and its private header.
const HEADER_BYTES: usize = 16;
/// Version 1, little-endian, a header of eight bytes.
const HEADER: [u8; 4] = [1, 0x10, 8, 0];
/// MS-DTYP 2.4.2.
const SUB_AUTHORITIES_MAX: usize = 15;

/// Words of a controller that make no sense.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("what the domain controller says of the account cannot be read: {0}")]
pub struct LogonInfoError(&'static str);

impl From<NdrError> for LogonInfoError {
    fn from(error: NdrError) -> Self {
        Self(error.0)
    }
}

dcerpc_rs::ndr_structures! {
    /// GROUP_MEMBERSHIP.
    // MS-PAC 2.2.2
    pub struct GroupMembership {
        /// The group, relative to a domain.
        pub relative_id: u32,
        /// How it counts.
        pub attributes: u32,
    }

    /// KERB_SID_AND_ATTRIBUTES.
    // MS-PAC 2.2.1
    pub struct SidAndAttributes {
        /// The group, or what the account was called before.
        pub sid: Option<RpcSid>,
        /// How it counts.
        pub attributes: u32,
    }

    /// NETLOGON_VALIDATION_SAM_INFO2, and the first part of KERB_VALIDATION_INFO.
    // MS-NRPC 2.2.1.4.12, MS-PAC 2.5
    pub struct AccountInfo {
        /// LogonTime to PasswordMustChange.
        pub times: Octets<48, 4>,
        /// EffectiveName.
        pub user: CountedText,
        /// FullName.
        pub full_name: CountedText,
        /// LogonScript.
        pub logon_script: CountedText,
        /// ProfilePath.
        pub profile_path: CountedText,
        /// HomeDirectory.
        pub home_directory: CountedText,
        /// HomeDirectoryDrive.
        pub home_drive: CountedText,
        /// LogonCount, BadPasswordCount.
        pub counts: Octets<4, 2>,
        /// UserId, relative to the domain.
        pub user_id: u32,
        /// PrimaryGroupId, relative to the domain.
        pub primary_group_id: u32,
        /// GroupIds, relative to the domain.
        pub groups: Counted<GroupMembership>,
        /// UserFlags.
        pub flags: u32,
        /// UserSessionKey, encrypted; nothing in a ticket.
        pub session_key: Octets<16, 1>,
        /// LogonServer.
        pub server: CountedText,
        /// LogonDomainName, as NetBIOS has it.
        pub domain: CountedText,
        /// LogonDomainId.
        pub domain_sid: Option<RpcSid>,
        /// ExpansionRoom.
        pub reserved: Octets<40, 4>,
        /// ExtraSids: groups of other domains, former SIDs, and how the account was proved.
        pub extra: Counted<SidAndAttributes>,
    }

    /// KERB_VALIDATION_INFO.
    // MS-PAC 2.5
    pub struct LogonInfo {
        /// The account.
        pub account: AccountInfo,
        /// ResourceGroupDomainSid.
        pub resource_domain: Option<RpcSid>,
        /// ResourceGroupIds, relative to that.
        pub resource_groups: Counted<GroupMembership>,
    }

    /// S4U_DELEGATION_INFO: the user has not come by itself.
    // MS-PAC 2.9
    pub struct Delegation {
        /// The service that the ticket is for.
        pub target: CountedText,
        /// The services that have passed the user on, the last one last.
        pub services: Counted<CountedText>,
    }
}

/// Reads a structure of a ticket, which comes in type serialization version 1 behind a pointer.
// MS-RPCE 2.2.6
fn read<T: Ndr>(bytes: &[u8]) -> Result<T, LogonInfoError> {
    let (header, body) = bytes
        .split_at_checked(HEADER_BYTES)
        .ok_or(LogonInfoError("no header"))?;
    if !header.starts_with(&HEADER) {
        return Err(LogonInfoError("another serialization"));
    }
    let mut reader = NdrReader::new(body, TransferSyntax::Ndr20);
    let mut value: Option<T> = None;
    value.decode(&mut reader)?;
    value.decode_deferred(&mut reader)?;
    value.ok_or(LogonInfoError("empty"))
}

impl Delegation {
    /// Reads it.
    ///
    /// # Errors
    /// It is cut off, or contradicts itself.
    pub fn read(bytes: &[u8]) -> Result<Self, LogonInfoError> {
        read(bytes)
    }

    /// The services that have passed the user on.
    #[must_use]
    pub fn services(&self) -> Vec<String> {
        let services = self.services.elements().iter();
        services.map(|service| service.0.clone()).collect()
    }
}

impl LogonInfo {
    /// Reads PAC_LOGON_INFO.
    ///
    /// # Errors
    /// It is cut off, or contradicts itself.
    pub fn read(bytes: &[u8]) -> Result<Self, LogonInfoError> {
        read(bytes)
    }

    /// The account that it describes, with the groups of the file server's own domain; `principal`
    /// is its name in the realm, for one without an effective name.
    ///
    /// # Errors
    /// It names no account.
    pub fn account(&self, principal: &str) -> Result<DomainAccount, LogonInfoError> {
        let mut account = self.account.account(principal)?;
        if let Some(resources) = &self.resource_domain {
            let groups = relative(&self.resource_groups, &domain_sid(resources)?);
            account.groups.extend(groups);
        }
        Ok(account)
    }
}

impl AccountInfo {
    /// The account that it describes; `named` is what it was called, for one without an effective
    /// name.
    ///
    /// # Errors
    /// It names no account.
    pub fn account(&self, named: &str) -> Result<DomainAccount, LogonInfoError> {
        let domain = self.domain_sid.as_ref();
        let domain = domain_sid(domain.ok_or(LogonInfoError("no domain"))?)?;
        let name = if self.user.0.is_empty() {
            named.to_owned()
        } else {
            format!("{}\\{}", self.domain.0, self.user.0)
        };
        let primary_group = below(&domain, self.primary_group_id);
        let mut groups = BTreeSet::from([primary_group.clone()]);
        groups.extend(relative(&self.groups, &domain));
        for extra in self.extra.elements() {
            groups.extend(extra.sid.as_ref().map(sid).transpose()?);
        }
        Ok(DomainAccount {
            sid: below(&domain, self.user_id),
            name,
            groups,
            primary_group,
        })
    }
}

fn relative(groups: &Counted<GroupMembership>, domain: &Sid) -> Vec<Sid> {
    let groups = groups.elements().iter();
    groups
        .map(|group| below(domain, group.relative_id))
        .collect()
}

fn sid(sid: &RpcSid) -> Result<Sid, LogonInfoError> {
    Sid::from_bytes(sid.as_bytes())
        .map(|(sid, _)| sid)
        .ok_or(LogonInfoError("a SID that is none"))
}

/// A SID that a relative ID can follow: a longer result could not be stored in an ACL.
fn domain_sid(domain: &RpcSid) -> Result<Sid, LogonInfoError> {
    Some(sid(domain)?)
        .filter(|domain| domain.sub_authorities.len() < SUB_AUTHORITIES_MAX)
        .ok_or(LogonInfoError("the domain's SID is too long"))
}

/// A SID with one number more.
fn below(domain: &Sid, id: u32) -> Sid {
    let mut sid = domain.clone();
    sid.sub_authorities.push(id);
    sid
}

#[cfg(test)]
#[path = "../../fuzz/entries/pac.rs"]
mod fuzz_entry;

#[cfg(test)]
mod tests {
    use super::*;

    /// PAC_LOGON_INFO of a ticket that a domain controller of Samba 4.17 gave: ann, in staff, which
    /// is in writers.
    const OF_ANN: &str = "\
        01100800cccccccca8010000000000000000020094e4373aa491dd01ffffffffffffff7fffffffffffffff7f\
        e67c8a25a491dd01e63cf44f6d92dd01e6fce31aa5b2dd010600060004000200000000000800020000000000\
        0c000200000000001000020000000000140002000000000018000200090000004f0400000102000003000000\
        1c0002002000000000000000000000000000000000000000060008002000020008000a002400020028000200\
        0000000000000000100000000000000000000000000000000000000000000000000000000000000001000000\
        2c00020000000000000000000000000003000000000000000300000061006e006e0000000000000000000000\
        0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
        0000000000000000030000000102000007000000510400000700000052040000070000000400000000000000\
        03000000440043003100000005000000000000000400000048004f004c004400040000000104000000000005\
        15000000aeac8f89bb3ec8e63f2e43a301000000300002000700000001000000010100000000001201000000";

    #[test]
    fn a_controllers_words_become_an_account() {
        let info = LogonInfo::read(&hex::decode(OF_ANN).unwrap()).unwrap();
        let account = info.account("ann@HOLD.TEST").unwrap();
        let domain = "S-1-5-21-2307894446-3871882939-2739088959";
        let of_domain = |id: u32| -> Sid { format!("{domain}-{id}").parse().unwrap() };
        assert_eq!(account.name, "HOLD\\ann");
        assert_eq!(account.sid, of_domain(1103));
        assert_eq!(account.primary_group, of_domain(513));
        // S-1-18-1: the controller itself has asked for the password.
        let groups = [
            of_domain(513),
            of_domain(1105),
            of_domain(1106),
            "S-1-18-1".parse().unwrap(),
        ];
        assert_eq!(account.groups, BTreeSet::from(groups));
    }

    #[test]
    fn whatever_is_cut_or_changed_is_refused_or_read() {
        let whole = hex::decode(OF_ANN).unwrap();
        for end in 0..whole.len() - 8 {
            assert!(LogonInfo::read(&whole[..end]).is_err(), "cut at {end}");
        }
        for at in 0..whole.len() {
            for value in [0, 0x7F, 0xFF] {
                let mut changed = whole.clone();
                changed[at] = value;
                _ = LogonInfo::read(&changed);
            }
        }
    }

    #[test]
    fn the_fuzz_corpus_passes() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/pac");
        let files: Vec<_> = std::fs::read_dir(folder).unwrap().collect();
        assert!(!files.is_empty());
        for file in files {
            fuzz_entry::pac(&std::fs::read(file.unwrap().path()).unwrap());
        }
    }
}
