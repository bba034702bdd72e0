//! The tasks that wait for a thread. The connection that has used the least thread time goes first
//! (start-time fair queueing), and its own tasks keep their order.

use std::{
    cmp::Ordering as Order,
    collections::{BinaryHeap, VecDeque, binary_heap::PeekMut},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

/// The most thread time, in ns, that an idle connection saves up: enough for a large request.
const CREDIT_MAX: u64 = 5_000_000;
/// Each new connection gets so many ns less credit than the one before, until the clock has moved on.
/// Otherwise a flood of them would stop the clock, and all others with it.
const START_STEP: u64 = 1_000_000;

pub(super) type Task = async_task::Runnable<Arc<Account>>;

/// What the tasks of one connection share.
#[derive(Default)]
pub(super) struct Account {
    /// Its thread time in ns, on the scale of [`Queue::clock`]. 0: it has had no task.
    used: AtomicU64,
    /// Locked only by the queue.
    tasks: Mutex<VecDeque<Task>>,
}

impl Account {
    pub(super) fn charge(&self, time: Duration) {
        let ns = u64::try_from(time.as_nanos()).unwrap_or(CREDIT_MAX);
        self.used.fetch_add(ns, Ordering::Relaxed);
    }
}

/// An account that has tasks.
struct Turn {
    /// The time that it had used when it was last looked at.
    used: u64,
    /// Of equal ones, the earlier goes first.
    number: u64,
    account: Arc<Account>,
}

impl Ord for Turn {
    fn cmp(&self, other: &Self) -> Order {
        (other.used, other.number).cmp(&(self.used, self.number))
    }
}

impl PartialOrd for Turn {
    fn partial_cmp(&self, other: &Self) -> Option<Order> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Turn {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Turn {}

pub(super) struct Queue {
    turns: BinaryHeap<Turn>,
    /// Virtual time: what a connection would have used if it had always had work.
    clock: u64,
    /// What the next new connection counts as having used.
    next_start: u64,
    len: usize,
    last_number: u64,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            turns: BinaryHeap::new(),
            clock: CREDIT_MAX + 1,
            next_start: 0,
            len: 0,
            last_number: 0,
        }
    }
}

impl Queue {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Puts a task behind the others of its connection, or before them. Tells whether the connection
    /// has saved up all the time that it may.
    pub(super) fn push(&mut self, task: Task, is_first: bool) -> bool {
        let account = Arc::clone(task.metadata());
        let mut tasks = account.tasks.lock();
        let was_idle = tasks.is_empty();
        if is_first {
            tasks.push_front(task);
        } else {
            tasks.push_back(task);
        }
        drop(tasks);
        self.len += 1;
        if !was_idle {
            return false;
        }
        let mut least = self.clock - CREDIT_MAX;
        if account.used.load(Ordering::Relaxed) == 0 {
            least = self.next_start.clamp(least, self.clock);
            self.next_start = least + START_STEP;
        }
        let used = account.used.fetch_max(least, Ordering::Relaxed);
        self.last_number += 1;
        self.turns.push(Turn {
            used: used.max(least),
            number: self.last_number,
            account,
        });
        used < least && least == self.clock - CREDIT_MAX
    }

    /// The turn of the connection that has used least. Its tasks are charged while it waits.
    fn first(&mut self) -> Option<PeekMut<'_, Turn>> {
        loop {
            let mut turn = self.turns.peek_mut()?;
            let used = turn.account.used.load(Ordering::Relaxed);
            if used == turn.used {
                break;
            }
            turn.used = used;
        }
        self.turns.peek_mut()
    }

    /// Tells whether the next task is of a connection that has used less than its share.
    pub(super) fn is_next_owed(&mut self) -> bool {
        let clock = self.clock;
        self.first().is_some_and(|turn| turn.used < clock)
    }

    pub(super) fn pop(&mut self) -> Option<Task> {
        let turn = self.first()?;
        let (used, mut tasks) = (turn.used, turn.account.tasks.lock());
        let (task, is_last) = (tasks.pop_front(), tasks.is_empty());
        drop(tasks);
        if is_last {
            PeekMut::pop(turn);
        } else {
            drop(turn);
        }
        (self.clock, self.len) = (self.clock.max(used), self.len - 1);
        task
    }
}

/// A task refers to its account, which holds the task.
impl Drop for Queue {
    fn drop(&mut self) {
        while self.pop().is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn fill(queue: &mut Queue, account: &Arc<Account>, tasks: usize) {
        for _ in 0..tasks {
            let builder = async_task::Builder::new().metadata(Arc::clone(account));
            let (task, handle) = builder.spawn(|_| async {}, drop::<Task>);
            handle.detach();
            queue.push(task, false);
        }
    }

    /// Runs tasks, each as long as its account says; gives the number that each account has had.
    fn run<const N: usize>(
        queue: &mut Queue,
        accounts: [(&Arc<Account>, Duration); N],
        tasks: usize,
    ) -> [usize; N] {
        let mut counts = [0; N];
        for _ in 0..tasks {
            let task = queue.pop().unwrap();
            let is_its = |(account, _): &(&Arc<_>, _)| Arc::ptr_eq(account, task.metadata());
            let at = accounts.iter().position(is_its).unwrap();
            task.metadata().charge(accounts[at].1);
            counts[at] += 1;
        }
        counts
    }

    #[test]
    fn busy_connections_get_equal_time() {
        let (mut queue, long, short) = (Queue::default(), Arc::default(), Arc::default());
        fill(&mut queue, &short, 200);
        fill(&mut queue, &long, 200);
        let counts = run(&mut queue, [(&long, 10 * MS), (&short, MS)], 110);
        assert_eq!(counts, [10, 100]);
        assert!(!queue.is_next_owed());
        assert_eq!(queue.len(), 290);
    }

    #[test]
    fn an_idle_connection_goes_first_until_its_credit_is_used() {
        let (mut queue, busy, idle) = (Queue::default(), Arc::default(), Arc::default());
        fill(&mut queue, &idle, 1);
        run(&mut queue, [(&idle, MS)], 1);
        fill(&mut queue, &busy, 200);
        run(&mut queue, [(&busy, MS)], 100);
        fill(&mut queue, &idle, 200);
        assert!(queue.is_next_owed());
        let accounts = [(&busy, MS), (&idle, MS)];
        assert_eq!(run(&mut queue, accounts, 6), [0, 6]);
        assert_eq!(run(&mut queue, accounts, 20), [10, 10]);
    }

    #[test]
    fn a_flood_of_new_connections_leaves_a_busy_one_its_share() {
        let (mut queue, busy) = (Queue::default(), Arc::default());
        fill(&mut queue, &busy, 200);
        for _ in 0..4 {
            fill(&mut queue, &Arc::default(), 3);
        }
        let mut served = 0;
        for _ in 0..500 {
            let account = Arc::clone(queue.pop().unwrap().metadata());
            account.charge(MS);
            if Arc::ptr_eq(&account, &busy) {
                served += 1;
            } else if account.tasks.lock().is_empty() {
                fill(&mut queue, &Arc::default(), 3);
            }
        }
        assert!(served >= 500 / 5 * 2 / 3, "{served}");
    }

    #[test]
    fn a_dropped_queue_frees_its_tasks() {
        let (mut queue, account) = (Queue::default(), Arc::default());
        fill(&mut queue, &account, 3);
        drop(queue);
        assert_eq!(Arc::strong_count(&account), 1);
    }
}
