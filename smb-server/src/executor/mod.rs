//! The threads that serve connections: the one that finds a message carries it out and answers it.
//!
//! A request passes no other thread on its way from socket to socket, so it costs no switch between
//! two. As many threads are at work as there are places, one for each processor; all wait for the
//! same sockets and take what is to be done from the same queue. A call into a file system may hang
//! (docs/design/data-path.md, Connection threads): then only its own thread may be lost. So no
//! thread owns anything, and one that sleeps in a call gives its place to a spare. Where a wait is
//! known before, [`step_aside`] does that; for the rest [`watch`] looks.
//!
//! Knows nothing of messages. Timers, and whatever is not spawned here, are tokio's.

mod events;
mod extra_place;
mod linger;
mod pool;
mod queue;
mod socket;
#[cfg(test)]
mod tests;
pub mod unacknowledged;
mod watch;

use std::{future::Future, io, net::TcpStream, sync::Arc, thread};

use tokio::runtime::Handle;

pub use self::socket::{ReadHalf, WriteHalf};
use self::{pool::Pool, socket::Registered};

/// The threads, until it is dropped. Then every task is dropped where it stands; a thread that
/// hangs is not waited for.
#[derive(Debug)]
pub struct Executor(Spawner);

/// Gives the threads their work.
#[derive(Debug, Clone)]
pub struct Spawner(Arc<Pool>);

impl Executor {
    /// Starts as many threads as there are places. With the spares there are at most `threads_max`.
    /// Timers are those of `runtime`.
    ///
    /// # Errors
    /// The system gives no threads or descriptors.
    pub fn start(runtime: &Handle, places: usize, threads_max: usize) -> io::Result<Self> {
        let executor = Self(Spawner(Arc::new(Pool::new(
            runtime.clone(),
            places,
            threads_max,
        )?)));
        let pool = &executor.0.0;
        let watching = Arc::clone(pool);
        let watch = thread::Builder::new()
            .name("smb-watch".to_owned())
            .spawn(move || watch::run(&watching))?;
        pool.alarm.set_thread(watch.thread().clone());
        Pool::start(pool)?;
        Ok(executor)
    }

    /// Gives the threads their work.
    #[must_use]
    pub const fn spawner(&self) -> &Spawner {
        &self.0
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.0.0.end();
    }
}

impl Spawner {
    /// Runs a future on these threads until it is done. It shares their time equally with the others
    /// that are spawned so, and what it spawns counts as its own.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        Pool::spawn(&self.0, Arc::default(), future);
    }

    /// Both halves of a connection whose events these threads wait for.
    ///
    /// # Errors
    /// The system does not watch the socket.
    pub fn connection(&self, stream: TcpStream) -> io::Result<(ReadHalf, WriteHalf)> {
        let registered = Arc::new(Registered::new(&self.0, stream)?);
        Ok((
            ReadHalf::new(Arc::clone(&registered)),
            WriteHalf::new(registered),
        ))
    }
}

/// Runs a future beside the present one: on the same threads if it is polled by one of these, on
/// tokio's otherwise.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    match pool::current() {
        Some(pool) => Pool::spawn(&pool, pool::account(), future),
        None => drop(tokio::spawn(future)),
    }
}

/// Tells whether this is one of the threads, which may be kept for a while.
#[must_use]
pub fn is_here() -> bool {
    pool::is_here()
}

/// What follows takes longer than a moment: other threads hear of what comes for the connections
/// that this one has served last. Cheap, and wakes none.
pub fn expect_long() {
    pool::expect_long();
}

/// Lets another thread go on in the place of this one, which is about to sleep in a call. It costs
/// a wake-up when no thread is idle, and hardly anything otherwise.
pub fn step_aside() {
    pool::step_aside();
}

/// Takes a place again, if one is free, after the call for which this thread has left its own: then
/// it sends its answer itself.
pub(crate) fn step_back() {
    pool::step_back();
}

/// How often this thread has called [`step_aside`].
pub(crate) fn steps_aside() -> u64 {
    pool::steps_aside()
}
