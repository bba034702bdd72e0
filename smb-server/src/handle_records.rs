//! Records what requests have set on a handle that can be reclaimed (docs/design/opens.md, What a
//! reclaimed handle keeps).

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{Command, HandleState};

use crate::{
    error::{Refusal, check_outcome},
    state::{Open, Server},
    store::StoreExt as _,
};

/// Tells whether a handle can outlive its session.
pub(crate) fn is_kept(open: &Open) -> bool {
    open.is_durable || open.is_resilient.load(Ordering::Acquire)
}

/// Call it before the response to a request that may have changed the state of a handle. An open
/// that only this node knows would end with the node, so it is recorded later.
///
/// # Errors
/// FILE_CLOSED; the records do not answer.
pub(crate) async fn record(server: &Server, open: &Open) -> Result<(), Refusal> {
    if !is_unrecorded(server, open) || server.store.with_state(|it| it.is_local(open.open_id)) {
        return Ok(());
    }
    Box::pin(propose(server, open)).await
}

/// Records what has been set on these handles, also on those that only this node knows.
pub(crate) async fn record_all(server: &Server, opens: &[Arc<Open>]) {
    let changed = opens.iter().filter(|open| is_unrecorded(server, open));
    futures::future::join_all(changed.map(|open| propose(server, open))).await;
}

/// Tells whether the records differ from a handle, or may soon: a proposal has no outcome yet.
fn is_unrecorded(server: &Server, open: &Open) -> bool {
    if !is_kept(open) {
        return false;
    }
    let state = open.kept_state();
    server
        .store
        .with_state(|records| match records.handle_state(open.open_id) {
            Some(recorded) => !is_same(recorded, state),
            None => !open.is_initial(&state),
        })
}

fn is_same(recorded: &HandleState, mut state: HandleState) -> bool {
    state.session = recorded.session;
    state == *recorded
}

async fn propose(server: &Server, open: &Open) -> Result<(), Refusal> {
    let state = {
        let optional = open.optional();
        let _in_order = optional.numbering.lock();
        optional.kept.lock().number += 1;
        Box::new(open.kept_state())
    };
    check_outcome(&server.propose(Command::RecordHandle(state)).await?)
}
