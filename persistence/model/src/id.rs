//! Names of records: newtypes over integers, so that one is never taken for another.

use std::fmt;
use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use smb_types::upcase::{eq_ignore_case, upcase};
use smb_types::{ClientGuid, LeaseKey};

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub u64);
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, concat!(stringify!($name), "({:#x})"), self.0) }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{}", self.0) }
        }
    )*};
}

ids! {
    /// A machine of the cluster; chosen by the operator, stable over restarts.
    NodeId;
    /// One run of a node's process, from joining to its end; allocated by NodeJoin, never reused.
    Incarnation;
    /// An open; equals FileId.Persistent, unique in the whole cluster and never recycled.
    OpenId;
    /// A share; also the volume id that clients see.
    ShareId;
    /// A session; chosen by its node as `incarnation << 32 | counter`.
    SessionId;
    /// Milliseconds during which the cluster has had a leader; stamped by the leader, monotone.
    LogTime;
}

impl LogTime {
    /// This time and `ms` milliseconds; saturates.
    #[must_use]
    pub const fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

impl OpenId {
    /// Ids from here on were not counted by the log.
    const LOCAL: u64 = 1 << 63;

    /// The id of the `count`-th open that an incarnation has granted without the log.
    #[must_use]
    pub(crate) const fn given_locally(incarnation: Incarnation, count: u64) -> Self {
        Self(Self::LOCAL | (incarnation.0 & 0x7_FFFF) << 44 | count & 0xFFF_FFFF_FFFF)
    }

    /// Whether a node gave it without the log.
    #[must_use]
    pub(crate) const fn is_given_locally(self) -> bool {
        self.0 & Self::LOCAL != 0
    }
}

impl SessionId {
    /// Builds the id of the `counter`-th session of an incarnation.
    #[must_use]
    pub const fn of(incarnation: Incarnation, counter: u32) -> Self {
        Self(incarnation.0 << 32 | counter as u64)
    }
}

/// A file or one of its streams, independent of its path.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct FileKey {
    /// The volume (file system) that holds it.
    pub volume: u64,
    /// Inode number.
    pub inode: u64,
    /// Tells two files apart that had the same inode number one after the other.
    pub generation: u64,
    /// 0 for the unnamed stream, else a number that the backend derives from the stream's name.
    pub stream: u64,
}

impl FileKey {
    /// The size of a [range](Self::range). All nodes must agree on it.
    pub const RANGE_INODES: u64 = 64;

    /// The unnamed stream of the same file.
    #[must_use]
    pub const fn unnamed(self) -> Self {
        Self { stream: 0, ..self }
    }

    /// For a directory: a key that stands for all its names, and for the files that have no other.
    #[must_use]
    pub const fn contents(self) -> Self {
        Self {
            stream: u64::MAX - 1,
            ..self
        }
    }

    /// Tells whether this is the key of a directory's [contents](Self::contents).
    #[must_use]
    pub const fn is_contents(self) -> bool {
        self.stream == self.contents().stream
    }

    /// A key that stands for the files of an aligned range of [`Self::RANGE_INODES`] inode numbers.
    #[must_use]
    pub const fn range(self) -> Self {
        Self {
            volume: self.volume,
            inode: self.inode - self.inode % Self::RANGE_INODES,
            generation: 0,
            stream: u64::MAX - 2,
        }
    }

    /// Tells whether this is the key of a [range](Self::range).
    #[must_use]
    pub const fn is_range(self) -> bool {
        self.stream == self.range().stream
    }

    /// Tells whether this key stands for several files or names.
    #[must_use]
    pub const fn is_group(self) -> bool {
        self.is_contents() || self.is_range()
    }

    /// Tells whether this is the [key of a name](NameClaim::key).
    #[must_use]
    pub const fn is_name(self) -> bool {
        self.volume == u64::MAX && self.generation == u64::MAX
    }
}

/// A name that is about to be given in a directory, in any of its spellings: a number made of both.
/// Two names may share one, which costs the second request a moment's wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NameClaim(u64);

impl NameClaim {
    /// `name`: the last component of a path.
    #[must_use]
    pub fn new(directory: FileKey, name: &str) -> Self {
        let mut hasher = Fnv1a::default();
        [directory.volume, directory.inode, directory.generation]
            .iter()
            .for_each(|part| hasher.write(&part.to_le_bytes()));
        hasher.write(fold_path(name).as_bytes());
        Self(hasher.finish())
    }

    /// The key reported as changed when the name is no longer about to be given. No file has this
    /// key.
    #[must_use]
    pub const fn key(self) -> FileKey {
        FileKey {
            volume: u64::MAX,
            inode: self.0,
            generation: u64::MAX,
            stream: u64::MAX,
        }
    }
}

/// FNV-1a: the same on every node and with every toolchain.
pub(crate) struct Fnv1a(u64);

impl Default for Fnv1a {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv1a {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
        });
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// A lease: its client and the client's key for it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct LeaseId {
    /// Namespace of the key.
    pub client_guid: ClientGuid,
    /// The client's name for the lease.
    pub key: LeaseKey,
}

/// The form in which names and paths are compared: upper case by the table that file systems here
/// use, separated by `\`, no leading or trailing separator.
#[must_use]
pub fn fold_path(path: &str) -> String {
    let trimmed = path.trim_matches(['/', '\\']);
    let mut folded = if trimmed.contains('/') {
        trimmed.replace('/', "\\")
    } else {
        trimmed.to_owned()
    };
    if folded.is_ascii() {
        folded.make_ascii_uppercase();
        return folded;
    }
    upcase(&folded)
}

/// The rest of `path` below `directory`, in any spelling; empty for the directory itself.
pub(crate) fn path_below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    let mut rest = path.trim_matches(['/', '\\']);
    for name in directory.split(['/', '\\']).filter(|name| !name.is_empty()) {
        let (first, more) = rest.split_once(['/', '\\']).unwrap_or((rest, ""));
        if !eq_ignore_case(first, name) {
            return None;
        }
        rest = more;
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_fold() {
        assert_eq!(fold_path("/Dir/sub\\File.txt"), "DIR\\SUB\\FILE.TXT");
        assert_eq!(fold_path("\\/straße/Ä.txt/"), "STRAßE\\Ä.TXT");
        assert_eq!(SessionId::of(Incarnation(3), 7), SessionId(0x3_0000_0007));
    }
}
