//! An operator's decision about a journal that the cluster does not merge by itself.

use std::{sync::Arc, time::Duration};

use persistence_model::JournalRecord;
use tokio::time::{Instant, sleep};

use super::{
    holder,
    order::{Decision, DecisionError, Order},
};
use crate::{
    state::{Server, Share, journals::is_behind},
    store::StoreExt as _,
};

/// The nodes retry a failed journal, and hold it meanwhile.
const TURN_MAX: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Applies or discards a journal of a share, and returns the path of its file. The file is free
/// afterwards, unless it has another journal.
///
/// # Errors
/// See [`DecisionError`]. The journal stays.
pub async fn decide(
    server: &Arc<Server>,
    share: &str,
    id: u64,
    decision: Decision,
) -> Result<String, DecisionError> {
    let share = (server.share(share).await).map_err(|it| DecisionError::NotServed(it.because))?;
    let until = Instant::now() + TURN_MAX;
    while Instant::now() < until {
        let record = record_of(server, &share, id).await?;
        let (order, result) = Order::new(id, decision);
        holder::start_for(server, &share, record.file, order);
        if let Ok(result) = result.await {
            return result.map(|()| record.path);
        }
        sleep(POLL_PAUSE).await;
    }
    Err(DecisionError::Busy)
}

/// The journal's own record, or the block that it is behind.
async fn record_of(
    server: &Server,
    share: &Share,
    id: u64,
) -> Result<JournalRecord, DecisionError> {
    let idle = (server.block_found_journals(share).await).map_err(DecisionError::Failed)?;
    let found = idle.found.iter().find(|it| it.name.id == id);
    server.store.with_state(|state| {
        let all = || state.journals().filter(|it| it.share == share.share_id);
        match all().find(|it| !it.is_block() && it.id == id) {
            Some(own) if own.problem.is_none() => Err(DecisionError::Active),
            Some(own) => Ok(own.clone()),
            None => {
                let found = found.ok_or(DecisionError::NoSuchJournal(id))?;
                let block = all().find(|it| is_behind(it, found));
                block.cloned().ok_or(DecisionError::NotFirst)
            }
        }
    })
}
