//! What a security descriptor gives to a token (MS-DTYP 2.5.3.2), and how SET_INFO changes one
//! (MS-FSA 2.1.5.17). Pure.

use smb_proto::security::{
    Ace, AceFlags, AceKind, Acl, SecurityControl, SecurityDescriptor, SecurityInformation,
};
use smb_types::{AccessMask, Sid};

use super::{Privileges, Token, map_generic, mask};

/// ACE types that deny and are kept as bytes: object, callback, callback object.
// MS-DTYP 2.4.4.1
const TYPES_DENIED: [u8; 3] = [0x06, 0x0A, 0x0C];
/// Of these, the ones with two optional GUIDs before the SID.
const TYPES_OBJECT: [u8; 2] = [0x06, 0x0C];
/// Control bits that speak of the DACL.
const DACL_BITS: SecurityControl = SecurityControl(0x150C);
/// Control bits that speak of the SACL.
const SACL_BITS: SecurityControl = SecurityControl(0x2A30);

/// The most that a token may do with an object that has this descriptor, privileges included. A
/// null list allows everything.
// MS-DTYP 2.5.3.2
// Entries count in order: the first that speaks of a right decides.
#[must_use]
pub(super) fn maximal(
    descriptor: &SecurityDescriptor,
    token: &Token,
    for_backup: bool,
) -> AccessMask {
    by_list(descriptor, token) | by_privilege(token, for_backup)
}

/// What a token's privileges give, whatever the permissions are.
#[must_use]
pub(super) fn by_privilege(token: &Token, for_backup: bool) -> AccessMask {
    let mut allowed = AccessMask::NONE;
    if token.holds(Privileges::TAKE_OWNERSHIP) {
        allowed |= AccessMask::WRITE_OWNER;
    }
    if token.holds(Privileges::SECURITY) {
        allowed |= AccessMask::ACCESS_SYSTEM_SECURITY;
    }
    // MS-FSA 2.1.5.1
    // Open.HasBackupAccess and Open.HasRestoreAccess
    if for_backup && token.holds(Privileges::BACKUP) {
        allowed |=
            mask::FILE_GENERIC_READ | AccessMask::EXECUTE | AccessMask::ACCESS_SYSTEM_SECURITY;
    }
    if for_backup && token.holds(Privileges::RESTORE) {
        let more = AccessMask::DELETE
            | AccessMask::WRITE_DAC
            | AccessMask::WRITE_OWNER
            | AccessMask::ACCESS_SYSTEM_SECURITY;
        allowed |= mask::FILE_GENERIC_WRITE | more;
    }
    allowed
}

/// What the discretionary list and ownership give.
#[must_use]
pub(super) fn by_list(descriptor: &SecurityDescriptor, token: &Token) -> AccessMask {
    let Some(list) = &descriptor.dacl else {
        return AccessMask::FILE_ALL;
    };
    let owner_rights = Sid::owner_rights();
    let is_owner = descriptor
        .owner
        .as_ref()
        .is_some_and(|owner| token.is(owner));
    let concerns = |sid: &Sid| token.is(sid) || (is_owner && *sid == owner_rights);
    let (mut allowed, mut denied) = (AccessMask::NONE, AccessMask::NONE);
    let mut is_limited = false;
    for ace in list
        .entries
        .iter()
        .filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY))
    {
        match &ace.kind {
            AceKind::Allowed { mask, sid } if concerns(sid) => {
                allowed |= map_generic(*mask).without(denied)
            }
            AceKind::Denied { mask, sid } if concerns(sid) => {
                denied |= map_generic(*mask).without(allowed)
            }
            AceKind::Other { ace_type, data } => {
                // A condition, or a part of the object, that is not understood: as if it were met.
                if let Some((mask, sid)) =
                    denied_by(*ace_type, data).filter(|(_, sid)| concerns(sid))
                {
                    denied |= map_generic(mask).without(allowed);
                    is_limited |= sid == owner_rights;
                }
            }
            AceKind::Allowed { .. } | AceKind::Denied { .. } | AceKind::Audit { .. } => {}
        }
        is_limited |= matches!(&ace.kind, AceKind::Allowed { sid, .. } | AceKind::Denied { sid, .. } if *sid == owner_rights);
    }
    // MS-DTYP 2.5.3.2
    // The owner may always read and change the list, unless an entry says what owners may.
    if is_owner && !is_limited {
        allowed |= AccessMask::READ_CONTROL | AccessMask::WRITE_DAC;
    }
    allowed & AccessMask::FILE_ALL
}

