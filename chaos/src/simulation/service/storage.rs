//! The storage behind asynchronous reads and writes: each takes effect a few milliseconds after its
//! submission, in any order.

use std::time::Duration;

use parking_lot::Mutex;
use raftstore::environment::Random;

use super::super::{digest, process::Process};

const LATENCY_MS_MAX: u64 = 20;
/// A request that is later than this has stood still with its machine. Whether it may still arrive
/// is a matter of the fence; this storage drops it.
const LATE: Duration = Duration::from_millis(50);

/// The storage as a process sees it.
pub(super) fn of(process: Process) -> impl Fn(Box<dyn FnOnce() + Send>) + Send + Sync {
    let random = Mutex::new(Random::new(digest(process.seed, b"storage")));
    move |request| {
        let latency = Duration::from_millis(random.lock().below(LATENCY_MS_MAX));
        let process = process.clone();
        let submitted = process.shared.with(|world| world.now);
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            let took = process.shared.with(|world| world.now) - submitted;
            if took < LATE && !process.run.is_over() {
                request();
            }
        });
    }
}
