//! The access list of a share as operators see and edit it: who may do how much, in three words.
//! Pure.

use std::{fmt, str::FromStr};

use smb_proto::{
    DecodeError,
    security::{Ace, AceFlags, AceKind, Acl, SecurityControl, SecurityDescriptor},
};
use smb_types::{AccessMask, Sid};

use super::map_generic;

/// What an entry allows or denies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareRights {
    /// Everything that the files allow.
    Full,
    /// Reading, writing and deleting; not: changing owners and lists.
    Change,
    /// Reading.
    Read,
    /// Every change, and no reading: for entries that deny.
    Write,
    /// What no word says.
    Other(AccessMask),
}

/// The words, and the masks that Windows sets for them.
const WORDS: [(&str, ShareRights, AccessMask); 4] = [
    ("full", ShareRights::Full, AccessMask(0x001F_01FF)),
    ("change", ShareRights::Change, AccessMask(0x0013_01BF)),
    ("read", ShareRights::Read, AccessMask(0x0012_00A9)),
    ("write", ShareRights::Write, AccessMask(0x000D_0156)),
];

impl ShareRights {
    /// The word for an access mask.
    #[must_use]
    pub fn of(mask: AccessMask) -> Self {
        let mask = map_generic(mask);
        WORDS
            .iter()
            .find(|(_, _, known)| *known == mask)
            .map_or(Self::Other(mask), |(_, rights, _)| *rights)
    }

    /// The access mask of the word.
    #[must_use]
    pub fn mask(self) -> AccessMask {
        match self {
            Self::Other(mask) => mask,
            known => WORDS
                .iter()
                .find(|(_, rights, _)| *rights == known)
                .map_or(AccessMask::NONE, |(_, _, mask)| *mask),
        }
    }
}

impl fmt::Display for ShareRights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (WORDS.iter().find(|(_, rights, _)| rights == self), self) {
            (Some((word, _, _)), _) => f.pad(word),
            (None, other) => f.pad(&format!("0x{:08x}", other.mask().0)),
        }
    }
}

/// A text that is neither a word for share permissions nor an access mask.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not one of full, change, read, write")]
pub struct UnknownRights {
    text: String,
}

impl FromStr for ShareRights {
    type Err = UnknownRights;

    fn from_str(text: &str) -> Result<Self, UnknownRights> {
        let known = WORDS
            .iter()
            .find(|(word, _, _)| text.eq_ignore_ascii_case(word))
            .map(|(_, rights, _)| *rights);
        let mask = || u32::from_str_radix(text.strip_prefix("0x")?, 16).ok();
        let rights = known.or_else(|| Some(Self::of(AccessMask(mask()?))));
        rights.ok_or_else(|| UnknownRights {
            text: text.to_owned(),
        })
    }
}

/// One entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareEntry {
    /// For whom.
    pub sid: Sid,
    /// How much.
    pub rights: ShareRights,
    /// It denies them; else it allows them.
    pub denies: bool,
}

/// The descriptor of a share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareAcl {
    descriptor: SecurityDescriptor,
}

impl Default for ShareAcl {
    /// Everybody may do what the files allow.
    fn default() -> Self {
        Self {
            descriptor: of_entries(vec![Ace::allow(
                Sid::everyone(),
                ShareRights::Full.mask(),
                AceFlags::NONE,
            )]),
        }
    }
}

fn of_entries(entries: Vec<Ace>) -> SecurityDescriptor {
    SecurityDescriptor {
        control: SecurityControl::DACL_PRESENT | SecurityControl::SELF_RELATIVE,
        owner: Some(Sid::administrators()),
        group: Some(Sid::administrators()),
        sacl: None,
        dacl: Some(Acl::new(entries)),
    }
}