/// Mask and SID of an entry that denies, in any form.
pub(super) fn denial(entry: &AceKind) -> Option<(AccessMask, Sid)> {
    match entry {
        AceKind::Denied { mask, sid } => Some((*mask, sid.clone())),
        AceKind::Other { ace_type, data } => denied_by(*ace_type, data),
        AceKind::Allowed { .. } | AceKind::Audit { .. } => None,
    }
}

/// Mask and SID of an entry that denies in a form that is kept as bytes.
// MS-DTYP 2.4.4.4, 2.4.4.7, 2.4.4.9
fn denied_by(ace_type: u8, data: &[u8]) -> Option<(AccessMask, Sid)> {
    if !TYPES_DENIED.contains(&ace_type) {
        return None;
    }
    let word = |at: usize| {
        data.get(at..at + 4)
            .and_then(|word| word.try_into().ok())
            .map(u32::from_le_bytes)
    };
    let mask = AccessMask(word(0)?);
    let sid_at = if TYPES_OBJECT.contains(&ace_type) {
        let present = word(4)? & 3;
        8 + 16 * present.count_ones() as usize
    } else {
        4
    };
    Sid::from_bytes(data.get(sid_at..)?).map(|(sid, _)| (mask, sid))
}

/// The rights that an open needs, all of them, to read these parts.
// MS-DTYP 2.4.7, MS-FSA 2.1.5.14
#[must_use]
pub(crate) fn needed_to_read(which: SecurityInformation) -> AccessMask {
    let mut rights = AccessMask::NONE;
    if which.parts().intersects(SecurityInformation::SACL) {
        rights |= AccessMask::ACCESS_SYSTEM_SECURITY;
    }
    if !which.parts().without(SecurityInformation::SACL).is_empty() {
        rights |= AccessMask::READ_CONTROL;
    }
    rights
}

/// The rights that an open needs, all of them, to change these parts.
// MS-DTYP 2.4.7, MS-FSA 2.1.5.17
#[must_use]
pub(crate) fn needed_to_change(which: SecurityInformation) -> AccessMask {
    let parts = [
        (
            SecurityInformation::OWNER | SecurityInformation::GROUP | SecurityInformation::LABEL,
            AccessMask::WRITE_OWNER,
        ),
        (
            SecurityInformation::DACL | SecurityInformation::ATTRIBUTE,
            AccessMask::WRITE_DAC,
        ),
        (
            SecurityInformation::SACL | SecurityInformation::SCOPE,
            AccessMask::ACCESS_SYSTEM_SECURITY,
        ),
    ];
    parts
        .into_iter()
        .filter(|(part, _)| which.parts().intersects(*part))
        .fold(AccessMask::NONE, |all, (_, right)| all | right)
}

/// The descriptor with the parts of `change` that `which` names.
// MS-FSA 2.1.5.17
#[must_use]
pub(crate) fn merge(
    mut current: SecurityDescriptor,
    change: SecurityDescriptor,
    which: SecurityInformation,
) -> SecurityDescriptor {
    let which = which.parts();
    if which.contains(SecurityInformation::OWNER) && change.owner.is_some() {
        current.owner = change.owner;
    }
    if which.contains(SecurityInformation::GROUP) && change.group.is_some() {
        current.group = change.group;
    }
    if which.contains(SecurityInformation::DACL) {
        let mut control = change.control & DACL_BITS;
        // MS-DTYP 2.5.3.4.2
        // Who asks for inheritance and has done it himself gets the mark; the request's bit is not
        // kept.
        if !control.contains(SecurityControl::DACL_AUTO_INHERIT_REQ) {
            control = control.without(SecurityControl::DACL_AUTO_INHERITED);
        }
        control = control.without(SecurityControl::DACL_AUTO_INHERIT_REQ);
        current.control =
            current.control.without(DACL_BITS) | control | SecurityControl::DACL_PRESENT;
        current.dacl = change.dacl.map(specific);
    }
    if which.contains(SecurityInformation::SACL) {
        current.control = current.control.without(SACL_BITS) | (change.control & SACL_BITS);
    }
    if which.intersects(SecurityInformation::SYSTEM) {
        current.sacl = with_parts(current.sacl, change.sacl, which);
    }
    current
}

