//! Keeps requests in their order of arrival, although each has a task of its own.

use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The earlier request may wait for memory that the later one holds.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A series of requests of one connection.
#[derive(Debug, Default)]
pub(crate) struct ArrivalOrder {
    last: Mutex<Option<CancellationToken>>,
}

/// A request's place in the series. The next request continues when this is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    before: Option<CancellationToken>,
    _own: DropGuard,
}

impl ArrivalOrder {
    pub(crate) fn append(&self) -> Place {
        let own = CancellationToken::new();
        Place {
            before: self.last.lock().replace(own.clone()),
            _own: own.drop_guard(),
        }
    }
}

impl Place {
    /// Returns when the request before this one has left its place.
    pub(crate) async fn until_first(&self) {
        if let Some(before) = self.before.as_ref().filter(|it| !it.is_cancelled()) {
            _ = tokio::time::timeout(WAIT_MAX, before.cancelled()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_runs_first_waits_for_the_one_that_arrived_first() {
        let order = ArrivalOrder::default();
        let (first, second, third) = (order.append(), order.append(), order.append());
        let is_first = |place: &Place| place.until_first().now_or_never().is_some();
        assert_eq!(
            [&first, &second, &third].map(is_first),
            [true, false, false]
        );
        drop(first);
        assert_eq!([&second, &third].map(is_first), [true, false]);
        let began = tokio::time::Instant::now();
        third.until_first().await;
        assert_eq!(began.elapsed(), WAIT_MAX);
    }
}
