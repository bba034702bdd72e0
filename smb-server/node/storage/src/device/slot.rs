//! Work in the background that a keeper starts and polls, one piece at a time.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use holdfast_base::may_hang::{self, NoResult};
use tokio::sync::{
    Notify,
    oneshot::{self, error::TryRecvError},
};

use super::DeviceError;

type Ended<T> = Result<T, DeviceError>;

pub(super) struct Slot<T> {
    wake: Arc<Notify>,
    running: Option<(oneshot::Receiver<Ended<T>>, Instant)>,
    not_before: Option<Instant>,
}

impl<T: Send + 'static> Slot<T> {
    /// `wake` is notified when a result is there.
    pub(super) fn new(wake: &Arc<Notify>) -> Self {
        Self {
            wake: Arc::clone(wake),
            running: None,
            not_before: None,
        }
    }

    /// When the work in progress began.
    pub(super) fn began(&self) -> Option<Instant> {
        self.running.as_ref().map(|(_, began)| *began)
    }

    /// Tells whether it has neither work nor a pause.
    pub(super) fn is_free(&self) -> bool {
        self.running.is_none() && self.not_before <= Some(Instant::now())
    }

    pub(super) fn pause(&mut self, time: Duration) {
        self.not_before = Some(Instant::now() + time);
    }

    /// The work in progress goes on, but has no result.
    pub(super) fn forget(&mut self) {
        self.running = None;
    }

    pub(super) fn on_thread(&mut self, call: impl FnOnce() -> Ended<T> + Send + 'static) {
        let end = self.begin();
        drop(may_hang::start(move || end(call())));
    }

    pub(super) fn spawn(&mut self, work: impl Future<Output = Ended<T>> + Send + 'static) {
        let end = self.begin();
        tokio::spawn(async move { end(work.await) });
    }

    fn begin(&mut self) -> impl FnOnce(Ended<T>) + Send + use<T> {
        let ((sender, receiver), wake) = (oneshot::channel(), Arc::clone(&self.wake));
        self.running = Some((receiver, Instant::now()));
        move |result| {
            drop(sender.send(result));
            wake.notify_one();
        }
    }

    /// The result, once.
    pub(super) fn take(&mut self) -> Option<Ended<T>> {
        let result = match self.running.as_mut()?.0.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Closed) => Err(NoResult::NoThread.into()),
            Err(TryRecvError::Empty) => return None,
        };
        self.running = None;
        Some(result)
    }
}
