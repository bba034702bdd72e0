//! Checks that a run starts no thread. The operating system would decide when that thread runs, so
//! on a busy machine the same seed could give another run.

use std::thread;

use super::{Report, Run};

impl Run {
    /// Makes the run, and fails it if it starts a thread. Nothing else in the process may start one
    /// meanwhile.
    #[must_use]
    pub fn make_alone(&self) -> Report {
        let (mut report, started) = count_threads(|| self.make());
        if started > 0 {
            report.broken.push(format!(
                "the run started {started} thread(s), so its seed may not repeat it"
            ));
        }
        report
    }
}

/// Also counts the threads that have ended: the standard library numbers threads consecutively.
fn count_threads<R>(work: impl FnOnce() -> R) -> (R, u64) {
    let next_number = || -> u64 {
        let id = format!("{:?}", thread::spawn(|| {}).thread().id());
        let number = id.trim_matches(|c: char| !c.is_ascii_digit()).parse();
        number.expect("the id of a thread is printed as a number")
    };
    let before = next_number();
    let result = work();
    (result, next_number() - before - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_that_have_ended_are_counted() {
        let start_two = || (0..2).all(|_| thread::spawn(|| {}).join().is_ok());
        let (have_ended, started) = count_threads(start_two);
        // Other tests start threads too.
        assert!(have_ended && started >= 2, "{started}");
    }
}
