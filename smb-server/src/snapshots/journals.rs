//! Keeps a snapshot from showing a file without the writes in its failover journal.

use std::time::Duration;

use persistence_model::{JournalRecord, Share, ShareId, State};
use tokio::time::{Instant, sleep};

use crate::{state::Server, store::StoreExt as _};

/// Longest wait of a snapshot that no backup program waits for.
pub(super) const WAIT_MAX: Duration = Duration::from_mins(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Waits until a share has no journal. The result changes with each journal that begins.
pub(super) async fn merged(server: &Server, share: &Share, wait: Duration) -> Result<u64, String> {
    if server.backends().recovery(share.id).is_none() {
        return Ok(0);
    }
    server
        .share(&share.name)
        .await
        .map_err(|refusal| refusal.because)?;
    server
        .store
        .catch_up()
        .await
        .map_err(|error| error.to_string())?;
    let until = Instant::now() + wait;
    loop {
        match server.store.with_state(|state| begun(state, share.id)) {
            Err(_) if Instant::now() < until => sleep(POLL_PAUSE).await,
            result => return result,
        }
    }
}

fn begun(state: &State, share: ShareId) -> Result<u64, String> {
    let shares = Vec::from_iter(state.nested_with(share).chain([share]));
    // A block that waits for an operator must not stop the backups of the other files.
    let ends = |it: &&JournalRecord| !it.is_block() || it.problem.is_none();
    match (state.journals().filter(ends)).find(|it| shares.contains(&it.share)) {
        Some(journal) => Err(format!(
            "the failover journal of {:.300} is not merged yet: try again later",
            journal.path
        )),
        None => Ok(shares
            .iter()
            .map(|share| state.journals_begun(*share))
            .sum()),
    }
}
