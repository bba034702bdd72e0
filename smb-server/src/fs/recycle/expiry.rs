//! Removes old days from the bins. It follows no symbolic link, which may lead to live data.

use std::{sync::Arc, time::Duration};

use persistence_model::{NodeState, ShareOption, State};
use smb_backend::{Backend, BackendError, FileKey, OpenHow, PATH_BYTES_MAX, RelPath, Want};
use smb_proto::info::NotifyAction;
use tokio_util::sync::CancellationToken;

use super::{bins::OTHER_BINS, day, report};
use crate::{
    access::{BIN, is_private_bin},
    blocking::blocking,
    state::{Server, Share},
    store::StoreExt as _,
};

/// The time from a node's start to its first look for expired files, and between two looks.
const FIRST_LOOK: Duration = Duration::from_secs(60);
const LOOK_PAUSE: Duration = Duration::from_secs(3600);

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
    let (backend, oldest_kept) = (&*names.backend, day(server, days));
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
    let days = blocking(|| days_in_bins(backend, features.home_folders));
    drop(slot);
    // With each path: whether its entries have had their turn.
    let mut stack: Vec<_> = days
        .into_iter()
        .filter(is_expired)
        .map(|day| (day, false))
        .collect();
    while let Some((path, is_emptied)) = stack.pop() {
        server.snapshots.holds.pass(share.share_id).await;
        let _slot = io.slot().await;
        if !server.store.lease_valid() {
            return;
        }
        match blocking(|| remove(backend, &path, is_in_use)) {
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

/// The entries of a directory; none for a symbolic link. No call follows a link on their paths.
fn entries(backend: &dyn Backend, directory: &RelPath) -> Vec<RelPath> {
    let directory = &directory.clone().no_follow(true);
    let opened = backend.open(directory, &OpenHow::existing(Want::READ));
    let names = opened.and_then(|opened| opened.file.names());
    let names = names.unwrap_or_default().into_iter();
    names
        .filter_map(|name| directory.join(&name).ok())
        .collect()
}

/// The entries of a directory's `.recycle`: the private bins, and the rest.
fn bins_in(backend: &dyn Backend, top: &RelPath) -> (Vec<RelPath>, Vec<RelPath>) {
    let all = top.join(BIN).map(|holder| entries(backend, &holder));
    let is_private = |path: &RelPath| backend.security(path).is_ok_and(|it| is_private_bin(&it));
    all.unwrap_or_default().into_iter().partition(is_private)
}

/// The directories that [`OTHER_BINS`] names.
fn other_tops(backend: &dyn Backend) -> Vec<RelPath> {
    let read = |path: RelPath| {
        let file = backend
            .open(&path, &OpenHow::existing(Want::READ))
            .ok()?
            .file;
        let mut text = Vec::new();
        file.read_onto(0, PATH_BYTES_MAX, &mut text).ok()?;
        RelPath::from_components(str::from_utf8(&text).ok()?.split('/')).ok()
    };
    let bins = bins_in(backend, &RelPath::root()).0;
    let lists = bins.iter().filter_map(|bin| bin.join(OTHER_BINS).ok());
    (lists.flat_map(|list| entries(backend, &list)))
        .filter_map(read)
        .collect()
}

/// What may be the directory of a day, in all bins of a share.
fn days_in_bins(backend: &dyn Backend, has_home_folders: bool) -> Vec<RelPath> {
    let root = RelPath::root();
    let (homes, mut others) = if has_home_folders {
        (entries(backend, &root), vec![root])
    } else {
        (vec![root], Vec::new())
    };
    others.extend(other_tops(backend));
    let (mut bins, mut days) = (Vec::new(), Vec::new());
    for home in &homes {
        // Version 0.3.0 has its days directly in `.recycle`.
        let (private, rest) = bins_in(backend, home);
        bins.extend(private);
        days.extend(rest);
    }
    bins.extend(others.iter().flat_map(|top| bins_in(backend, top).0));
    days.extend(bins.iter().flat_map(|bin| entries(backend, bin)));
    days
}

/// Removes a file, a symbolic link or an empty directory, unless it is in use. Returns the entries
/// of a directory that has some.
fn remove(
    backend: &dyn Backend,
    path: &RelPath,
    is_in_use: impl Fn(FileKey) -> bool,
) -> Result<Vec<RelPath>, BackendError> {
    let metadata = backend.lookup(path)?.metadata;
    if metadata.is_directory() {
        let entries = entries(backend, path);
        if !entries.is_empty() {
            return Ok(entries);
        }
    }
    if is_in_use(metadata.key) {
        return Err(BackendError::AccessDenied {
            path: path.to_string(),
        });
    }
    backend.remove_without_following(path)?;
    Ok(Vec::new())
}
