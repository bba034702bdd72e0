//! Which names the watchers of a directory hear of when something changes below it.
//!
//! A busy directory is asked about once a second, however many watch it: what was found is kept for
//! so long, and forgotten at once when this node changes a descriptor or a name there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use smb_backend::{BackendError, RelPath, Security, StoredDescriptor};
use smb_types::AccessMask;
use tokio::time::Instant;

use super::{Asker, Token, ask::READS};
use crate::blocking::blocking;

/// How long what was found is believed: for so long a change that another node has made may go
/// unnoticed.
const BELIEVED: Duration = Duration::from_secs(1);
/// Places that are remembered, and answers about them. Beyond that all are asked about anew.
const PLACES_MAX: usize = 512;
const VERDICTS_MAX: usize = 1 << 16;

/// What a watcher may be told of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotifyRight {
    /// What has changed, by name.
    Name,
    /// That something has changed: it cannot be found out any more whether the client might have
    /// known the name.
    Something,
    /// Nothing.
    Nothing,
}

/// What was found lately about the rights to places below a share's root.
#[derive(Debug, Default)]
pub(super) struct RecentAnswers(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    places: BTreeMap<PathKey, Found>,
    /// Answers about all of them.
    verdicts: usize,
    /// How often everything was forgotten: what was looked up before that is not kept after it.
    forgotten: u64,
}

impl Remembered {
    fn clear(&mut self) {
        self.places.clear();
        self.verdicts = 0;
    }
}

/// A place, its path without regard to case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PathKey {
    /// All directories down to this one, which holds what has changed.
    Way(String),
    /// A file or directory itself.
    Entry(String),
}

#[derive(Debug)]
struct Found {
    until: Instant,
    securities: Arc<[Security]>,
    /// What that came to for a token, which is kept so that no other takes its address; for a way,
    /// from which depth on.
    verdicts: BTreeMap<(usize, usize), (Arc<Token>, bool)>,
}

impl RecentAnswers {
    /// Forgets everything: rights or names have changed.
    pub(super) fn forget(&self) {
        let mut remembered = self.0.lock();
        remembered.clear();
        remembered.forgotten += 1;
    }
}

impl Asker {
    /// What the client, who watches a directory, may be told of a change of `path` below it.
    /// `is_gone`: nothing has that name any more.
    // MS-FSA 2.1.4.1
    // deviation: the object store reports every change in a watched tree. Windows asks for the
    // right to pass through the directories on the way only of users without
    // SeChangeNotifyPrivilege, which all have by default, and so tells everyone the names in closed
    // directories. Here a name is told to who could have listed it: every directory between the
    // watched one and the name must let the client list it, and on a share that hides what cannot
    // be read the client must be able to read what has the name.
    pub(crate) fn may_hear(&self, watched: &RelPath, path: &RelPath, is_gone: bool) -> NotifyRight {
        if !self.through_share.contains(AccessMask::READ_DATA) {
            return NotifyRight::Nothing;
        }
        let (from, depth) = (watched.components().count(), path.components().count());
        if path
            .components()
            .skip(from)
            .any(|name| self.features.veto.matches(name))
        {
            return NotifyRight::Nothing;
        }
        let way = if depth > from + 1 {
            self.may_list_way(path, from, depth)
        } else {
            Ok(true)
        };
        let hides = self.rules.access_based_enumeration;
        match way {
            Ok(true) if hides && is_gone => NotifyRight::Something,
            Ok(true) if hides => match self.may_read(path) {
                Ok(true) => NotifyRight::Name,
                Ok(false) => NotifyRight::Nothing,
                Err(_) => NotifyRight::Something,
            },
            Ok(true) => NotifyRight::Name,
            Ok(false) => NotifyRight::Nothing,
            // Gone, or moved, in the meantime.
            Err(_) => NotifyRight::Something,
        }
    }

    /// Tells whether the client may list every directory on the way to a path that lies deeper than
    /// `from`.
    fn may_list_way(
        &self,
        path: &RelPath,
        from: usize,
        depth: usize,
    ) -> Result<bool, BackendError> {
        let needed = if self.rules.access_based_enumeration {
            READS
        } else {
            AccessMask::READ_DATA
        };
        let holder = path.parent().unwrap_or_default();
        let find = || {
            let mut on_the_way = self.names.security_on_the_way(&holder)?;
            on_the_way.insert(depth - 1, self.names.security(&holder)?);
            Ok(on_the_way)
        };
        self.verdict(PathKey::Way(holder.folded()), from, find, |on_the_way| {
            on_the_way
                .iter()
                .enumerate()
                .filter(|(at, _)| *at > from)
                .all(|(at, directory)| {
                    let found = self.own_rights(directory, at);
                    // Behind the path's own directories come those that a link leads through: these
                    // are passed, not listed.
                    let is_listed = at >= depth || found.rights.contains(needed);
                    let is_damaged = directory.stored == StoredDescriptor::Damaged;
                    let passes = found.rights.contains(AccessMask::EXECUTE);
                    is_listed && (passes || !(is_damaged || self.unix_closes(directory, &found)))
                })
        })
    }

    /// Tells whether a listing that hides things would show this one.
    fn may_read(&self, path: &RelPath) -> Result<bool, BackendError> {
        let find = || self.names.security(path).map(|security| vec![security]);
        self.verdict(PathKey::Entry(path.folded()), 0, find, |found| {
            found.iter().all(|security| {
                let found = self.own_rights(security, path.components().count());
                found.rights.contains(READS)
            })
        })
    }

    /// The answer as it was given to this token lately, or as it is now.
    fn verdict(
        &self,
        place: PathKey,
        from: usize,
        find: impl FnOnce() -> Result<Vec<Security>, BackendError>,
        judge: impl FnOnce(&[Security]) -> bool,
    ) -> Result<bool, BackendError> {
        let key = (Arc::as_ptr(&self.token).addr(), from);
        let lately = &self.names.lately.0;
        let (known, forgotten) = {
            let remembered = lately.lock();
            let found = remembered
                .places
                .get(&place)
                .filter(|found| found.until > Instant::now());
            if let Some((_, may)) = found.and_then(|found| found.verdicts.get(&key)) {
                return Ok(*may);
            }
            (
                found.map(|found| Arc::clone(&found.securities)),
                remembered.forgotten,
            )
        };
        let until = Instant::now() + BELIEVED;
        let is_known = known.is_some();
        let securities: Arc<[Security]> = match known {
            Some(securities) => securities,
            None => blocking(find)?.into(),
        };
        let may = judge(&securities);
        let mut remembered = lately.lock();
        if remembered.forgotten != forgotten {
            return Ok(may);
        }
        if remembered.places.len() >= PLACES_MAX || remembered.verdicts >= VERDICTS_MAX {
            remembered.clear();
        }
        if !is_known {
            let found = Found {
                until,
                securities: Arc::clone(&securities),
                verdicts: BTreeMap::new(),
            };
            remembered.places.insert(place.clone(), found);
        }
        if let Some(found) = remembered
            .places
            .get_mut(&place)
            .filter(|found| Arc::ptr_eq(&found.securities, &securities))
        {
            found.verdicts.insert(key, (Arc::clone(&self.token), may));
            remembered.verdicts += 1;
        }
        Ok(may)
    }
}
