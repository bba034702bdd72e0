//! Requests that the server has answered with STATUS_PENDING.

use super::Connection;

impl Connection {
    /// Returns when so many requests of this connection are pending at one time.
    pub async fn until_pending(&self, count: usize) {
        loop {
            // Every interim response brings credits.
            let answered = self.inner.credits_came.notified();
            let pending = self
                .table()
                .pending
                .values()
                .filter(|request| request.async_id.is_some())
                .count();
            if pending >= count {
                return;
            }
            answered.await;
        }
    }
}
