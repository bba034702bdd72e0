//! How a request waits for others to give something up: propose, watch the file, propose again.
//! CREATE, LOCK, rename and I/O use it.
//!
//! Knows nothing of what is proposed. No state is kept between two tries: the records weigh each
//! one afresh.

use std::time::Duration;

use persistence_model::{Command, Event, FileKey, Incarnation, NodeId, OpenId, Outcome};
use smb_types::NtStatus;
use tokio_util::sync::CancellationToken;

use super::Caller;
use crate::{
    error::Refusal,
    state::{Open, Wait},
    store::{EventError, StoreExt as _},
};

/// How long a client waits for the death of the node that has its handle: a node lease, and time to
/// declare it.
const OWNER_WAIT: Duration = Duration::from_millis(4500);
/// How long it waits for this node to notice that an old connection is gone.
const OWN_SESSION_WAIT: Duration = Duration::from_millis(400);

/// Proposes a command until its outcome is something else than to wait; STATUS_PENDING goes out
/// before the first wait.
///
/// `ended` fires when the open it is about is closed; the request then ends with `when_ended`.
///
/// # Errors
/// CANCELLED on CANCEL and when the connection ends; what the store or going asynchronous refuses.
// MS-SMB2 3.3.4.2, 3.3.5.16
pub(crate) async fn propose_and_wait(
    caller: &mut dyn Caller,
    command: impl Fn() -> Command,
    ended: Option<(CancellationToken, NtStatus)>,
) -> Result<Outcome, Refusal> {
    propose_and_wait_in(caller, None, command, ended).await
}

/// [`propose_and_wait`] with the directory of [`Command::InFolder`].
pub(crate) async fn propose_and_wait_in(
    caller: &mut dyn Caller,
    folder: Option<FileKey>,
    command: impl Fn() -> Command,
    ended: Option<(CancellationToken, NtStatus)>,
) -> Result<Outcome, Refusal> {
    propose_and_wait_while(caller, folder, command, ended, || true).await
}

/// [`propose_and_wait`] for a command that a wait can make obsolete. It returns the outcome that
/// made it wait if `is_current` is false before a further try.
pub(crate) async fn propose_and_wait_while(
    caller: &mut dyn Caller,
    folder: Option<FileKey>,
    command: impl Fn() -> Command,
    ended: Option<(CancellationToken, NtStatus)>,
    is_current: impl Fn() -> bool,
) -> Result<Outcome, Refusal> {
    let mut watch: Option<(FileKey, _)> = None;
    let (mut since, mut _listed) = (None, None);
    loop {
        let outcome = caller.server().propose_in(folder, command()).await?;
        let (Outcome::MustWait { file } | Outcome::LockConflict { file }) = outcome else {
            return Ok(outcome);
        };
        // The watch must be older than the try it waits after, or a change in between is missed. It
        // may be another file that is in the way now.
        let Some((_, watch)) = watch.as_mut().filter(|(watched, _)| *watched == file) else {
            watch = Some((file, caller.server().file_watches.watch(file)));
            if is_current() {
                continue;
            }
            return Ok(outcome);
        };
        _listed = Some(caller.server().waits.enter(Wait {
            file,
            session: caller.session().ok().map(|session| session.session_id),
            command: caller.command_name(),
            since: *since.get_or_insert_with(|| caller.server().clock.instant()),
        }));
        caller.begin_wait().await?;
        let cancelled = caller.cancelled();
        let (token, when_ended) = ended
            .clone()
            .unwrap_or_else(|| (CancellationToken::new(), NtStatus::CANCELLED));
        tokio::select! {
            biased;
            () = token.cancelled() => return Err(Refusal::new(when_ended, "the open ended while the request waited")),
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = watch.changed() => {}
            () = silence(caller.silent_until()) => caller.end_silence().await,
        }
        if !is_current() {
            return Ok(outcome);
        }
    }
}

/// Waits until no other open is renaming the file of an open.
///
/// # Errors
/// FILE_NOT_AVAILABLE if the renaming client is disconnected; else as [`propose_and_wait`].
pub(crate) async fn until_renamed(caller: &mut dyn Caller, open: &Open) -> Result<(), Refusal> {
    let file = open.file.unnamed();
    let mut watch = caller.server().file_watches.watch(file);
    caller.server().store.catch_up().await?;
    loop {
        let is_detached = caller.server().store.with_state(|state| {
            (state.renaming_opens(file))
                .find(|other| other.id != open.open_id)
                .map(persistence_model::Open::is_detached)
        });
        match is_detached {
            None => return Ok(()),
            Some(false) => caller.begin_wait().await?,
            Some(true) => {
                let because = "a disconnected client was renaming the file";
                return Err(Refusal::new(NtStatus::FILE_NOT_AVAILABLE, because));
            }
        }
        let cancelled = caller.cancelled();
        tokio::select! {
            biased;
            () = open.ended.cancelled() => return Err(Refusal::new(NtStatus::FILE_CLOSED, "the open ended while the request waited")),
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = watch.changed() => {}
            () = silence(caller.silent_until()) => caller.end_silence().await,
        }
    }
}

