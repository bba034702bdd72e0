//! Finds the smallest queue depth at which a file system keeps most of its throughput.
//!
//! A greater depth only makes requests wait in the storage, where a log writer cannot overtake
//! them. The search runs while such a *lone* request is slow, and costs nothing otherwise. It
//! compares rates only, so it needs no idle latency, which a busy storage never shows.

use std::time::{Duration, Instant};

/// The part of their rate that the other requests keep at a depth that is chosen.
const KEPT: f64 = 0.8;
/// Below this part for two measurements, the load or the storage has changed.
const OUTDATED: f64 = 0.6;
const BOUND_MIN: f64 = 8.0;
const MEASUREMENT_MIN: Duration = Duration::from_millis(200);
const MEASUREMENT_MAX: Duration = Duration::from_secs(2);
const REQUESTS_MIN: u32 = 32;
/// A result is used for so long.
const HELD_FOR: Duration = Duration::from_secs(15);
/// A lone request that is faster needs no help.
const SLOW: Duration = Duration::from_millis(4);
/// Two slow ones within this time start a search.
const LONE_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A request that has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
    pub(super) began: Instant,
    pub(super) units: u32,
    /// Its file had no other request in progress.
    pub(super) is_lone: bool,
}

#[derive(Debug, Default)]
pub(super) struct DepthSearch {
    phase: Phase,
    /// The units that a share may have in flight, lone requests apart.
    bound: Option<f64>,
    measurement: Option<Measurement>,
    /// When the last two lone requests ended that wanted a bound.
    lone: [Option<Instant>; 2],
}

#[derive(Debug, Default, Clone, Copy)]
enum Phase {
    #[default]
    Idle,
    /// The last measurement was a busy one, without a bound.
    Busy { rate: f64 },
    /// The bound is halved until the rate falls. `good`: the last one that has kept the rate.
    Halving { full: f64, good: Option<f64> },
    /// One try between the good bound and its half.
    Refining { full: f64, good: f64 },
    Holding {
        full: f64,
        until: Instant,
        was_low: bool,
    },
}

#[derive(Debug)]
struct Measurement {
    began: Instant,
    /// Only requests of the former bound have ended so far.
    is_settling: bool,
    requests: u32,
    units: f64,
    /// The sum of units times seconds in flight.
    work: f64,
}

impl Measurement {
    const fn new(began: Instant, is_settling: bool) -> Self {
        Self {
            began,
            is_settling,
            requests: 0,
            units: 0.0,
            work: 0.0,
        }
    }
}

