//! From a path as a client spells it to the path on disk, never leaving the share root.
//!
//! The kernel enforces the fence: every open goes through `openat2` with RESOLVE_BENEATH from the
//! root descriptor. A path says whether its links are followed, and which directory they cannot
//! leave; by default that is the share.

use std::borrow::Cow;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Instant;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RawDir, ResolveFlags, SeekFrom, Statx};
use rustix::io::Errno;

use super::errno::{error, walk_error};
use super::mapped_names::{has_stand_ins, on_disk, path_on_disk, shown};
use super::names::{KnownNames, STAMP};
use super::own::OwnPath;
use super::{blocked_files, replace};
use crate::{BackendError, RelPath, Result, name};

const RESOLVE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_MAGICLINKS);
const STRAIGHT: ResolveFlags = RESOLVE.union(ResolveFlags::NO_SYMLINKS);
const LISTABLE: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY);
/// The kernel answers EAGAIN when a directory on the way is renamed; that cannot go on for ever.
const RESOLVE_TRIES: usize = 64;
const LIST_BUFFER_BYTES: usize = 32 * 1024;
/// A directory with so many names can be listed, whatever memory they take.
pub(super) const DIRECTORY_NAMES_MAX: usize = 4_000_000;

/// What a network file system reads of a directory in one request, at least.
const REMOTE_LIST_BYTES: usize = 4096;
/// Most bytes of a directory entry besides its name.
const ENTRY_BYTES: usize = 32;

#[cfg(test)]
thread_local! {
    /// The names that this thread has had the kernel look up.
    pub(super) static LOOKUPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Opens a path in its own spelling, under its rules for symbolic links. A link that is not
/// followed can only be opened with O_PATH: ELOOP else.
pub(super) fn open_path(
    root: BorrowedFd<'_>,
    path: &RelPath,
    mut flags: OFlags,
) -> Result<OwnedFd, Errno> {
    let ((top, rest), mode) = (path.split_at_root(), Mode::empty());
    if rest.is_empty() || (top.is_empty() && !path.is_no_follow()) {
        return open_beneath(root, path.as_str(), flags, mode);
    }
    if path.is_no_follow() && !flags.contains(OFlags::DIRECTORY) {
        flags |= OFlags::NOFOLLOW;
    }
    // Most paths have no link, and take one call.
    match open_resolved(root, path.as_str(), flags, mode, STRAIGHT) {
        Err(Errno::LOOP) if !top.is_empty() => {}
        done => return done,
    }
    let top = open_beneath(root, top, OFlags::PATH | OFlags::DIRECTORY, mode)?;
    let resolve = if path.is_no_follow() {
        STRAIGHT
    } else {
        RESOLVE
    };
    open_resolved(top.as_fd(), rest, flags, mode, resolve)
}

/// Opens an entry of a directory for names and attributes, even a symbolic link.
pub(super) fn open_entry(directory: BorrowedFd<'_>, name: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW;
    open_resolved(directory, name, flags, Mode::empty(), STRAIGHT)
}

/// Opens below the root with the path exactly as given.
pub(super) fn open_beneath(
    root: BorrowedFd<'_>,
    path: &str,
    flags: OFlags,
    mode: Mode,
) -> Result<OwnedFd, Errno> {
    open_resolved(root, path, flags, mode, RESOLVE)
}

/// The same for names and attributes only, where no link is on the way: ELOOP else.
pub(super) fn open_straight(root: BorrowedFd<'_>, path: &str) -> Result<OwnedFd, Errno> {
    open_resolved(root, path, OFlags::PATH, Mode::empty(), STRAIGHT)
}

fn open_resolved(
    root: BorrowedFd<'_>,
    path: &str,
    flags: OFlags,
    mode: Mode,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    if blocked_files::are_expected() {
        blocked_files::wait_for_entry(root, path);
        match look_up(root, path, flags, mode, STRAIGHT) {
            Err(Errno::LOOP) if resolve != STRAIGHT => blocked_files::wait_behind_links(root, path),
            done => return done,
        }
    }
    look_up(root, path, flags, mode, resolve)
}

fn look_up(
    root: BorrowedFd<'_>,
    path: &str,
    flags: OFlags,
    mode: Mode,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    let path = if path.is_empty() { "." } else { path };
    #[cfg(test)]
    LOOKUPS.set(LOOKUPS.get() + path.split('/').count());
    if let Some(own) = OwnPath::of(path.as_bytes()) {
        return Ok(own.open(root, flags, mode)?);
    }
    let path = path_on_disk(root, path);
    let mut tries = 0;
    loop {
        match fs::openat2(root, &*path, flags | OFlags::CLOEXEC, mode, resolve) {
            Err(Errno::AGAIN) if tries < RESOLVE_TRIES => tries += 1,
            Err(Errno::INTR) => {}
            done => return done,
        }
    }
}

/// Where a path leads.
#[derive(Debug)]
pub(super) enum Resolved {
    /// There, in this spelling.
    Found(RelPath),
    /// Its directory is there, in this spelling, and has no such name.
    Missing(RelPath),
}

impl Resolved {
    /// The spelling on disk of what was asked for; `NotFound` when it is missing.
    pub(super) fn found(self, asked: &RelPath) -> Result<RelPath> {
        match self {
            Self::Found(found) => Ok(found),
            Self::Missing(_) => Err(BackendError::NotFound {
                path: asked.as_str().to_owned(),
            }),
        }
    }
}

/// Finds the spelling on disk.
pub(super) fn spell(root: BorrowedFd<'_>, known: &KnownNames, path: &RelPath) -> Result<Resolved> {
    match open_path(root, path, OFlags::PATH) {
        Ok(_) => Ok(Resolved::Found(path.clone())),
        Err(Errno::NOENT) => respell(root, known, path),
        Err(_) => spell_each(root, known, path),
    }
}

/// The same of a path that was not found in this very spelling, or is about to be made in it.
pub(super) fn respell(
    root: BorrowedFd<'_>,
    known: &KnownNames,
    path: &RelPath,
) -> Result<Resolved> {
    // Mostly the directory is spelled right and only its last name is new.
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return spell_each(root, known, path);
    };
    let Ok(directory) = open_listable(root, &parent) else {
        return spell_each(root, known, path);
    };
    match find_in(directory.as_fd(), known, &parent, name)? {
        Some(spelling) => (parent.join_again(&spelling))
            .map(Resolved::Found)
            .map_err(|e| BackendError::from_path(e, path.as_str())),
        None => Ok(Resolved::Missing(parent)),
    }
}

