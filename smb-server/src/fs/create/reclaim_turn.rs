//! The reclaims of one handle in one session run one after the other.

use std::{collections::btree_map::Entry, sync::Arc};

use persistence_model::OpenId;
use smb_types::NtStatus;
use tokio_util::sync::CancellationToken;

use crate::{
    error::Refusal,
    fs::{Caller, wait::silence},
    state::Session,
};

/// No other request of the session reclaims the handle until this is dropped.
pub(super) struct ReclaimTurn {
    session: Arc<Session>,
    open: OpenId,
}

impl ReclaimTurn {
    /// Waits for the turn.
    ///
    /// # Errors
    /// CANCELLED; what going asynchronous refuses.
    pub(super) async fn take(caller: &mut dyn Caller, open: OpenId) -> Result<Self, Refusal> {
        let (session, cancelled) = (Arc::clone(caller.session()?), caller.cancelled());
        loop {
            let earlier = match session.reclaim_turns.lock().entry(open) {
                Entry::Occupied(entry) => entry.get().clone(),
                Entry::Vacant(entry) => {
                    entry.insert(CancellationToken::new());
                    break;
                }
            };
            caller.tell_pending().await;
            tokio::select! {
                biased;
                () = earlier.cancelled() => {}
                () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
                () = silence(caller.silent_until()) => caller.end_silence().await,
            }
        }
        Ok(Self { session, open })
    }
}

impl Drop for ReclaimTurn {
    fn drop(&mut self) {
        if let Some(ended) = self.session.reclaim_turns.lock().remove(&self.open) {
            ended.cancel();
        }
    }
}
