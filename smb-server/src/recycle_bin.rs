//! The recycle bin of a share: deleted files move there, and expire by the day of their deletion.

use std::{sync::Arc, time::Duration};

use persistence_model::{NodeState, PendingDelete, ShareOption, State};
use smb_backend::{BackendError, RelPath, Stability};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use tokio_util::sync::CancellationToken;

use crate::{
    access::Recycling,
    blocking::blocking,
    fs::{deletion::backend_key, parent_lease},
    notify,
    state::{Server, Share},
    store::StoreExt as _,
};

/// The time from a node's start to its first look for expired files, and between two looks.
const FIRST_LOOK: Duration = Duration::from_secs(60);
const LOOK_PAUSE: Duration = Duration::from_secs(3600);
const DAY_S: i64 = 86_400;

/// The name of the directory of a day (UTC), so many days ago. Names sort as their days do.
fn day(server: &Server, days_ago: u32) -> String {
    let unix_s = server.clock.now().to_unix().0 - i64::from(days_ago) * DAY_S;
    let time = time::OffsetDateTime::from_unix_timestamp(unix_s.max(0));
    time.map_or_else(|_| String::new(), |time| time.date().to_string())
}

/// Moves a file that is due for deletion into the bin. False: it is to be deleted. Blocks.
///
/// # Errors
/// The storage fails.
pub(crate) fn keep(
    server: &Arc<Server>,
    share: &Share,
    delete: &PendingDelete,
    path: &RelPath,
    stability: Stability,
) -> Result<bool, BackendError> {
    let features = share.features();
    let Some(names) = share
        .names()
        .filter(|_| features.recycle.is_on && !delete.is_directory)
    else {
        return Ok(false);
    };
    let how = Recycling {
        features: &features,
        accounts: &server.accounts(),
        day: &day(server, 0),
        stability,
    };
    match names.recycle(path, backend_key(delete.file), &how) {
        Ok(made) => {
            made.iter()
                .for_each(|path| report(server, share, path, NotifyAction::Added));
            Ok(!made.is_empty())
        }
        Err(error) if error.is_failure_of_storage() => Err(error),
        Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => Ok(false),
        // Users of a full file system must be able to delete.
        Err(error) => {
            tracing::warn!(share = share.name, %error, "a file cannot be moved to the recycle bin and is deleted: check the free space and the .recycle directory");
            Ok(false)
        }
    }
}

fn report(server: &Arc<Server>, share: &Share, path: &RelPath, action: NotifyAction) {
    let names = CompletionFilter::FILE_NAME | CompletionFilter::DIR_NAME;
    notify::report(server, share.share_id, path, action, names);
    parent_lease::entry_changed(server, share, path, None);
}

/// Removes expired files every hour, until `stop`.
pub async fn run(server: Arc<Server>, stop: CancellationToken) {
    let looks = async {
        tokio::time::sleep(FIRST_LOOK).await;
        loop {
            expire(&server).await;
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    };
    stop.run_until_cancelled(looks).await;
}

/// Removes the expired files of the shares of which this is the first node that serves them.
pub async fn expire(server: &Arc<Server>) {
    let own = server.store.node();
    let due = |state: &State| -> Vec<String> {
        let is_ours = |share: &_| {
            let serving = state
                .nodes()
                .filter(|node| node.state == NodeState::Up && node.serves(*share));
            serving.map(|node| node.id).min() == Some(own)
        };
        let shares = state.shares_with(&ShareOption::Recycle).filter(is_ours);
        shares
            .filter_map(|id| Some(state.share(id)?.name.clone()))
            .collect()
    };
    for name in server.store.with_state(due) {
        if let Ok(share) = server.share(&name).await {
            expire_in(server, &share).await;
        }
    }
}

async fn expire_in(server: &Arc<Server>, share: &Share) {
    let features = share.features();
    let (Some(names), Some(io), days @ 1..) = (share.names(), &share.io, features.recycle.days)
    else {
        return;
    };
    let oldest_kept = day(server, days);
    let is_expired = |path: &RelPath| {
        let date = path
            .file_name()
            .and_then(|name| name.get(..oldest_kept.len()));
        let is_date = |date: &str| {
            date.bytes()
                .zip(oldest_kept.bytes())
                .all(|(a, b)| a == b || (a.is_ascii_digit() && b.is_ascii_digit()))
        };
        date.is_some_and(|date| is_date(date) && date < oldest_kept.as_str())
    };
    let is_in_use = |key| {
        let file = share.file_key(key);
        server.store.with_state(|state| state.has_record_of(file))
    };
    let slot = io.slot().await;
    let days = blocking(|| names.days_in_bins(&features));
    drop(slot);
    // With each path: whether its entries have had their turn.
    let mut stack: Vec<_> = days
        .into_iter()
        .filter(is_expired)
        .map(|day| (day, false))
        .collect();
    while let Some((path, is_emptied)) = stack.pop() {
        let _slot = io.slot().await;
        if !server.store.lease_valid() {
            return;
        }
        match blocking(|| names.expire(&path, is_in_use)) {
            Ok(entries) if entries.is_empty() => {
                report(server, share, &path, NotifyAction::Removed)
            }
            Ok(_) if is_emptied => {}
            Ok(entries) => {
                stack.push((path, true));
                stack.extend(entries.into_iter().map(|entry| (entry, false)));
            }
            Err(error) => {
                tracing::debug!(%error, "an expired file stays in the recycle bin until the next look")
            }
        }
        tokio::task::yield_now().await;
    }
}
