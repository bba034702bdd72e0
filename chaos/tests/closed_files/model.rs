//! A plain model of who may read, write, list and delete (docs/operations/access.md, File
//! permissions). It takes the Unix permissions from the disk, and the ACLs from their history.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use smb_proto::security::{AceFlags, AceKind, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

pub(super) const READ: AccessMask = AccessMask::READ_DATA;
pub(super) const WRITE: AccessMask = AccessMask::WRITE_DATA;
pub(super) const DELETE: AccessMask = AccessMask::DELETE;
const PASS: AccessMask = AccessMask::EXECUTE;
const DELETE_CHILD: AccessMask = AccessMask::DELETE_CHILD;
pub(super) const POSIX_ACL: &str = "system.posix_acl_access";

/// An account without privileges.
#[derive(Clone, Debug)]
pub(super) struct Person {
    pub(super) name: &'static str,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The SIDs by which an ACL can name the account.
    pub(super) sids: Vec<Sid>,
}

/// Owner, group, mode and POSIX ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unix {
    pub(super) uid: u32,
    gid: u32,
    mode: u32,
    /// Tag, permissions and id, as in acl(5).
    acl: Vec<(u16, u32, u32)>,
}

impl Unix {
    pub(super) fn of(path: &Path) -> Self {
        let found = std::fs::metadata(path).unwrap();
        let mut value = [0; 256];
        let length = rustix::fs::getxattr(path, POSIX_ACL, &mut value[..]).unwrap_or(4);
        let entry = |it: &[u8; 8]| {
            let id = u32::from_le_bytes([it[4], it[5], it[6], it[7]]);
            (it[0].into(), it[2].into(), id)
        };
        Self {
            uid: found.uid(),
            gid: found.gid(),
            mode: found.mode() & 0o1777,
            acl: value[4..length].as_chunks().0.iter().map(entry).collect(),
        }
    }

    pub(super) const fn is_sticky(&self) -> bool {
        self.mode & 0o1000 != 0
    }

    /// The access check of acl(5).
    fn bits(&self, who: &Person) -> u32 {
        let of_group = self.mode >> 3 & 7;
        let named_user = self.acl.iter().find(|it| (it.0, it.2) == (2, who.uid));
        let is_own_group = self.gid == who.gid;
        let groups = (self.acl.iter())
            .filter(|it| (it.0, it.2) == (8, who.gid) || (it.0 == 4 && is_own_group))
            .map(|it| it.1);
        match (named_user, groups.reduce(|all, one| all | one)) {
            _ if self.uid == who.uid => self.mode >> 6 & 7,
            (Some(&(_, bits, _)), _) | (None, Some(bits)) => bits & of_group,
            (None, None) if is_own_group => of_group,
            (None, None) => self.mode & 7,
        }
    }

    pub(super) fn allows(&self, who: &Person, right: AccessMask) -> bool {
        let has = |bit| self.bits(who) & bit != 0;
        match right {
            READ => has(4),
            WRITE => has(2),
            PASS => has(1),
            DELETE_CHILD => has(2) && (!self.is_sticky() || self.uid == who.uid),
            _ => unreachable!("{right:?} is not in the mode"),
        }
    }
}

/// A Windows ACL, and the Unix permissions of its file when it was stored.
pub(super) type StoredAcl = (SecurityDescriptor, Unix);

/// A file or directory.
#[derive(Clone, Debug)]
pub(super) struct Object {
    pub(super) is_directory: bool,
    pub(super) unix: Unix,
    pub(super) acl: Option<StoredAcl>,
}

impl Object {
    pub(super) fn unix_counts(&self) -> bool {
        (self.acl.as_ref()).is_none_or(|(_, then)| *then != self.unix)
    }

    /// MS-DTYP 2.5.3.2. None without an ACL.
    pub(super) fn acl_allows(&self, who: &Person, right: AccessMask) -> Option<bool> {
        let entries = &self.acl.as_ref()?.0.dacl.as_ref()?.entries;
        let mut own = (entries.iter()).filter(|it| !it.flags.contains(AceFlags::INHERIT_ONLY));
        let is_about = |mask: &AccessMask, sid| mask.contains(right) && who.sids.contains(sid);
        let first = own.find_map(|entry| match &entry.kind {
            AceKind::Allowed { mask, sid } if is_about(mask, sid) => Some(true),
            AceKind::Denied { mask, sid } if is_about(mask, sid) => Some(false),
            _ => None,
        });
        Some(first.unwrap_or(false))
    }