/// The descriptor of a directory that is created for a new share: every user may change its files,
/// so the share's own list decides.
#[must_use]
pub fn of_new_directory() -> Vec<u8> {
    let inherited = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);
    let of_creator = AceFlags(inherited.0 | AceFlags::INHERIT_ONLY.0);
    let (full, change) = (ShareRights::Full.mask(), ShareRights::Change.mask());
    let entries = vec![
        Ace::allow(Sid::administrators(), full, inherited),
        Ace::allow(Sid::system(), full, inherited),
        Ace::allow(Sid::creator_owner(), full, of_creator),
        Ace::allow(Sid::authenticated_users(), change, inherited),
    ];
    of_directory(entries)
}

/// The root of a share inherits nothing, and marks the entries that it passes on as inherited.
fn of_directory(entries: Vec<Ace>) -> Vec<u8> {
    let mut descriptor = of_entries(entries);
    descriptor.control |= SecurityControl::DACL_PROTECTED | SecurityControl::DACL_AUTO_INHERITED;
    descriptor.to_bytes()
}

impl ShareAcl {
    /// The descriptor of a new directory that admits only administrators and those whom this list
    /// admits, also through a share around it.
    #[must_use]
    pub fn of_closed_directory(&self) -> Vec<u8> {
        let inherited = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);
        let always = [Sid::administrators(), Sid::system()];
        let granted = self
            .entries()
            .into_iter()
            .filter(|it| !it.denies && !always.contains(&it.sid));
        let all = always
            .iter()
            .map(|sid| (sid.clone(), ShareRights::Full))
            .chain(granted.map(|it| (it.sid, it.rights)));
        of_directory(
            all.map(|(sid, rights)| Ace::allow(sid, rights.mask(), inherited))
                .collect(),
        )
    }

    /// A list of these entries alone; those that deny come first.
    #[must_use]
    pub fn of(entries: &[ShareEntry]) -> Self {
        let mut acl = Self {
            descriptor: of_entries(Vec::new()),
        };
        for entry in entries {
            let is_same = |old: &&ShareEntry| old.sid == entry.sid && old.denies == entry.denies;
            let all = entries
                .iter()
                .filter(is_same)
                .map(|same| same.rights.mask());
            let rights = ShareRights::of(all.fold(AccessMask::NONE, |all, mask| all | mask));
            acl.put(&ShareEntry {
                rights,
                ..entry.clone()
            });
        }
        acl
    }

    /// Reads what is stored with a share.
    ///
    /// # Errors
    /// It is no descriptor.
    pub fn decode(stored: Option<&[u8]>) -> Result<Self, DecodeError> {
        stored.map_or_else(
            || Ok(Self::default()),
            |bytes| {
                Ok(Self {
                    descriptor: SecurityDescriptor::decode(bytes)?,
                })
            },
        )
    }

    /// What is stored with a share; None for the default.
    #[must_use]
    pub fn encode(&self) -> Option<Vec<u8>> {
        (*self != Self::default()).then(|| self.to_bytes())
    }

    /// The descriptor itself, self-relative (MS-DTYP 2.4.6).
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.descriptor.to_bytes()
    }

    /// The entries that allow or deny, in their order.
    #[must_use]
    pub fn entries(&self) -> Vec<ShareEntry> {
        let Some(list) = &self.descriptor.dacl else {
            return Self::default().entries();
        };
        let entry = |ace: &Ace| match &ace.kind {
            AceKind::Allowed { mask, sid } => Some(ShareEntry {
                sid: sid.clone(),
                rights: ShareRights::of(*mask),
                denies: false,
            }),
            AceKind::Denied { mask, sid } => Some(ShareEntry {
                sid: sid.clone(),
                rights: ShareRights::of(*mask),
                denies: true,
            }),
            AceKind::Audit { .. } | AceKind::Other { .. } => None,
        };
        list.entries.iter().filter_map(entry).collect()
    }

    /// Puts an entry in the place of one of the same kind for the same account. Entries that deny
    /// come first.
    pub fn put(&mut self, entry: &ShareEntry) {
        let make = if entry.denies { Ace::deny } else { Ace::allow };
        let ace = make(entry.sid.clone(), entry.rights.mask(), AceFlags::NONE);
        let list = self.list();
        list.retain(|old| {
            !is_of(old, &entry.sid) || matches!(old.kind, AceKind::Denied { .. }) != entry.denies
        });
        let at = if entry.denies {
            list.iter()
                .take_while(|ace| matches!(ace.kind, AceKind::Denied { .. }))
                .count()
        } else {
            list.len()
        };
        list.insert(at, ace);
    }

    /// Takes the entries of an account out. Tells whether there were any.
    pub fn take(&mut self, sid: &Sid) -> bool {
        let list = self.list();
        let before = list.len();
        list.retain(|ace| !is_of(ace, sid));
        list.len() < before
    }

    /// The entries; those of the default where there is no list, which allows the same.
    fn list(&mut self) -> &mut Vec<Ace> {
        self.descriptor.control |= SecurityControl::DACL_PRESENT;
        let everyone = || {
            Acl::new(vec![Ace::allow(
                Sid::everyone(),
                ShareRights::Full.mask(),
                AceFlags::NONE,
            )])
        };
        &mut self.descriptor.dacl.get_or_insert_with(everyone).entries
    }
}

