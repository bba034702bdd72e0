//! Which file each call into the storage concerns, so that a call that hangs can be named.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use persistence_model::{OpenId, ShareId};

/// The file of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Subject {
    /// 0: no open.
    open: u64,
    /// With an open, the offset plus one; without, a key of [`OpeningNames`]. 0: neither.
    detail: u64,
}

impl Subject {
    pub(super) const NONE: Self = Self { open: 0, detail: 0 };

    pub(crate) fn open(open: u64, offset: Option<u64>) -> Self {
        let detail = offset
            .filter(|_| open != 0)
            .map_or(0, |offset| offset.wrapping_add(1));
        Self { open, detail }
    }
}

/// The subject of one slot. It is read only when its call has lasted for seconds.
#[derive(Debug, Default)]
pub(super) struct SubjectCell(AtomicU64, AtomicU64);

impl SubjectCell {
    pub(super) fn set(&self, subject: Subject) {
        self.0.store(subject.open, Relaxed);
        self.1.store(subject.detail, Relaxed);
    }

    pub(super) fn get(&self) -> Subject {
        Subject {
            open: self.0.load(Relaxed),
            detail: self.1.load(Relaxed),
        }
    }
}

/// The names in a share's CREATE requests that are in progress, in UTF-16.
#[derive(Debug, Default)]
pub(crate) struct OpeningNames(Mutex<BTreeMap<u64, Bytes>>);

/// A name is listed until this is dropped.
pub(crate) struct Opening<'a>(&'a OpeningNames, pub(crate) Subject);

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1.detail);
    }
}

impl OpeningNames {
    pub(crate) fn enter(&self, name: Bytes) -> Opening<'_> {
        let mut names = self.0.lock();
        let detail = names.last_key_value().map_or(1, |(last, _)| last + 1);
        names.insert(detail, name);
        Opening(self, Subject { open: 0, detail })
    }

    pub(super) fn describe(&self, share: ShareId, subject: Subject, age: Duration) -> StalledCall {
        let open = (subject.open != 0).then_some(OpenId(subject.open));
        let name = self
            .0
            .lock()
            .get(&subject.detail)
            .filter(|_| open.is_none())
            .cloned();
        let text = |name: Bytes| String::from_utf16le_lossy(&name);
        StalledCall {
            share,
            age,
            open,
            offset: open.and(subject.detail.checked_sub(1)),
            name: name.map(text),
        }
    }
}

/// A call that the storage has not answered yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StalledCall {
    /// Its share.
    pub share: ShareId,
    /// How long it has waited.
    pub age: Duration,
    /// The handle of its request.
    pub open: Option<OpenId>,
    /// The offset of a READ or WRITE.
    pub offset: Option<u64>,
    /// The name in a CREATE.
    pub name: Option<String>,
}
