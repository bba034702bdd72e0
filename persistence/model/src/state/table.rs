//! The only ways to change an open, a file, a lease or a session: they keep indexes and the list of
//! changed records true.

use std::sync::Arc;

use super::index::{LeaseKeys, OpenKeys};
use super::{RecordKey, State};
use crate::id::{FileKey, LeaseId, OpenId, SessionId};
use crate::record::{FileState, Lease, Link, Open, Session, SmallList};

impl State {
    pub(crate) fn insert_open(&mut self, open: Open) {
        self.visit();
        let (id, file) = (open.id, open.file);
        self.index
            .open_changed(id, None, Some(&OpenKeys::of(&open)));
        self.touch(RecordKey::Open(id));
        assert!(
            self.opens.insert(id, Box::new(open)).is_none(),
            "an open's id is given once"
        );
        self.reindex_open(file, id);
    }

    /// Changes an open; None when there is none.
    pub(crate) fn edit_open<R>(
        &mut self,
        id: OpenId,
        change: impl FnOnce(&mut Open) -> R,
    ) -> Option<R> {
        self.visit();
        let open = self.opens.get_mut(&id)?;
        let old = OpenKeys::of(open);
        let result = change(open);
        assert_eq!(open.id, id, "an open keeps its id");
        let (new, file) = (OpenKeys::of(open), open.file);
        if old != new {
            self.index.open_changed(id, Some(&old), Some(&new));
        }
        self.reindex_open(file, id);
        self.touch(RecordKey::Open(id));
        Some(result)
    }

    pub(crate) fn remove_open(&mut self, id: OpenId) -> Option<Open> {
        self.visit();
        let open = *self.opens.remove(&id)?;
        self.forget_lock_pages(id);
        self.forget_cached_writes(id);
        self.forget_kernel_handle(id);
        self.forget_handle_state(id);
        self.forget_freshness(id);
        if self.fence_locks.remove(&id).is_some() {
            self.touch(RecordKey::FenceLock(id));
        }
        self.reindex_open(open.file, id);
        self.index
            .open_changed(id, Some(&OpenKeys::of(&open)), None);
        self.touch(RecordKey::Open(id));
        Some(open)
    }

    pub(crate) fn insert_file(&mut self, file: FileState) {
        self.visit();
        let key = file.key;
        for lease in file.leases.values() {
            (self.index).lease_changed(key, None, Some(LeaseKeys::of(lease)));
            self.touch(RecordKey::Lease(key, lease.id));
        }
        self.touch(RecordKey::File(key));
        if key.stream != 0 {
            self.index.streams.insert(key);
        }
        assert!(
            self.files.insert(key, Box::new(file)).is_none(),
            "a file has one record"
        );
        self.reindex_file(key);
    }

    /// Adds an open to its file's record, or removes it. Tells whether that has changed.
    pub(crate) fn set_listed(&mut self, key: FileKey, id: OpenId, is_listed: bool) -> bool {
        self.visit();
        let is_changed = self
            .files
            .get_mut(&key)
            .is_some_and(|file| match is_listed {
                true => file.opens.insert(id),
                false => file.opens.remove(&id),
            });
        self.touch(RecordKey::File(key));
        self.reindex_file(key);
        self.reindex_open(Some(key), id);
        is_changed
    }

    /// Changes which names of a file are marked for deletion.
    pub(crate) fn edit_marks(&mut self, key: FileKey, change: impl FnOnce(&mut SmallList<Link>)) {
        self.visit();
        if let Some(file) = self.files.get_mut(&key) {
            change(&mut file.marked);
            self.touch(RecordKey::File(key));
        }
    }

    /// Adds a lease to a file, unless it has one with that id.
    pub(crate) fn insert_lease(&mut self, key: FileKey, lease: Lease) {
        let (id, new) = (lease.id, LeaseKeys::of(&lease));
        if (self.files.get_mut(&key)).is_some_and(|file| file.leases.insert(lease)) {
            self.lease_changed(key, id, None, Some(new));
        }
    }

    /// Changes a lease, if it exists. It ends when it has no open left.
    pub(crate) fn edit_lease(
        &mut self,
        key: FileKey,
        id: LeaseId,
        change: impl FnOnce(&mut Lease),
    ) {
        let Some(leases) = self.files.get_mut(&key).map(|file| &mut file.leases) else {
            return;
        };
        let Some(lease) = leases.get_mut(&id) else {
            return;
        };
        let old = LeaseKeys::of(lease);
        change(lease);
        assert_eq!(lease.id, id, "a lease keeps its id");
        let new = (!lease.opens.is_empty()).then(|| LeaseKeys::of(lease));
        if new.is_none() {
            leases.remove(id);
        }
        self.lease_changed(key, id, Some(old), new);
    }

    fn lease_changed(
        &mut self,
        key: FileKey,
        id: LeaseId,
        old: Option<LeaseKeys>,
        new: Option<LeaseKeys>,
    ) {
        self.visit();
        self.index.lease_changed(key, old, new);
        self.reindex_lease(key, id);
        self.touch(RecordKey::File(key));
        self.touch(RecordKey::Lease(key, id));
    }

    pub(crate) fn remove_file(&mut self, key: FileKey) -> Option<FileState> {
        self.visit();
        let file = *self.files.remove(&key)?;
        for lease in file.leases.values() {
            (self.index).lease_changed(key, Some(LeaseKeys::of(lease)), None);
            self.touch(RecordKey::Lease(key, lease.id));
        }
        self.reindex_file(key);
        if key.stream != 0 {
            self.index.streams.remove(&key);
        }
        self.touch(RecordKey::File(key));
        Some(file)
    }

    pub(crate) fn insert_session(&mut self, session: Session) {
        self.visit();
        let (id, node) = (session.id, session.node);
        self.index.sessions_of_node.insert((node, id));
        self.index
            .sessions_of_user
            .insert((Arc::clone(&session.user), id));
        self.touch(RecordKey::Session(id));
        assert!(
            self.sessions.insert(id, session).is_none(),
            "a session's id is given once"
        );
    }

    pub(crate) fn remove_session(&mut self, id: SessionId) -> Option<Session> {
        self.visit();
        let session = self.sessions.remove(&id)?;
        self.index.sessions_of_node.remove(&(session.node, id));
        self.index
            .sessions_of_user
            .remove(&(Arc::clone(&session.user), id));
        self.touch(RecordKey::Session(id));
        Some(session)
    }
}