fn is_of(ace: &Ace, wanted: &Sid) -> bool {
    matches!(&ace.kind, AceKind::Allowed { sid, .. } | AceKind::Denied { sid, .. } if sid == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann() -> Sid {
        Sid::new(5, &[21, 1, 2, 3, 1000])
    }

    fn shown(acl: &ShareAcl) -> Vec<String> {
        let line = |entry: ShareEntry| {
            format!(
                "{}{}:{}",
                if entry.denies { "deny " } else { "" },
                entry.sid,
                entry.rights
            )
        };
        acl.entries().into_iter().map(line).collect()
    }

    #[test]
    fn the_default_allows_everybody_everything_and_is_not_stored() {
        let acl = ShareAcl::decode(None).unwrap();
        assert_eq!(
            (shown(&acl), acl.encode()),
            (vec!["S-1-1-0:full".to_owned()], None)
        );
        // MS-DTYP 2.4.6
        // A null list allows the same.
        let null = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT,
            ..SecurityDescriptor::default()
        }
        .to_bytes();
        let mut null = ShareAcl::decode(Some(&null)).unwrap();
        assert_eq!(shown(&null), ["S-1-1-0:full"]);
        assert!(
            null.take(&Sid::everyone()) && shown(&null).is_empty() && null.encode().is_some(),
            "an empty list lets nobody in"
        );
        assert!(ShareAcl::decode(Some(&[1, 2])).is_err());
    }

    #[test]
    fn an_account_has_one_entry_of_each_kind_and_those_that_deny_come_first() {
        let mut acl = ShareAcl::default();
        let put = |acl: &mut ShareAcl, rights, denies| {
            acl.put(&ShareEntry {
                sid: ann(),
                rights,
                denies,
            })
        };
        put(&mut acl, ShareRights::Read, false);
        put(&mut acl, ShareRights::Change, false);
        put(&mut acl, ShareRights::Full, true);
        let ann = ann();
        assert_eq!(
            shown(&acl),
            [
                format!("deny {ann}:full"),
                "S-1-1-0:full".into(),
                format!("{ann}:change")
            ]
        );
        let again = ShareAcl::decode(acl.encode().as_deref()).unwrap();
        assert_eq!(again, acl);
        assert!(acl.take(&ann) && !acl.take(&ann));
        assert_eq!(shown(&acl), ["S-1-1-0:full"]);
    }

    #[test]
    fn words() {
        for (word, rights, mask) in WORDS {
            assert_eq!(
                (word.parse(), ShareRights::of(mask), rights.to_string()),
                (Ok(rights), rights, word.to_owned())
            );
        }
        assert_eq!(ShareRights::of(AccessMask::GENERIC_ALL), ShareRights::Full);
        assert_eq!(ShareRights::of(AccessMask(2)).to_string(), "0x00000002");
        assert!("modify".parse::<ShareRights>().is_err());
    }
}