/// Returns when a wait has been silent for too long; never, if the client knows of it.
pub(crate) async fn silence(until: Option<tokio::time::Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}

/// Who has an open that a client wants back here.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder {
    /// The open.
    pub(crate) open: OpenId,
    /// Its node.
    pub(crate) node: NodeId,
    /// That node's incarnation.
    pub(crate) incarnation: Incarnation,
}

/// What came of waiting for a holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freed {
    /// Something happened: try again.
    Maybe,
    /// Nothing happened in time.
    No,
}

/// Waits until a holder's node may be dead, or the open has been let go; the caller then proposes
/// again.
///
/// # Errors
/// CANCELLED.
pub(crate) async fn wait_for_holder(
    caller: &mut dyn Caller,
    holder: Holder,
) -> Result<Freed, Refusal> {
    let mut events = caller.server().store.watch();
    let file = caller
        .server()
        .store
        .with_state(|state| state.open(holder.open).and_then(|open| open.file))
        .unwrap_or_default();
    let mut watch = caller.server().file_watches.watch(file);
    let elsewhere = holder.node != caller.server().store.node();
    // The open may have been let go before the subscription.
    let held = |caller: &dyn Caller| {
        caller.server().store.with_state(|state| {
            let owner = state.open(holder.open).and_then(|open| open.owner);
            owner.is_some_and(|owner| {
                owner.incarnation == holder.incarnation && !state.is_over(&owner)
            })
        })
    };
    if !held(caller) {
        return Ok(Freed::Maybe);
    }
    if elsewhere {
        caller.server().store.suspect(holder.node);
        caller.begin_wait().await?;
    }
    let cancelled = caller.cancelled();
    let limit = tokio::time::sleep(if elsewhere {
        OWNER_WAIT
    } else {
        OWN_SESSION_WAIT
    });
    tokio::pin!(limit);
    loop {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = &mut limit => return Ok(if held(caller) { Freed::No } else { Freed::Maybe }),
            () = watch.changed() => if !held(caller) {
                return Ok(Freed::Maybe);
            },
            event = events.next() => match event {
                Ok(event) => {
                    let concerned = match &*event {
                        Event::NodeDown { node, .. } | Event::NodeUp { node, .. } => *node == holder.node,
                        Event::OpenTaken { open, .. } => *open == holder.open,
                        Event::SessionEnded { .. } => true,
                        _ => false,
                    };
                    if concerned && !held(caller) {
                        return Ok(Freed::Maybe);
                    }
                }
                Err(EventError::Missed) if held(caller) => {}
                Err(EventError::Missed | EventError::Stopped) => return Ok(Freed::Maybe),
            },
        }
    }
}

/// Waits until a disconnected open no longer waits for a node that may still write to its file.
///
/// # Errors
/// CANCELLED; FILE_NOT_AVAILABLE after a while, which makes the client try again.
pub(crate) async fn wait_for_unfenced_node(
    caller: &mut dyn Caller,
    file: FileKey,
    open: OpenId,
) -> Result<(), Refusal> {
    let store = std::sync::Arc::clone(&caller.server().store);
    let mut watch = caller.server().file_watches.watch(file);
    caller.begin_wait().await?;
    let released = async {
        // An open that was named by its CreateGuid has another id.
        while store.with_state(|state| match state.open(open) {
            Some(open) => state.waits_for_unfenced_node(open),
            None => state.unfenced_nodes().next().is_some(),
        }) {
            watch.changed().await;
        }
    };
    let (cancelled, released) = (
        caller.cancelled(),
        tokio::time::timeout(OWNER_WAIT, released),
    );
    match cancelled.run_until_cancelled(released).await {
        Some(Ok(())) => Ok(()),
        Some(Err(_)) => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the handle's node is not fenced, and may still write to the file",
        )),
        None => Err(Refusal::new(
            NtStatus::CANCELLED,
            "cancelled while it waited",
        )),
    }
}
