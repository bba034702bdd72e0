//! The storage behind asynchronous reads and writes: each takes effect a few milliseconds after its
//! submission, in any order. In a cluster without a fence, the request of a node that is cut off
//! may stall until the node is back.

use std::time::Duration;

use parking_lot::Mutex;
use raftstore::environment::Random;

use super::super::{digest, process::Process};

const LATENCY_MS_MAX: u64 = 20;
/// A request that is later than this has stood still with its machine. A fence drops it.
const LATE: Duration = Duration::from_millis(50);
/// One in so many requests of a node that is cut off stalls.
const STALLS: u64 = 4;

/// The storage as a process sees it.
pub(super) fn of(process: Process) -> impl Fn(Box<dyn FnOnce() + Send>) + Send + Sync {
    let random = Mutex::new(Random::new(digest(process.seed, b"storage")));
    move |request| {
        let latency = Duration::from_millis(random.lock().below(LATENCY_MS_MAX));
        let (process, is_unfenced) = (process.clone(), super::fence::is_missing(&process));
        let may_stall = is_unfenced && random.lock().below(STALLS) == 0;
        let submitted = process.shared.with(|world| world.now);
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            while may_stall && is_cut_off(&process) {
                tokio::time::sleep(LATE).await;
            }
            let took = process.shared.with(|world| world.now) - submitted;
            if (took < LATE || is_unfenced) && !process.run.is_over() {
                if took >= LATE {
                    process.say(&format!("has a request that lands after {took:?}"));
                }
                request();
            }
        });
    }
}

fn is_cut_off(process: &Process) -> bool {
    process.shared.with(|world| {
        let until = world.host(process.node).impaired_until;
        world.now < until + LATE
    })
}
