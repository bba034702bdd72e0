//! Many questions to a file system at once, where each waits for a network.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Threads that one list of questions gets, its own included.
const THREADS_MAX: usize = 16;
/// Further threads of all lists in this process.
const FURTHER_THREADS_MAX: usize = 64;
/// Where a question takes less, a thread costs more than it saves.
const QUICK_MAX: Duration = Duration::from_micros(60);
/// Questions that are asked one after the other to find out how long they take.
const TRIED_FIRST: usize = 4;
/// Fewer questions than this are not worth a thread.
const QUESTIONS_PER_THREAD: usize = 4;

static FURTHER_THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_ALONE: Cell<bool> = const { Cell::new(false) };
}

/// For a simulation: from now on, this thread makes its calls to file systems itself.
pub fn forbid_further_threads() {
    IS_ALONE.set(true);
}

/// False after [`forbid_further_threads`] on this thread.
#[must_use]
pub fn allows_further_threads() -> bool {
    !IS_ALONE.get()
}

/// The right to run further threads.
pub(crate) struct Threads<'a> {
    running: &'a AtomicUsize,
    count: usize,
}

impl<'a> Threads<'a> {
    fn take(running: &'a AtomicUsize, wanted: usize) -> Self {
        let wanted = if allows_further_threads() { wanted } else { 0 };
        let mut taken = 0;
        let _ = running.try_update(Ordering::AcqRel, Ordering::Acquire, |now| {
            taken = wanted.min(FURTHER_THREADS_MAX.saturating_sub(now));
            Some(now + taken)
        });
        Self {
            running,
            count: taken,
        }
    }
}

impl Threads<'static> {
    /// Takes as many as are free, up to `wanted`.
    pub(crate) fn of_process(wanted: usize) -> Self {
        Self::take(&FURTHER_THREADS, wanted)
    }

    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    /// Asks about the items at once, and gives the answers to `take` in their order, on this thread.
    pub(crate) fn in_order<T: Copy + Send, R: Send, E>(
        &self,
        items: impl Iterator<Item = T>,
        ask: impl Fn(T) -> R + Sync,
        mut take: impl FnMut(R) -> Result<(), E>,
    ) -> Result<(), E> {
        thread::scope(|scope| {
            let ask = &ask;
            let begin = |(index, item)| {
                let spawn = || thread::Builder::new().spawn_scoped(scope, move || ask(item));
                let has_thread = (1..=self.count).contains(&index);
                (item, has_thread.then(spawn).and_then(Result::ok))
            };
            let begun: Vec<_> = items.enumerate().map(begin).collect();
            begun.into_iter().try_for_each(|(item, thread)| {
                take(match thread.map(thread::ScopedJoinHandle::join) {
                    Some(answer) => answer.unwrap_or_else(|it| std::panic::resume_unwind(it)),
                    None => ask(item),
                })
            })
        })
    }
}

impl Drop for Threads<'_> {
    fn drop(&mut self) {
        self.running.fetch_sub(self.count, Ordering::AcqRel);
    }
}

/// Asks `ask` about every item and gives the answers in the order of the items. Where the first
/// ones had to be waited for, several threads ask.
pub(crate) fn in_parallel<T: Sync, R: Send>(items: &[T], ask: impl Fn(&T) -> R + Sync) -> Vec<R> {
    ask_all(&FURTHER_THREADS, items, ask)
}

fn ask_all<T: Sync, R: Send>(
    running: &AtomicUsize,
    items: &[T],
    ask: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let started = Instant::now();
    let (first, rest) = items.split_at(items.len().min(TRIED_FIRST));
    let mut answers: Vec<R> = first.iter().map(&ask).collect();
    let is_slow = started.elapsed() > QUICK_MAX * u32::try_from(TRIED_FIRST).expect("a few");
    let threads = THREADS_MAX.min(rest.len() / QUESTIONS_PER_THREAD);
    if !is_slow || threads < 2 {
        answers.extend(rest.iter().map(&ask));
        return answers;
    }
    let places = Threads::take(running, threads - 1);
    let next = AtomicUsize::new(0);
    let work = || {
        let mut done = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = rest.get(index) else {
                return done;
            };
            done.push((index, ask(item)));
        }
    };
    let mut all = thread::scope(|scope| {
        let begin = |_| {
            thread::Builder::new()
                .name("listing".to_owned())
                .spawn_scoped(scope, work)
                .ok()
        };
        let others: Vec<_> = (0..places.count).filter_map(begin).collect();
        let mut all = work();
        for other in others {
            match other.join() {
                Ok(done) => all.extend(done),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        all
    });
    all.sort_unstable_by_key(|(index, _)| *index);
    answers.extend(all.into_iter().map(|(_, answer)| answer));
    assert_eq!(answers.len(), items.len(), "one answer for each item");
    answers
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn answers_come_in_order_and_slow_ones_are_waited_for_together() {
        let items: Vec<usize> = (0..500).collect();
        assert_eq!(
            ask_all(&AtomicUsize::new(0), &items, |n| n * 2),
            (0..1000).step_by(2).collect::<Vec<_>>()
        );
        assert!(ask_all(&AtomicUsize::new(0), &[], |n: &usize| *n).is_empty());
        // Two questions of which neither is answered before the other is asked: only several
        // threads come to an end.
        let together = Barrier::new(2);
        let slow = ask_all(&AtomicUsize::new(0), &items[..40], |n| {
            if *n < TRIED_FIRST {
                thread::sleep(2 * QUICK_MAX);
            } else {
                together.wait();
            }
            *n
        });
        assert_eq!(slow, items[..40]);
    }

    #[test]
    fn a_simulation_asks_slow_questions_itself() {
        let simulation = thread::spawn(|| {
            forbid_further_threads();
            ask_all(&AtomicUsize::new(0), &[(); 40], |()| {
                thread::sleep(2 * QUICK_MAX);
                thread::current().id()
            })
        });
        let own = simulation.thread().id();
        assert_eq!(simulation.join().unwrap(), [own; 40]);
        assert!(allows_further_threads());
    }

    #[test]
    fn all_lists_together_have_a_limit() {
        let running = AtomicUsize::new(0);
        let first = Threads::take(&running, FURTHER_THREADS_MAX - 1);
        let second = Threads::take(&running, 5);
        assert_eq!(
            (first.count, second.count, Threads::take(&running, 1).count),
            (FURTHER_THREADS_MAX - 1, 1, 0)
        );
        drop(first);
        assert_eq!(Threads::take(&running, 5).count, 5);
    }
}
