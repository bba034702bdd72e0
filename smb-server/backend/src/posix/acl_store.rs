//! The extended attribute that holds a share's security descriptors: which ones this process can
//! use, and which one counts for a file (docs/design/security.md, Where ACLs are stored).
//!
//! No descriptor is ever ignored, whichever attribute the share uses. Knows nothing of what a
//! descriptor means, nor of the cluster's record.

mod convert;
mod sample;

use std::{collections::BTreeMap, os::fd::OwnedFd, path::Path, sync::Arc};

use rustix::{
    fs::{self, Statx, XattrFlags},
    io::Errno,
    thread::{CapabilitySet, capabilities},
};

use super::{PosixBackend, errno::error, marker, node::Node, shared::Shared};
use crate::{
    BackendError, DescriptorStore, Label, Result,
    ntacl::{XATTR_NAME as PROTECTED, XATTR_NAME_UNPRIVILEGED as UNPROTECTED},
};

pub use convert::{AclPass, AclTally, UserAcls, convert_acls};
pub use sample::{AclSample, sample_acls};

impl DescriptorStore {
    pub(super) const fn xattr(self) -> Option<&'static str> {
        match self {
            Self::Protected => Some(PROTECTED),
            Self::Unprotected => Some(UNPROTECTED),
            Self::Unsupported => None,
        }
    }

    /// The extended attribute of a label, in the namespace of the security descriptors.
    pub(super) const fn label_xattr(self, label: Label) -> Option<&'static str> {
        Some(match (self, label) {
            (Self::Protected, Label::HomeOwner) => "security.holdfast.home",
            (Self::Protected, Label::Deletion) => "security.holdfast.deletion",
            (Self::Unprotected, Label::HomeOwner) => "user.holdfast.home",
            (Self::Unprotected, Label::Deletion) => "user.holdfast.deletion",
            (Self::Unsupported, _) => return None,
        })
    }
}

/// The attributes for security descriptors that this process can use in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AclSupport {
    /// The mount has `security.NTACL`. Every process can read it.
    pub has_protected: bool,
    /// The process may write `security.NTACL` whenever the mount is writable and has space.
    pub may_protect: bool,
    /// The mount has `user.NTACL`.
    pub has_unprotected: bool,
}

impl AclSupport {
    /// Probes a directory. Stores nothing, so a full or read-only file system gives the same result.
    ///
    /// # Errors
    /// The file system fails, and nothing is known.
    pub fn of(directory: &Path) -> Result<Self> {
        Self::at(&marker::open(directory)?)
    }

    pub(super) fn at(root: &OwnedFd) -> Result<Self> {
        let may_set = |name| {
            let answer = try_namespace(root, name).map_err(|errno| error("setxattr", name, errno));
            answer.map(|answer| (answer != Answer::Unsupported, answer))
        };
        let (has_protected, protected) = may_set("security.holdfast.probe")?;
        let is_privileged = || {
            let sets = capabilities(None).map_err(|errno| error("capget", "", errno))?;
            Ok::<_, BackendError>(sets.effective.contains(CapabilitySet::SYS_ADMIN))
        };
        Ok(Self {
            has_protected,
            may_protect: match protected {
                Answer::Allowed => true,
                Answer::ReadOnly => is_privileged()?,
                Answer::Denied | Answer::Unsupported => false,
            },
            has_unprotected: may_set("user.holdfast.probe")?.0,
        })
    }

    /// The safest store that the process can write.
    #[must_use]
    pub const fn best(self) -> DescriptorStore {
        match (self.may_protect, self.has_unprotected) {
            (true, _) => DescriptorStore::Protected,
            (false, true) => DescriptorStore::Unprotected,
            (false, false) => DescriptorStore::Unsupported,
        }
    }
}

/// The response of a file system to a change of an attribute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Answer {
    Allowed,
    Denied,
    ReadOnly,
    Unsupported,
}

/// Replaces an attribute that does not exist. Linux checks the permission first.
fn try_namespace(root: &OwnedFd, name: &str) -> Result<Answer, Errno> {
    let set = fs::fsetxattr(root, name, b"1", XattrFlags::REPLACE);
    if set.is_ok() {
        // The file system ignores the flag. An attribute that stays does no harm.
        _ = fs::fremovexattr(root, name);
    }
    classify(set, || fs::fgetxattr(root, name, &mut [0; 1]).map(drop))
}