/// Opens a directory for [`find_in`].
fn open_listable(root: BorrowedFd<'_>, directory: &RelPath) -> Result<OwnedFd, Errno> {
    open_path(root, directory, LISTABLE)
}

/// The same where no link is on the way: ELOOP else.
pub(super) fn open_listable_straight(
    root: BorrowedFd<'_>,
    directory: &str,
) -> Result<OwnedFd, Errno> {
    open_resolved(root, directory, LISTABLE, Mode::empty(), STRAIGHT)
}

/// Opens a path from its directory, if that is open: each name that is looked up is a round trip on
/// a network file system. A link is followed from the root, under the rules of the path.
fn open_next(
    root: BorrowedFd<'_>,
    directory: Option<&OwnedFd>,
    path: &RelPath,
) -> Result<OwnedFd, Errno> {
    match (directory.zip(path.file_name())).map(|(at, name)| open_straight(at.as_fd(), name)) {
        Some(done @ (Ok(_) | Err(Errno::NOENT))) => done,
        _ => open_path(root, path, OFlags::PATH),
    }
}

/// Finds the spelling of one component after the other.
fn spell_each(root: BorrowedFd<'_>, known: &KnownNames, path: &RelPath) -> Result<Resolved> {
    let mut components = path.components().peekable();
    let mut found = RelPath::root().looked_up_like(path);
    let mut at = None;
    while let Some(component) = components.next() {
        let exact = found
            .join_again(component)
            .map_err(|e| BackendError::from_path(e, path.as_str()))?;
        match open_next(root, at.as_ref(), &exact) {
            Ok(fd) => {
                (found, at) = (exact, Some(fd));
                continue;
            }
            Err(Errno::NOENT) => {}
            Err(e) => return Err(walk_error("openat2", path.as_str(), e)),
        }
        let directory = at.and_then(|at| open_listable_straight(at.as_fd(), "").ok());
        let directory = directory
            .map_or_else(|| open_listable(root, &found), Ok)
            .map_err(|e| walk_error("openat2", found.as_str(), e))?;
        match find_in(directory.as_fd(), known, &found, component)? {
            Some(spelling) => {
                found = found
                    .join_again(&spelling)
                    .map_err(|e| BackendError::from_path(e, path.as_str()))?;
                at = components
                    .peek()
                    .and_then(|_| open_next(root, Some(&directory), &found).ok());
            }
            None if components.peek().is_none() => return Ok(Resolved::Missing(found)),
            None => {
                return Err(BackendError::ParentNotFound {
                    path: path.as_str().to_owned(),
                });
            }
        }
    }
    Ok(Resolved::Found(found))
}

