//! The streams of a share that are open at this node.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::FileKey;

/// The attribute that holds an open stream at the moment.
type StreamAttribute = Mutex<String>;

/// The attributes that hold the open streams of this node, by file: who has a stream open follows
/// it when it is renamed.
#[derive(Debug, Default)]
pub(super) struct OpenStreams(Mutex<BTreeMap<(FileKey, String), Weak<StreamAttribute>>>);

impl OpenStreams {
    /// The place that all opens of a stream share.
    pub(super) fn opened(&self, file: FileKey, xattr: String) -> Arc<StreamAttribute> {
        let mut open = self.0.lock();
        let key = (file, xattr);
        if let Some(place) = open.get(&key).and_then(Weak::upgrade) {
            return place;
        }
        let place = Arc::new(Mutex::new(key.1.clone()));
        open.insert(key, Arc::downgrade(&place));
        place
    }

    /// A stream has moved to another attribute.
    pub(super) fn renamed(&self, file: FileKey, old: &str, new: &str) {
        let mut open = self.0.lock();
        let Some(place) = open.remove(&(file, old.to_owned())) else {
            return;
        };
        if let Some(place) = place.upgrade() {
            new.clone_into(&mut place.lock());
        }
        open.insert((file, new.to_owned()), place);
    }

    /// Forgets a stream with its last open.
    pub(super) fn closed(&self, file: FileKey, place: &Arc<StreamAttribute>) {
        let mut open = self.0.lock();
        if Arc::strong_count(place) == 1 {
            let key = (file, place.lock().clone());
            if open
                .get(&key)
                .is_some_and(|known| std::ptr::eq(known.as_ptr(), Arc::as_ptr(place)))
            {
                open.remove(&key);
            }
        }
    }
}