/// A system list whose entries of these parts come from `change`; the others stay.
fn with_parts(
    current: Option<Acl>,
    change: Option<Acl>,
    which: SecurityInformation,
) -> Option<Acl> {
    let is_named = |ace: &Ace| which.contains(ace.system_part());
    let kept = current.map(|list| Acl {
        entries: list
            .entries
            .into_iter()
            .filter(|ace| !is_named(ace))
            .collect(),
        ..list
    });
    let new = change.map(|list| Acl {
        entries: list.entries.into_iter().filter(is_named).collect(),
        ..list
    });
    match (kept.filter(|list| !list.entries.is_empty()), new) {
        (Some(kept), Some(new)) => Some(Acl {
            revision: kept.revision.max(new.revision),
            entries: kept.entries.into_iter().chain(new.entries).collect(),
        }),
        (kept, new) => kept.or(new),
    }
}

/// The list with specific rights in the place of generic ones.
fn specific(list: Acl) -> Acl {
    let entries = list
        .entries
        .into_iter()
        .map(|ace| Ace {
            kind: specific_kind(&ace),
            ..ace
        })
        .collect();
    Acl { entries, ..list }
}

fn specific_kind(ace: &Ace) -> AceKind {
    // What is only handed down keeps its generic rights: they mean something else on what inherits
    // them.
    if ace.flags.contains(AceFlags::INHERIT_ONLY) {
        return ace.kind.clone();
    }
    match &ace.kind {
        AceKind::Allowed { mask, sid } => AceKind::Allowed {
            mask: map_generic(*mask),
            sid: sid.clone(),
        },
        AceKind::Denied { mask, sid } => AceKind::Denied {
            mask: map_generic(*mask),
            sid: sid.clone(),
        },
        other @ (AceKind::Audit { .. } | AceKind::Other { .. }) => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(owner: &Sid, aces: Vec<Ace>) -> SecurityDescriptor {
        SecurityDescriptor {
            owner: Some(owner.clone()),
            dacl: Some(Acl::new(aces)),
            ..SecurityDescriptor::default()
        }
    }

    fn sid(rid: u32) -> Sid {
        Sid::new(5, &[21, 1, 2, 3, rid])
    }

    #[test]
    fn entries_count_in_order_and_owners_keep_a_way_in() {
        let token = Token::with(sid(7), []);
        let aces = vec![
            Ace::deny(sid(7), AccessMask::WRITE_DATA, AceFlags::NONE),
            Ace::allow(
                Sid::everyone(),
                mask::FILE_GENERIC_READ | AccessMask::WRITE_DATA,
                AceFlags::NONE,
            ),
        ];
        assert_eq!(
            by_list(&descriptor(&sid(8), aces.clone()), &token),
            mask::FILE_GENERIC_READ
        );
        let reversed: Vec<Ace> = aces.iter().rev().cloned().collect();
        assert!(
            by_list(&descriptor(&sid(8), reversed), &token).contains(AccessMask::WRITE_DATA),
            "the first entry decides"
        );
        assert!(
            by_list(&descriptor(&sid(7), aces.clone()), &token).contains(AccessMask::WRITE_DAC)
        );
        let mut limited = aces;
        limited.push(Ace::allow(
            Sid::owner_rights(),
            AccessMask::READ_CONTROL,
            AceFlags::NONE,
        ));
        let found = by_list(&descriptor(&sid(7), limited), &token);
        assert!(
            found.contains(AccessMask::READ_CONTROL) && !found.intersects(AccessMask::WRITE_DAC)
        );
    }

    #[test]
    fn a_null_list_allows_all_an_empty_one_nothing() {
        let token = Token::with(sid(7), []);
        let null = SecurityDescriptor {
            owner: Some(sid(8)),
            control: SecurityControl::DACL_PRESENT,
            ..SecurityDescriptor::default()
        };
        assert_eq!(by_list(&null, &token), AccessMask::FILE_ALL);
        assert_eq!(
            by_list(&descriptor(&sid(8), Vec::new()), &token),
            AccessMask::NONE
        );
        assert_eq!(
            maximal(&descriptor(&sid(8), Vec::new()), &Token::anonymous(), true),
            AccessMask::NONE
        );
    }

    #[test]
    fn groups_count_as_their_members_and_nested_denials_hold() {
        let token = Token::with(sid(7), [sid(100), sid(101)]);
        let by_group = vec![Ace::allow(sid(100), AccessMask::FILE_ALL, AceFlags::NONE)];
        assert_eq!(
            by_list(&descriptor(&sid(8), by_group.clone()), &token),
            AccessMask::FILE_ALL
        );
        assert_eq!(
            by_list(
                &descriptor(&sid(8), by_group.clone()),
                &Token::with(sid(9), [])
            ),
            AccessMask::NONE
        );
        let denied: Vec<Ace> = [Ace::deny(sid(101), AccessMask::DELETE, AceFlags::NONE)]
            .into_iter()
            .chain(by_group)
            .collect();
        assert_eq!(
            by_list(&descriptor(&sid(8), denied), &token),
            AccessMask::FILE_ALL.without(AccessMask::DELETE)
        );
        // A group owns as its members do.
        assert!(
            by_list(&descriptor(&sid(100), Vec::new()), &token).contains(AccessMask::WRITE_DAC)
        );
    }

    #[test]
    fn what_is_not_understood_denies_and_never_allows() {
        let token = Token::with(sid(7), []);
        let data = [&0x2_u32.to_le_bytes()[..], &sid(7).to_bytes(), b"artx"].concat();
        let callback = |ace_type| Ace {
            flags: AceFlags::NONE,
            kind: AceKind::Other {
                ace_type,
                data: data.clone(),
            },
        };
        let all = Ace::allow(Sid::everyone(), AccessMask::FILE_ALL, AceFlags::NONE);
        let found = by_list(
            &descriptor(&sid(8), vec![callback(0x0A), all.clone()]),
            &token,
        );
        assert_eq!(found, AccessMask::FILE_ALL.without(AccessMask::WRITE_DATA));
        assert_eq!(
            by_list(&descriptor(&sid(8), vec![callback(0x09)]), &token),
            AccessMask::NONE,
            "a conditional entry that allows"
        );
        let object = [
            &0x4_u32.to_le_bytes()[..],
            &1_u32.to_le_bytes(),
            &[9; 16],
            &sid(7).to_bytes(),
        ]
        .concat();
        let object = Ace {
            flags: AceFlags::NONE,
            kind: AceKind::Other {
                ace_type: 0x06,
                data: object,
            },
        };
        let found = by_list(&descriptor(&sid(8), vec![object, all]), &token);
        assert_eq!(found, AccessMask::FILE_ALL.without(AccessMask::APPEND_DATA));
    }

    #[test]
    fn privileges_stand_above_the_list() {
        let nothing = descriptor(&sid(8), Vec::new());
        let admin = Token::with(sid(7), [Sid::administrators()]);
        assert_eq!(
            maximal(&nothing, &admin, false),
            AccessMask::WRITE_OWNER | AccessMask::ACCESS_SYSTEM_SECURITY
        );
        let operator = Token::with(sid(7), [Sid::backup_operators()]);
        assert_eq!(
            maximal(&nothing, &operator, false),
            AccessMask::NONE,
            "only for a backup"
        );
        let for_backup = maximal(&nothing, &operator, true);
        assert!(for_backup.contains(
            AccessMask::READ_DATA
                | AccessMask::WRITE_DATA
                | AccessMask::DELETE
                | AccessMask::WRITE_DAC
        ));
    }

    #[test]
    fn parts_of_the_system_list_change_by_themselves() {
        let label = |level| Ace {
            flags: AceFlags::NONE,
            kind: AceKind::Other {
                ace_type: 0x11,
                data: vec![level; 16],
            },
        };
        let audit = |rid| Ace {
            flags: AceFlags::FAILED_ACCESS,
            kind: AceKind::Audit {
                mask: AccessMask::DELETE,
                sid: sid(rid),
            },
        };
        let with = |aces: Vec<Ace>| SecurityDescriptor {
            sacl: Some(Acl::new(aces)),
            ..descriptor(&sid(7), Vec::new())
        };
        let entries = |merged: SecurityDescriptor| merged.sacl.map(|list| list.entries);
        let (current, change) = (
            with(vec![label(1), audit(1)]),
            with(vec![audit(2), label(2)]),
        );
        let merged = merge(current.clone(), change.clone(), SecurityInformation::LABEL);
        assert_eq!(
            entries(merged),
            Some(vec![audit(1), label(2)]),
            "who may change the label changes no audit list"
        );
        let merged = merge(current.clone(), change.clone(), SecurityInformation::SACL);
        assert_eq!(entries(merged), Some(vec![label(1), audit(2)]));
        assert_eq!(
            entries(merge(current.clone(), change, SecurityInformation::BACKUP)),
            Some(vec![audit(2), label(2)])
        );
        let none = descriptor(&sid(7), Vec::new());
        assert_eq!(
            entries(merge(
                current.clone(),
                none.clone(),
                SecurityInformation::LABEL
            )),
            Some(vec![audit(1)])
        );
        assert_eq!(
            entries(merge(
                current,
                none,
                SecurityInformation::SACL | SecurityInformation::LABEL
            )),
            None
        );
    }

    // The table of SECURITY_INFORMATION in the documentation of Windows.
    #[test]
    fn each_part_has_its_right() {
        use SecurityInformation as Part;
        let (control, audit) = (AccessMask::READ_CONTROL, AccessMask::ACCESS_SYSTEM_SECURITY);
        let (list, owner) = (AccessMask::WRITE_DAC, AccessMask::WRITE_OWNER);
        for (part, to_read, to_change) in [
            (Part::OWNER, control, owner),
            (Part::GROUP, control, owner),
            (Part::DACL, control, list),
            (Part::SACL, audit, audit),
            (Part::LABEL, control, owner),
            (Part::ATTRIBUTE, control, list),
            (Part::SCOPE, control, audit),
            (Part::BACKUP, control | audit, list | owner | audit),
            (Part::SACL | Part::DACL, control | audit, list | audit),
        ] {
            assert_eq!(
                (needed_to_read(part), needed_to_change(part)),
                (to_read, to_change),
                "{part:?}"
            );
        }
    }

    #[test]
    fn only_the_named_parts_change() {
        let current = SecurityDescriptor {
            group: Some(sid(513)),
            sacl: Some(Acl::default()),
            ..descriptor(
                &sid(7),
                vec![Ace::allow(
                    Sid::everyone(),
                    AccessMask::FILE_ALL,
                    AceFlags::NONE,
                )],
            )
        };
        let change = descriptor(
            &sid(8),
            vec![Ace::allow(sid(8), AccessMask::GENERIC_READ, AceFlags::NONE)],
        );
        let merged = merge(current.clone(), change.clone(), SecurityInformation::DACL);
        assert_eq!(
            (&merged.owner, &merged.group, &merged.sacl),
            (&current.owner, &current.group, &current.sacl)
        );
        let expected = AceKind::Allowed {
            mask: mask::FILE_GENERIC_READ,
            sid: sid(8),
        };
        assert_eq!(merged.dacl.unwrap().entries[0].kind, expected);
        let merged = merge(current.clone(), change, SecurityInformation::OWNER);
        assert_eq!((merged.owner, merged.dacl), (Some(sid(8)), current.dacl));
    }
}
