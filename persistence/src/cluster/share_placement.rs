//! Shares with an owner that does not serve, or is being drained, go to a node that does. Only
//! where authority is.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use persistence_model::{Command, Event, NodeId, Outcome, Rejection, ShareId, State};

use crate::barrier::propose::Proposer;
use crate::error::StoreError;
use crate::events::history::Scope;
use crate::events::watch::{EventStream, WatchError};
use crate::liveness::lease_grantor::LeaseGrantor;
use crate::replica::log_entry::Entry;

/// Longest time between two looks: authority may have been taken after the owner was declared dead.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for one share to be given to another node.
const MOVE_MAX: Duration = Duration::from_secs(5);
/// Shares that are moved at once.
const MOVED_AT_ONCE_MAX: usize = 64;

/// Gives an asymmetric share to a node that serves. When this returns, every node knows its new
/// owner.
pub(crate) async fn move_share(
    proposer: &Proposer,
    share: ShareId,
    to: NodeId,
) -> Result<(), StoreError> {
    let command = Command::ShareMove {
        share,
        to: Some(to),
        instead_of: None,
    };
    let timeout = proposer.node.config.proposal_timeout;
    match proposer.propose(Entry::Plain(command), timeout).await? {
        Outcome::Done => Ok(()),
        Outcome::Rejected(Rejection::NoOwner) => Err(StoreError::Refused(format!(
            "node {to} is down or being drained: specify a node that is in service"
        ))),
        Outcome::Rejected(Rejection::NoSuchNode) => {
            Err(StoreError::Refused(format!("there is no node {to}")))
        }
        outcome => Err(StoreError::rejected(&outcome)),
    }
}

/// Looks when something has happened to a node or a share, and now and then.
pub(crate) async fn run(proposer: Arc<Proposer>, grantor: Arc<LeaseGrantor>) {
    let mut events = proposer.node.watch(Scope::News);
    loop {
        if let Some(authority) = grantor.own_authority() {
            move_all_due(&proposer, authority).await;
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_PAUSE) => {}
            () = owners_concerned(&mut events) => {}
        }
    }
}

/// Gives every share whose owner cannot serve it to another node, under the authority that has seen
/// it.
async fn move_all_due(proposer: &Proposer, authority: u64) {
    let due = proposer.node.with_state(State::shares_without_owner);
    for some in due.chunks(MOVED_AT_ONCE_MAX) {
        join_all(
            some.iter()
                .map(|(share, owner)| move_from(proposer, authority, *share, *owner)),
        )
        .await;
    }
}

async fn move_from(proposer: &Proposer, authority: u64, share: ShareId, owner: NodeId) {
    let command = Command::ShareMove {
        share,
        to: None,
        instead_of: Some(owner),
    };
    match proposer
        .propose(Entry::Guarded { authority, command }, MOVE_MAX)
        .await
    {
        Ok(Outcome::Done) => tracing::info!(
            share = share.0,
            from = owner.0,
            "share ownership moved to a node that is in service"
        ),
        // An operator, or the next authority, was faster; or the last other node is gone.
        Ok(outcome) => tracing::debug!(share = share.0, ?outcome, "a share stays where it is"),
        Err(error) => {
            tracing::debug!(share = share.0, %error, "a share could not be given to another node yet")
        }
    }
}

/// Waits for an event that may leave a share without an owner that serves, or bring a node that
/// could be one.
async fn owners_concerned(events: &mut EventStream) {
    loop {
        match events.next().await {
            Ok(placed) if concerns_owners(&placed.event) => return,
            Ok(_) => {}
            // Reading the state makes up for the missed events.
            Err(WatchError::Gap { .. }) => return,
            // The store stops, and ends the task that waits here.
            Err(WatchError::Stopped) => std::future::pending().await,
        }
    }
}

fn concerns_owners(event: &Event) -> bool {
    matches!(
        event,
        Event::NodeUp { .. }
            | Event::NodeDown { .. }
            | Event::NodeDraining { .. }
            | Event::ShareChanged { .. }
            | Event::ShareTrouble { .. }
    )
}
