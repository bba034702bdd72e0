//! Keeps lookups and listings away from files that the storage blocks. The kernel would hold the
//! lock of their directory until the recovery ends, and no other name in it could change.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use persistence_model::{
    FileKey, JournalRecord, NodeId, Open as Record, OpenProfile, ShareId, ShareOption, State,
};
use smb_backend::{RelPath, name::eq_ignore_case};
use smb_proto::wildcard::Pattern;
use smb_types::{AccessMask, NtStatus};
use tokio::time::{Instant, sleep, timeout};

use super::wait::{pending, pending_if_slow, until_none};
use crate::{
    error::Refusal,
    failed_writers::last_node,
    fs::Caller,
    peers::{self, Request},
    state::{Open, Server},
    store::StoreExt as _,
};

const PING_MAX: Duration = Duration::from_millis(500);
const POLL_PAUSE: Duration = Duration::from_millis(250);
/// A silent node that has not failed after this time is only unreachable from here.
const VERDICT_MAX: Duration = Duration::from_secs(15);
/// So many writers of one file are looked at.
const WRITERS_MAX: usize = 16;

/// Why a file may be blocked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Risk {
    /// Another node writes to it, and may have failed a moment ago.
    OpenAt(NodeId),
    /// The same, and its mount may have lost the storage.
    MountAt(NodeId),
    /// The same, and its mount may have been evicted.
    Written(FileKey),
    /// Its writer has left the given node.
    LeftAt(NodeId, FileKey),
    /// Its writer on the given node was lost. The string is the file's path.
    Lost(NodeId, FileKey, String),
}

/// The risks of the file that an open belongs to.
fn risks_of(state: &State, own: NodeId, open: &Record) -> impl Iterator<Item = Risk> {
    let writes = |it: &OpenProfile| it.access.contains(AccessMask::WRITE_DATA);
    let file = open.file.filter(|_| !open.is_directory).into_iter();
    let writers = file.flat_map(move |file| state.opens_where(file, writes).take(WRITERS_MAX));
    let risks = move |it: &Record| match it.owner.filter(|owner| !state.is_over(owner)) {
        Some(owner) if owner.node == own => [None, None, None],
        Some(owner) => [
            Some(Risk::OpenAt(owner.node)),
            Some(Risk::MountAt(owner.node)),
            it.file.map(Risk::Written),
        ],
        None => {
            let left = last_node(it).zip(it.file);
            [
                left.map(|(node, file)| Risk::LeftAt(node, file)),
                None,
                None,
            ]
        }
    };
    writers.flat_map(risks).flatten()
}

/// Before the lookup of a path.
pub(in crate::fs) async fn for_path(
    caller: &mut dyn Caller,
    path: &RelPath,
) -> Result<(), Refusal> {
    let (share, own) = (caller.tree()?.share.share_id, caller.server().store.node());
    let has_journal = |it: &JournalRecord| {
        it.share == share && !it.path.is_empty() && eq_ignore_case(&it.path, &path.to_smb())
    };
    until_reachable(caller, share, has_journal, |server, state| {
        let (path, lost) = (path.to_smb(), &server.journals.lost_writers);
        let lost = (!lost.is_empty()).then(|| lost.at(share, &path)).flatten();
        let opens = state.files_of_path(share, &path);
        (opens.flat_map(|open| risks_of(state, own, open)))
            .chain(lost.map(|(node, file)| Risk::Lost(node, file, path.clone())))
            .collect()
    })
    .await
}

