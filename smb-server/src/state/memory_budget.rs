//! The node's budget for the memory of requests and responses (docs/design/data-path.md).
//!
//! A buffer is counted at three levels: its connection, its user and the node. A reservation that
//! fits takes no lock that connections share. Knows nothing of what messages mean.

mod pace;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use smb_types::Sid;
use tokio::{sync::Notify, time::Instant};

use self::pace::{FIRST_WINDOW_BYTES, Pace};

/// What a connection may hold in each pool outside the budget. Its small requests continue while
/// the budget is used up, and touch no counter that other connections share.
const ALLOWANCE_BYTES: usize = 128 << 10;
/// A share also grows when other users release memory, which wakes no waiter.
const RECHECK: Duration = Duration::from_millis(250);

/// A part of the budget. A message takes from the pools in this order, and never waits for a pool
/// from which it holds memory, so no two messages wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pool {
    /// Requests without data. The acknowledgement of a break must pass the WRITEs that wait for it.
    ShortRequests,
    LongRequests,
    Decompressed,
    Responses,
    /// The fast lanes. They stand in for the two pools of data, for connections that move data
    /// quickly, so slow clients cannot hold all memory.
    FastRequests,
    FastResponses,
}

const POOLS: usize = 6;

impl Pool {
    const fn eighths(self) -> usize {
        match self {
            Self::LongRequests | Self::Responses => 2,
            _ => 1,
        }
    }

    /// The index of the direction whose pace concerns the pool.
    const fn direction(self) -> Option<usize> {
        match self {
            Self::LongRequests | Self::FastRequests => Some(0),
            Self::Responses | Self::FastResponses => Some(1),
            Self::ShortRequests | Self::Decompressed => None,
        }
    }

    const fn is_fast_lane(self) -> bool {
        matches!(self, Self::FastRequests | Self::FastResponses)
    }
}

#[derive(Debug, Clone, Copy)]
enum Level {
    Allowance,
    Connection,
    User,
    Node,
}

const LEVELS: &[Level] = &[Level::Connection, Level::User, Level::Node];

/// The use of one pool at one level, and the queue for it.
#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicUsize,
    waiters: AtomicUsize,
    /// The first waiter holds it.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
}

type Usages = [Usage; POOLS];

/// The memory that a node's clients may occupy with requests and responses.
#[derive(Debug)]
pub struct MemoryBudget {
    limit_bytes: AtomicUsize,
    node: Usages,
    /// A connection that holds no request waits for the memory of one.
    wanted: Notify,
    /// Used once for each connection.
    users: Mutex<BTreeMap<Option<Sid>, Weak<Usages>>>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            limit_bytes: AtomicUsize::new(usize::from(Self::DEFAULT_MIB) << 20),
            node: Usages::default(),
            wanted: Notify::new(),
            users: Mutex::default(),
        }
    }
}

impl MemoryBudget {
    /// The size of a new budget.
    pub const DEFAULT_MIB: u16 = 1024;
    /// The least size of a node's budget: the longest message fits into the reserve for idle users.
    pub const MIN_MIB: u16 = 128;

    /// Changes the size. Memory that is in use stays so.
    pub fn set_limit_mib(&self, mib: u16) {
        self.limit_bytes.store(usize::from(mib) << 20, SeqCst);
    }

    /// The bytes that are reserved now.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.node.iter().map(|usage| usage.bytes.load(SeqCst)).sum()
    }

    /// Opens the account of one connection of a user. Guests share the user None.
    pub(crate) fn account(self: &Arc<Self>, sid: Option<Sid>) -> Arc<Account> {
        let mut users = self.users.lock();
        let entry = users.entry(sid.clone()).or_default();
        let user = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&user);
        Arc::new(Account {
            budget: Arc::clone(self),
            sid,
            user,
            connection: Usages::default(),
            allowance: Usages::default(),
            paces: Default::default(),
            wanted: Notify::new(),
        })
    }
}

/// One connection's access to the budget.
#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<MemoryBudget>,
    sid: Option<Sid>,
    user: Arc<Usages>,
    connection: Usages,
    allowance: Usages,
    paces: [Mutex<Pace>; 2],
    /// The connection waits for the memory of its next request.
    wanted: Notify,
}

impl Account {
    /// Reserves memory in the first of some pools where it is available, and no earlier request
    /// waits for it.
    pub(crate) fn try_reserve(self: &Arc<Self>, of: &[Pool], bytes: usize) -> Option<Reservation> {
        of.iter().find_map(|pool| self.try_in(*pool, bytes))
    }

    fn try_in(self: &Arc<Self>, pool: Pool, bytes: usize) -> Option<Reservation> {
        let mut held = Reservation::empty(self, pool, bytes);
        if !pool.is_fast_lane() && self.take(Level::Allowance, pool, bytes) {
            held.levels = &[Level::Allowance];
            return Some(held);
        }
        for (index, level) in LEVELS.iter().enumerate() {
            if self.usage(*level, pool).waiters.load(SeqCst) > 0 || !self.take(*level, pool, bytes)
            {
                return None;
            }
            held.levels = &LEVELS[..=index];
        }
        Some(held)
    }

