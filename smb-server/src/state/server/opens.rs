//! GlobalOpenTable: the opens that are attached to this node.

use std::sync::{Arc, atomic::Ordering};

use persistence_model::OpenId;

use super::Server;
use crate::{
    state::{Open, Session},
    store::StoreExt as _,
};

/// Most file positions that are kept for clients that lost their connection.
const POSITIONS_MAX: usize = 4096;

impl Server {
    /// GlobalOpenTable lookup (opens attached to this node).
    #[must_use]
    pub fn open(&self, open_id: OpenId) -> Option<Arc<Open>> {
        self.opens.read().get(&open_id).cloned()
    }

    /// Finds an open of a session by its record, without a search of the session's other opens.
    pub(crate) fn open_of_session(&self, session: &Session, id: OpenId) -> Option<Arc<Open>> {
        let open = self
            .open(id)
            .filter(|it| it.session_id == session.session_id)?;
        session.open(open.file_id)
    }

    /// GlobalOpenTable (opens attached to this node).
    #[must_use]
    pub fn opens(&self) -> Vec<Arc<Open>> {
        self.opens.read().values().cloned().collect()
    }

    /// Enters an open in the session's table and in the node's.
    pub fn add_open(&self, session: &Session, open: &Arc<Open>) {
        assert_eq!(
            session.session_id, open.session_id,
            "an open is in its own session's table"
        );
        self.opens.write().insert(open.open_id, Arc::clone(open));
        session.add_open(Arc::clone(open));
    }

    /// Puts an open in the place of another one with the same handle, unless that one has ended.
    pub(crate) fn replace_open(&self, session: &Session, old: &Arc<Open>, new: &Arc<Open>) {
        let mut opens = self.opens.write();
        let is_old = |entered: &&mut Arc<Open>| Arc::ptr_eq(entered, old);
        if let Some(entered) = opens.get_mut(&old.open_id).filter(is_old) {
            *entered = Arc::clone(new);
            session.add_open(Arc::clone(entered));
        } else {
            new.revoke();
        }
        drop(opens);
        old.revoke();
    }

    /// Enters an open of the records, in the place of the one that an earlier session had. False:
    /// its CREATE is late, and a later session has the handle by now.
    #[must_use]
    pub fn take_over_open(&self, session: &Session, open: &Arc<Open>) -> bool {
        loop {
            let entered = Arc::clone(
                self.opens
                    .write()
                    .entry(open.open_id)
                    .or_insert_with(|| Arc::clone(open)),
            );
            if Arc::ptr_eq(&entered, open) {
                self.add_limited(session, open);
                return true;
            }
            // Asked after the look at the table, so that `entered` cannot be a successor.
            let owner = self
                .store
                .with_state(|state| state.open(open.open_id)?.owner);
            if owner.is_none_or(|owner| owner.session != open.session_id) {
                return false;
            }
            entered.revoke();
            self.remove_open(&entered);
        }
    }

    /// Takes this very open out of the node's tables: its successor has the same id.
    fn strike_off(&self, open: &Open) {
        open.give_place_back();
        let mut opens = self.opens.write();
        if opens
            .get(&open.open_id)
            .is_none_or(|entered| std::ptr::eq(&**entered, open))
        {
            opens.remove(&open.open_id);
            drop(opens);
            self.notify.remove(open.open_id);
        }
    }

    /// Removes an open of a session from both tables.
    pub(crate) fn forget_open(&self, session: &Session, open: &Open) {
        let position = open.position.load(Ordering::Relaxed);
        if open.is_durable && position != 0 {
            let mut positions = self.positions.lock();
            positions.insert(open.open_id, position);
            if positions.len() > POSITIONS_MAX {
                positions.pop_first();
            }
        }
        self.strike_off(open);
        session.remove_open(open.file_id);
    }

    /// Where the client of a lost open was in the file, as far as this node knows.
    pub(crate) fn take_position(&self, open: OpenId) -> Option<u64> {
        self.positions.lock().remove(&open)
    }

    /// Removes an open from both tables.
    pub fn remove_open(&self, open: &Open) {
        self.strike_off(open);
        if let Some(session) = self.session(open.session_id) {
            session.remove_open(open.file_id);
        }
    }
}
