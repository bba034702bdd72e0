//! Gives a reclaimed handle what requests have set on it (docs/design/opens.md, What a reclaimed
//! handle keeps).

use std::sync::atomic::Ordering;

use smb_backend::SetBasic;
use smb_types::{AccessMask, ShareAccess};

use super::{change_time, data_change::frozen};
use crate::{
    blocking::blocking,
    error::Refusal,
    state::{Open, Server},
    store::StoreExt as _,
};

/// The clocks of nodes and storage may differ by a minute; in units of 100 ns.
const CLOCK_SKEW_MAX: u64 = 600_000_000;
const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);

/// Gives a new local open what its records hold.
pub(super) fn restore(server: &Server, open: &Open) {
    let state = (server.store).with_state(|it| it.handle_state(open.open_id).cloned());
    if let Some(state) = state {
        open.set_kept_state(&state);
        let is_frozen = |bit| state.frozen_times & bit != 0;
        *open.optional().owed_write_time.lock() =
            state.write_time.filter(|_| is_frozen(frozen::WRITE));
        change_time::hold(
            open,
            state.change_time.filter(|_| is_frozen(frozen::CHANGE)),
        );
    }
    if let Some(position) = server.take_position(open.open_id) {
        open.position.store(position, Ordering::Relaxed);
    }
}

/// Derives what its former node knew about the past of a reclaimed handle. Blocks.
///
/// # Errors
/// Those of the file system.
pub(super) fn after_reclaim(server: &Server, open: &Open) -> Result<(), Refusal> {
    if open.granted_access.intersects(WRITES) && !open.is_directory {
        open.modified.store(true, Ordering::Release);
        (open.reserves_room).fetch_or(open.tree.share.features().is_thick, Ordering::AcqRel);
    }
    let is_marked = |state: &persistence_model::State| {
        (state.open(open.open_id)).is_some_and(|record| state.is_marked(record))
    };
    if server.store.with_state(is_marked) {
        open.deleted_under.lock().get_or_insert(None);
    }
    restore_write_time(open, false).map(drop)
}

const fn shares_writing(open: &Open) -> bool {
    open.share_access.contains(ShareAccess::WRITE)
}

/// Call it before a change of the data. Blocks.
///
/// # Errors
/// Those of the file system.
pub(super) fn before_change(open: &Open, is_replay: bool) -> Result<(), Refusal> {
    if restore_write_time(open, is_replay)? {
        *open.optional().owed_write_time.lock() = None;
    }
    Ok(())
}

/// A node sets a frozen write time again after each change, and may have failed before that. The
/// new time is this handle's doing if the change is replayed, or if a write has stamped both times
/// and no other handle may write. False: nothing was to be checked.
fn restore_write_time(open: &Open, is_replay: bool) -> Result<bool, Refusal> {
    let Some(optional) = open.optional_if_used() else {
        return Ok(false);
    };
    let (file, owed) = (open.below()?, optional.owed_write_time.lock());
    let Some(time) = owed.filter(|_| !file.is_journaled()) else {
        return Ok(false);
    };
    let (now, since) = (
        blocking(|| file.metadata())?,
        optional.kept.lock().frozen_at,
    );
    let is_own = is_replay || (!shares_writing(open) && now.last_write == now.change);
    // An earlier time was set on purpose, through another handle.
    let is_later = now.last_write.0.saturating_add(CLOCK_SKEW_MAX) >= since.0;
    if is_own && is_later && now.last_write != time {
        let set = SetBasic {
            last_write: Some(time),
            ..SetBasic::default()
        };
        blocking(|| file.set_basic(&set))?;
    }
    Ok(true)
}
