//! The changes that wait for one other node. Pure.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{sync::Notify, time::Instant};

use super::message::{Batch, MESSAGE_BYTES, News};

/// A node that lets more pile up loses its subscription, and so learns that it has missed some.
const QUEUED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Outbox {
    pub(super) subscription: (u64, u64),
    /// Wakes the fetch that waits.
    pub(super) filled: Arc<Notify>,
    /// Batches that have left.
    pub(super) taken: u64,
    queue: VecDeque<(Instant, News)>,
    bytes: usize,
}

impl Outbox {
    pub(super) fn new(subscription: (u64, u64)) -> Self {
        Self {
            subscription,
            filled: Arc::default(),
            queue: VecDeque::new(),
            bytes: 0,
            taken: 0,
        }
    }

    /// False: it is full.
    pub(super) fn push(&mut self, now: Instant, news: News) -> bool {
        match self.queue.back() {
            Some((_, last)) if *last == news && news.is_idempotent() => return true,
            Some(_) => {}
            None => self.filled.notify_one(),
        }
        self.bytes += news.bytes();
        self.queue.push_back((now, news));
        self.bytes <= QUEUED_BYTES_MAX
    }

    /// The answer to a fetch that arrived at `asked`; None while there is no news.
    pub(super) fn take(&mut self, asked: Instant) -> Option<Batch> {
        let oldest = self.queue.front()?.0;
        let (mut news, before) = (Vec::new(), self.bytes);
        while before - self.bytes < MESSAGE_BYTES
            && let Some((_, next)) = self.queue.pop_front()
        {
            self.bytes -= next.bytes();
            news.push(next);
        }
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        self.taken += 1;
        Some(Batch {
            before: self.taken - 1,
            // One of the two is zero.
            oldest_us: micros(oldest - asked) - micros(asked - oldest),
            news,
            has_more: !self.queue.is_empty(),
        })
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.filled.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use persistence_model::ShareId;

    use super::*;
    use crate::notify::message::Directory;

    #[test]
    fn news_leave_in_order_and_in_messages_that_fit() {
        let news = |number: usize| {
            News::Lost(Directory {
                share: ShareId(1),
                recursive: false,
                path: format!("{number:04000}"),
            })
        };
        let (mut outbox, now) = (Outbox::new((1, 1)), Instant::now());
        let fits = (0..)
            .take_while(|n| outbox.push(now, news(*n)) && outbox.push(now, news(*n)))
            .count();
        assert_eq!(fits, QUEUED_BYTES_MAX / news(0).bytes());
        let batch = outbox.take(now + Duration::from_millis(2)).unwrap();
        assert_eq!((batch.oldest_us, batch.has_more), (-2000, true));
        assert_eq!(batch.news, (0..7).map(news).collect::<Vec<_>>());
        assert_eq!((batch.before, outbox.take(now).unwrap().before), (0, 1));
    }
}
