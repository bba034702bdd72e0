//! A measurement that may hang. It is made when it is asked for, so an idle node measures nothing.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Longest wait for a measurement; the last result is returned instead.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// A result is valid for a hundred times as long as it took, within these limits.
const VALID_MIN: Duration = Duration::from_secs(2);
const VALID_MAX: Duration = Duration::from_mins(5);

/// The last result `T` of measuring a subject `K`.
#[derive(Debug, Default)]
pub struct Cached<K, T>(Arc<Mutex<Last<K, T>>>);

#[derive(Debug, Default)]
struct Last<K, T> {
    /// The subject of the last measurement that was started.
    subject: Option<K>,
    /// None: that measurement has not returned.
    valid_until: Option<Instant>,
    result: T,
}

impl<K: Clone + PartialEq + Send + 'static, T: Clone + Send + 'static> Cached<K, T> {
    /// Returns the latest result. A measurement that hangs is not started a second time.
    pub async fn get(&self, subject: K, measure: impl FnOnce(&K) -> T + Send + 'static) -> T {
        let began = Instant::now();
        {
            let mut last = self.0.lock();
            if last.subject.as_ref() == Some(&subject)
                && last.valid_until.is_none_or(|until| began < until)
            {
                return last.result.clone();
            }
            (last.subject, last.valid_until) = (Some(subject.clone()), None);
        }
        let kept = Arc::clone(&self.0);
        let update = move || {
            let result = measure(&subject);
            let mut last = kept.lock();
            if last.subject == Some(subject) {
                let valid = (began.elapsed() * 100).clamp(VALID_MIN, VALID_MAX);
                (last.result, last.valid_until) = (result, Some(Instant::now() + valid));
            }
        };
        if super::within(WAIT_MAX, update).await == Err(super::NoResult::NoThread) {
            self.0.lock().valid_until = Some(began);
        }
        self.0.lock().result.clone()
    }
}
