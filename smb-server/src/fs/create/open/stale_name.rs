//! A sharing violation whose cause is no client's open.
//!
//! A name can lose its file between a lookup and the grant. That open is then withdrawn. Until then
//! it excludes opens by the file's other names, and those must wait for it instead of failing.

use std::time::Duration;

use persistence_model::{FileKey, Link, LogTime, Open, OpenRequest, State};

use super::OpenAttempt;
use crate::{
    blocking::blocking,
    error::Refusal,
    state::{Share, open_path::split_recorded},
    store::StoreExt as _,
};

/// An open that has lasted so long has reached its client, whatever has become of its name.
const WITHDRAWAL_MS: u64 = 1000;

/// What excludes a request at this moment.
enum Conflict {
    None,
    /// An open that will not be withdrawn.
    Lasting,
    /// Only recent opens by other names: the path of one, if the request's share has it.
    Recent(Option<String>),
}

impl OpenAttempt<'_> {
    /// Tells whether the opens that have excluded a request are gone. It waits only for those whose
    /// name no longer leads to the file.
    pub(super) async fn is_conflict_over(
        &mut self,
        file: FileKey,
        request: &OpenRequest,
    ) -> Result<bool, Refusal> {
        // Clients that take turns with a file could otherwise use up all attempts.
        if self.conflicts.next().is_none() {
            return Ok(false);
        }
        let (server, share) = (self.caller.server(), &self.caller.tree()?.share);
        let until = tokio::time::Instant::now() + Duration::from_millis(WITHDRAWAL_MS);
        let mut watch = None;
        loop {
            let now = server.store.log_time();
            match (server.store).with_state(|state| conflict(state, (file, request), now)) {
                Conflict::None => return Ok(true),
                Conflict::Lasting => return Ok(false),
                Conflict::Recent(Some(path)) if leads_to(share, &path, file) => return Ok(false),
                Conflict::Recent(_) => {}
            }
            // The watch must be older than the check that it waits after.
            let Some(watch) = &mut watch else {
                watch = Some(server.file_watches.watch(file));
                continue;
            };
            if tokio::time::timeout_at(until, watch.changed())
                .await
                .is_err()
            {
                let last = |state: &State| conflict(state, (file, request), now);
                return Ok(matches!(server.store.with_state(last), Conflict::None));
            }
        }
    }
}

fn conflict(state: &State, (file, r): (FileKey, &OpenRequest), now: LogTime) -> Conflict {
    let own = Link::new(file, r.share, &r.path);
    let is_lasting = |open: &Open| {
        let name = Link::new(file, open.share, &open.path);
        open.opened_at.plus(WITHDRAWAL_MS) <= now || state.is_same_link(file, &own, &name)
    };
    let mut conflict = Conflict::None;
    for open in state.opens_excluding(r) {
        if is_lasting(open) {
            return Conflict::Lasting;
        }
        if !matches!(conflict, Conflict::Recent(Some(_))) {
            conflict = Conflict::Recent(state.path_in(open.share, &open.path, r.share));
        }
    }
    conflict
}

fn leads_to(share: &Share, recorded: &str, file: FileKey) -> bool {
    let Some((names, (path, _))) = share.names().zip(split_recorded(recorded)) else {
        return false;
    };
    blocking(|| names.key_at(&path)).is_ok_and(|key| share.file_key(key) == file.unnamed())
}
