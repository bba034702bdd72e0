//! The places, and the threads that have one.

use std::{
    cell::{Cell, RefCell},
    fmt,
    future::Future,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::Handle;

use super::{
    events::Events,
    extra_place::{self, ExtraPlace, VERY_LONG},
    queue::{Account, Queue, Task},
    socket::Watched,
    watch::Alarm,
};

/// Tasks that a thread carries out before it looks for events again.
const TASKS_PER_LOOK: u32 = 32;
/// A task that took longer than this leaves what waits behind it to other threads. Waking one costs
/// a tenth of it.
const LONG: Duration = Duration::from_micros(100);
/// So many tasks that one look has woken are more than one thread's.
const MANY: usize = 4;
const NO_TASKS: (u32, Duration, Duration) = (0, Duration::ZERO, Duration::ZERO);
/// A spare ends when it was not needed for so long.
const SPARE_IDLE: Duration = Duration::from_secs(10);

/// What the threads share.
pub(super) struct Pool {
    runtime: Handle,
    places: usize,
    threads_max: usize,
    state: Mutex<State>,
    called: Condvar,
    pub(super) events: Events,
    pub(super) alarm: Alarm,
}

#[derive(Default)]
struct State {
    queue: Queue,
    extra: ExtraPlace,
    /// Threads that have a place, or are called to take one.
    at_work: usize,
    /// Those of them that wait for events.
    waiting: usize,
    /// One of these was woken and has not come yet.
    is_rung: bool,
    /// Spares that rest, and calls that none of them has answered yet.
    resting: usize,
    calls: usize,
    threads: Vec<Arc<Member>>,
    /// Threads that there are, those included that have not begun.
    count: usize,
    has_ended: bool,
}

/// One of the threads, as the others see it.
#[derive(Debug)]
pub(super) struct Member {
    /// Its number in `/proc/self/task`.
    pub(super) thread: i32,
    /// Odd while it polls a task.
    polls: AtomicU64,
    /// Changed with the pool's state locked.
    has_place: AtomicBool,
    /// Sockets whose tasks it has polled, to be watched when it has done what they had read.
    to_watch: Mutex<Vec<Watched>>,
}

/// What a thread knows of itself.
struct Here {
    pool: Arc<Pool>,
    member: Arc<Member>,
}

thread_local! {
    static HERE: RefCell<Option<Here>> = const { RefCell::new(None) };
    /// When this thread began to poll its task.
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Whom that task is charged to.
    static ACCOUNT: RefCell<Option<Arc<Account>>> = const { RefCell::new(None) };
    /// Bytes that the task has read since.
    static READ: Cell<usize> = const { Cell::new(0) };
    static STEPS_ASIDE: Cell<u64> = const { Cell::new(0) };
}

/// The pool that this thread belongs to.
pub(super) fn current() -> Option<Arc<Pool>> {
    HERE.with_borrow(|here| here.as_ref().map(|here| Arc::clone(&here.pool)))
}

/// The account of the task that this thread polls, or a new one.
pub(super) fn account() -> Arc<Account> {
    ACCOUNT.with_borrow(|account| account.clone().unwrap_or_default())
}

pub(super) fn is_here() -> bool {
    BEGAN.get().is_some()
}

pub(super) fn expect_long() {
    HERE.with_borrow(|here| {
        if let Some(here) = here {
            here.pool.watch_now(&here.member);
        }
    });
}

pub(super) fn step_aside() {
    STEPS_ASIDE.set(STEPS_ASIDE.get() + 1);
    HERE.with_borrow(|here| {
        if let Some(here) = here {
            here.pool.leave_place(&here.member, None);
        }
    });
}

pub(super) fn step_back() {
    HERE.with_borrow(|here| {
        if let Some(here) = here {
            here.pool.retake_place(&here.member);
        }
    });
}

pub(super) fn steps_aside() -> u64 {
    STEPS_ASIDE.get()
}

fn has_place() -> bool {
    HERE.with_borrow(|here| {
        here.as_ref()
            .is_some_and(|here| here.member.has_place.load(Ordering::Acquire))
    })
}

/// Counts what the present task has read since it was last polled; nothing on other threads.
pub(super) fn count_read(bytes: usize) -> usize {
    if !is_here() {
        return 0;
    }
    READ.set(READ.get() + bytes);
    READ.get()
}

impl Member {
    /// The number of the task that it polls, if it does and has a place.
    pub(super) fn polled(&self) -> Option<u64> {
        let polls = self.polls.load(Ordering::Acquire);
        (polls % 2 == 1 && self.has_place.load(Ordering::Acquire)).then_some(polls)
    }
}

/// What must be done when work is left, after the state is unlocked.
#[must_use]
enum Help {
    None,
    Ring,
    Start,
}

/// What came of looking for events.
struct Look {
    waited: bool,
    rung: bool,
}

impl State {
    fn has_free_place(&self, pool: &Pool) -> bool {
        self.at_work < pool.places + usize::from(self.extra.is_open())
    }

    /// Tells whether a thread may take the next task while `busy` others are at work.
    fn may_take(&mut self, pool: &Pool, busy: usize) -> bool {
        busy < pool.places || self.queue.is_next_owed()
    }

    /// A thread has looked for events.
    fn come_back(&mut self, look: &Look) {
        self.waiting -= usize::from(look.waited);
        self.is_rung &= !look.rung;
    }

    /// What a thread leaves that may be away for long: its place, if no other waits for events, and
    /// what it meant to do next.
    fn take_over(&mut self, pool: &Pool) -> Help {
        if self.waiting == 0 || !self.queue.is_empty() {
            self.call_help(pool)
        } else {
            Help::None
        }
    }

    /// Has another thread look after the queue, if there is a place for one.
    fn call_help(&mut self, pool: &Pool) -> Help {
        if self.waiting > 0 {
            let is_useless = !self.may_take(pool, self.at_work - self.waiting);
            return if is_useless || std::mem::replace(&mut self.is_rung, true) {
                Help::None
            } else {
                Help::Ring
            };
        }
        self.call_spare(pool)
    }

    /// Fills a place that is free.
    fn call_spare(&mut self, pool: &Pool) -> Help {
        if !self.has_free_place(pool) || self.has_ended {
            return Help::None;
        }
        if self.resting > self.calls {
            (self.at_work, self.calls) = (self.at_work + 1, self.calls + 1);
            pool.called.notify_one();
            return Help::None;
        }
        if self.count >= pool.threads_max {
            return Help::None;
        }
        (self.at_work, self.count) = (self.at_work + 1, self.count + 1);
        Help::Start
    }
}

impl Pool {
    pub(super) fn new(runtime: Handle, places: usize, threads_max: usize) -> io::Result<Self> {
        Ok(Self {
            runtime,
            places: places.max(1),
            threads_max: threads_max.max(places),
            state: Mutex::default(),
            called: Condvar::new(),
            events: Events::new()?,
            alarm: Alarm::default(),
        })
    }

    /// Fills all places.
    pub(super) fn start(pool: &Arc<Self>) -> io::Result<()> {
        for _ in 0..pool.places {
            let mut state = pool.state.lock();
            (state.at_work, state.count) = (state.at_work + 1, state.count + 1);
            drop(state);
            Self::start_thread(pool)?;
        }
        Ok(())
    }

    /// Starts a thread that is counted already.
    fn start_thread(pool: &Arc<Self>) -> io::Result<()> {
        let own = Arc::clone(pool);
        let started = thread::Builder::new()
            .name("smb-io".to_owned())
            .spawn(move || own.run());
        if started.is_err() {
            let mut state = pool.state.lock();
            (state.at_work, state.count) = (state.at_work - 1, state.count - 1);
        }
        started.map(drop)
    }

    pub(super) fn spawn(
        pool: &Arc<Self>,
        account: Arc<Account>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let own = Arc::clone(pool);
        let builder = async_task::Builder::new().metadata(account);
        let (task, handle) = builder.spawn(|_| future, move |task| Self::push(&own, task, false));
        handle.detach();
        Self::push(pool, task, true);
    }

    /// Puts a task behind the others of its connection, or before them if it goes on with work that
    /// has taken long: a long answer is sent before the next one is made. A reader goes behind the
    /// requests that it has read, so that they find their data in the processor's cache.
    fn push(pool: &Arc<Self>, task: Task, is_new: bool) {
        let began = BEGAN.get();
        let was_long = began.is_some_and(|began| began.elapsed() >= LONG);
        let mut state = pool.state.lock();
        if state.has_ended {
            drop(state);
            // With the lock held, what it owns could not be dropped.
            drop(task);
            return;
        }
        let is_first = was_long && !is_new && READ.get() == 0;
        if state.queue.push(task, is_first) {
            state.extra.note_light_connection();
        }
        // A thread that has a place goes on with it itself.
        if has_place() {
            return;
        }
        let help = state.call_help(pool);
        drop(state);
        Self::help(pool, help);
    }

    fn help(pool: &Arc<Self>, help: Help) {
        match help {
            Help::None => {}
            Help::Ring => pool.events.ring(),
            Help::Start => {
                // The watch tries again.
                if let Err(error) = Self::start_thread(pool) {
                    tracing::warn!(%error, "cannot start a thread for a client's request: raise \
                        the thread limit (TasksMax)");
                }
            }
        }
    }

    /// What a thread does until it is not needed any more.
    fn run(self: Arc<Self>) {
        let _runtime = self.runtime.enter();
        let member = Arc::new(Member {
            thread: rustix::thread::gettid().as_raw_nonzero().get(),
            polls: AtomicU64::new(0),
            has_place: AtomicBool::new(true),
            to_watch: Mutex::default(),
        });
        self.state.lock().threads.push(Arc::clone(&member));
        HERE.set(Some(Here {
            pool: Arc::clone(&self),
            member: Arc::clone(&member),
        }));
        while self.work(&member) && self.rest(&member) {}
        // Before the thread's own memory goes: the last reference may be among it.
        let here = HERE.take();
        let mut state = self.state.lock();
        state.threads.retain(|other| !Arc::ptr_eq(other, &member));
        state.count -= 1;
        drop((state, here));
    }

    /// Carries tasks out while this thread has a place; false when the pool has ended.
    fn work(self: &Arc<Self>, member: &Member) -> bool {
        // Since the last look for events: the tasks, their time, and the time of the last one.
        let (mut tasks, mut spent, mut took) = NO_TASKS;
        let mut looked = None;
        loop {
            let mut state = self.state.lock();
            let mut is_news = false;
            if let Some(look) = looked.take() {
                state.come_back(&look);
                is_news = true;
            }
            if state.has_ended {
                return false;
            }
            state.extra.note_task(took);
            is_news |= !member.has_place.load(Ordering::Acquire);
            if !self.keep_place(&mut state, member) {
                self.leave_rest(state, member);
                return true;
            }
            let (was_long, busy) = (took >= LONG, state.at_work - state.waiting - 1);
            let may_take = state.may_take(self, busy);
            let must_look = tasks >= TASKS_PER_LOOK || (spent >= VERY_LONG && state.waiting == 0);
            let task = (may_take && !must_look)
                .then(|| state.queue.pop())
                .flatten();
            let left = if may_take { state.queue.len() } else { 0 };
            let is_done = task.is_none() && left == 0;
            // Only while another thread hears of all else.
            let lingers = is_done && state.waiting > 0 && member.to_watch.lock().len() == 1;
            let waits = is_done && !lingers;
            state.waiting += usize::from(waits);
            let is_much = left >= MANY && tasks == 0;
            let help = if is_much || (was_long && left > 0) {
                state.call_help(self)
            } else {
                Help::None
            };
            let is_crowded = state.extra.is_open();
            drop(state);
            smb_backend::use_short_time_slices(is_crowded);
            if is_news {
                self.alarm.wake();
            }
            if is_much || was_long {
                self.watch_now(member);
            }
            Self::help(self, help);
            if let Some(task) = task {
                took = member.poll(task);
                if is_crowded {
                    extra_place::give_way(took);
                }
                (tasks, spent) = (tasks + 1, spent + took);
            } else if lingers {
                self.linger(member);
                (tasks, spent, took) = NO_TASKS;
            } else {
                self.watch_now(member);
                looked = Some(Look {
                    waited: waits,
                    rung: self.events.wait(waits),
                });
                (tasks, spent, took) = NO_TASKS;
            }
        }
    }

    /// Tells whether there is a place for a thread, which then has it.
    fn keep_place(&self, state: &mut State, member: &Member) -> bool {
        state.at_work -= usize::from(member.has_place.load(Ordering::Acquire));
        let has_place = state.has_free_place(self);
        state.at_work += usize::from(has_place);
        member.has_place.store(has_place, Ordering::Release);
        has_place
    }

    /// Gives the client that this thread has served a moment for its next request.
    fn linger(&self, member: &Member) {
        let served = member.to_watch.lock().pop();
        if let Some(watched) = served.filter(|watched| !watched.socket.linger()) {
            self.events.watch(&watched);
        }
    }

    /// Has a socket watched when this thread has done what it has read from there.
    pub(super) fn watch_later(&self, watched: &Watched) {
        if self.events.is_over(watched) {
            return;
        }
        HERE.with_borrow(|here| match here {
            Some(here) => here.member.to_watch.lock().push(watched.clone()),
            None => self.events.watch(watched),
        });
    }

    /// Has the sockets watched that a thread has put off.
    pub(super) fn watch_now(&self, member: &Member) {
        let put_off = std::mem::take(&mut *member.to_watch.lock());
        for watched in &put_off {
            self.events.watch(watched);
        }
        // Its memory is used again.
        let mut to_watch = member.to_watch.lock();
        if to_watch.capacity() == 0 {
            *to_watch = put_off;
            to_watch.clear();
        }
    }

    /// Has others do what a thread has found to do since it lost its place.
    fn leave_rest(self: &Arc<Self>, mut state: MutexGuard<'_, State>, member: &Member) {
        let help = if state.queue.is_empty() {
            Help::None
        } else {
            state.call_help(self)
        };
        drop(state);
        self.alarm.wake();
        self.watch_now(member);
        Self::help(self, help);
    }

    /// Takes the place of a thread that sleeps: by its own decision, or still in the poll of this
    /// number.
    pub(super) fn leave_place(self: &Arc<Self>, member: &Member, poll: Option<u64>) {
        let mut state = self.state.lock();
        let is_meant = poll.is_none_or(|poll| member.polls.load(Ordering::Acquire) == poll);
        if !is_meant || !member.has_place.swap(false, Ordering::AcqRel) {
            return;
        }
        state.at_work -= 1;
        let help = state.take_over(self);
        drop(state);
        self.watch_now(member);
        Self::help(self, help);
    }

    fn retake_place(&self, member: &Member) {
        if member.has_place.load(Ordering::Acquire) {
            return;
        }
        self.keep_place(&mut self.state.lock(), member);
        self.alarm.wake();
    }

    /// Waits until there is a place for this thread; false when it is not needed any more.
    fn rest(&self, member: &Member) -> bool {
        let mut state = self.state.lock();
        state.resting += 1;
        let until = Instant::now() + SPARE_IDLE;
        while state.calls == 0 && !state.has_ended {
            if self.called.wait_until(&mut state, until).timed_out() {
                break;
            }
        }
        state.resting -= 1;
        let is_called = state.calls > 0 && !state.has_ended;
        if is_called {
            state.calls -= 1;
            member.has_place.store(true, Ordering::Release);
        }
        drop(state);
        self.alarm.wake();
        is_called
    }

    /// Fills a place that was left while another thread waited, and that one is busy now. Tells
    /// whether anything goes on.
    pub(super) fn look_after_places(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        state.extra.count_look();
        let is_busy = state.waiting < state.at_work || !state.queue.is_empty();
        let help = state.take_over(self);
        drop(state);
        Self::help(self, help);
        is_busy
    }

    /// Keeps the extra place open: a thread is busy with one task for long.
    pub(super) fn keep_extra_place(&self) {
        self.state.lock().extra.note_running_task();
    }

    pub(super) fn members(&self) -> Vec<Arc<Member>> {
        self.state.lock().threads.clone()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Ends the threads that can end, and drops what waits.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.has_ended = true;
        let queue = std::mem::take(&mut state.queue);
        drop(state);
        self.called.notify_all();
        self.events.end();
        self.alarm.wake();
        drop(queue);
    }
}

impl Member {
    /// Polls a task, and gives the time that it is charged with. Sleeping without a place keeps no
    /// other task waiting.
    fn poll(&self, task: Task) -> Duration {
        let (began, steps_aside) = (Instant::now(), STEPS_ASIDE.get());
        ACCOUNT.set(Some(Arc::clone(task.metadata())));
        BEGAN.set(Some(began));
        READ.set(0);
        self.polls.fetch_add(1, Ordering::AcqRel);
        // The task is dropped, as tokio does it; the hook for panics has told of it.
        let _ = catch_unwind(AssertUnwindSafe(|| task.run()));
        self.polls.fetch_add(1, Ordering::AcqRel);
        BEGAN.set(None);
        let has_slept = STEPS_ASIDE.get() != steps_aside || !self.has_place.load(Ordering::Acquire);
        let took = began
            .elapsed()
            .min(if has_slept { LONG } else { Duration::MAX });
        if let Some(account) = ACCOUNT.take() {
            account.charge(took);
        }
        took
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("places", &self.places)
            .field("threads_max", &self.threads_max)
            .finish_non_exhaustive()
    }
}
