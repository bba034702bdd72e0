//! A change by a program on this machine breaks the leases of its file, and makes the write-back of
//! an older cache fail. The program does not wait for the break.

use std::{
    sync::{Arc, Once},
    time::Duration,
};

use persistence_model::{Command, FileKey, FreshnessCommand, IoKind, OpenId, OpenProfile, State};
use smb_types::AccessMask;

use crate::{
    blocking::blocking,
    error::{Refusal, check_outcome},
    state::{
        Open, Server,
        local_changes::{OnChange, WatchedFile},
    },
    store::{IoGuard, StoreExt as _},
};

/// The pause before the records are asked again when they do not answer.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);

/// Watches the file of an open for as long as the open exists. If that fails, no client may go on
/// caching writes.
pub(super) fn watch(server: &Arc<Server>, open: &Open) {
    let is_due = open.stream.is_none() && !open.is_directory && open.watched.get().is_none();
    let extras = open.below().ok().and_then(|file| file.extras());
    let Some(extras) = extras.filter(|_| is_due) else {
        return;
    };
    if !server.store.with_state(State::is_upgrade_finished) {
        return;
    }
    let table = &server.local_changes;
    match blocking(|| table.watch((open.file, extras), || reporter(server))) {
        Ok(Some(watched)) => _ = open.watched.set(Box::new(watched)),
        Ok(None) => {}
        Err(error) => {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                tracing::warn!(%error, "local changes of a file cannot be detected, so its client \
                    caches no writes: raise fs.inotify.max_user_watches and max_user_instances");
            });
            let (server, file) = (Arc::clone(server), open.file);
            let command = Command::BreakForIo {
                file,
                by_open: None,
                kind: IoKind::Read,
            };
            tokio::spawn(open.ended.clone().run_until_cancelled_owned(async move {
                while server.propose(command.clone()).await.is_err() {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }));
        }
    }
}

fn reporter(server: &Arc<Server>) -> OnChange {
    let (server, runtime) = (Arc::downgrade(server), tokio::runtime::Handle::current());
    Box::new(move |file| {
        let server = server.clone();
        runtime.spawn(async move {
            while let Some(server) = server.upgrade() {
                match report_changes(&server, file).await {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        });
    })
}

/// Reports the local changes of a file so far to the records. False: there were none.
///
/// # Errors
/// The records do not answer.
pub(crate) async fn report_changes(server: &Server, file: FileKey) -> Result<bool, Refusal> {
    let watched = server.local_changes.find(file);
    match watched.filter(|it| it.unreported().is_some()) {
        Some(watched) => Box::pin(report(server, file, watched)).await.map(|()| true),
        None => Ok(false),
    }
}

async fn report(server: &Server, file: FileKey, watched: WatchedFile) -> Result<(), Refusal> {
    let _turn = watched.turn().await;
    let Some((reported, seen)) = watched.unreported() else {
        return Ok(());
    };
    if is_of_concern(server, file) && (seen.data != reported.data || has_no_name(server, file)) {
        let change = FreshnessCommand::ChangedLocally(file, server.store.incarnation());
        check_outcome(&server.propose(Command::Freshness(change)).await?)?;
    }
    watched.set_reported(seen);
    Ok(())
}

/// The writes of another node on this machine have broken the leases by themselves.
fn is_of_concern(server: &Server, file: FileKey) -> bool {
    let (own, by) = (server.store.node(), server.store.incarnation());
    server.store.with_state(|state| {
        let machine = |node| state.node(node).map(|it| &it.boot_id);
        let is_neighbour = |node| node != own && machine(node) == machine(own);
        let is_writer = |open: OpenProfile| {
            open.access.intersects(WRITES) && open.owner.is_some_and(|it| is_neighbour(it.0))
        };
        state.minds_local_change(file, by)
            && (state.profiles(file)).any(|open| open.owner == Some((own, by)))
            && !state.profiles(file).any(is_writer)
    })
}

/// Editors save by replacing the file. A deletion over SMB leaves an open file a hidden name.
fn has_no_name(server: &Server, file: FileKey) -> bool {
    let opens: Vec<OpenId> = (server.store)
        .with_state(|state| state.opens_where(file, |_| true).map(|it| it.id).collect());
    let open = opens.into_iter().find_map(|id| server.open(id));
    let metadata = open.and_then(|open| blocking(|| Some(open.below().ok()?.metadata())));
    metadata.is_some_and(|it| match it {
        Ok(metadata) => metadata.links == 0,
        Err(error) => error.status() == smb_types::NtStatus::FILE_INVALID,
    })
}

/// Announces an access that changes a file, as [`crate::Store::begin_io`] does, and keeps it from
/// being taken for that of a local program.
pub(crate) fn begin_change(server: &Server, file: FileKey, open: OpenId) -> IoGuard {
    as_own(server, file, server.store.begin_io(file, open)).0
}

/// Makes an announced access a change of this node. True: [`report_changes`] is due before it.
pub(crate) fn as_own(server: &Server, file: FileKey, access: IoGuard) -> (IoGuard, bool) {
    let Some(own) = server.local_changes.begin_own_change(file) else {
        return (access, false);
    };
    let is_due = file == file.unnamed() && own.unreported().is_some();
    let is_due = is_due && is_of_concern(server, file);
    (IoGuard::new((own, access)), is_due)
}
