//! Collects the names of a directory while it is read.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Instant;

use rustix::fs::{FileType, Statx};

use super::stamp::Stamp;
use crate::name_list::UnsortedNames;
use crate::posix::name_cache::Contents;
use crate::posix::resolve::{DIRECTORY_NAMES_MAX, is_special, speakable_name};

/// More names than [`DIRECTORY_NAMES_MAX`] are kept only within the cache's limit, and this one.
const BYTES_MAX: usize = 1 << 30;

/// One read of a directory.
#[derive(Debug)]
pub(in crate::posix) struct Reading {
    pub(in crate::posix) before: Statx,
    pub(super) began: Instant,
    pub(super) is_settled: bool,
    listed: UnsortedNames,
    special: UnsortedNames,
    bytes_max: usize,
}

impl Reading {
    /// `before` is what statx said of the directory after `began`.
    pub(super) fn new(began: Instant, before: Statx, bytes_max: usize) -> Self {
        Self {
            is_settled: Stamp::of(&before).is_settled(),
            before,
            began,
            listed: UnsortedNames::with_capacity(super::NAMES_MIN),
            special: UnsortedNames::default(),
            bytes_max: bytes_max.min(BYTES_MAX),
        }
    }

    /// Takes an entry as it is on disk. False: the directory is too large.
    pub(in crate::posix) fn add(&mut self, fd: BorrowedFd<'_>, raw: &[u8], kind: FileType) -> bool {
        let has_room = self.is_complete();
        if let Some(name) = has_room.then(|| speakable_name(fd, raw)).flatten() {
            if is_special(kind) {
                self.special.push(&name);
            } else {
                self.listed.push(&name);
            }
        }
        has_room
    }

    pub(super) fn len(&self) -> usize {
        self.listed.len() + self.special.len()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.len() <= DIRECTORY_NAMES_MAX
            || self.listed.bytes() + self.special.bytes() <= self.bytes_max
    }

    pub(super) fn sorted(self) -> Contents {
        Contents {
            exact_for: self.is_settled.then(|| Stamp::of(&self.before).digest()),
            listed: Arc::new(self.listed.sorted()),
            special: self.special.sorted(),
            began: self.began,
        }
    }
}