/// Looks through a directory for a name in another spelling; of several the first in byte order, so
/// that all nodes choose alike. `fd` must be open for reading and not be shared.
pub(super) fn find_in(
    fd: BorrowedFd<'_>,
    known: &KnownNames,
    directory: &RelPath,
    wanted: &str,
) -> Result<Option<String>> {
    // The server's own names have one spelling.
    if name::is_marker(wanted) {
        return Ok(None);
    }
    if directory.is_exact() {
        let find = || replace::find_exact(fd, &path_on_disk(fd, wanted));
        let mount = known.mounts.as_ref().map(|all| all.of_descriptor(fd));
        let is_ceph_fuse = (mount.transpose()?).is_some_and(|it| it.page_cache.is_ceph_fuse());
        let found = is_ceph_fuse.then(find).flatten();
        let found = found.filter(|kind| *kind != FileType::Symlink || directory.is_no_follow());
        return Ok(found.map(|_| wanted.to_owned()));
    }
    let before = match search(fd, known, directory, wanted)? {
        Search::Found(name) => return Ok(Some(name)),
        Search::Missing => return Ok(None),
        Search::Unseen(before) => before,
    };
    // Another node may have changed the spelling, and moved the entry to a part that was read.
    let now = stamp_of(fd, directory)?;
    if is_unchanged(&before, &now) {
        return Ok(None);
    }
    fs::seek(fd, SeekFrom::Start(0)).map_err(|e| error("lseek", directory.as_str(), e))?;
    Ok(match search(fd, known, directory, wanted)? {
        Search::Found(name) => Some(name),
        Search::Missing | Search::Unseen(_) => None,
    })
}

/// The result of one search of a directory.
enum Search {
    Found(String),
    Missing,
    /// Missing, unless the directory has changed since it had these times.
    Unseen(Box<Statx>),
}

fn stamp_of(fd: BorrowedFd<'_>, directory: &RelPath) -> Result<Statx> {
    fs::statx(fd, "", AtFlags::EMPTY_PATH, STAMP).map_err(|e| error("statx", directory.as_str(), e))
}

fn is_unchanged(before: &Statx, now: &Statx) -> bool {
    let changed = |stat: &Statx| (stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec);
    changed(before) == changed(now)
}

fn search(
    fd: BorrowedFd<'_>,
    known: &KnownNames,
    directory: &RelPath,
    wanted: &str,
) -> Result<Search> {
    let confirmed =
        |stat: &Statx, all: Option<Vec<String>>| confirm(fd, directory, wanted, stat, all?);
    let (mut began, mut stat) = (Instant::now(), stamp_of(fd, directory)?);
    if let Some(found) = confirmed(&stat, known.spellings(&stat, wanted)) {
        return Ok(found);
    }
    // One thread reads it, and no other of this process changes it meanwhile: the others know what
    // it found.
    let alone = known.alone_at_once(&stat).filter(|_| !known.has(&stat));
    let _alone = if let Some(alone) = alone {
        alone
    } else {
        let alone = known.alone(&stat);
        (began, stat) = (Instant::now(), stamp_of(fd, directory)?);
        if let Some(found) = confirmed(&stat, known.known_spellings(&stat, wanted)) {
            return Ok(found);
        }
        alone
    };
    let mut reading = known.reading(began, stat);
    let found = read(fd, known, directory, wanted, &stat, |raw, kind| {
        reading.add(fd, raw, kind);
    })?;
    known.learn(reading);
    Ok(found)
}

/// Looks on disk for the spellings that the cache has. None: only a read can tell.
fn confirm(
    fd: BorrowedFd<'_>,
    directory: &RelPath,
    wanted: &str,
    before: &Statx,
    spellings: Vec<String>,
) -> Option<Search> {
    if spellings.is_empty() {
        return Some(Search::Missing);
    }
    let mut found = Search::Unseen(Box::new(*before));
    for spelling in spellings {
        blocked_files::wait_for_entry(fd, &spelling);
        let mode = match replace::open_again(fd, &on_disk(fd, &spelling)).and_then(fs::fstat) {
            Err(Errno::NOENT) => continue,
            stat => stat.ok()?.st_mode,
        };
        // Of two, one may be gone: some file systems ignore case.
        if matches!(found, Search::Found(_)) {
            return None;
        }
        if spelling != shown(wanted.as_bytes()) {
            found = Search::Found(spelling);
        } else if FileType::from_raw_mode(mode) != FileType::Symlink || directory.is_no_follow() {
            found = Search::Found(wanted.to_owned());
        }
    }
    Some(found)
}

