//! The arguments and results of a backend's calls.

use std::fmt::Debug;

use smb_types::access::FileAttributes;

use crate::{FileKind, Metadata, RelPath, UnixOwner};

/// What the descriptor must be good for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Want {
    /// Read data, or list a directory.
    pub read: bool,
    /// Write data.
    pub write: bool,
}

impl Want {
    /// Attributes, security and names only; needs no read permission.
    pub const PATH_ONLY: Self = Self {
        read: false,
        write: false,
    };
    /// Read data.
    pub const READ: Self = Self {
        read: true,
        write: false,
    };
    /// Write data.
    pub const WRITE: Self = Self {
        read: false,
        write: true,
    };
    /// Both.
    pub const READ_WRITE: Self = Self {
        read: true,
        write: true,
    };
}

/// Which kind the caller insists on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MustBe {
    /// Takes either; what is created is what `CreateArgs::kind` says.
    #[default]
    Either,
    /// NON_DIRECTORY_FILE: else `IsADirectory`.
    File,
    /// DIRECTORY_FILE: else `NotADirectory`.
    Directory,
}

/// One extended attribute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ea {
    /// Its name; compared without case.
    pub name: String,
    /// Its value; setting an empty one removes the attribute.
    pub value: Vec<u8>,
}

/// What a new file gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateArgs {
    /// File or directory.
    pub kind: FileKind,
    /// DOS attributes; the caller adds ARCHIVE where Windows does.
    pub attributes: FileAttributes,
    /// A self-relative security descriptor to store.
    pub security_descriptor: Option<Vec<u8>>,
    /// Extended attributes.
    pub eas: Vec<Ea>,
    /// Bytes to reserve; 0 for none.
    pub allocation: u64,
    /// POSIX mode; None is 0666 or 0777 less the umask.
    pub mode: Option<u32>,
    /// Takes bits away from that mode.
    pub mode_limit: Option<crate::ModeLimit>,
    /// Whom it belongs to on disk; None: the server's own user.
    pub owner: Option<UnixOwner>,
    /// Stored with it, so that a replayed request knows its own file; 0: none.
    pub creator: u64,
}

impl Default for CreateArgs {
    fn default() -> Self {
        Self {
            kind: FileKind::File,
            attributes: FileAttributes::ARCHIVE,
            security_descriptor: None,
            eas: Vec::new(),
            allocation: 0,
            mode: None,
            mode_limit: None,
            owner: None,
            creator: 0,
        }
    }
}

/// What overwriting leaves behind: no data, no named streams, no old extended attributes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Overwrite {
    /// The attributes that replace the old ones.
    pub attributes: FileAttributes,
    /// The extended attributes that replace the old ones.
    pub eas: Vec<Ea>,
    /// Bytes to reserve; 0 for none.
    pub allocation: u64,
}

/// What `lookup` gives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Metadata, with the key.
    pub metadata: Metadata,
    /// The path with the spelling on disk.
    pub path: RelPath,
}

/// One line of a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The name as on disk.
    pub name: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// What [`crate::BackendFile::ea_lengths_of`] says of it; None as long as it was not asked.
    pub ea_lengths: Option<Vec<(usize, usize)>>,
}

/// One named stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamInfo {
    /// Its name, without colons and `$DATA`.
    pub name: String,
    /// Its size.
    pub size: u64,
    /// Bytes it takes.
    pub allocation: u64,
}

/// A stretch of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// First byte.
    pub offset: u64,
    /// Count.
    pub length: u64,
}

/// What [`crate::BackendFile::read_at_hand`] has appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AtHand {
    /// So many bytes: all that were asked for, or all up to the end of the file.
    Whole(usize),
    /// So many bytes; for what follows a read would have to wait.
    InPart(usize),
    /// Nothing: the file system does not tell.
    Unknown,
}
