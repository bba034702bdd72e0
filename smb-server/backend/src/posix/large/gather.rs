//! Gives a new snapshot copies of the large values that its own store lacks: a file has them in
//! the store of the share through which it got them.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use rustix::fs::{OFlags, Statx};
use rustix::io::Errno;

use super::super::{node::Node, shared::Shared, tree};
use super::values::{TakeRoom, copy_values, names_in};
use super::walk::{Visitor, walk};
use super::{ANNEXES, DESCRIPTORS, LargeStore, STORE, Section, errno, read_small, replace};
use crate::{BackendError, Result};

pub(in crate::posix) struct Gathering<'a> {
    /// The roots of inner shares as the snapshot has them: their stores are of its moment.
    pub(in crate::posix) inner_roots: Vec<OwnedFd>,
    /// Today's store of the share, and through it those of the others.
    pub(in crate::posix) today: &'a LargeStore,
    /// The moment of the snapshot.
    pub(in crate::posix) moment: SystemTime,
    /// Opens the root for the copies, and makes it if it is missing.
    pub(in crate::posix) target: &'a dyn Fn() -> Result<OwnedFd, Errno>,
    pub(in crate::posix) take_room: TakeRoom<'a>,
    pub(in crate::posix) is_cancelled: &'a AtomicBool,
    /// Gets each flaw, and its path.
    pub(in crate::posix) note: &'a mut dyn FnMut(&str, &str),
}

impl Gathering<'_> {
    pub(in crate::posix) fn run(mut self, snapshot: &Shared) -> Result<()> {
        walk(snapshot, String::new(), &mut self)
    }

    /// Copies an entry unless the snapshot has it. True: the copy is newer than the snapshot.
    fn bring(
        &self,
        snapshot: &LargeStore,
        section: Section,
        name: &str,
        file: &str,
    ) -> Result<bool, Errno> {
        if snapshot.find(section, name, false)?.is_some() {
            return Ok(false);
        }
        let mut inner = self.inner_roots.iter();
        let frozen = inner
            .find_map(|root| section.open(root, name))
            .transpose()?;
        let is_frozen = frozen.is_some();
        let file = || Some(file.trim_start_matches('/').into());
        let today = || (self.today).patiently(|| self.today.find_for(section, name, true, file));
        let found = frozen.map_or_else(today, |fd| Ok(Some(fd)));
        // Lost in the share too, as its check says.
        let Some(from) = found? else {
            return Ok(false);
        };
        let store = tree::own_directory((self.target)()?, STORE)?;
        let all = tree::own_directory(store, section.live)?;
        if section == DESCRIPTORS {
            return replace(&all, name, &read_small(from)?, None).map(|()| false);
        }
        copy_values(&from, &tree::own_directory(all, name)?, self.take_room)?;
        Ok(!is_frozen && has_changed(&from, self.moment)?)
    }
}

impl Visitor for Gathering<'_> {
    fn examine(&mut self, snapshot: &Shared, node: &Node, _: &Statx) -> Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return node.in_store(Err(Errno::CANCELED));
        }
        let annex = node.pointer()?.map(|name| (ANNEXES, name));
        let descriptors = node.descriptor_names()?.into_iter();
        for (section, name) in descriptors.map(|name| (DESCRIPTORS, name)).chain(annex) {
            if node.in_store(self.bring(&snapshot.home.large, section, &name, &node.path))? {
                (self.note)("its large streams changed in the meantime", &node.path);
            }
        }
        Ok(())
    }

    /// One user's directory does not cost all others their snapshot.
    fn failed(&mut self, error: BackendError) -> Result<()> {
        let (BackendError::TooLarge { path, .. } | BackendError::AccessDenied { path }) = &error
        else {
            return Err(error);
        };
        (self.note)("may lack large streams, as it cannot be read", path);
        Ok(())
    }
}

fn has_changed(annex: &OwnedFd, since: SystemTime) -> Result<bool, Errno> {
    // The annex itself comes last: it tells of a value that has gone.
    for name in names_in(annex)?.iter().map(String::as_str).chain(["."]) {
        if let Some(value) = tree::found(tree::open(annex, name, OFlags::RDONLY))? {
            let about = std::fs::File::from(value).metadata();
            if about.and_then(|about| about.modified()).map_err(errno)? > since {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
