//! Finder info, resource forks and attributes that Samba's `fruit` module has left in `._` files and
//! in Netatalk's extended attribute.
//!
//! Clients read them in place (`in_place`). A file's metadata is converted to streams (`convert`)
//! when an operator asks for it (`walk`), and before a change that would separate the file from its
//! `._` file (`before_change`). Why: docs/design/files.md, AppleDouble files.

mod before_change;
mod convert;
mod format;
mod in_place;
mod source;
mod walk;

use persistence_model::Open as OpenRecord;
use smb_backend::{BackendError, FileKey};
use smb_types::{NtStatus, Sid};

use crate::error::Refusal;
pub(crate) use before_change::{
    Removal, before_change_through, before_new_name, before_removal, before_stream_change, detach,
    is_in_place,
};
pub(crate) use in_place::{InPlace, InPlaceStream};
pub use walk::{Step, convert_tree};

/// Why a file's metadata is not converted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The file or its `._` file is open, or was changed meanwhile.
    #[error("the file is open: run the command again when clients have closed it")]
    InUse,
    /// The file has one of the streams, with other data.
    #[error("the file has a stream with other data: delete the ._ file if it is stale")]
    Conflict,
    /// There is data that no stream stands for.
    #[error("the metadata includes entries that have no stream, such as a Finder comment")]
    UnknownData,
    /// A user who may not write the file can have written the `._` file.
    #[error(
        "a user who may not write the file can have written the ._ file: if you trust it, give it \
         the file's owner and permissions"
    )]
    Untrusted,
    /// Some users may read the file and not the `._` file.
    #[error(
        "some users may read the file but not the ._ file: give both the same owner and permissions"
    )]
    Private,
    /// The `._` file cannot be decoded.
    #[error("the ._ file is invalid, empty, a link, or larger than 64 MiB")]
    Invalid,
    /// A `._` file has no file beside it.
    #[error("the ._ file belongs to no file: delete it if it is not needed")]
    Orphan,
    /// The file system reports an error.
    #[error(transparent)]
    Storage(#[from] BackendError),
    /// The cluster does not respond.
    #[error("{}: check the cluster's health", .0.because)]
    Cluster(Refusal),
}

impl Obstacle {
    /// A stable name for scripts.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::InUse => "in-use",
            Self::Conflict => "conflict",
            Self::UnknownData => "unknown-data",
            Self::Untrusted => "untrusted",
            Self::Private => "private",
            Self::Invalid => "invalid",
            Self::Orphan => "orphan",
            Self::Storage(_) | Self::Cluster(_) => "error",
        }
    }

    fn into_refusal(self) -> Refusal {
        match self {
            Self::Storage(error) => error.into(),
            Self::Cluster(refusal) => refusal,
            Self::InUse => Refusal::new(NtStatus::SHARING_VIOLATION, "the ._ file is in use"),
            _ => Refusal::new(NtStatus::ACCESS_DENIED, "the ._ file cannot be converted"),
        }
    }
}

/// False for the open of a conversion.
fn is_of_client(open: &OpenRecord) -> bool {
    *open.user != Sid::system()
}

const fn record_key(key: FileKey) -> persistence_model::FileKey {
    persistence_model::FileKey {
        volume: key.volume,
        inode: key.inode,
        generation: key.generation,
        stream: key.stream,
    }
}
