//! Before a snapshot: clients write what they cache, and nodes sync what was written. Each node
//! does that for its own clients, for only it knows all their opens.

use std::path::Path;
use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use futures::{StreamExt as _, future::join_all, stream};
use persistence_model::{Command, IoKind, Open as Record, ShareId, State};
use smb_types::{AccessMask, LeaseState, OplockLevel};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    Peers, Server, StoreExt as _,
    cached_writes::sync_now,
    peers::{self, Reply, Request},
    state::Open,
};

const WRITES: AccessMask = AccessMask(AccessMask::WRITE_DATA.0 | AccessMask::APPEND_DATA.0);
/// Shorter than a break lasts, after which a silent client looks like one that has answered.
const WAIT_MAX: Duration = Duration::from_secs(30);
const SYNC_MAX: Duration = Duration::from_secs(20);
const BREAKS_AT_ONCE: usize = 256;
/// Lines of a node's answer.
const LINES_MAX: usize = 10;

/// Gives a line for each cache that the snapshot will lack.
pub(super) async fn write_back_everywhere(
    server: &Server,
    peers: &dyn Peers,
    share: ShareId,
    wait: Duration,
) -> Vec<String> {
    let (own, wait) = (server.store.node(), wait.min(WAIT_MAX));
    let nodes: Vec<_> = server.store.with_state(|state| {
        state
            .nodes()
            .filter(|node| node.is_live())
            .map(|node| node.id)
            .collect()
    });
    let ask = |node| async move {
        if node == own {
            return write_back(server, share, wait).await;
        }
        match peers::ask(
            peers,
            node,
            &Request::WriteBack { share, wait },
            wait + 2 * SYNC_MAX,
        )
        .await
        {
            Some(Reply::Unwritten(lines)) => lines,
            _ => vec![format!(
                "node {node} did not answer: its clients may cache data"
            )],
        }
    };
    let mut lines = join_all(nodes.into_iter().map(ask)).await.concat();
    server.store.with_state(|state| {
        let opens = state
            .opens_of_share(share)
            .into_iter()
            .filter_map(|id| state.open(id));
        let away = opens.filter(|open| open.is_detached() && caches_writes(state, open));
        lines.extend(away.take(LINES_MAX).map(|open| describe(state, open)));
    });
    // Only the first are kept, and a node's line stands for all its files.
    lines.sort_by_key(|line| !line.starts_with("node "));
    lines
}

/// The same for the clients of this node, through whichever share they reach the files.
pub(crate) async fn write_back(server: &Server, share: ShareId, wait: Duration) -> Vec<String> {
    let Some(root) = server
        .store
        .with_state(|state| Some(state.share(share)?.settings.path.clone()))
    else {
        return Vec::new();
    };
    let mut opens = server.opens();
    let is_inside = |open: &Open| {
        Path::new(&open.tree.share.directory)
            .join(open.path.read().as_str())
            .starts_with(&root)
    };
    opens.retain(|open| {
        open.granted_access.intersects(WRITES) && !open.is_directory && is_inside(open)
    });
    let until = Instant::now()
        + match server.settings().break_timeout_ms {
            0 => wait,
            ms => wait.min(Duration::from_millis(ms.into()) * 9 / 10),
        };
    let asked: Vec<_> = opens
        .iter()
        .map(|open| ask_client(server, open, until))
        .collect();
    let late: Vec<_> = stream::iter(asked)
        .buffer_unordered(BREAKS_AT_ONCE)
        .collect()
        .await;
    let mut lines: Vec<String> = late.into_iter().flatten().take(LINES_MAX).collect();
    if !matches!(
        timeout(SYNC_MAX, super::on_thread(move || Ok(sync(&opens)))).await,
        Ok(Ok(true))
    ) {
        lines.push(format!(
            "node {} has not synced all written data",
            server.store.node()
        ));
    }
    lines
}

fn sync(opens: &[Arc<Open>]) -> bool {
    let written = opens
        .iter()
        .filter(|open| !open.write_through && open.modified.load(Ordering::Acquire));
    written
        .filter(|open| {
            open.file_with(WRITES)
                .is_ok_and(|file| sync_now(open, file).is_err())
        })
        .count()
        == 0
}

/// Breaks the right to cache writes; a line if the client keeps it for too long.
async fn ask_client(server: &Server, open: &Open, until: Instant) -> Option<String> {
    let caching = || {
        server.store.with_state(|state| {
            state
                .open(open.open_id)
                .filter(|record| caches_writes(state, record))
                .map(|record| describe(state, record))
        })
    };
    let line = caching()?;
    let mut watch = server.file_watches.watch(open.file);
    if server
        .propose(Command::BreakForIo {
            file: open.file,
            by_open: None,
            kind: IoKind::Read,
        })
        .await
        .is_err()
    {
        return Some(line);
    }
    while caching().is_some() {
        if timeout_at(until, watch.changed()).await.is_err() {
            return caching();
        }
    }
    None
}

fn caches_writes(state: &State, open: &Record) -> bool {
    let lease = open
        .file
        .zip(open.lease)
        .and_then(|(file, id)| state.lease(&file, id));
    let may_cache = open.oplock.level > OplockLevel::LevelII
        || lease.is_some_and(|lease| lease.state.contains(LeaseState::WRITE));
    may_cache && open.granted_access.intersects(WRITES)
}

fn describe(state: &State, open: &Record) -> String {
    let session = open.owner.and_then(|owner| state.session(owner.session));
    let present = session.map(|session| (&*session.user_name, &*session.client_address));
    let (user, address) = present
        .or(open
            .away
            .as_ref()
            .map(|away| (&*away.user_name, &*away.client_address)))
        .unwrap_or_default();
    format!(
        "{user} at {address} has not written its cache: {:.300}",
        open.path
    )
}
