//! Decides whether a reclaim opens its file, or a journal.

use std::{sync::Arc, time::Duration};

use persistence_model::{FileKey, JOURNALS_MAX, JournalCommand, Open as Record, OpenId, State};
use smb_backend::BackendFile;
use smb_types::AccessMask;
use tokio::time::{Instant, sleep, timeout};

use super::{file::JournaledFile, holder, unjournaled, wait};
use crate::{
    error::Refusal,
    failed_writers::last_node,
    fs::{
        Caller,
        wait::{Holder, wait_for_holder},
    },
    state::{Server, Share, journals::begun_journal},
    store::StoreExt as _,
};

/// A file that is blocked for this long gets a journal.
const LATE: Duration = Duration::from_millis(200);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The journaled file of a handle. None: open the real file, which the storage does not block.
///
/// # Errors
/// CANCELLED; FILE_NOT_AVAILABLE while its journal cannot be merged.
pub(in crate::fs) async fn for_reclaim(
    caller: &mut dyn Caller,
    share: &Share,
    open: OpenId,
) -> Result<Option<(Record, Arc<dyn BackendFile>)>, Refusal> {
    let server = Arc::clone(caller.server());
    let (store, client) = (&server.store, caller.connection().client_guid());
    let may_get_one = server.backends().takes_journals(share.share_id);
    let blocks_files = server.backends().blocks_files(share.share_id);
    let find = |state: &State| {
        let record = state
            .open(open)
            .filter(|it| (it.share, it.client_guid) == (share.share_id, client))?;
        let file = record.file?;
        let writes = record.granted_access.contains(AccessMask::WRITE_DATA);
        let suits = may_get_one && state.suits_journal(record);
        let may_block =
            blocks_files && (writes || unjournaled::former_writer(state, record).is_some());
        (suits || may_block || begun_journal(state, file).is_some())
            .then(|| (record.clone(), file, suits))
    };
    let Some((record, file, mut may_begin)) = store.with_state(find) else {
        return Ok(None);
    };
    if !has_left_its_node(caller, &record).await? {
        return Ok(None);
    }
    let mut may_be_blocked = blocks_files;
    loop {
        let has_block = store.with_state(|it| it.journal_of(file).is_some_and(|it| it.is_block()));
        // The late write of an unfenced node would make the journal impossible to merge.
        may_begin &= !has_block && !store.with_state(|it| it.is_blocked(file));
        let known = (server.journals.by_file.lock().get(&file).cloned()).filter(|_| !has_block);
        let recorded = store.with_state(|state| {
            begun_journal(state, file).map(|it| (state.journal_node(it), it.problem.is_some()))
        });
        let local = match recorded {
            _ if known.is_some() => known,
            Some((Some(node), _)) if node != store.node() => None,
            Some(_) => holder::start(&server, share, file, JournalCommand::Claim),
            None if std::mem::take(&mut may_begin) => {
                match wait::pending(caller, is_late(&server, share, file)).await? {
                    Late::Yes => holder::start(&server, share, file, JournalCommand::Begin),
                    late => {
                        may_be_blocked = late == Late::NoJournal;
                        continue;
                    }
                }
            }
            None if std::mem::take(&mut may_be_blocked) => {
                unjournaled::until_recovered(caller, share, &record).await?;
                continue;
            }
            None => {
                smb_backend::forget_blocked(file.inode);
                return Ok(None);
            }
        }
        .unwrap_or_default();
        let changed = local.changed.notified();
        local.opens.lock().insert(open);
        if let Some(journaled) = JournaledFile::new(&local) {
            return Ok(Some((record, Arc::new(journaled))));
        }
        if matches!(recorded, Some((_, true))) || !server.is_in_use(share) {
            return Err(wait::NOT_MERGED);
        }
        _ = wait::pending(caller, timeout(POLL_PAUSE, changed)).await?;
    }
}

/// Waits for the open's node: a reclaim that the records grant right after that node's end would
/// open the real file.
async fn has_left_its_node(caller: &mut dyn Caller, record: &Record) -> Result<bool, Refusal> {
    let Some(owner) = record.owner else {
        return Ok(true);
    };
    let holder = Holder {
        open: record.id,
        node: owner.node,
        incarnation: owner.incarnation,
    };
    wait_for_holder(caller, holder).await?;
    Ok(caller.server().store.with_state(|state| {
        let open = state.open(record.id);
        open.is_some_and(|it| it.owner.is_none_or(|now| state.is_over(&now)))
    }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Late {
    Yes,
    /// The file opens at once.
    No,
    /// The file may be blocked, but gets no journal.
    NoJournal,
}

/// Tells whether a file can get a journal, and would not open soon.
async fn is_late(server: &Server, share: &Share, file: FileKey) -> Late {
    let writer = server.store.with_state(|state| {
        let writer = state.writer_for_journal(file)?;
        last_node(writer)
    });
    let Some(storage) = writer
        .filter(|_| file.volume == share.volume)
        .and_then(|_| server.backends().recovery(share.share_id))
    else {
        return Late::NoJournal;
    };
    let mut since = None;
    while let Some(recovery) = storage.blocked_for(file.inode, writer).await {
        if recovery >= LATE {
            return Late::Yes;
        }
        // A crowd of small files leaves half of the journals to the large ones.
        if since.get_or_insert_with(Instant::now).elapsed() >= LATE {
            let has_room = server.journals.by_file.lock().len() < JOURNALS_MAX / 2;
            return if has_room { Late::Yes } else { Late::NoJournal };
        }
        sleep(POLL_PAUSE).await;
    }
    Late::No
}
