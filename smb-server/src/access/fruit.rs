//! Whether a `._` file may stand for streams of the file beside it. The two files have separate
//! permissions, and anyone who may add files to the directory could have saved the `._` file.

use smb_backend::{Security, StoredDescriptor};
use smb_proto::security::{AceFlags, AceKind, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

use super::{Accounts, Asker, descriptor, map_generic, posix};

/// Any of these rights lets a user change the contents of a file.
const CHANGES: AccessMask = AccessMask(
    AccessMask::WRITE_DATA.0
        | AccessMask::APPEND_DATA.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0,
);

/// What may be done with a `._` file.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Verdict {
    /// Only users who may write the file can have written it.
    pub(crate) is_trusted: bool,
    /// The client may read it.
    pub(crate) is_readable: bool,
    /// As streams of the file, its contents would reach users who may not read it.
    pub(crate) is_private: bool,
}

/// The trustees of some rights in a DACL.
struct Trustees {
    owner: Option<Sid>,
    allowed: Vec<Sid>,
    denied: Vec<Sid>,
    /// It has conditional or object ACEs.
    has_other: bool,
}

impl Trustees {
    fn of(descriptor: &SecurityDescriptor, rights: AccessMask) -> Self {
        let mut all = Self {
            owner: descriptor.owner.clone(),
            allowed: Vec::from_iter(descriptor.dacl.is_none().then(Sid::everyone)),
            denied: Vec::new(),
            has_other: false,
        };
        let aces = descriptor.dacl.iter().flat_map(|acl| &acl.entries);
        for ace in aces.filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY)) {
            let (list, mask, sid) = match &ace.kind {
                AceKind::Allowed { mask, sid } => (&mut all.allowed, mask, sid),
                AceKind::Denied { mask, sid } => (&mut all.denied, mask, sid),
                AceKind::Audit { .. } => continue,
                AceKind::Other { .. } => {
                    all.has_other = true;
                    continue;
                }
            };
            if map_generic(*mask).intersects(rights) {
                list.push(sid.clone());
            }
        }
        all
    }

    /// Tells whether every user among these trustees is also among `wider`, whatever groups the
    /// user is in. `known` is a user who is. An owner can give herself any right.
    fn are_among(&self, wider: &Self, known: Option<&Sid>) -> bool {
        let root = [Sid::administrators(), Sid::system(), Sid::unix_user(0)];
        let is_sure =
            |sid: &Sid| root.contains(sid) || [wider.owner.as_ref(), known].contains(&Some(sid));
        let is_allowed = |sid: &Sid| {
            !wider.has_other
                && (wider.allowed.contains(sid) || wider.allowed.contains(&Sid::everyone()))
        };
        let denies_alike = (wider.denied.iter())
            .all(|sid| self.denied.contains(sid) || wider.owner.as_ref() == Some(sid));
        let denies_nobody = (wider.denied.iter()).all(|sid| wider.owner.as_ref() == Some(sid));
        (self.owner.as_ref()).is_some_and(|sid| is_sure(sid) || (denies_nobody && is_allowed(sid)))
            && (self.allowed.iter()).all(|sid| {
                is_sure(sid) || *sid == Sid::owner_rights() || (denies_alike && is_allowed(sid))
            })
    }
}

/// `writer` is a user who may write the file.
fn judge([file, companion]: &[SecurityDescriptor; 2], writer: Option<&Sid>) -> Verdict {
    let readers = |descriptor| Trustees::of(descriptor, AccessMask::READ_DATA);
    let writers = Trustees::of(file, AccessMask::WRITE_DATA);
    let are_alike = file.dacl == companion.dacl && file.owner == companion.owner;
    Verdict {
        is_trusted: are_alike || Trustees::of(companion, CHANGES).are_among(&writers, writer),
        is_readable: false,
        is_private: !are_alike && !readers(file).are_among(&readers(companion), None),
    }
}

/// None: one is corrupt, or its file is being created.
fn descriptors(both: [&Security; 2], accounts: &Accounts) -> Option<[SecurityDescriptor; 2]> {
    let [file, companion] = both.map(|security| match &security.stored {
        _ if security.is_unfinished() => None,
        StoredDescriptor::None => Some(posix::derive(security, accounts)),
        StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes).ok(),
        StoredDescriptor::Damaged => None,
    });
    Some([file?, companion?])
}

/// The descriptors by which both files are judged: those of [`descriptors`], and also those of
/// the Unix permissions where these have changed since.
fn all_descriptors(
    both: [&Security; 2],
    accounts: &Accounts,
) -> Option<Vec<[SecurityDescriptor; 2]>> {
    let stored = descriptors(both, accounts)?;
    let by_unix = both.iter().any(|it| it.is_changed_on_disk()).then(|| {
        [0, 1].map(|at| match both[at].is_changed_on_disk() {
            true => posix::derive(both[at], accounts),
            false => stored[at].clone(),
        })
    });
    Some(by_unix.into_iter().chain([stored]).collect())
}

impl Verdict {
    /// What all of them allow.
    fn of_all(verdicts: impl Iterator<Item = Self>) -> Self {
        let both = |first: Self, second: Self| Self {
            is_trusted: first.is_trusted && second.is_trusted,
            is_readable: first.is_readable && second.is_readable,
            is_private: first.is_private || second.is_private,
        };
        verdicts.reduce(both).unwrap_or_default()
    }

    /// For work without a client.
    pub(crate) fn for_server(accounts: &Accounts, file: &Security, companion: &Security) -> Self {
        let all = all_descriptors([file, companion], accounts).unwrap_or_default();
        Self::of_all(all.iter().map(|both| judge(both, None)))
    }

    /// A client that may write the file trusts its own `._` file. If it may also read the `._`
    /// file, it could copy the contents into streams by hand.
    pub(crate) fn for_client(asker: &Asker, file: &Security, companion: &Security) -> Self {
        let all = all_descriptors([file, companion], &asker.accounts).unwrap_or_default();
        Self::of_all(all.iter().map(|both| Self::by_descriptors(asker, both)))
    }

    fn by_descriptors(asker: &Asker, both: &[SecurityDescriptor; 2]) -> Self {
        let may = |of, right| descriptor::maximal(of, &asker.token, false).contains(right);
        let writes = may(&both[0], AccessMask::WRITE_DATA);
        let is_readable = may(&both[1], AccessMask::READ_DATA);
        let verdict = judge(both, writes.then(|| asker.token.user()));
        Self {
            is_readable,
            is_private: verdict.is_private && !(writes && is_readable),
            ..verdict
        }
    }
}