impl DepthSearch {
    /// Counts a request, and gives the bound from now on.
    pub(super) fn note(&mut self, request: Ended, now: Instant) -> Option<usize> {
        let took = now.saturating_duration_since(request.began);
        if request.is_lone && (took >= SLOW || self.bound.is_some()) {
            self.lone = [self.lone[1], Some(now)];
        }
        let current = (self.measurement).get_or_insert(Measurement::new(now, false));
        if !request.is_lone && current.is_settling && request.began >= current.began {
            *current = Measurement::new(now, false);
        } else if !request.is_lone {
            current.requests += 1;
            current.units += f64::from(request.units);
            current.work += f64::from(request.units) * took.as_secs_f64();
        }
        let time = now.saturating_duration_since(current.began);
        let is_enough = !current.is_settling && current.requests >= REQUESTS_MIN;
        if time >= MEASUREMENT_MAX || (time >= MEASUREMENT_MIN && is_enough) {
            let [rate, depth] = [current.units, current.work].map(|it| it / time.as_secs_f64());
            let before = self.bound;
            (self.phase, self.bound) = self.next(rate, depth, now);
            self.measurement = Some(Measurement::new(now, self.bound != before));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a small positive number"
        )]
        self.bound.map(|it| it as usize)
    }

    fn next(&self, rate: f64, depth: f64, now: Instant) -> (Phase, Option<f64>) {
        let is_wanted = self.lone[0].is_some_and(|at| now - at < LONE_PAUSE_MAX);
        let (bound, until) = (self.bound.unwrap_or(depth), now + HELD_FOR);
        let hold = |full, until, was_low, bound| {
            (
                Phase::Holding {
                    full,
                    until,
                    was_low,
                },
                bound,
            )
        };
        let halve = |full, good| match bound / 2.0 {
            half if half < BOUND_MIN => hold(full, until, false, good),
            half => (Phase::Halving { full, good }, Some(half)),
        };
        match self.phase {
            Phase::Idle | Phase::Busy { .. } if depth < 2.0 * BOUND_MIN => (Phase::Idle, None),
            Phase::Busy { rate: before } if is_wanted => halve(rate.midpoint(before), None),
            Phase::Idle | Phase::Busy { .. } => (Phase::Busy { rate }, None),
            _ if !is_wanted => (Phase::Idle, None),
            Phase::Halving { full, .. } if rate >= KEPT * full => halve(full, self.bound),
            Phase::Halving { full, good: None } => hold(full, until, false, None),
            Phase::Halving {
                full,
                good: Some(good),
            } => (Phase::Refining { full, good }, Some((good * bound).sqrt())),
            Phase::Refining { full, good } => {
                let best = if rate >= KEPT * full { bound } else { good };
                hold(full, until, false, Some(best))
            }
            Phase::Holding {
                full,
                until,
                was_low,
            } => match rate < OUTDATED * full {
                is_low if now >= until || (is_low && was_low) => (Phase::Idle, None),
                is_low => hold(full, until, is_low, self.bound),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// A storage that serves requests in order, one in `service`, and answers after `latency`.
    struct Storage {
        search: DepthSearch,
        now: Instant,
        free_at: Instant,
        service: Duration,
        bound: Option<usize>,
        /// With the time of their end.
        in_flight: VecDeque<(Instant, Ended)>,
    }

    const LATENCY: Duration = Duration::from_millis(10);
    const DEPTH: usize = 200;

    impl Storage {
        fn new(per_second: u32) -> Self {
            Self {
                search: DepthSearch::default(),
                now: Instant::now(),
                free_at: Instant::now(),
                service: Duration::from_secs(1) / per_second,
                bound: None,
                in_flight: VecDeque::new(),
            }
        }

        fn send(&mut self, is_lone: bool) {
            self.free_at = self.free_at.max(self.now) + self.service;
            let (began, units) = (self.now, 1);
            let request = Ended {
                began,
                units,
                is_lone,
            };
            self.in_flight.push_back((self.free_at + LATENCY, request));
        }

        /// The requests per second of busy disks, and of a log writer.
        fn run(&mut self, seconds: u32, has_log: bool) -> [u32; 2] {
            let (end, mut counts) = (self.now + Duration::from_secs(seconds.into()), [0; 2]);
            while self.now < end {
                if has_log && !self.in_flight.iter().any(|(_, it)| it.is_lone) {
                    self.send(true);
                }
                while self.in_flight.len() < self.bound.unwrap_or(DEPTH) {
                    self.send(false);
                }
                let request;
                (self.now, request) = self.in_flight.pop_front().unwrap();
                self.bound = self.search.note(request, self.now);
                counts[usize::from(request.is_lone)] += 1;
            }
            counts.map(|it| it / seconds)
        }
    }

    #[test]
    fn a_log_writer_gets_near_the_idle_latency_and_the_disks_keep_most_of_their_rate() {
        let mut storage = Storage::new(2000);
        let [alone, _] = storage.run(5, false);
        assert!(alone > 1950 && storage.bound.is_none(), "{alone}");
        // Without a bound it would get 10 a second, and on the idle storage 95.
        let [disks, log] = storage.run(60, true);
        assert!(disks > 1500 && log > 60, "{disks} and {log}");
        storage.run(3, false);
        assert_eq!(storage.bound, None, "the log writer has stopped");
    }

    #[test]
    fn a_storage_that_needs_the_whole_depth_keeps_it() {
        let mut storage = Storage::new(1_000_000);
        let [alone, _] = storage.run(2, false);
        let [disks, _] = storage.run(30, true);
        assert!(disks > alone / 100 * 97, "{disks} of {alone}");
    }

    #[test]
    fn the_bound_follows_a_storage_that_becomes_faster() {
        let mut storage = Storage::new(500);
        storage.run(10, true);
        storage.service /= 16;
        storage.run(16, true);
        let [disks, _] = storage.run(20, true);
        assert!(disks > 6000, "{disks}");
    }
}
