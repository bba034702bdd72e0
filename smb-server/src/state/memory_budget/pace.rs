//! How fast one direction of a connection moves data, and so how much of a fast lane it may hold.

use std::time::Duration;

use tokio::time::Instant;

/// A connection may hold what it moves in this time.
const SPAN: Duration = Duration::from_millis(500);
/// The window of a new connection: one request of a virtual disk.
pub(super) const FIRST_WINDOW_BYTES: usize = (1 << 20) + (64 << 10);
/// The buffers of a socket take so much at once, however slow the client is.
const SOCKET_BYTES: usize = 6 << 20;

/// A moving average over the time in which the connection was busy.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_span: usize,
    last_end: Option<Instant>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            bytes_per_span: FIRST_WINDOW_BYTES,
            last_end: None,
        }
    }
}

impl Pace {
    /// Counts a transfer. The time that it has queued behind earlier ones counts for those.
    pub(super) fn moved(&mut self, bytes: usize, began: Instant, now: Instant) {
        let began = began.max(self.last_end.replace(now).unwrap_or(began));
        let took = now.saturating_duration_since(began);
        let sum = self.bytes_per_span.saturating_add(bytes) as u128;
        let average = sum * SPAN.as_micros() / (SPAN + took).as_micros();
        self.bytes_per_span = usize::try_from(average).unwrap_or(usize::MAX);
    }

    pub(super) fn window_bytes(&self) -> usize {
        let proved = self.bytes_per_span.saturating_sub(SOCKET_BYTES);
        proved.max(self.bytes_per_span.min(FIRST_WINDOW_BYTES))
    }
}
