//! Finds the smallest queue depth at which a file system keeps most of its throughput.
//!
//! A greater depth only makes requests wait in the storage, where a log writer cannot overtake
//! them. The search runs while such a *lone* request is slow, and costs nothing otherwise. It
//! compares with the load without a bound, so it needs no idle latency, which a busy storage never
//! shows. Rates are noisy, so each measurement only moves the bound by one step.

use std::time::{Duration, Instant};

/// The part of their rate that the other requests keep at a depth that is chosen.
const KEPT: f64 = 0.82;
/// The same while requests still take over [`LONG`]. A storage that is short of processor time
/// loses rate with every step, and the search would find no bound at all.
const KEPT_WHILE_LONG: f64 = 0.77;
const LONG: Duration = Duration::from_millis(20);
/// A bound must lower the latency to this part, or it helps nobody.
const FASTER: f64 = 0.9;
const BOUND_MIN: f64 = 8.0;
/// The factors by which one measurement changes the bound.
const STEP_MIN: f64 = 1.1;
const STEP_MAX: f64 = 2.0;
const MEASUREMENT_MIN: Duration = Duration::from_millis(200);
const MEASUREMENT_MAX: Duration = Duration::from_secs(2);
const REQUESTS_MIN: u32 = 32;
/// The load without a bound is measured again after so long.
const BASELINE_FOR: Duration = Duration::from_secs(15);
/// The first pause after a search that has found no bound.
const PAUSE_MIN: Duration = Duration::from_secs(2);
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
    measurement: Option<Measurement>,
    /// When the last request ended that was not a lone one.
    last_end: Option<Instant>,
    /// When the last two lone requests ended that wanted a bound.
    lone: [Option<Instant>; 2],
    /// Where the last search has ended, and the next one begins.
    last_bound: Option<f64>,
    /// The last search has found no bound: when, and how long the next one waits.
    pause: Option<(Instant, Duration)>,
}

/// Units per second, and the mean units in flight.
#[derive(Debug, Clone, Copy)]
struct Load {
    rate: f64,
    depth: f64,
}

#[derive(Debug, Default, Clone, Copy)]
enum Phase {
    #[default]
    Idle,
    /// One measurement was a busy one.
    Starting(Load),
    /// The moving average of several.
    Busy(Load),
    Searching(Search),
}

#[derive(Debug, Clone, Copy)]
struct Search {
    baseline: Load,
    until: Instant,
    /// The units that a share may have in flight, lone requests apart.
    bound: f64,
    step: f64,
    /// Whether each of the last two steps has lowered the bound; the later one is last.
    lowered: [bool; 2],
}

impl Search {
    /// The step shrinks when the direction changes, and grows when it stays for three steps.
    fn after(self, load: Load) -> Self {
        let (rate, depth) = (
            load.rate / self.baseline.rate,
            load.depth / self.baseline.depth,
        );
        let is_long = load.depth > load.rate * LONG.as_secs_f64();
        let kept = if is_long { KEPT_WHILE_LONG } else { KEPT };
        let lowers = rate >= kept && depth <= FASTER * rate;
        let step = match self.lowered.map(|it| it == lowers) {
            [true, true] => (self.step * self.step).min(STEP_MAX),
            [false, true] => self.step,
            [_, false] => self.step.sqrt().max(STEP_MIN),
        };
        let factor = if lowers { step.recip() } else { step };
        Self {
            bound: (self.bound * factor).max(BOUND_MIN),
            step,
            lowered: [self.lowered[1], lowers],
            ..self
        }
    }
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

    /// The result, once it is long enough. Requests complete in batches, so it spans two latencies.
    fn load(&self, now: Instant) -> Option<Load> {
        let time = now.saturating_duration_since(self.began);
        let [rate, depth] = [self.units, self.work].map(|it| it / time.as_secs_f64());
        let is_enough = !self.is_settling
            && self.requests >= REQUESTS_MIN
            && time >= MEASUREMENT_MIN
            && self.units >= 2.0 * depth;
        (is_enough || time >= MEASUREMENT_MAX).then_some(Load { rate, depth })
    }
}

impl DepthSearch {
    /// Counts a request, and gives the bound from now on.
    pub(super) fn note(&mut self, request: Ended, now: Instant) -> Option<usize> {
        self.forget_ended_load(request, now);
        let (took, before) = (now.saturating_duration_since(request.began), self.bound());
        let current = (self.measurement).get_or_insert(Measurement::new(now, false));
        if !request.is_lone && current.is_settling && request.began >= current.began {
            *current = Measurement::new(now, false);
        } else if !request.is_lone {
            current.requests += 1;
            current.units += f64::from(request.units);
            current.work += f64::from(request.units) * took.as_secs_f64();
        }
        let load = current.load(now);
        if let Some(load) = load {
            self.phase = self.next(load, now);
        }
        // On an idle storage, a lone request has not waited behind others.
        let is_busy = !matches!(self.phase, Phase::Idle);
        if request.is_lone && is_busy && (took >= SLOW || before.is_some()) {
            self.lone = [self.lone[1], Some(now)];
        }
        self.start_if_wanted(now);
        let bound = self.bound();
        if load.is_some() || bound != before {
            self.measurement = Some(Measurement::new(now, bound != before));
        }
        bound
    }

