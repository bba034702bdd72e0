//! The gate to the server's own files in a share. Local users may create and rename such names, so
//! each is checked on the descriptor that is then used: type, owner, mode and origin.
//!
//! `resolve` and `tree`, which open everything below a share, hand it each path that starts with
//! such a name. It never changes or removes a refused file. Knows nothing of any file's contents.

mod flaw;
mod refusals;
mod server_user;

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, ResolveFlags},
    io::{Errno, retry_on_intr},
};

use self::flaw::Flaw;
pub(super) use self::server_user::{temporary_name, unnamed_file};
pub use self::{refusals::untrusted_files, server_user::is_server_user};
use super::errno::error;
use crate::{
    BackendError,
    own_file::{OwnFile, Rule, UntrustedFile},
};

/// What callers that pass on error numbers get for a refused file. Health has the details.
pub(super) const REFUSED: Errno = Errno::ACCESS;
const STRAIGHT: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);
/// How often a refused file is moved out of the way in one call.
const MOVES_MAX: usize = 3;

/// Why the gate gave no descriptor.
#[derive(Debug)]
pub(super) enum GateError {
    Refused(Box<UntrustedFile>),
    Os(Errno),
}

impl GateError {
    pub(super) fn in_call(self, op: &'static str, path: &str) -> BackendError {
        match self {
            Self::Refused(file) => BackendError::Untrusted(file),
            Self::Os(errno) => error(op, path, errno),
        }
    }
}

impl From<Errno> for GateError {
    fn from(errno: Errno) -> Self {
        Self::Os(errno)
    }
}

impl From<GateError> for Errno {
    fn from(error: GateError) -> Self {
        match error {
            GateError::Refused(_) => REFUSED,
            GateError::Os(errno) => errno,
        }
    }
}

impl From<GateError> for io::Error {
    fn from(error: GateError) -> Self {
        match error {
            GateError::Refused(file) => Self::new(io::ErrorKind::PermissionDenied, file),
            GateError::Os(errno) => errno.into(),
        }
    }
}

/// A path that starts with a name of the server's. Only the gate opens it.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnPath<'a> {
    kind: OwnFile,
    whole: &'a [u8],
    name: &'a [u8],
    /// The path below that name.
    rest: Option<&'a [u8]>,
}

impl From<OwnFile> for OwnPath<'static> {
    fn from(kind: OwnFile) -> Self {
        Self::of(kind.name().as_bytes()).expect("a name of the server's")
    }
}

impl<'a> OwnPath<'a> {
    /// None for any other path, at the cost of one comparison.
    pub(super) fn of(whole: &'a [u8]) -> Option<Self> {
        whole.strip_prefix(OwnFile::Marker.name().as_bytes())?;
        let mut parts = whole.splitn(2, |byte| *byte == b'/');
        let name = parts.next()?;
        Some(Self {
            kind: OwnFile::of(name)?,
            whole,
            name,
            rest: parts.next().filter(|rest| !rest.is_empty()),
        })
    }

    /// Opens it below a directory, and follows no link.
    pub(super) fn open(
        self,
        below: impl AsFd,
        flags: OFlags,
        mode: Mode,
    ) -> Result<OwnedFd, GateError> {
        let below = below.as_fd();
        let Some(rest) = self.rest else {
            return self.open_name(below, flags, mode);
        };
        let directory = self.open_name(below, OFlags::PATH, Mode::empty())?;
        let directory = directory.as_fd();
        if self.kind != OwnFile::Journals {
            return Ok(open_straight(directory, rest, flags, mode, STRAIGHT)?);
        }
        // The bytes of a journal are written into another file.
        let journal = Rule {
            file_type: FileType::RegularFile,
            ..self.kind.rule()
        };
        open_checked(directory, rest, journal, flags, mode)?
            .map_err(|flaw| self.refuse(below, self.whole, &flaw))
    }

    /// The reason for which the gate refuses it; None also if it is missing or cannot be read.
    pub(super) fn refusal(self, below: impl AsFd) -> Option<Box<UntrustedFile>> {
        match self.open(below, OFlags::PATH, Mode::empty()) {
            Err(GateError::Refused(file)) => Some(file),
            Ok(_) | Err(GateError::Os(_)) => None,
        }
    }

    fn open_name(
        self,
        below: BorrowedFd<'_>,
        flags: OFlags,
        mode: Mode,
    ) -> Result<OwnedFd, GateError> {
        let (rule, mut moves) = (self.kind.rule(), 0..MOVES_MAX);
        loop {
            let flaw = match open_checked(below, self.name, rule, flags, mode)? {
                Ok(file) => return Ok(file),
                Err(flaw) => flaw,
            };
            if !rule.is_replaceable || moves.next().is_none() || self.move_away(below).is_err() {
                return Err(self.refuse(below, self.name, &flaw));
            }
        }
    }