fn classify(
    set: Result<(), Errno>,
    get: impl FnOnce() -> Result<(), Errno>,
) -> Result<Answer, Errno> {
    let refusal = match set {
        Ok(()) | Err(Errno::NODATA | Errno::NOSPC | Errno::DQUOT) => return Ok(Answer::Allowed),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(Answer::Unsupported),
        Err(Errno::PERM | Errno::ACCESS) => Answer::Denied,
        Err(Errno::ROFS) => Answer::ReadOnly,
        Err(errno) => return Err(errno),
    };
    match get() {
        Ok(()) | Err(Errno::NODATA | Errno::RANGE) => Ok(refusal),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(Answer::Unsupported),
        Err(errno) => Err(errno),
    }
}

impl PosixBackend {
    /// Keeps security descriptors in this store, instead of the best one that the process can write.
    /// `snapshots`: the volume ids of the snapshots that have another store.
    #[must_use]
    pub fn with_descriptor_store(
        self,
        descriptors: DescriptorStore,
        snapshots: BTreeMap<u64, DescriptorStore>,
    ) -> Self {
        let shared = Arc::into_inner(self.shared).expect("nothing is open yet");
        Self {
            shared: Arc::new(Shared {
                descriptors,
                snapshot_descriptors: snapshots,
                ..shared
            }),
        }
    }
}

impl Node {
    /// The value of the attribute that holds its descriptor. `xattr`: that of its share.
    ///
    /// Only a server can have written `security.NTACL`, so it counts in every share. A `user.NTACL`
    /// in another kind of share may be a real ACL or a local user's, so it can be neither ignored
    /// nor believed. Its value is given as empty, which is a damaged descriptor.
    pub(super) fn descriptor_value(
        &self,
        stat: &Statx,
        xattr: Option<&'static str>,
    ) -> Result<Option<Vec<u8>>> {
        if let Some(xattr) = xattr
            && let Some(value) = self.xattr_at(stat, xattr)?
        {
            return Ok(Some(value));
        }
        let other = |name| {
            let read = || self.xattr_if_supported(name);
            match xattr == Some(name) {
                true => Ok(None),
                false => self.home.attributes.get(stat, name, read),
            }
        };
        match other(PROTECTED)? {
            None => Ok(other(UNPROTECTED)?.map(|_| Vec::new())),
            found => Ok(found),
        }
    }

    /// A label of a file whose share has this store.
    pub(super) fn label(&self, label: Label, store: DescriptorStore) -> Result<Option<Vec<u8>>> {
        let own = store.label_xattr(label).map(|xattr| self.xattr(xattr));
        // A process without CAP_SYS_ADMIN could not remove the protected label of a deletion.
        let outlasts = label == Label::HomeOwner && store != DescriptorStore::Protected;
        match (
            own.transpose()?.flatten(),
            DescriptorStore::Protected.label_xattr(label),
        ) {
            (None, Some(protected)) if outlasts => self.xattr_if_supported(protected),
            (own, _) => Ok(own),
        }
    }

    /// An attribute that the file system need not support.
    fn xattr_if_supported(&self, xattr: &str) -> Result<Option<Vec<u8>>> {
        match self.xattr(xattr) {
            Err(BackendError::NotSupported { .. }) => Ok(None),
            read => read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The meanings are those of setxattr(2).
    #[test]
    fn only_an_answer_about_support_means_unsupported() {
        let of = |set, get| classify(Err(set), || Err(get));
        for full in [Errno::NODATA, Errno::NOSPC, Errno::DQUOT] {
            assert_eq!(of(full, Errno::NODATA), Ok(Answer::Allowed));
        }
        assert_eq!(of(Errno::PERM, Errno::NODATA), Ok(Answer::Denied));
        assert_eq!(of(Errno::ROFS, Errno::NODATA), Ok(Answer::ReadOnly));
        assert_eq!(of(Errno::ROFS, Errno::OPNOTSUPP), Ok(Answer::Unsupported));
        assert_eq!(of(Errno::OPNOTSUPP, Errno::NODATA), Ok(Answer::Unsupported));
        for failure in [Errno::IO, Errno::TIMEDOUT, Errno::NOTCONN, Errno::STALE] {
            assert_eq!(of(failure, Errno::NODATA), Err(failure));
            assert_eq!(of(Errno::PERM, failure), Err(failure));
        }
    }
}