/// Reads a directory that had the times `before`, and shows each entry to `each`.
fn read(
    fd: BorrowedFd<'_>,
    known: &KnownNames,
    directory: &RelPath,
    wanted: &str,
    before: &Statx,
    mut each: impl FnMut(&[u8], FileType),
) -> Result<Search> {
    let has_short_name = name::has_short_name(wanted);
    let may_be_mapped = has_short_name.is_some() || has_stand_ins(wanted);
    let mut best: Option<String> = None;
    let mut short: Option<String> = None;
    let (mut bytes, mut has_appeared) = (0, false);
    replace::for_each_entry(fd, directory.as_str(), |raw, kind| {
        each(raw, kind);
        bytes += ENTRY_BYTES + raw.len();
        let mapped = may_be_mapped.then(|| shown(raw));
        let raw = mapped.as_deref().map_or(raw, str::as_bytes);
        if let Some(has_short_name) = &has_short_name
            && let Ok(n) = std::str::from_utf8(raw)
            && has_short_name(n)
            && name::is_speakable(n)
        {
            short = Some(n.to_owned())
                .filter(|n| short.as_deref().is_none_or(|s| n.as_str() < s))
                .or(short.take());
        }
        // The usual directory is long and ASCII: a name of one kind never equals one of the other.
        if raw.is_ascii() != wanted.is_ascii()
            || (raw.is_ascii() && !raw.eq_ignore_ascii_case(wanted.as_bytes()))
        {
            return true;
        }
        let Ok(n) = std::str::from_utf8(raw) else {
            return true;
        };
        // The exact name was tried before: it is new since then, or a dangling link.
        has_appeared |= n == wanted && (kind != FileType::Symlink || directory.is_no_follow());
        if n != wanted && name::eq_ignore_case(n, wanted) && best.as_deref().is_none_or(|b| n < b) {
            best = Some(n.to_owned());
        }
        true
    })?;
    // The file that really has this name comes first.
    // The directory can change between two reads.
    let bytes_of_one_read = if known.is_remote() {
        REMOTE_LIST_BYTES
    } else {
        LIST_BUFFER_BYTES
    };
    let exact = has_appeared.then(|| wanted.to_owned());
    Ok(match exact.or(best).or(short) {
        Some(name) => Search::Found(name),
        None if bytes > bytes_of_one_read => Search::Unseen(Box::new(*before)),
        None => Search::Missing,
    })
}

/// Calls `each` with the names a client can speak until it returns false. `fd` must be open for
/// reading and not be shared. True: `each` got some names twice.
pub(super) fn for_each_name(
    fd: BorrowedFd<'_>,
    path: &str,
    mut each: impl FnMut(&str, FileType) -> bool,
) -> Result<bool> {
    replace::for_each_entry(fd, path, |raw, file_type| {
        speakable_name(fd, raw).is_none_or(|name| each(&name, file_type))
    })
}

/// The name that clients see of an entry, if they see it.
pub(super) fn speakable_name<'a>(fd: BorrowedFd<'_>, raw: &'a [u8]) -> Option<Cow<'a, str>> {
    let name = shown(raw);
    let is_covered =
        name.len() != raw.len() && fs::statat(fd, &*name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
    (!is_covered && name::is_speakable(&name)).then_some(name)
}

/// Tells whether listings leave out this kind of file.
pub(super) const fn is_special(kind: FileType) -> bool {
    matches!(
        kind,
        FileType::Fifo | FileType::Socket | FileType::CharacterDevice | FileType::BlockDevice
    )
}

/// As `for_each_name` with every name that is not a dot name.
pub(super) fn for_each_raw(
    fd: BorrowedFd<'_>,
    path: &str,
    mut each: impl FnMut(&[u8], FileType) -> bool,
) -> Result<()> {
    let mut buffer = Vec::with_capacity(LIST_BUFFER_BYTES);
    let mut directory = RawDir::new(fd, buffer.spare_capacity_mut());
    while let Some(entry) = directory.next() {
        let entry = entry.map_err(|e| error("getdents", path, e))?;
        let raw = entry.file_name().to_bytes();
        if raw != b"." && raw != b".." && !each(raw, entry.file_type()) {
            break;
        }
    }
    Ok(())
}
