//! Finds threads that sleep in a call, and has others take their places.
//!
//! A thread counts as asleep when it is in the same poll at two looks, and the kernel says that it
//! does not run. One that is busy keeps its place, however long that takes, and so does one that a
//! busy machine does not let run. The pool's extra place then serves the other connections.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, Thread},
    time::Duration,
};

use super::pool::Pool;

/// Time between two looks.
const PAUSE: Duration = Duration::from_millis(5);
/// Looks at which nothing goes on before the watch sleeps, too.
const IDLE_LOOKS: u32 = 20;

/// Wakes the watch when it sleeps.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    sleeps: AtomicBool,
    watch: OnceLock<Thread>,
}

impl Alarm {
    pub(super) fn set_thread(&self, watch: Thread) {
        let _ = self.watch.set(watch);
    }

    /// Whether the watch sleeps.
    #[cfg(test)]
    pub(super) fn is_off(&self) -> bool {
        self.sleeps.load(Ordering::SeqCst)
    }

    /// Something goes on.
    pub(super) fn wake(&self) {
        if self.sleeps.load(Ordering::SeqCst)
            && self.sleeps.swap(false, Ordering::SeqCst)
            && let Some(watch) = self.watch.get()
        {
            watch.unpark();
        }
    }

    /// Sleeps until something goes on. `is_busy` looks once more after the sleep was announced.
    fn sleep(&self, is_busy: impl FnOnce() -> bool) {
        self.sleeps.store(true, Ordering::SeqCst);
        if is_busy() {
            self.sleeps.store(false, Ordering::SeqCst);
        }
        while self.sleeps.load(Ordering::SeqCst) {
            // Until it has been told who it is, nothing can wake it.
            if self.watch.get().is_some() {
                thread::park();
            } else {
                thread::sleep(PAUSE);
            }
        }
    }
}

/// Looks until the pool ends.
pub(super) fn run(pool: &Arc<Pool>) {
    let (mut before, mut idle) = (BTreeMap::new(), 0);
    while !pool.has_ended() {
        thread::sleep(PAUSE);
        let members = pool.members();
        let now: BTreeMap<i32, u64> = members
            .iter()
            .filter_map(|member| Some((member.thread, member.polled()?)))
            .collect();
        for member in &members {
            let poll = now.get(&member.thread).copied();
            if poll.is_none() || before.get(&member.thread).copied() != poll {
                continue;
            }
            pool.watch_now(member);
            if sleeps(member.thread) {
                pool.leave_place(member, poll);
            } else {
                pool.keep_extra_place();
            }
        }
        before = now;
        idle = if pool.look_after_places() {
            0
        } else {
            idle + 1
        };
        if idle >= IDLE_LOOKS {
            pool.alarm
                .sleep(|| pool.look_after_places() || pool.has_ended());
            idle = 0;
        }
    }
}

/// Whether a thread of this process waits for something but a processor.
fn sleeps(thread: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/self/task/{thread}/stat"));
    // Behind the name, which may have brackets of its own.
    let state = stat
        .as_deref()
        .ok()
        .and_then(|stat| stat.rsplit(") ").next())
        .and_then(|rest| rest.chars().next());
    // Without /proc, one that takes long counts as asleep.
    state != Some('R')
}
