//! Reads and writes that hold no thread while the storage works (docs/design/async-io.md).
//!
//! A transfer that was submitted cannot be taken back. Its request waits for it whatever happens, so
//! everything that waits for requests also waits for the storage.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use smb_backend::{AsyncIo, Completion, Stability, Transfer};
use smb_types::{CreateOptions, NtStatus, ShareAccess};
use tokio::sync::oneshot;

use super::{Caller, conflicts, traffic, turn};
use crate::state::stalled::Subject;
use crate::{
    blocking::{blocking, waiting},
    error::Refusal,
    state::{Open, Server, fair_queue::Flow, queue_depth::Request},
    store::IoGuard,
};

/// Tells whether the client has opened the file with FILE_NO_INTERMEDIATE_BUFFERING.
pub(super) fn is_unbuffered(open: &Open) -> bool {
    (open.create_options).contains(CreateOptions::NO_INTERMEDIATE_BUFFERING)
}

fn has_company(open: &Open) -> bool {
    open.channel_sequence.lock().in_progress() > 1
}

/// Call it once for a request. When one sync has completed all writes of a handle, the first of the
/// next ones is alone, but must neither take a sync for itself nor count as a log writer's.
fn expects_company(open: &Open) -> bool {
    if has_company(open) {
        open.optional().had_company.store(true, Relaxed);
        return true;
    }
    (open.optional_if_used()).is_some_and(|it| it.had_company.swap(false, Relaxed))
}

/// See [`Transfer::may_extend_first`]. Without a fence, a stalled change of the size could arrive
/// after a failover, and cut off all that the client has written since.
pub(super) fn may_extend_first(server: &Server, open: &Open) -> bool {
    !open.share_access.contains(ShareAccess::WRITE)
        && !open.is_posix()
        && has_company(open)
        && (server.store.is_fenced_or_alone()
            || (open.inner_mount().is_none() && server.is_on_device(open.tree.share.share_id)))
}

/// The file's asynchronous side, if a transfer is to go that way.
pub(super) fn way_for(open: &Open, transfer: Transfer) -> Option<&dyn AsyncIo> {
    // A write-through write gains only beside others.
    if !(transfer.is_unbuffered
        || (transfer.write == Some(Stability::Stable) && expects_company(open)))
    {
        return None;
    }
    let way = open.below().ok()?.async_io()?;
    // A second descriptor would break the open's kernel lease, and local programs use the cache.
    (!open.tree.share.features().shared_use && blocking(|| way.accepts(transfer))).then_some(way)
}

/// Waits for the file's turn, submits the transfer, and waits until it has ended. `access` stays
/// announced for so long, even if this future is dropped.
///
/// # Errors
/// Nothing was submitted: CANCELLED, FILE_CLOSED, FILE_NOT_AVAILABLE.
pub(super) async fn perform(
    caller: &mut dyn Caller,
    (open, way): (&Open, &dyn AsyncIo),
    (transfer, data): (Transfer, &[u8]),
    access: &mut Option<IoGuard>,
) -> Result<Completion, Refusal> {
    let share = &open.tree.share;
    let Some(io) = &share.io else {
        return Ok(Completion::Declined);
    };
    let (depth, bytes) = (&io.depth, transfer.range.length);
    let flow = Flow::new(open.client_guid, Some(open.file_id.persistent));
    let request = Request {
        flow,
        bytes,
        is_lone: transfer.is_unbuffered && !expects_company(open),
        log_writers: &share.log_writers,
    };
    let in_flight = match depth.try_enter(request) {
        Some(in_flight) => in_flight,
        None => turn::wait(caller, io, || depth.progress(), depth.enter(request)).await?,
    };
    in_flight.set_subject(Subject::open(open.open_id.0, Some(transfer.range.offset)));
    let mut prepared = blocking(|| way.prepare(transfer));
    // A submission may block, and the next ones would only block more threads behind it.
    let submitter = &open.optional().submitters[usize::from(transfer.write.is_some())];
    let submitting = match submitter.try_lock() {
        Ok(submitting) => submitting,
        Err(_) => turn::wait(caller, io, || depth.progress(), submitter.lock()).await?,
    };
    conflicts::check_still_owned(caller, open)?;
    // Concurrent writes share one check, on a thread of the backend.
    let is_lone_write = transfer.write.is_some() && !has_company(open);
    let check = is_lone_write.then(|| prepared.take_final_check()).flatten();
    let (tell, mut told) = oneshot::channel();
    let (held, in_storage) = (access.take(), traffic::in_flight(caller, open));
    let is_checked_here = check.is_some();
    let submit = || {
        let done = move |completion| {
            let in_progress = is_checked_here.then_some((in_flight, in_storage));
            _ = tell.send((completion, held, in_progress));
        };
        prepared.submit(data, Box::new(done));
    };
    match share.names().map(Arc::as_ref) {
        Some(names) if names.capabilities().shared => waiting(submit),
        _ => blocking(submit),
    }
    drop(submitting);
    let ended = loop {
        match tokio::time::timeout(turn::LOOK_PAUSE, &mut told).await {
            Ok(ended) => break ended,
            Err(_) => caller.tell_pending().await,
        }
    };
    let lost = |_| {
        Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the storage has dropped a request",
        )
    };
    let (completion, held, _in_progress) = ended.map_err(lost)?;
    *access = held;
    Ok(match check {
        Some(check) => blocking(|| check(completion)),
        None => completion,
    })
}
