//! The operations on files, and the table of what each one must do besides its work.

use persistence_model::IoKind;
use smb_proto::message::change_notify::CompletionFilter;
use smb_types::AccessMask;

use crate::file_audit::Operation;

/// Declares the enum together with the list of its variants, so that no test can miss one.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// What a client can do to a file.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FileOp {
            $($(#[$doc])* $name,)*
        }

        impl FileOp {
            /// Every operation.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

operations! {
    /// A CREATE that opens an existing file.
    Open,
    /// A CREATE that makes a file, directory or stream.
    Create,
    /// A CREATE that discards the data of a file.
    Overwrite,
    /// READ.
    Read,
    /// QUERY_DIRECTORY.
    List,
    /// A query of extended attributes.
    QueryEas,
    /// A query of the ranges that hold data.
    QueryRanges,
    /// A request for the key that names a file as the source of a copy.
    ResumeKey,
    /// A request for an ODX token.
    OffloadRead,
    /// WRITE.
    Write,
    /// FSCTL_SET_ZERO_DATA, and a write of the ODX zero token.
    Zero,
    /// FSCTL_FILE_LEVEL_TRIM.
    Trim,
    /// A server-side copy of chunks.
    Copy,
    /// Apple's server-side copy of a file with its streams.
    CopyFile,
    /// A block clone.
    Clone,
    /// A write of an ODX token.
    OffloadWrite,
    /// A change of the size.
    SetEndOfFile,
    /// A change of the allocation size.
    SetAllocation,
    /// FLUSH.
    Flush,
    /// A change of times and attributes.
    SetBasic,
    /// A change of extended attributes.
    SetEas,
    /// A change of owner, ACL or mode.
    SetSecurity,
    /// A change of the sparse attribute.
    SetSparse,
    /// A change of the checksum setting.
    SetIntegrity,
    /// A new or changed reparse point.
    SetReparsePoint,
    /// The removal of a reparse point.
    DeleteReparsePoint,
    /// A rename of a file or directory.
    Rename,
    /// A rename of a stream.
    RenameStream,
    /// A new hard link.
    Link,
    /// A mark for deletion.
    Delete,
    /// The removal of that mark.
    CancelDelete,
}

/// What an operation changes. It decides what [`super::change`] does around the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// Nothing.
    None,
    /// Bytes: updates times and ARCHIVE, and remembers what a cache may lose. Directory leases are
    /// broken at the close.
    Data,
    /// The size: as `Data`, but directory leases are broken at once.
    Size,
    /// Metadata: keeps a frozen change time, and breaks directory leases.
    Metadata,
    /// As `Metadata`, but the operation sets the change time itself.
    Times,
    /// Names: as `Metadata`, but all or nothing, and the operation states which names.
    Name,
}

/// How a change through a write-through handle gets to stable storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// The backend's call is synchronous, or nothing changes.
    ByCall,
    /// The file is synced after the work, also after a failure.
    BySync,
}

/// Which byte-range locks of other opens refuse an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Locks {
    Ignored,
    /// Exclusive ones for a read, all for a change.
    Respected,
}

/// What an operation must do besides its work. It has no default on purpose.
#[derive(Debug, Clone, Copy)]
pub(super) struct Duties {
    /// The handle needs one of these rights. Empty: a directory's or the file's ACL decides.
    pub(super) needs: AccessMask,
    /// The kind of access that breaks the leases of other clients.
    pub(super) breaks: Option<IoKind>,
    pub(super) locks: Locks,
    pub(super) effect: Effect,
    pub(super) durability: Durability,
    /// What watchers of the directory learn of the file.
    pub(super) notify: CompletionFilter,
    /// The event, and the rights by which a SACL selects it.
    pub(super) audit: Option<(Operation, AccessMask)>,
}

pub(super) const READS: AccessMask = AccessMask::READ_DATA.union(AccessMask::EXECUTE);
pub(super) const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);
const PERMISSIONS: AccessMask = AccessMask::WRITE_DAC
    .union(AccessMask::WRITE_OWNER)
    .union(AccessMask::ACCESS_SYSTEM_SECURITY);