    pub(super) fn allows(&self, who: &Person, right: AccessMask) -> bool {
        self.acl_allows(who, right).unwrap_or(true)
            && (!self.unix_counts() || self.unix.allows(who, right))
    }

    fn belongs_to(&self, who: &Person) -> bool {
        let of_acl = self.acl.as_ref().and_then(|(acl, _)| acl.owner.as_ref());
        self.unix.uid == who.uid
            || (!self.unix_counts() && of_acl.is_some_and(|sid| who.sids.contains(sid)))
    }
}

/// A share at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) objects: BTreeMap<PathBuf, Object>,
    /// Symbolic links and their targets.
    pub(super) links: BTreeMap<PathBuf, PathBuf>,
}

impl Model {
    /// `acls` are by inode number.
    pub(super) fn read(root: &Path, acls: &BTreeMap<u64, StoredAcl>) -> Self {
        let (mut model, mut left) = (Self::default(), vec![PathBuf::new()]);
        while let Some(path) = left.pop() {
            let on_disk = root.join(&path);
            if let Ok(target) = std::fs::read_link(&on_disk) {
                model.links.insert(path, target);
                continue;
            }
            let found = std::fs::metadata(&on_disk).unwrap();
            let names = std::fs::read_dir(&on_disk).into_iter().flatten();
            let names = names.map(|entry| entry.unwrap().file_name());
            let names = names.filter(|name| !name.as_encoded_bytes().starts_with(b".holdfast"));
            left.extend(names.map(|name| path.join(name)));
            let object = Object {
                is_directory: found.is_dir(),
                unix: Unix::of(&on_disk),
                acl: acls.get(&found.ino()).cloned(),
            };
            model.objects.insert(path, object);
        }
        model
    }

    fn way(&self, path: &Path) -> impl Iterator<Item = &Object> {
        let directories: Vec<_> = path.ancestors().skip(1).collect();
        let objects: Vec<_> = directories.iter().map(|it| &self.objects[*it]).collect();
        objects.into_iter()
    }

    /// Tells whether a Unix process could follow the path.
    pub(super) fn needs_no_traverse_privilege(&self, who: &Person, path: &Path) -> bool {
        (self.way(path)).all(|it| it.unix.allows(who, PASS) && it.allows(who, PASS))
    }

    pub(super) fn may(&self, who: &Person, path: &Path, right: AccessMask) -> bool {
        let object = &self.objects[path];
        let is_open = self.way(path).all(|it| it.allows(who, PASS));
        if (self.way(path)).any(|it| it.unix_counts() && !it.unix.allows(who, PASS))
            || (object.unix_counts() && !is_open)
        {
            return false;
        }
        if right != DELETE {
            return object.allows(who, right);
        }
        let parent = &self.objects[path.parent().unwrap()];
        let by_parent = |right| (is_open || !parent.unix_counts()) && parent.allows(who, right);
        let (is_sticky, owns) = (
            parent.unix_counts() && parent.unix.is_sticky(),
            object.belongs_to(who),
        );
        let unix_agrees = owns || !(is_sticky || object.unix_counts());
        by_parent(DELETE_CHILD)
            || (is_sticky && owns && by_parent(WRITE))
            || (object.acl_allows(who, DELETE) == Some(true) && unix_agrees)
    }

    /// Tells whether the nearest directory at or above a path of the past may be listed today.
    pub(super) fn may_list_nearest(&self, who: &Person, path: &Path) -> bool {
        let is_directory = |it: &&Path| self.objects.get(*it).is_some_and(|it| it.is_directory);
        self.may(who, path.ancestors().find(is_directory).unwrap(), READ)
    }

    /// Tells whether today's permissions let somebody read the previous version of a path.
    pub(super) fn leaves_version(&self, who: &Person, path: &Path) -> bool {
        match self.objects.contains_key(path) {
            true => self.may(who, path, READ),
            false => self.may_list_nearest(who, path),
        }
    }
}
