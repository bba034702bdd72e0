//! What keeps a file from passing the gate, and the remedy.

use std::{
    os::fd::{AsRawFd as _, BorrowedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{self, AtFlags, FileType},
    io::Errno,
};

use super::server_user::{NewFile, is_server_user, stat};
use crate::{
    ntacl,
    own_file::{OwnFile, Rule, Trust, UntrustedFile, printable},
    xname::VALUE_BYTES_MAX,
};

/// The permission bits of the group, which are also the mask of a POSIX ACL, and of others.
const OF_OTHERS: u16 = 0o077;

/// Why a file is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flaw {
    /// Its type, and the right one.
    Type(FileType, FileType),
    Mounted,
    /// Its owner.
    Owner(u32),
    /// Its permission bits.
    Mode(u16),
    /// It has this attribute: an SMB client has made it under another name.
    OfClient(&'static str),
    /// No file of its name is ever read.
    Unexpected,
}

impl Flaw {
    /// Checks the type, owner and mode of a file in a directory.
    pub(super) fn of(
        rule: Rule,
        file: BorrowedFd<'_>,
        directory: BorrowedFd<'_>,
        how: AtFlags,
    ) -> Result<Option<Self>, Errno> {
        let found = stat(file, how)?;
        let (uid, mode) = (found.stx_uid, found.stx_mode);
        let file_type = FileType::from_raw_mode(mode.into());
        let is_verified = match rule.trust {
            Trust::Never => return Ok(Some(Self::Unexpected)),
            Trust::Private => false,
            Trust::Verified => true,
        };
        if file_type != rule.file_type {
            return Ok(Some(Self::Type(file_type, rule.file_type)));
        }
        let is_trusted = is_server_user(uid)
            || (is_verified && uid == stat(directory, how)?.stx_uid)
            || NewFile::in_directory(directory)?.is_some_and(|new| new.uid == uid);
        if !is_trusted {
            return Ok(Some(Self::Owner(uid)));
        }
        // Some file systems show the same mode for all files.
        let is_open = !is_verified
            && mode & OF_OTHERS != 0
            && NewFile::in_directory(directory)?.is_none_or(|new| new.mode & OF_OTHERS == 0);
        Ok(is_open.then_some(Self::Mode(mode & 0o7777)))
    }

    /// The directories of SMB clients belong to the server's user, too, and a local user can rename
    /// them. Only they have a security descriptor.
    pub(super) fn of_origin(directory: BorrowedFd<'_>) -> Result<Option<Self>, Errno> {
        // The descriptor may be O_PATH.
        let path = format!("/proc/self/fd/{}", directory.as_raw_fd());
        let mut names = vec![0; 1024];
        let mut listed = fs::listxattr(&path, &mut names[..]);
        if listed == Err(Errno::RANGE) {
            names.resize(VALUE_BYTES_MAX, 0);
            listed = fs::listxattr(&path, &mut names[..]);
        }
        match listed {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(None),
            length => names.truncate(length?),
        }
        let has =
            |wanted: &&str| (names.split(|byte| *byte == 0)).any(|it| it == wanted.as_bytes());
        let descriptors = [ntacl::XATTR_NAME, ntacl::XATTR_NAME_UNPRIVILEGED];
        Ok(descriptors.into_iter().find(has).map(Self::OfClient))
    }

    /// The report of a file that stays where it is.
    pub(super) fn explain(self, kind: OwnFile, path: PathBuf) -> UntrustedFile {
        let (quoted, uid) = (quoted(&path), rustix::process::geteuid().as_raw());
        let all = if kind == OwnFile::Journals { " -R" } else { "" };
        let if_own = |command: String| {
            format!(
                "if Holdfast made it, and a restore or an administrator has changed it, run \
                 `{command}`; otherwise move it out of the share"
            )
        };
        let remedy = match self {
            Self::Owner(_) if kind.rule().trust == Trust::Verified => {
                if_own(format!("chown -h {uid} {quoted}"))
            }
            Self::Owner(_) | Self::Mode(_) => if_own(format!(
                "chown -h{all} {uid} {quoted} && chmod{all} go= {quoted}"
            )),
            Self::OfClient(attribute) => if_own(format!("setfattr -x {attribute} {quoted}")),
            Self::Mounted => "unmount it".to_owned(),
            Self::Type(..) | Self::Unexpected => "move it out of the share".to_owned(),
        };
        UntrustedFile {
            path,
            cause: self.cause(),
            remedy,
        }
    }

    /// The report of a file that had this name, and was moved to `path`.
    pub(super) fn moved(self, name: &[u8], path: PathBuf) -> UntrustedFile {
        let (name, cause) = (name.escape_ascii(), self.cause());
        UntrustedFile {
            path,
            cause: format!("it had the name {name} and {cause}"),
            remedy: "Holdfast makes a new one; check what this one holds, and delete it".to_owned(),
        }
    }

    fn cause(self) -> String {
        match self {
            Self::Type(found, wanted) => {
                format!("it is {} and not {}", noun(found), noun(wanted))
            }
            Self::Mounted => "it is a mount point".to_owned(),
            Self::Owner(uid) => format!("it belongs to uid {uid} and not to the server's user"),
            Self::Mode(mode) => format!("its mode {mode:04o} lets other users in"),
            Self::OfClient(_) => "it has the ACL of an SMB client's folder".to_owned(),
            Self::Unexpected => "Holdfast keeps no file of this name".to_owned(),
        }
    }
}

const fn noun(file_type: FileType) -> &'static str {
    match file_type {
        FileType::RegularFile => "a regular file",
        FileType::Directory => "a directory",
        FileType::Symlink => "a symbolic link",
        _ => "a special file",
    }
}

/// A path as one word for a shell.
fn quoted(path: &Path) -> String {
    format!("'{}'", printable(path).replace('\'', r"'\''"))
}
