//! Runs calls that may never return, such as those into a share's file system. They get threads
//! outside the runtime's pool, so they delay neither other work nor the exit.

pub mod cached;
mod threads;

use std::{io, sync::LazyLock, time::Duration};

use tokio::sync::oneshot::{self, Receiver};

use self::threads::Threads;

/// The limit of [`briefly`].
const BRIEF_MAX: Duration = Duration::from_secs(4);

static THREADS: LazyLock<Threads> = LazyLock::new(Threads::default);

/// Why a call has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoResult {
    /// The call is still in progress.
    #[error("the file system does not answer")]
    TimedOut,
    /// The call was not made.
    #[error("no thread can be started")]
    NoThread,
}

impl From<NoResult> for String {
    fn from(error: NoResult) -> Self {
        error.to_string()
    }
}

/// Starts a call, which continues if the receiver is dropped.
///
/// # Errors
/// The system starts no thread.
pub fn try_start<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (sender, result) = oneshot::channel();
    THREADS.run(move || drop(sender.send(call())))?;
    Ok(result)
}

/// Starts a call. The receiver fails if the system starts no thread.
pub fn start<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
    try_start(call).unwrap_or_else(|_| oneshot::channel().1)
}

/// Waits for a fallible call, however long it takes.
///
/// # Errors
/// The call's own error, or [`NoResult::NoThread`].
pub async fn run<T: Send + 'static, E: From<NoResult> + Send + 'static>(
    call: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    start(call).await.or(Err(NoResult::NoThread))?
}

/// Waits for a call up to a limit.
///
/// # Errors
/// The call has not returned in time, or was not made.
pub async fn within<T: Send + 'static>(
    limit: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NoResult> {
    let result = tokio::time::timeout(limit, start(call)).await;
    result
        .or(Err(NoResult::TimedOut))?
        .or(Err(NoResult::NoThread))
}

/// Waits for a call that healthy storage answers at once. None: the storage does not answer.
pub async fn briefly<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    within(BRIEF_MAX, call).await.ok()
}
