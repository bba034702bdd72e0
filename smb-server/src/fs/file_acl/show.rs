//! Reads the permissions of one file or folder.

use std::sync::Arc;

use smb_backend::{RelPath, Security};
use smb_proto::security::{Ace, AceFlags, AceKind, SecurityControl};
use smb_types::{AccessMask, Sid};

use super::{
    AclError, operator,
    path::{Named, in_turn},
};
use crate::{
    access::{entries_of, is_corrupt, map_generic},
    blocking::blocking,
    state::Server,
};

/// The permissions of a file or folder, as clients see them.
#[derive(Debug, Clone)]
pub struct FileAcl {
    /// Its path behind symbolic links, as it is spelled on disk.
    pub path: RelPath,
    /// What is on disk. Without a stored descriptor, the fields below are derived from it.
    pub security: Security,
    /// Its stored descriptor cannot be read.
    pub is_corrupt: bool,
    /// Its Unix permissions count too, because they were changed after its ACL was stored.
    pub is_changed_on_disk: bool,
    /// Its owner.
    pub owner: Option<Sid>,
    /// Its group.
    pub group: Option<Sid>,
    /// It inherits nothing from its folder.
    pub is_protected: bool,
    /// The entries of its ACL, in their order.
    pub entries: Vec<AclEntry>,
}

/// An entry of an ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclEntry {
    /// The user or group. None: the entry has a condition or an object type, and is not decoded.
    pub account: Option<Sid>,
    /// It denies the rights.
    pub denies: bool,
    /// The rights, without generic ones.
    pub rights: AccessMask,
    /// It comes from a folder above.
    pub is_inherited: bool,
    /// It applies to the file or folder itself.
    pub to_itself: bool,
    /// Subfolders inherit it.
    pub to_folders: bool,
    /// Files inherit it.
    pub to_files: bool,
    /// Only the folder's own entries inherit it.
    pub is_one_level: bool,
}

impl From<&Ace> for AclEntry {
    fn from(ace: &Ace) -> Self {
        let (account, rights) = match &ace.kind {
            AceKind::Allowed { sid, mask } | AceKind::Denied { sid, mask } => {
                (Some(sid.clone()), map_generic(*mask))
            }
            AceKind::Audit { .. } | AceKind::Other { .. } => (None, AccessMask::NONE),
        };
        Self {
            account,
            denies: matches!(ace.kind, AceKind::Denied { .. }),
            rights,
            is_inherited: ace.flags.contains(AceFlags::INHERITED),
            to_itself: !ace.flags.contains(AceFlags::INHERIT_ONLY),
            to_folders: ace.flags.contains(AceFlags::CONTAINER_INHERIT),
            to_files: ace.flags.contains(AceFlags::OBJECT_INHERIT),
            is_one_level: ace.flags.contains(AceFlags::NO_PROPAGATE_INHERIT),
        }
    }
}

/// Reads the permissions at a path of a share.
///
/// # Errors
/// See [`AclError`].
pub async fn show(server: &Arc<Server>, at: (&str, &str)) -> Result<FileAcl, AclError> {
    let named = Named::find(server, at).await?;
    let (names, path) = (&named.names, named.entry.path.clone());
    let read = async { blocking(|| names.read(&path, |fs, path| fs.security(path))) };
    let security = in_turn(server, &named.share, read).await??;
    let asker = operator::asker(server, &named);
    let descriptor = asker.descriptor(&security);
    Ok(FileAcl {
        is_changed_on_disk: asker.is_judged_by_both(&path, &security),
        path,
        is_corrupt: is_corrupt(&security),
        security,
        is_protected: (descriptor.control).contains(SecurityControl::DACL_PROTECTED),
        entries: entries_of(&descriptor).iter().map(AclEntry::from).collect(),
        owner: descriptor.owner,
        group: descriptor.group,
    })
}
