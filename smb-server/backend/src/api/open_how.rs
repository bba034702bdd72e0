//! The arguments of an open.

use smb_types::access::{CreateDisposition, FileAttributes};

use super::{CreateArgs, MustBe, Stability, Want};
use crate::FileKind;

/// How to open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenHow {
    /// What to do when it exists and when it does not. An overwriting disposition overwrites during
    /// the call; a caller that must arbitrate first opens with `Open` and calls
    /// `BackendFile::overwrite` later.
    pub disposition: CreateDisposition,
    /// Which kind it must be.
    pub must_be: MustBe,
    /// What the descriptor must be good for.
    pub want: Want,
    /// What a new file gets.
    pub create: CreateArgs,
    /// `Stable`: a new or overwritten file and its name are on disk before the call returns.
    pub stability: Stability,
}

impl OpenHow {
    /// Opens what exists.
    #[must_use]
    pub fn existing(want: Want) -> Self {
        Self {
            disposition: CreateDisposition::Open,
            must_be: MustBe::Either,
            want,
            create: CreateArgs::default(),
            stability: Stability::Cached,
        }
    }

    /// Creates what must not exist, for reading and writing.
    #[must_use]
    pub fn create_new(kind: FileKind) -> Self {
        let must_be = match kind {
            FileKind::File => MustBe::File,
            FileKind::Directory => MustBe::Directory,
        };
        let want = if kind == FileKind::File {
            Want::READ_WRITE
        } else {
            Want::READ
        };
        let attributes = if kind == FileKind::File {
            FileAttributes::ARCHIVE
        } else {
            FileAttributes::NONE
        };
        let create = CreateArgs {
            kind,
            attributes,
            ..CreateArgs::default()
        };
        Self {
            disposition: CreateDisposition::Create,
            must_be,
            want,
            create,
            stability: Stability::Cached,
        }
    }
}