/// Before a listing, which would block on a file or show its old size.
pub(crate) async fn for_listing(
    caller: &mut dyn Caller,
    directory: &Open,
    pattern: &str,
) -> Result<(), Refusal> {
    let (share, own) = (directory.tree.share.share_id, caller.server().store.node());
    let listed =
        std::sync::LazyLock::new(|| (directory.path.read().to_smb(), Pattern::new(pattern)));
    let is_listed = |path: &str| {
        let (parent, name) = path.rsplit_once('\\').unwrap_or(("", path));
        eq_ignore_case(parent, &listed.0) && listed.1.matches(name)
    };
    let has_journal =
        |it: &JournalRecord| it.share == share && it.problem.is_none() && is_listed(&it.path);
    until_reachable(caller, share, has_journal, |server, state| {
        let lost = (server.journals.lost_writers)
            .in_directory(share, &listed.0, |name| listed.1.matches(name))
            .into_iter();
        let opens = state.files_in_directory(share, &listed.0);
        opens
            .flat_map(|open| risks_of(state, own, open).filter(|_| is_listed(&open.path)))
            .chain(lost.map(|(path, node, file)| Risk::Lost(node, file, path)))
            .collect()
    })
    .await
}

/// Waits until the files of a request have no journal, and are not blocked.
async fn until_reachable(
    caller: &mut dyn Caller,
    share: ShareId,
    has_journal: impl Fn(&JournalRecord) -> bool + Sync,
    risks: impl Fn(&Server, &State) -> BTreeSet<Risk> + Sync,
) -> Result<(), Refusal> {
    let mut began = None;
    loop {
        until_none(caller, |state| state.journals().find(|it| has_journal(it))).await?;
        let server = caller.server();
        if !server.backends().blocks_files(share) {
            return Ok(());
        }
        let found = server.store.with_state(|state| {
            (!state.share_has(share, &ShareOption::NoFailoverJournal)).then(|| risks(server, state))
        });
        let Some(found) = found.filter(|found| !found.is_empty()) else {
            return Ok(());
        };
        let began = *began.get_or_insert_with(Instant::now);
        match Box::pin(first_danger(caller, share, found)).await? {
            None => return Ok(()),
            Some(Risk::OpenAt(_)) if began.elapsed() > VERDICT_MAX => {
                let because = "the node that writes to the file does not answer";
                return Err(Refusal::new(NtStatus::FILE_NOT_AVAILABLE, because));
            }
            Some(_) => Box::pin(pending(caller, sleep(POLL_PAUSE))).await?,
        }
    }
}

/// The first risk that cannot be ruled out.
async fn first_danger(
    caller: &mut dyn Caller,
    share: ShareId,
    risks: BTreeSet<Risk>,
) -> Result<Option<Risk>, Refusal> {
    let server = Arc::clone(caller.server());
    let search = async {
        for risk in risks {
            if !is_harmless(&server, share, &risk).await {
                return Some(risk);
            }
        }
        None
    };
    pending_if_slow(caller, search).await
}

async fn is_harmless(server: &Server, share: ShareId, risk: &Risk) -> bool {
    let storage = || server.backends().recovery(share);
    let is_recovered = async |node, file: &FileKey| {
        let is_free = match storage() {
            Some(storage) => storage.blocked_for(file.inode, node).await.is_none(),
            None => true,
        };
        if is_free {
            smb_backend::forget_blocked(file.inode);
        }
        is_free
    };
    match (risk, server.reporter.peers.get()) {
        (Risk::OpenAt(_), None) => true,
        (Risk::OpenAt(node), Some(others)) => {
            let answer = peers::ask(&**others, *node, &Request::Ping, PING_MAX).await;
            answer.is_some()
        }
        (Risk::MountAt(node), _) => match storage() {
            Some(storage) => timeout(PING_MAX, storage.mount_answers(*node))
                .await
                .is_ok(),
            None => true,
        },
        (Risk::Written(file), _) => is_recovered(None, file).await,
        (Risk::LeftAt(node, file), _) => is_recovered(Some(*node), file).await,
        (Risk::Lost(node, file, path), _) => {
            let is_free = is_recovered(Some(*node), file).await;
            if is_free {
                server.journals.lost_writers.forget(share, path);
            }
            is_free
        }
    }
}
