//! The permissions of the recycle bin: `.recycle\USER\DAY\PATH`.
//!
//! A deleted file keeps its own ACL, but loses the protection of its folders. So `USER` is a
//! *private bin*: the one kind of directory with an ACL that users cannot pass through without
//! permission. It is recognised on disk, so the rule holds through every share, link and snapshot.

use std::borrow::Cow;

use smb_backend::{
    CreateArgs, FileKind, RelPath, Security, StoredDescriptor,
    name::{eq_ignore_case, is_alike, short_name},
};
use smb_proto::security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor};
use smb_types::{AccessMask, FileAttributes, Sid};

use super::{Asker, Token, mask};
use crate::state::features::Features;

/// The name of the directory that holds the private bins.
pub(crate) const BIN: &str = ".recycle";
/// The permission bits of a private bin.
const PRIVATE_MODE: u32 = 0o1700;
const LIST: AccessMask = AccessMask(mask::FILE_GENERIC_READ.0 | AccessMask::EXECUTE.0);

/// Tells whether a path is the `.recycle` of the share or of a home folder, or lies below it.
pub(crate) fn is_in_main_bin(features: &Features, path: &RelPath) -> bool {
    let first = path.components().nth(features.home_folders.into());
    first.is_some_and(|name| is_alike(name, BIN))
}

/// Tells whether a directory belongs on disk to the server's user or to root.
pub(crate) fn is_servers(directory: &Security) -> bool {
    smb_backend::is_server_user(directory.uid)
}

/// Tells whether a directory is a private bin.
pub(crate) fn is_private_bin(directory: &Security) -> bool {
    let is_systems = |bytes| {
        SecurityDescriptor::decode(bytes).is_ok_and(|stored| stored.owner == Some(Sid::system()))
    };
    directory.mode & 0o1777 == PRIVATE_MODE
        && directory.kind == FileKind::Directory
        && is_servers(directory)
        && match &directory.stored {
            StoredDescriptor::Bytes(bytes) => is_systems(bytes),
            StoredDescriptor::None | StoredDescriptor::Damaged => true,
        }
}

/// Tells whether a directory is a private bin, or a `.recycle` that the server has created. Who may
/// delete from the directory above it could else move the bins of others out of their reach.
pub(super) fn holds_bins(
    path: &RelPath,
    found: &Security,
    descriptor: &SecurityDescriptor,
) -> bool {
    let is_top = |name| is_alike(name, BIN) || eq_ignore_case(name, &short_name(BIN));
    found.kind == FileKind::Directory
        && (is_private_bin(found)
            || (descriptor.owner == Some(Sid::system()) && path.file_name().is_some_and(is_top)))
}

/// A directory of the bin. Each belongs to the server, and inherits nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BinDirectory<'a> {
    /// `.recycle`, which all users may list.
    Top,
    /// The private bin of an account, which may list and empty it.
    Private(&'a Sid),
    /// A directory in a private bin. These accounts have full access, so that they can still use it
    /// after they have moved it out of the bin.
    Inner(&'a [Sid]),
}

impl BinDirectory<'_> {
    /// What it is created with. Without ACLs only administrators can enter a private bin.
    pub(crate) fn args(self, stores_acls: bool) -> CreateArgs {
        let inherited = AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT;
        let all = |sid: &Sid| Ace::allow(sid.clone(), AccessMask::FILE_ALL, inherited);
        let only = |sid, rights| vec![Ace::allow(sid, rights, AceFlags::NONE)];
        let (mode, mut entries) = match self {
            Self::Top => (0o755, only(Sid::everyone(), LIST)),
            Self::Private(user) => (
                PRIVATE_MODE,
                only(user.clone(), LIST | AccessMask::DELETE_CHILD),
            ),
            Self::Inner(users) => (0o700, users.iter().map(all).collect()),
        };
        entries.extend([Sid::administrators(), Sid::system()].iter().map(all));
        let descriptor = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT | SecurityControl::DACL_PROTECTED,
            owner: Some(Sid::system()),
            group: Some(Sid::system()),
            sacl: None,
            dacl: Some(Acl::new(entries)),
        };
        CreateArgs {
            kind: FileKind::Directory,
            attributes: FileAttributes::NONE,
            security_descriptor: stores_acls.then(|| descriptor.to_bytes()),
            mode: Some(mode),
            ..CreateArgs::default()
        }
    }
}

impl Asker {
    /// The token that counts for a file or directory. `force-identity` opens no private bin.
    pub(super) fn token_for(&self, security: &Security) -> Cow<'_, Token> {
        if self.rules.forces_identity && is_private_bin(security) {
            return Cow::Owned(Token::of_class([self.identity().sid]));
        }
        Cow::Borrowed(&self.token)
    }
}