    /// Gives a refused file another name, under which health reports it.
    fn move_away(self, below: BorrowedFd<'_>) -> Result<(), Errno> {
        static MOVING: Mutex<()> = Mutex::new(());
        // Only threads that have met a refused file wait here.
        let _alone = MOVING.lock();
        let rule = self.kind.rule();
        // Another thread or node may have replaced it.
        let Ok(Err(flaw)) = open_checked(below, self.name, rule, OFlags::PATH, Mode::empty())
        else {
            return Ok(());
        };
        let name = temporary_name(OwnFile::Refused);
        match fs::renameat(below, self.name, below, &name) {
            Err(Errno::NOENT) => return Ok(()),
            moved => moved?,
        }
        refusals::record(below, name.as_bytes(), |path| flaw.moved(self.name, path));
        Ok(())
    }

    fn refuse(self, below: BorrowedFd<'_>, path: &[u8], flaw: &Flaw) -> GateError {
        let file = refusals::record(below, path, |path| flaw.explain(self.kind, path));
        GateError::Refused(Box::new(file))
    }
}

/// Opens a directory of the server's.
pub(super) fn directory(below: impl AsFd, kind: OwnFile) -> Result<OwnedFd, GateError> {
    OwnPath::from(kind).open(below, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
}

/// Fails if one of these files is there and refused.
pub(super) fn refuse_untrusted(below: impl AsFd, kinds: &[OwnFile]) -> Result<(), GateError> {
    let refusal = |kind: &OwnFile| OwnPath::from(*kind).refusal(&below);
    let refused = kinds.iter().find_map(refusal);
    refused.map_or(Ok(()), |file| Err(GateError::Refused(file)))
}

/// Replaces the ACCESS_DENIED of a call by its cause, if that is a refused file on its path.
pub(super) fn explain(below: impl AsFd, path: &str, failure: BackendError) -> BackendError {
    let own = OwnPath::of(path.as_bytes());
    let own = own.filter(|_| matches!(failure, BackendError::AccessDenied { .. }));
    (own.and_then(|own| own.refusal(below))).map_or(failure, BackendError::Untrusted)
}

/// Checks the refused files of a share again, so that health drops those that were repaired.
pub(super) fn check_again(root: impl AsFd) {
    refusals::retain_refused(root.as_fd(), |directory, path| {
        let own = OwnPath::of(path).ok_or(Errno::NOENT)?;
        if own.kind == OwnFile::Refused {
            return fs::statat(directory, path, AtFlags::SYMLINK_NOFOLLOW).map(|_| true);
        }
        match own.open(directory, OFlags::PATH, Mode::empty()) {
            Ok(_) => Ok(false),
            Err(GateError::Refused(_)) => Ok(true),
            Err(GateError::Os(errno)) => Err(errno),
        }
    });
}

/// Opens an entry of a directory if it meets a rule.
fn open_checked(
    directory: BorrowedFd<'_>,
    name: &[u8],
    rule: Rule,
    flags: OFlags,
    mode: Mode,
) -> Result<Result<OwnedFd, Flaw>, Errno> {
    // A FUSE mount can claim any owner. An operator may give the snapshots a disk of their own.
    let mut resolve = STRAIGHT;
    resolve.set(
        ResolveFlags::NO_XDEV,
        rule.name != OwnFile::Snapshots.name(),
    );
    let is_new = flags.contains(OFlags::CREATE | OFlags::EXCL);
    let file = match open_straight(directory, name, flags | OFlags::NOFOLLOW, mode, resolve) {
        Ok(file) if is_new => return Ok(Ok(file)),
        Ok(file) => file,
        Err(Errno::XDEV) => return Ok(Err(Flaw::Mounted)),
        // A user's link, socket or closed directory fails in its own way.
        Err(errno) if !is_new && errno != Errno::NOENT && flags != OFlags::PATH => {
            return match open_checked(directory, name, rule, OFlags::PATH, Mode::empty()) {
                Ok(Err(flaw)) => Ok(Err(flaw)),
                Ok(Ok(_)) | Err(_) => Err(errno),
            };
        }
        Err(errno) => return Err(errno),
    };
    // The lookup has fetched the attributes. Only a refusal is worth a question to the storage.
    let flaw = |how| Flaw::of(rule, file.as_fd(), directory, how);
    let mut found = match flaw(AtFlags::STATX_DONT_SYNC)? {
        Some(_) => flaw(AtFlags::STATX_FORCE_SYNC)?,
        None => None,
    };
    if found.is_none() && rule.file_type == FileType::Directory {
        found = Flaw::of_origin(file.as_fd())?;
    }
    Ok(found.map_or(Ok(file), Err))
}

fn open_straight(
    directory: BorrowedFd<'_>,
    path: &[u8],
    mut flags: OFlags,
    mode: Mode,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    // A user's pipe or kernel lease must not make the call wait.
    if !flags.contains(OFlags::PATH) {
        flags |= OFlags::NONBLOCK | OFlags::NOCTTY;
    }
    retry_on_intr(|| fs::openat2(directory, path, flags | OFlags::CLOEXEC, mode, resolve))
}
