//! The server's own files in a share, and what each must be before it is used (docs/design/files.md,
//! The server's own files). Touches no file: `posix/own` applies these rules.

use std::path::{Path, PathBuf};

use rustix::fs::FileType;

use crate::name::{JOURNALS, MARKER, SET_ASIDE};

/// A part of a name that cannot be guessed: local users may set the pointers of their own files.
pub(crate) fn random_name() -> String {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system's random generator works");
    hex::encode(bytes)
}

/// A kind of file that the server keeps in a share. Their names start with `.holdfast-volume`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OwnFile {
    /// The marker.
    Marker,
    /// The file whose bytes the nodes lock.
    Lock,
    /// The directory of the failover journals.
    Journals,
    /// The store of large streams, attributes and ACLs.
    LargeValues,
    /// The paths of removed shares that may have large values of this share's files.
    FormerShares,
    /// Share snapshots and writable layers.
    Snapshots,
    /// Files that were deleted while others have them open.
    SetAside,
    /// The directory of one node.
    Node,
    /// The directory of a coherence check.
    Check,
    /// The directory in which a node probes the file system.
    Probe,
    /// The symbolic link that announces the replacement of a name.
    Intent,
    /// The copy of a rewrite, and the hidden names of a replacement.
    Rewrite,
    /// Any other file that lives for one operation.
    Temporary,
    /// A refused file that was moved out of the way.
    Refused,
}

/// Who may have written a file that is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trust {
    /// The server acts on its contents: it is the server's, and closed to all others.
    Private,
    /// Its contents are verified or unimportant. It may also belong to the owner of its directory,
    /// and have any mode, as after a recursive `chown` or `chmod` of the share.
    Verified,
    /// It is created under a new name, and never opened again.
    Never,
}

/// The row of one kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    /// Its name, or the start of its names if that ends with a dot.
    pub(crate) name: &'static str,
    pub(crate) file_type: FileType,
    pub(crate) trust: Trust,
    /// It holds nothing that a client can ask for, so a refused one makes way for a new one.
    pub(crate) is_replaceable: bool,
}

impl OwnFile {
    /// All kinds. A kind comes before those whose prefix its names have, too.
    pub const ALL: [Self; 14] = [
        Self::Marker,
        Self::Lock,
        Self::Journals,
        Self::LargeValues,
        Self::FormerShares,
        Self::Snapshots,
        Self::SetAside,
        Self::Node,
        Self::Check,
        Self::Probe,
        Self::Intent,
        Self::Rewrite,
        Self::Refused,
        Self::Temporary,
    ];

    pub(crate) const fn rule(self) -> Rule {
        use FileType::{Directory, RegularFile, Symlink};
        use Trust::{Never, Private, Verified};
        let (name, file_type, trust) = match self {
            Self::Marker => (MARKER, RegularFile, Verified),
            Self::Lock => (".holdfast-volume.lock", RegularFile, Verified),
            Self::Journals => (JOURNALS, Directory, Private),
            Self::LargeValues => (".holdfast-volume.large", Directory, Private),
            Self::FormerShares => (".holdfast-volume.former-shares", Directory, Private),
            Self::Snapshots => (".holdfast-volume.snapshots", Directory, Private),
            Self::SetAside => (SET_ASIDE, Directory, Private),
            Self::Node => (".holdfast-volume.node.", Directory, Verified),
            Self::Check => (".holdfast-volume.check.", Directory, Verified),
            Self::Probe => (".holdfast-volume.probe.", Directory, Private),
            Self::Intent => (".holdfast-volume.rewrite.replace.", Symlink, Verified),
            Self::Rewrite => (".holdfast-volume.rewrite.", RegularFile, Never),
            Self::Refused => (".holdfast-volume.refused.", RegularFile, Never),
            Self::Temporary => (".holdfast-volume.", RegularFile, Never),
        };
        Rule {
            name,
            file_type,
            trust,
            is_replaceable: matches!(self, Self::Lock | Self::SetAside | Self::Node),
        }
    }

    /// Its name. For a kind with many files, the start of their names.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.rule().name
    }

    /// The name of one of the many files of this kind.
    pub(crate) fn named(self, suffix: impl std::fmt::Display) -> String {
        format!("{}{suffix}", self.name())
    }

    /// The kind of a name on disk; None for a name that is not the server's.
    pub(crate) fn of(name: &[u8]) -> Option<Self> {
        if !name.starts_with(MARKER.as_bytes()) {
            return None;
        }
        let has_name = |kind: &Self| match name.strip_prefix(kind.name().as_bytes()) {
            Some(rest) if *kind == Self::Intent => !rest.contains(&b'.'),
            Some(rest) => rest.is_empty() || kind.name().ends_with('.'),
            None => false,
        };
        Self::ALL
            .into_iter()
            .find(has_name)
            .or(Some(Self::Temporary))
    }
}

/// A file that has a name of the server's, and that the server does not use.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{} is not used, because {cause}: {remedy}", self.shown_path())]
pub struct UntrustedFile {
    /// Its absolute path.
    pub path: PathBuf,
    /// What is wrong with it, as a clause.
    pub cause: String,
    /// What the operator can do.
    pub remedy: String,
}

impl UntrustedFile {
    /// Its path without control characters: users choose the names of the directories.
    #[must_use]
    pub fn shown_path(&self) -> String {
        printable(&self.path)
    }
}

pub(crate) fn printable(path: &Path) -> String {
    path.to_string_lossy().replace(char::is_control, "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_one_kind() {
        for kind in OwnFile::ALL {
            let suffix = if kind.name().ends_with('.') { "1" } else { "" };
            assert_eq!(OwnFile::of(kind.named(suffix).as_bytes()), Some(kind));
        }
        let of = |name: String| OwnFile::of(name.as_bytes());
        assert_eq!(of(OwnFile::Intent.named("1.2.old")), Some(OwnFile::Rewrite));
        assert_eq!(of(OwnFile::Lock.named("s")), Some(OwnFile::Temporary));
        assert_eq!(of(OwnFile::Marker.named("s")), Some(OwnFile::Temporary));
        assert_eq!(of(".holdfast".to_owned()), None);
    }
}
