//! Threads for calls that may never return: one that is free is used again, another one is started
//! when there is none.

use std::{
    io,
    sync::{Arc, Weak, mpsc},
    thread,
};

use parking_lot::Mutex;

/// Threads that are kept without work.
const IDLE_MAX: usize = 4;
/// Enough for a recursive walk of the deepest directory tree.
const STACK_BYTES: usize = 32 << 20;

type Work = Box<dyn FnOnce() + Send>;
type Idle = Mutex<Vec<mpsc::Sender<Work>>>;

/// They end with this value, as soon as their calls return.
#[derive(Debug, Default)]
pub(super) struct Threads {
    idle: Arc<Idle>,
}

impl Threads {
    /// Runs the work on an idle thread, or starts a new thread.
    ///
    /// # Errors
    /// The system starts no thread.
    pub(super) fn run(&self, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut work: Work = Box::new(work);
        let idle = self.idle.lock().pop();
        if let Some(thread) = idle {
            match thread.send(work) {
                Ok(()) => return Ok(()),
                Err(mpsc::SendError(returned)) => work = returned,
            }
        }
        let idle = Arc::downgrade(&self.idle);
        thread::Builder::new()
            .name("may-hang".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || serve(work, &idle))
            .map(drop)
    }
}

fn serve(mut work: Work, idle: &Weak<Idle>) {
    loop {
        work();
        let (sender, next) = mpsc::channel();
        {
            let Some(idle) = idle.upgrade() else { return };
            let mut idle = idle.lock();
            if idle.len() >= IDLE_MAX {
                return;
            }
            idle.push(sender);
        }
        match next.recv() {
            Ok(another) => work = another,
            Err(mpsc::RecvError) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, thread::ThreadId};

    use super::*;

    /// Waits until a thread has nothing to do.
    fn wait_for_idle(threads: &Threads) {
        while threads.idle.lock().is_empty() {
            thread::yield_now();
        }
    }

    #[test]
    fn a_thread_is_used_again_and_one_that_hangs_is_replaced() {
        let threads = Threads::default();
        let (sender, ids) = mpsc::channel::<ThreadId>();
        let tell = || {
            let sender = sender.clone();
            move || sender.send(thread::current().id()).unwrap()
        };
        let mut seen = HashSet::new();
        for _ in 0..100 {
            threads.run(tell()).unwrap();
            seen.insert(ids.recv().unwrap());
            wait_for_idle(&threads);
        }
        assert_eq!(seen.len(), 1);
        let (let_go, hangs) = mpsc::channel::<()>();
        threads.run(move || _ = hangs.recv()).unwrap();
        threads.run(tell()).unwrap();
        assert!(seen.insert(ids.recv().unwrap()), "another one");
        drop(let_go);
    }
}
