//! The one rule for the queue depth of a share: its measured rate times the latency that is wanted
//! (Little's law).
//!
//! Normally that latency is long, and only keeps a deep queue from looking like a storage that
//! hangs. While a log writer uses the file system, it is the latency of the idle storage. At that
//! depth, a network of queues keeps at least half of its best rate, and at most doubles its latency.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The limit stays between these. One file gets half of it: always 32 small requests.
pub(super) const LIMIT_MIN: usize = 64;
pub(super) const LIMIT_AT_START: usize = 256;
/// 128 MiB.
pub(super) const LIMIT_MAX: usize = 2048;
/// With fewer units in flight, the storage counts as idle.
pub(super) const IDLE_DEPTH: usize = 8;

/// The wanted latency without a log writer is four times the idle one, within these bounds.
const LONG: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
/// A log writer that waits less needs no help.
const SHORT: Duration = Duration::from_millis(4);
/// The shortest measurement of the rate. A longer gap in the load makes the last one obsolete.
const WINDOW: Duration = Duration::from_millis(200);
/// Beside a log writer, neither the best rate nor the idle latency shows. So each cycle begins with
/// a probe of the latency, and ends with a probe of the rate.
const CYCLE: Duration = Duration::from_secs(15);
const PROBE: Duration = Duration::from_millis(400);
/// The idle latency is the median of so many requests. The first write to a file can take many
/// times as long as the next ones, and a probe is too short for an average to forget it.
const SAMPLES: usize = 9;

/// A request that has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
    pub(super) began: Instant,
    pub(super) units: u32,
    /// Its file had no other request in progress.
    pub(super) is_lone: bool,
    /// It began while the storage was idle.
    pub(super) found_idle: bool,
}

/// What the shares of a file system keep in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    BestRate,
    IdleStorage,
    LowLatency,
}

/// Recognizes a log writer: lone requests, with pauses that are shorter than the requests.
#[derive(Debug, Default)]
pub(super) struct LogWriters {
    /// A lone request that begins before this time continues the series.
    series_until: Option<Instant>,
    is_series: bool,
    cycle_began: Option<Instant>,
}

impl LogWriters {
    /// Counts a request of any share, and gives the aim from now on.
    pub(super) fn note(&mut self, request: Ended, now: Instant) -> Aim {
        if request.is_lone {
            let until = self.series_until.filter(|until| request.began < *until);
            let earned = now.saturating_duration_since(request.began) * 2;
            let next = until.unwrap_or(request.began) + earned;
            (self.is_series, self.series_until) = (until.is_some(), Some(next.min(now + LONG[1])));
        }
        if !self.is_series || self.series_until.is_none_or(|until| until <= now) {
            return Aim::BestRate;
        }
        let began = self.cycle_began.filter(|began| now < *began + CYCLE);
        match now.saturating_duration_since(*self.cycle_began.insert(began.unwrap_or(now))) {
            age if age < PROBE => Aim::IdleStorage,
            age if age < CYCLE - PROBE => Aim::LowLatency,
            _ => Aim::BestRate,
        }
    }
}

/// The depths of a share, in units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Depths {
    /// For all requests.
    pub(super) limit: usize,
    /// For those that are not lone.
    pub(super) bound: Option<usize>,
}

/// What a share's requests have shown about its storage.
#[derive(Debug)]
pub(super) struct DepthRule {
    limit: usize,
    /// Of the requests that are not lone, and of those that are.
    idle_latencies: [Latencies; 2],
    /// A moving average of the load without a bound.
    load: Option<Load>,
    window: Window,
    last_end: Option<Instant>,
}

/// In seconds.
#[derive(Debug, Default)]
struct Latencies {
    last: VecDeque<f64>,
    median: Option<f64>,
}

