//! Records the kernel file handles of opens that can be reclaimed, so that a reclaim finds a file
//! that was moved outside SMB (docs/design/files.md, Open files that are renamed outside SMB).
//!
//! Most opens are closed within [`DELAY`], and cost no command. A task runs only while opens wait.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, KernelHandle, OpenId};
use tokio::time::Instant;

use crate::{
    blocking::blocking,
    state::{Open, Server, kernel_handle_queue::KernelHandleQueue},
    store::StoreExt as _,
};

/// An open of this age gets its kernel file handle recorded.
const DELAY: Duration = Duration::from_secs(2);
/// Pause between two checks of the queue.
const PAUSE: Duration = Duration::from_secs(1);
/// Handles in one command: at most 40 KiB.
const AT_ONCE: usize = 256;

/// An open is new, or resilient from now on.
pub(crate) fn record_later(server: &Arc<Server>, open: &Open) {
    if open.is_durable || open.is_resilient.load(Ordering::Acquire) {
        enqueue(server, open.open_id);
    }
}

fn enqueue(server: &Arc<Server>, open: OpenId) {
    let mut queue = server.kernel_handles.lock();
    queue.due.push_back((Instant::now() + DELAY, open));
    if !std::mem::replace(&mut queue.has_task, true) {
        tokio::spawn(run(Arc::downgrade(server)));
    }
}

async fn run(server: Weak<Server>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(server) = server.upgrade() else {
            return;
        };
        let Some(due) = take_due(&server) else { return };
        // The log would ignore the handle of an open that only this node knows.
        let is_local = |id: &OpenId| server.store.with_state(|state| state.is_local(*id));
        let due = due.into_iter().filter(|id| lacks(&server, *id));
        let (local, opens): (Vec<_>, Vec<_>) = due.partition(is_local);
        local.into_iter().for_each(|open| enqueue(&server, open));
        for opens in opens.chunks(AT_ONCE) {
            record(&server, opens).await;
            // Set while only this node knew the open.
            let opens = Vec::from_iter(opens.iter().filter_map(|id| server.open(*id)));
            crate::handle_records::record_all(&server, &opens).await;
        }
    }
}

/// None: the queue is empty, and the task has to end.
fn take_due(server: &Server) -> Option<Vec<OpenId>> {
    let (now, mut queue) = (Instant::now(), server.kernel_handles.lock());
    if queue.due.is_empty() {
        *queue = KernelHandleQueue::default();
        return None;
    }
    let count = queue.due.partition_point(|(at, _)| *at <= now);
    Some(queue.due.drain(..count).map(|(_, open)| open).collect())
}

/// Tells whether an open is still on this node, and the records lack its handle.
fn lacks(server: &Server, open: OpenId) -> bool {
    server.open(open).is_some()
        && (server.store).with_state(|state| state.lacks_kernel_handle(open))
}

async fn record(server: &Arc<Server>, opens: &[OpenId]) {
    let handle_of = |id: &OpenId| {
        let bytes = server.open(*id)?.below().ok()?.kernel_handle()?.into();
        Some(KernelHandle { open: *id, bytes })
    };
    let handles: Vec<_> = blocking(|| opens.iter().filter_map(handle_of).collect());
    if handles.is_empty() {
        return;
    }
    let opens: Vec<_> = handles.iter().map(|handle| handle.open).collect();
    // The records show whether it was applied.
    _ = (server.store.propose(Command::RecordKernelHandles(handles))).await;
    for open in opens.into_iter().filter(|open| lacks(server, *open)) {
        enqueue(server, open);
    }
}
