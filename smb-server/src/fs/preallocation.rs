//! Room that was reserved beyond the end of a file goes back with the file's last open.
//!
//! A file is cut where it ends to that purpose, so no other may write to it meanwhile: the access
//! is announced, and the next one to get the file waits for it, on every node.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use smb_types::AccessMask;

use crate::{
    blocking::blocking,
    state::{Open, Server},
    store::StoreExt as _,
};

/// A file system whose calls take longer is asked for nothing more: the end of an open must not
/// wait for it.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Gives back what is reserved beyond the end, if this open is the only one of its file; else the
/// others of this node do it. Call it when nothing goes through the open any more, and before the
/// records know that it ends.
// MS-FSCC 2.4.4
pub(crate) fn give_back(server: &Server, open: &Arc<Open>) {
    if !open.reserves_room.load(Ordering::Acquire) {
        return;
    }
    // Before the records are looked at: an open that they do not show yet is not answered before
    // this is done.
    let _guard = crate::local_programs::begin_change(server, open.file, open.open_id);
    // Without the lease, another node may have the handle, and be appending.
    if !server.store.lease_valid() {
        return;
    }
    let others: Vec<_> = server.store.with_state(|state| {
        let opens = state
            .file(&open.file)
            .into_iter()
            .flat_map(|file| &file.opens);
        opens
            .copied()
            .filter(|other| *other != open.open_id)
            .collect()
    });
    if !others.is_empty() {
        let here = others.into_iter().filter_map(|other| server.open(other));
        here.for_each(|other| other.reserves_room.store(true, Ordering::Release));
        return;
    }
    let (Ok(file), Some(io)) = (open.file_with(AccessMask::WRITE_DATA), &open.tree.share.io) else {
        return;
    };
    if io
        .oldest()
        .is_some_and(|since| since.elapsed() > SLOW_AFTER)
    {
        return;
    }
    let Some(_slot) = io.try_slot() else { return };
    if let Err(error) = blocking(|| file.free_spare_room()) {
        tracing::debug!(%error, "room beyond the end of a file stays reserved");
    }
}