impl Latencies {
    fn note(&mut self, took: f64) {
        self.last.truncate(SAMPLES - 1);
        self.last.push_front(took);
        let mut sorted = [f64::INFINITY; SAMPLES];
        std::iter::zip(&mut sorted, &self.last).for_each(|(to, from)| *to = *from);
        sorted.sort_unstable_by(f64::total_cmp);
        self.median = Some(sorted[(self.last.len() - 1) / 2]);
    }
}

#[derive(Debug, Clone, Copy)]
struct Load {
    units_per_second: f64,
    /// In seconds.
    latency: f64,
}

/// The requests that have ended since the last measurement, without the lone ones.
#[derive(Debug, Default)]
struct Window {
    /// The time in which any was in flight.
    busy: Duration,
    units: f64,
    /// The sum of units times seconds in flight.
    work: f64,
}

impl Default for DepthRule {
    fn default() -> Self {
        Self {
            limit: LIMIT_AT_START,
            idle_latencies: Default::default(),
            load: None,
            window: Window::default(),
            last_end: None,
        }
    }
}

impl Load {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive number, and the cast saturates"
    )]
    fn depth_for(self, latency: f64) -> usize {
        (self.units_per_second * latency).round() as usize
    }
}

impl DepthRule {
    /// Counts a request, and gives the depths from now on.
    pub(super) fn note(&mut self, request: Ended, aim: Aim, now: Instant) -> Depths {
        let took = now.saturating_duration_since(request.began).as_secs_f64();
        if request.found_idle {
            self.idle_latencies[usize::from(request.is_lone)].note(took);
        }
        if !request.is_lone {
            self.measure(request, took, now);
        }
        let bound = self.bound(aim);
        if bound.is_some() {
            self.window = Window::default();
        }
        Depths {
            limit: self.limit,
            bound,
        }
    }

    fn idle_latency(&self, choose: fn(f64, f64) -> f64) -> Option<f64> {
        self.idle_latencies
            .iter()
            .filter_map(|it| it.median)
            .reduce(choose)
    }

    fn measure(&mut self, request: Ended, took: f64, now: Instant) {
        let last_end = self.last_end.replace(now).unwrap_or(request.began);
        if request.began > last_end + WINDOW {
            (self.load, self.window) = (None, Window::default());
        }
        let window = &mut self.window;
        window.busy += now.saturating_duration_since(last_end.max(request.began));
        window.units += f64::from(request.units);
        window.work += f64::from(request.units) * took;
        let (busy, latency) = (window.busy.as_secs_f64(), window.work / window.units);
        // Requests end in batches, so a measurement spans two of them.
        if window.busy < WINDOW || busy < 2.0 * latency {
            return;
        }
        let load = Load {
            units_per_second: std::mem::take(window).units / busy,
            latency,
        };
        let [least, most] = LONG.map(|it| it.as_secs_f64());
        let long = (4.0 * self.idle_latency(f64::max).unwrap_or(0.0)).clamp(least, most);
        // A light load shows less than the storage can do.
        let floor = if latency < long / 2.0 {
            self.limit
        } else {
            LIMIT_MIN
        };
        self.limit = load.depth_for(long).clamp(floor, LIMIT_MAX);
        let before = self.load.unwrap_or(load);
        self.load = Some(Load {
            units_per_second: before.units_per_second.midpoint(load.units_per_second),
            latency: before.latency.midpoint(latency),
        });
    }

    /// None: the share builds no queue that a log writer would notice.
    fn bound(&self, aim: Aim) -> Option<usize> {
        let (load, short) = (self.load?, SHORT.as_secs_f64());
        let wanted = match aim {
            Aim::BestRate => return None,
            Aim::IdleStorage if load.latency < 2.0 * short => return None,
            Aim::IdleStorage => 0.0,
            // The requests to one file may wait for each other, as for a shared sync.
            Aim::LowLatency => self.idle_latency(f64::min)?.max(short),
        };
        let bound = load.depth_for(wanted).max(IDLE_DEPTH);
        (load.depth_for(load.latency) > 2 * bound).then_some(bound)
    }
}

#[cfg(test)]
mod tests;
