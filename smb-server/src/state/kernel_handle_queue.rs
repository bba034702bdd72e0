//! The queue that `kernel_handles.rs` works off.

use std::collections::VecDeque;

use persistence_model::OpenId;
use tokio::time::Instant;

/// The opens whose kernel file handles are not recorded yet, oldest first.
#[derive(Debug, Default)]
pub(crate) struct KernelHandleQueue {
    pub(crate) due: VecDeque<(Instant, OpenId)>,
    pub(crate) has_task: bool,
}
