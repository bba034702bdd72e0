//! A thread that may block on the disk, so that the replication thread never does. In a simulation
//! it is a task.

use std::io;
use std::thread::JoinHandle;

use tokio_util::sync::CancellationToken;

use crate::environment::Environment;
use crate::error::StartError;

/// Runs one future. The drop waits for it: no thread may use the files of a closed store.
pub(super) struct DiskThread {
    closing: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl DiskThread {
    /// Starts the work. Once its token is cancelled, it must finish without waiting for any task.
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        environment: &Environment,
        name: &str,
        work: impl FnOnce(CancellationToken) -> F,
    ) -> Result<Self, StartError> {
        let closing = CancellationToken::new();
        let work = work(closing.clone());
        let thread = if environment.simulated {
            tokio::spawn(work);
            None
        } else {
            let failed =
                |err: io::Error| StartError::Core(format!("cannot start the thread {name}: {err}"));
            let run = move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_time()
                    .build();
                runtime
                    .expect("a runtime without I/O needs no resources")
                    .block_on(work);
            };
            let thread = std::thread::Builder::new().name(name.to_owned());
            Some(thread.spawn(run).map_err(failed)?)
        };
        Ok(Self { closing, thread })
    }
}

impl Drop for DiskThread {
    fn drop(&mut self) {
        self.closing.cancel();
        if self
            .thread
            .take()
            .is_some_and(|thread| thread.join().is_err())
        {
            tracing::error!("a thread that writes the data directory panicked: restart this node");
        }
    }
}
