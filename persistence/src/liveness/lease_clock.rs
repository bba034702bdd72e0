//! The clock of a node's own lease. Unlike the clock of `Instant`, it counts the time for which the
//! machine is suspended: the other nodes count that time too.
#![allow(unsafe_code, reason = "std has no CLOCK_BOOTTIME")]

use std::time::Duration;

use raftstore::Environment;
use raftstore::environment::Clock;
use tokio::time::Instant;

/// Where the time of a lease comes from.
pub(crate) enum LeaseClock {
    /// CLOCK_BOOTTIME, which is read without a system call, like CLOCK_MONOTONIC.
    Boot,
    /// The clock of a test, and the time at which this one began.
    Simulated(Clock, Instant),
}

impl LeaseClock {
    pub(crate) fn of(environment: &Environment) -> Self {
        let clock = &environment.clock;
        if environment.simulated || clock.can_be_set() {
            Self::Simulated(clock.clone(), clock.now())
        } else {
            Self::Boot
        }
    }

    /// The time since the clock began.
    pub(crate) fn now(&self) -> Duration {
        match self {
            Self::Boot => since_boot(),
            Self::Simulated(clock, start) => clock.since(*start),
        }
    }

    /// The instant at which the clock will show `time`, unless the machine is suspended before.
    pub(crate) fn instant_of(&self, time: Duration) -> Instant {
        match self {
            Self::Boot => Instant::now() + time.saturating_sub(since_boot()),
            Self::Simulated(_, start) => *start + time,
        }
    }
}

fn since_boot() -> Duration {
    // SAFETY: the structure consists of numbers.
    let mut time: libc::timespec = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes one `timespec`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(result, 0, "Linux has CLOCK_BOOTTIME");
    Duration::new(
        u64::try_from(time.tv_sec).expect("the clock begins at zero"),
        u32::try_from(time.tv_nsec).expect("less than a second"),
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// In a time namespace, a machine seems to have been suspended for any length of time.
    #[test]
    fn counts_a_suspend() {
        const SUSPENDED_S: u64 = 1_000_000_000;
        if std::env::var_os("WAS_SUSPENDED").is_some() {
            let clock = LeaseClock::of(&Environment::default());
            assert!(clock.now().as_secs() >= SUSPENDED_S);
            assert!(clock.instant_of(clock.now()) <= Instant::now());
            return;
        }
        lab::require!(lab::Need::TimeNamespace);
        let output = Command::new("unshare")
            .args(["-UrTf", "--boottime", &SUSPENDED_S.to_string()])
            .arg(std::env::current_exe().unwrap())
            .arg("lease_clock::tests::counts_a_suspend")
            .env("WAS_SUSPENDED", "1")
            .output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
    }
}
