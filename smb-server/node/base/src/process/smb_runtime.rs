//! The threads on which SMB clients are served: an executor for their connections, and a runtime
//! for timers and all else.
//!
//! They are this service's own: whatever a file system does to them, the admin API, `/healthz`, the
//! witness and the signals are answered by others. Knows nothing of what runs on them.

use smb_server::executor::{Executor, Spawner};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::{
    exit::{Failure, UNAVAILABLE},
    process::thread_limit,
};

/// Most threads of the executor, and of the runtime beside its workers: those that wait for file
/// systems, and a few that need no place among them. Each share has `smb.limits.share_calls` of
/// them at most.
const BLOCKED_THREADS_MAX: usize = thread_limit::CALLS_MAX + 256;

/// Runs the SMB service until it is dropped.
#[derive(Debug)]
pub struct SmbRuntime {
    executor: Executor,
    /// There until the drop.
    runtime: Option<Runtime>,
}

impl SmbRuntime {
    /// Starts the threads, one for each processor.
    ///
    /// # Errors
    /// The system gives no threads.
    pub fn start() -> Result<Self, Failure> {
        let threads = std::thread::available_parallelism()
            .map_or(2, usize::from)
            .clamp(2, 8);
        let runtime = Builder::new_multi_thread()
            .thread_name("smb")
            .worker_threads(threads)
            .max_blocking_threads(BLOCKED_THREADS_MAX)
            .enable_all()
            .build()
            .map_err(|error| failed(&error))?;
        let executor = Executor::start(runtime.handle(), threads, BLOCKED_THREADS_MAX)
            .map_err(|error| failed(&error))?;
        Ok(Self {
            executor,
            runtime: Some(runtime),
        })
    }

    /// Serves connections.
    #[must_use]
    pub const fn connections(&self) -> &Spawner {
        self.executor.spawner()
    }

    /// Where to spawn.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        (self.runtime.as_ref())
            .expect("there until the drop")
            .handle()
    }
}

impl Drop for SmbRuntime {
    fn drop(&mut self) {
        // A call that hangs may never return, and is not waited for.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn failed(error: &std::io::Error) -> Failure {
    let because = format!("cannot start the SMB service threads: {error}");
    Failure::new(UNAVAILABLE, because)
}