    /// Waits for memory in any of some pools. The wait can be dropped.
    pub(crate) async fn reserve(self: &Arc<Self>, of: &[Pool], bytes: usize) -> Reservation {
        metrics::counter!(crate::metrics::BUFFER_WAITS).increment(1);
        let waits = of.iter().map(|pool| Box::pin(self.wait_in(*pool, bytes)));
        futures::future::select_all(waits).await.0
    }

    /// Waits in the order of arrival at each level.
    async fn wait_in(self: &Arc<Self>, pool: Pool, bytes: usize) -> Reservation {
        let mut held = Reservation::empty(self, pool, bytes);
        for (index, level) in LEVELS.iter().enumerate() {
            let usage = self.usage(*level, pool);
            if usage.waiters.load(SeqCst) > 0 || !self.take(*level, pool, bytes) {
                let _waiter = Waiter::at(usage);
                let _turn = usage.turn.lock().await;
                while !self.take(*level, pool, bytes) {
                    if matches!(pool, Pool::LongRequests | Pool::Decompressed) {
                        match level {
                            Level::Connection => self.wanted.notify_one(),
                            _ => self.budget.wanted.notify_one(),
                        }
                    }
                    _ = tokio::time::timeout(RECHECK, usage.released.notified()).await;
                }
            }
            held.levels = &LEVELS[..=index];
        }
        held
    }

    /// Returns, to one request at a time, when the memory of a long request is needed for another.
    pub(crate) async fn is_wanted(&self) {
        tokio::select! {
            biased;
            () = self.wanted.notified() => {}
            () = self.budget.wanted.notified() => {}
        }
    }

    /// Tells whether the connection has asked for more than its share.
    pub(crate) fn is_over_share(&self) -> bool {
        self.connection.iter().any(|it| it.waiters.load(SeqCst) > 0)
    }

    fn usage(&self, level: Level, pool: Pool) -> &Usage {
        let usages = match level {
            Level::Allowance => &self.allowance,
            Level::Connection => &self.connection,
            Level::User => &*self.user,
            Level::Node => &self.budget.node,
        };
        &usages[pool as usize]
    }

    fn take(&self, level: Level, pool: Pool, bytes: usize) -> bool {
        let used = |level| self.usage(level, pool).bytes.load(SeqCst);
        let size = || self.budget.limit_bytes.load(SeqCst) / 8 * pool.eighths();
        // The last quarter is for users that hold nothing.
        let free = || (size() / 4 * 3).saturating_sub(used(Level::Node));
        let is_in_window = |own: usize| {
            let pace = pool.direction().filter(|_| pool.is_fast_lane());
            pace.is_none_or(|direction| {
                let window = self.paces[direction].lock().window_bytes();
                // A connection that is not known to be slow may try one longer message.
                let may_try = own == 0 && window >= FIRST_WINDOW_BYTES;
                own + bytes <= window || (may_try && used(Level::Node) + bytes <= size() / 2)
            })
        };
        let fits = |own: usize| match level {
            Level::Allowance => own + bytes <= ALLOWANCE_BYTES,
            Level::Connection if !is_in_window(own) => false,
            _ if own == 0 => true,
            Level::Connection => own + used(Level::User) + bytes <= free(),
            // The larger share leaves room for the user's connections that hold nothing.
            Level::User => own + bytes <= 3 * free(),
            Level::Node => own + bytes <= size(),
        };
        let counter = &self.usage(level, pool).bytes;
        counter
            .try_update(SeqCst, SeqCst, |own| fits(own).then_some(own + bytes))
            .is_ok()
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let mut users = self.budget.users.lock();
        if Arc::into_inner(std::mem::take(&mut self.user)).is_some() {
            users.remove(&self.sid);
        }
    }
}

/// Counts a waiter until it is dropped.
struct Waiter<'a>(&'a Usage);

impl<'a> Waiter<'a> {
    fn at(usage: &'a Usage) -> Self {
        usage.waiters.fetch_add(1, SeqCst);
        Self(usage)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, SeqCst);
    }
}

/// Memory of the budget. It travels with its buffer, and is released when it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Arc<Account>,
    pool: Pool,
    bytes: usize,
    /// The levels at which it is counted.
    levels: &'static [Level],
    /// Since when its buffer waits for the client.
    in_transfer: Option<Instant>,
}

impl Reservation {
    fn empty(account: &Arc<Account>, pool: Pool, bytes: usize) -> Self {
        Self {
            account: Arc::clone(account),
            pool,
            bytes,
            levels: &[],
            in_transfer: None,
        }
    }

    pub(crate) const fn pool(&self) -> Pool {
        self.pool
    }

    /// From now until [`Self::end_transfer`] or the release, only the client's speed keeps it.
    pub(crate) fn begin_transfer(&mut self) {
        self.in_transfer = (self.levels.len() == LEVELS.len()).then(Instant::now);
    }

    pub(crate) fn end_transfer(&mut self) {
        if let Some((began, direction)) = self.in_transfer.take().zip(self.pool.direction()) {
            let pace = &self.account.paces[direction];
            pace.lock().moved(self.bytes, began, Instant::now());
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.end_transfer();
        // The node comes first, because the share of a waiter below depends on it.
        for level in self.levels.iter().rev() {
            let usage = self.account.usage(*level, self.pool);
            let before = usage.bytes.fetch_sub(self.bytes, SeqCst);
            assert!(before >= self.bytes, "only reserved memory is released");
            if usage.waiters.load(SeqCst) > 0 {
                usage.released.notify_one();
            }
        }
    }
}