impl FileOp {
    /// The table. It has no `_` arm on purpose.
    #[rustfmt::skip]
    pub(super) const fn duties(self) -> Duties {
        use {AccessMask as A, CompletionFilter as F, Durability::*, Effect as E, IoKind as K};
        use {Locks::*, Operation as O};
        let (none, write, attributes) = (A::NONE, A::WRITE_DATA, A::WRITE_ATTRIBUTES);
        let (flags, reparse) = (WRITES.union(attributes), write.union(attributes));
        let (grows, changes) = (F(F::SIZE.0 | F::LAST_WRITE.0), F::LAST_WRITE);
        let (reads, writes) = (Some((O::Read, A::READ_DATA)), Some((O::Write, WRITES)));
        let sets = Some((O::SetAttributes, attributes));
        let (needs, breaks, locks, effect, durability, notify, audit) = match self {
            Self::Open               => (none,         None,              Ignored,   E::None,     ByCall, F::NONE,       Some((O::Open, none))),
            Self::Create             => (none,         None,              Ignored,   E::Name,     ByCall, F::NONE,       Some((O::Create, WRITES))),
            Self::Overwrite          => (none,         None,              Ignored,   E::Size,     ByCall, F(grows.0 | F::ATTRIBUTES.0), Some((O::Overwrite, WRITES))),
            Self::Read               => (READS,        Some(K::Read),     Respected, E::None,     ByCall, F::NONE,       reads),
            Self::List               => (A::READ_DATA, None,              Ignored,   E::None,     ByCall, F::NONE,       reads),
            Self::QueryEas           => (A::READ_EA,   None,              Ignored,   E::None,     ByCall, F::NONE,       None),
            Self::QueryRanges        => (A::READ_DATA, None,              Ignored,   E::None,     ByCall, F::NONE,       None),
            Self::ResumeKey          => (none,         None,              Ignored,   E::None,     ByCall, F::NONE,       reads),
            Self::OffloadRead        => (A::READ_DATA, Some(K::Read),     Respected, E::None,     ByCall, F::NONE,       reads),
            Self::Write              => (WRITES,       Some(K::Write),    Respected, E::Data,     ByCall, grows,         writes),
            Self::Zero               => (write,        Some(K::ZeroData), Respected, E::Data,     BySync, changes,       writes),
            Self::Trim               => (write,        Some(K::ZeroData), Respected, E::Data,     BySync, changes,       writes),
            Self::Copy               => (write,        Some(K::Write),    Respected, E::Data,     BySync, grows,         writes),
            Self::CopyFile           => (write,        Some(K::Write),    Respected, E::Data,     BySync, grows,         writes),
            // windows: byte-range locks do not refuse a block clone or a change of the size.
            Self::Clone              => (write,        Some(K::Write),    Ignored,   E::Data,     BySync, grows,         writes),
            Self::OffloadWrite       => (write,        Some(K::Write),    Respected, E::Data,     BySync, changes,       writes),
            Self::SetEndOfFile       => (write,        Some(K::SetSize),  Ignored,   E::Size,     BySync, grows,         writes),
            Self::SetAllocation      => (write,        Some(K::SetSize),  Ignored,   E::Size,     BySync, grows,         writes),
            Self::Flush              => (WRITES,       Some(K::Read),     Ignored,   E::None,     ByCall, F::NONE,       None),
            Self::SetBasic           => (attributes,   None,              Ignored,   E::Times,    BySync, F::NONE,       sets),
            Self::SetEas             => (A::WRITE_EA,  None,              Ignored,   E::Metadata, BySync, F::EA,         Some((O::SetAttributes, A::WRITE_EA))),
            Self::SetSecurity        => (PERMISSIONS,  Some(K::Security), Ignored,   E::Metadata, BySync, F::SECURITY,   Some((O::Permissions, PERMISSIONS))),
            Self::SetSparse          => (flags,        None,              Ignored,   E::Metadata, BySync, F::ATTRIBUTES, sets),
            Self::SetIntegrity       => (write,        None,              Ignored,   E::Metadata, BySync, F::ATTRIBUTES, sets),
            Self::SetReparsePoint    => (reparse,      Some(K::Write),    Ignored,   E::Metadata, BySync, F::ATTRIBUTES, writes),
            Self::DeleteReparsePoint => (reparse,      Some(K::Write),    Ignored,   E::Metadata, BySync, F::ATTRIBUTES, writes),
            // The announcement of a rename breaks leases; `breaks` is for a rename to the same name.
            Self::Rename             => (A::DELETE,    Some(K::Rename),   Ignored,   E::Name,     ByCall, F::NONE,       Some((O::Rename, A::DELETE))),
            Self::RenameStream       => (A::DELETE,    None,              Ignored,   E::Name,     ByCall, F::NONE,       Some((O::Rename, A::DELETE))),
            Self::Link               => (none,         Some(K::Link),     Ignored,   E::Name,     ByCall, F::NONE,       Some((O::Link, attributes))),
            Self::Delete             => (A::DELETE,    None,              Ignored,   E::Name,     ByCall, F::NONE,       Some((O::Delete, A::DELETE))),
            Self::CancelDelete       => (A::DELETE,    None,              Ignored,   E::Name,     ByCall, F::NONE,       Some((O::CancelDelete, A::DELETE))),
        };
        Duties { needs, breaks, locks, effect, durability, notify, audit }
    }
}
