//! Walks a directory whose entries change meanwhile. Knows no file system: it asks an open
//! directory.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use crate::parallel::in_parallel;
use crate::{BackendFile, DirEntry, ListStage, NameList, Result};

/// A paused cursor keeps a longer list only if the backend does not cache it.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// Walks the sorted names of a directory: what was there at the start and still is comes exactly
/// once, whatever happens meanwhile.
#[derive(Clone, Debug, Default)]
pub struct DirCursor {
    names: Arc<NameList>,
    cached_at: Option<Instant>,
    /// All names of this walk begin with it, in any case.
    prefix: String,
    /// The indices of the names that come behind `before`.
    range: Range<usize>,
    before: Option<String>,
    next: usize,
    /// The age of the list that it has let go before the end.
    paused: Option<Instant>,
    /// What was looked at in advance: indices of names, and their entries.
    ahead: VecDeque<(usize, DirEntry)>,
    /// Index behind the last name that was looked at in advance.
    ahead_until: usize,
}

impl DirCursor {
    /// Begins a walk over the names that begin with a prefix, in any case.
    pub fn new(directory: &dyn BackendFile, prefix: &str) -> Result<Self> {
        Self::load(directory, prefix, ListStage::Start)
    }

    fn load(directory: &dyn BackendFile, prefix: &str, stage: ListStage) -> Result<Self> {
        let names = directory.sorted_names(stage)?;
        let range = names.list.with_prefix(prefix);
        Ok(Self {
            names: names.list,
            cached_at: names.cached_at,
            prefix: prefix.to_owned(),
            next: range.start,
            range,
            ..Self::default()
        })
    }

    /// Lets a long list go, so that an open listing takes no memory of its own. The cursor shows
    /// nothing until [`Self::resume`].
    pub fn pause(&mut self) {
        if self.cached_at.is_some() && self.names.bytes() > KEPT_BYTES_MAX {
            *self = Self {
                before: self.last_name().map(str::to_owned),
                paused: self.cached_at.filter(|_| self.next < self.range.end),
                prefix: std::mem::take(&mut self.prefix),
                ..Self::default()
            };
        }
    }

    /// Continues after [`Self::pause`], in the same list or a newer one.
    pub fn resume(&mut self, directory: &dyn BackendFile) -> Result<()> {
        if let Some(at) = self.paused {
            let mut resumed = Self::load(directory, &self.prefix, ListStage::Continue(at))?;
            if let Some(name) = &self.before {
                resumed.seek_behind(name);
            }
            *self = resumed;
        }
        Ok(())
    }

    /// Tells whether the list has a name in exactly this spelling.
    pub fn membership(&self) -> impl Fn(&str) -> bool + Sync + use<> {
        let names = Arc::clone(&self.names);
        move |name| names.contains(name)
    }

    /// Index of the next name; stays valid for `seek` until the next pause.
    #[must_use]
    pub fn position(&self) -> usize {
        self.next
    }

    /// Goes to an index that `position` gave, such as to give an entry again that did not fit.
    pub fn seek(&mut self, position: usize) {
        self.next = position.clamp(self.range.start, self.range.end);
        self.ahead.clear();
        self.ahead_until = 0;
    }

    /// The name before the next one; None at the start.
    #[must_use]
    pub fn last_name(&self) -> Option<&str> {
        if self.next == self.range.start {
            return self.before.as_deref();
        }
        Some(self.names.name(self.next - 1))
    }

    /// Moves a new cursor behind a name that `last_name` of another one gave.
    pub fn seek_behind(&mut self, name: &str) {
        self.seek(self.names.behind(name));
        (self.range.start, self.before) = (self.next, Some(name.to_owned()));
    }

    /// Looks at the coming entries at once: those of the names that `wanted` likes, until it says
    /// None. `look` is asked about each of them, and says None where there is nothing to be seen.
    /// What is not taken soon should be forgotten by `seek`: it grows old.
    pub fn look_ahead(
        &mut self,
        mut wanted: impl FnMut(&str) -> Option<bool>,
        look: impl Fn(&str) -> Result<Option<DirEntry>> + Sync,
    ) {
        let mut until = self.next;
        let mut coming = Vec::new();
        for index in self.next..self.range.end {
            let name = self.names.name(index);
            match wanted(name) {
                None => break,
                Some(true) => coming.push((index, name)),
                Some(false) => {}
            }
            until = index + 1;
        }
        self.ahead.clear();
        self.ahead_until = until;
        let found = in_parallel(&coming, |(_, name)| look(name));
        for ((index, _), entry) in coming.iter().zip(found) {
            match entry {
                Ok(Some(entry)) => self.ahead.push_back((*index, entry)),
                Ok(None) => {}
                // The next call there asks again, and returns the error then.
                Err(_) => {
                    self.ahead_until = *index;
                    break;
                }
            }
        }
    }

    /// The next entry whose name `wanted` likes and that still exists; None at the end.
    pub fn next_matching(
        &mut self,
        directory: &dyn BackendFile,
        mut wanted: impl FnMut(&str) -> bool,
    ) -> Option<Result<DirEntry>> {
        self.next_with(|name| {
            if wanted(name) {
                directory.entry(name)
            } else {
                Ok(None)
            }
        })
    }

    /// The next entry that `look` returns for a name; None at the end.
    pub fn next_with(
        &mut self,
        mut look: impl FnMut(&str) -> Result<Option<DirEntry>>,
    ) -> Option<Result<DirEntry>> {
        if let Some((index, entry)) = self.ahead.pop_front() {
            self.next = index + 1;
            return Some(Ok(entry));
        }
        self.next = self.next.max(self.ahead_until);
        while self.next < self.range.end {
            let name = self.names.name(self.next);
            self.next += 1;
            match look(name) {
                Ok(Some(entry)) => return Some(Ok(entry)),
                Ok(None) => {}
                Err(e) => return Some(Err(e)),
            }
        }
        None
    }
}
