//! A thread that has answered a client looks for its next request for a moment before it sleeps.
//!
//! To wake a processor that has gone idle takes longer than to serve a small request. Only a client
//! that is back within the moment gains, so one that was not is waited for ever more rarely.
//! There is one wait for each answer: the packets of a long request would keep a thread looking for
//! as long as they come.

use std::{
    os::fd::BorrowedFd,
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// About as long as sleeping and being woken take.
const MOMENT: Duration = Duration::from_micros(50);
/// Times that are left out between two waits for a client that is too slow.
const PAUSE_MAX: u32 = 255;

/// What has come of waiting for one client. It is a guess, so threads need not agree on it.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// Times that were left out after the last wait in vain.
    pause: AtomicU32,
    /// Times that are still to be left out.
    left: AtomicU32,
    /// Whether the client has been written to since the last wait.
    is_answered: AtomicBool,
}

impl Linger {
    /// The client has been written to.
    pub(super) fn answered(&self) {
        self.is_answered.store(true, Ordering::Relaxed);
    }

    /// Waits for a moment, if that may pay; tells whether there is something to read now.
    pub(super) fn at(&self, socket: BorrowedFd<'_>) -> bool {
        self.if_due(|| {
            let began = Instant::now();
            while !is_readable(socket) {
                if began.elapsed() >= MOMENT {
                    return false;
                }
                // Whatever else wants this processor goes first.
                thread::yield_now();
            }
            true
        })
    }

    fn if_due(&self, wait: impl FnOnce() -> bool) -> bool {
        if !self.is_answered.swap(false, Ordering::Relaxed) {
            return false;
        }
        if let Some(left) = self.left.load(Ordering::Relaxed).checked_sub(1) {
            self.left.store(left, Ordering::Relaxed);
            return false;
        }
        let (came, before) = (wait(), self.pause.load(Ordering::Relaxed));
        if came {
            self.pause.store(before / 2, Ordering::Relaxed);
        } else {
            let pause = (2 * before + 1).min(PAUSE_MAX);
            self.pause.store(pause, Ordering::Relaxed);
            self.left.store(pause, Ordering::Relaxed);
        }
        came
    }
}

/// The end of a connection is to be read, too.
fn is_readable(socket: BorrowedFd<'_>) -> bool {
    let mut asked = [PollFd::from_borrowed_fd(socket, PollFlags::IN)];
    poll(&mut asked, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::fd::AsFd as _, os::unix::net::UnixStream};

    use super::*;

    /// How often a client is waited for after so many answers.
    fn waits(linger: &Linger, times: u32, comes: bool) -> u32 {
        let mut waits = 0;
        for _ in 0..times {
            linger.answered();
            linger.if_due(|| {
                waits += 1;
                comes
            });
        }
        waits
    }

    #[test]
    fn a_slow_client_is_hardly_waited_for_until_it_is_quick() {
        let linger = Linger::default();
        assert_eq!(waits(&linger, 100, true), 100);
        assert!(waits(&linger, 10_000, false) < 50);
        assert!(waits(&linger, 1_000, true) >= 1_000 - PAUSE_MAX);
        assert_eq!(waits(&linger, 1, false), 1);
        assert_eq!(waits(&linger, 100, true), 99, "once late is soon forgotten");
    }

    #[test]
    fn the_pieces_of_a_request_are_not_waited_for() {
        let linger = Linger::default();
        assert!(!linger.if_due(|| true));
        linger.answered();
        assert!(linger.if_due(|| true));
        assert!(!linger.if_due(|| true));
    }

    fn after_an_answer() -> Linger {
        let linger = Linger::default();
        linger.answered();
        linger
    }

    #[test]
    fn a_request_and_the_end_are_found_and_silence_is_given_up() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        assert!(!after_an_answer().at(ours.as_fd()));
        theirs.write_all(b"next").unwrap();
        assert!(after_an_answer().at(ours.as_fd()));
        let (ours, _) = UnixStream::pair().unwrap();
        assert!(after_an_answer().at(ours.as_fd()));
    }
}