    /// After a gap, the next load has another rate. With the old one as its baseline, the search
    /// could hold it far below what the storage can do.
    fn forget_ended_load(&mut self, request: Ended, now: Instant) {
        if (self.last_end).is_some_and(|end| request.began > end + MEASUREMENT_MIN) {
            *self = Self {
                last_bound: self.last_bound,
                ..Self::default()
            };
        }
        if !request.is_lone {
            self.last_end = Some(now);
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small positive number"
    )]
    const fn bound(&self) -> Option<usize> {
        match self.phase {
            Phase::Searching(search) => Some(search.bound as usize),
            _ => None,
        }
    }

    fn is_wanted(&self, now: Instant) -> bool {
        self.lone[0].is_some_and(|at| now - at < LONE_PAUSE_MAX)
    }

    fn start_if_wanted(&mut self, now: Instant) {
        let Phase::Busy(baseline) = self.phase else {
            return;
        };
        if !self.is_wanted(now) || self.pause.is_some_and(|(at, pause)| now < at + pause) {
            return;
        }
        let first = baseline.depth / STEP_MAX;
        let known = self.last_bound.filter(|bound| *bound < first);
        self.phase = Phase::Searching(Search {
            baseline,
            until: now + BASELINE_FOR,
            bound: known.unwrap_or(first),
            step: known.map_or(STEP_MAX, |_| STEP_MIN),
            lowered: [true; 2],
        });
    }

    fn next(&mut self, load: Load, now: Instant) -> Phase {
        match self.phase {
            Phase::Searching(search) if !self.is_wanted(now) || now >= search.until => {
                (self.last_bound, self.pause) = (Some(search.bound), None);
                Phase::Idle
            }
            Phase::Searching(search) => match search.after(load) {
                search if search.bound < FASTER * search.baseline.depth => Phase::Searching(search),
                _ => {
                    let pause = self.pause.map_or(PAUSE_MIN, |(_, last)| last * 4);
                    (self.last_bound, self.pause) = (None, Some((now, pause.min(BASELINE_FOR))));
                    Phase::Idle
                }
            },
            _ if load.depth < 2.0 * BOUND_MIN => Phase::Idle,
            Phase::Idle => Phase::Starting(load),
            Phase::Starting(before) | Phase::Busy(before) => Phase::Busy(Load {
                rate: before.rate + (load.rate - before.rate) / 4.0,
                depth: load.depth.midpoint(before.depth),
            }),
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
        /// The service time changes by up to so many percent, every 100 requests.
        noise: u32,
        random: u32,
        sent: u32,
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
                noise: 0,
                random: 1,
                sent: 0,
                bound: None,
                in_flight: VecDeque::new(),
            }
        }

        fn send(&mut self, is_lone: bool) {
            self.sent += 1;
            if self.sent.is_multiple_of(100) {
                self.random = self
                    .random
                    .wrapping_mul(1_664_525)
                    .wrapping_add(1_013_904_223);
            }
            let percent = 100 - self.noise + (self.random >> 16) % (2 * self.noise + 1);
            self.free_at = self.free_at.max(self.now) + self.service * percent / 100;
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
    fn a_storage_whose_rate_varies_does_not_end_the_search() {
        for seed in 1..=50 {
            let mut storage = Storage::new(1200);
            (storage.noise, storage.random) = (30, seed);
            storage.run(2, false);
            // Without a bound the log writer would get 6 a second.
            let [disks, log] = storage.run(15, true);
            assert!(disks > 900 && log >= 25, "seed {seed}: {disks} and {log}");
        }
    }

    #[test]
    fn single_requests_before_a_burst_do_not_slow_it_down() {
        let mut storage = Storage::new(2000);
        (0..8).for_each(|_| storage.send(true));
        let [disks, _] = storage.run(1, false);
        assert_eq!(storage.bound, None, "{disks} a second");
    }

    #[test]
    fn a_new_load_is_not_compared_with_one_that_has_ended() {
        let mut storage = Storage::new(500);
        storage.run(5, true);
        storage.in_flight.clear();
        storage.now += Duration::from_millis(500);
        storage.service /= 8;
        let [disks, log] = storage.run(5, true);
        assert!(disks > 3000 && log >= 25, "{disks} and {log}");
    }

    #[test]
    fn a_slow_log_writer_is_worth_more_of_the_rate_than_a_fast_one() {
        let baseline = Load {
            rate: 3000.0,
            depth: 300.0,
        };
        let lowers = |bound| {
            let search = Search {
                baseline,
                until: Instant::now(),
                bound,
                step: STEP_MIN,
                lowered: [true; 2],
            };
            let (rate, depth) = (2400.0, bound);
            search.after(Load { rate, depth }).bound < bound
        };
        assert!(lowers(100.0) && !lowers(40.0));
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
