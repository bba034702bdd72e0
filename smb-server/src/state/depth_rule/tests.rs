use std::collections::BTreeMap;

use super::*;

/// Disks that each serve requests in order, one in `service`, and answer after `latency`.
struct Storage {
    rule: DepthRule,
    log_writers: LogWriters,
    depths: Depths,
    now: Instant,
    /// For each disk. A request goes to a random one.
    free_at: Vec<Instant>,
    service: Duration,
    latency: Duration,
    /// The service time changes by up to so many percent, every 100 requests.
    noise: u32,
    percent: u32,
    random: u32,
    sent: u32,
    /// By the time of their end.
    in_flight: BTreeMap<(Instant, u32), Ended>,
    has_lone: bool,
}

impl Storage {
    fn new(per_second: u32) -> Self {
        let now = Instant::now();
        Self {
            rule: DepthRule::default(),
            log_writers: LogWriters::default(),
            depths: Depths {
                limit: LIMIT_AT_START,
                bound: None,
            },
            now,
            free_at: vec![now],
            service: Duration::from_secs(1) / per_second,
            latency: Duration::from_millis(10),
            noise: 0,
            percent: 100,
            random: 1,
            sent: 0,
            in_flight: BTreeMap::new(),
            has_lone: false,
        }
    }

    fn below(&mut self, end: u32) -> u32 {
        self.random = (self.random.wrapping_mul(1_664_525)).wrapping_add(1_013_904_223);
        (self.random >> 16) % end
    }

    fn send(&mut self, is_lone: bool) {
        self.sent += 1;
        if self.sent.is_multiple_of(100) {
            self.percent = 100 - self.noise + self.below(2 * self.noise + 1);
        }
        let disk = self.below(u32::try_from(self.free_at.len()).unwrap());
        let free_at = &mut self.free_at[disk as usize];
        *free_at = self.now.max(*free_at) + self.service * self.percent / 100;
        let request = Ended {
            began: self.now,
            units: 1,
            is_lone,
            found_idle: self.in_flight.len() <= IDLE_DEPTH,
        };
        (self.in_flight).insert((*free_at + self.latency, self.sent), request);
        self.has_lone |= is_lone;
    }

    /// The requests per second of busy virtual disks, and of a log writer.
    fn run(&mut self, seconds: u32, has_log: bool) -> [u32; 2] {
        let (end, mut counts) = (self.now + Duration::from_secs(seconds.into()), [0; 2]);
        while self.now < end {
            if has_log && !self.has_lone {
                self.send(true);
            }
            while self.in_flight.len() < self.depths.bound.unwrap_or(self.depths.limit) {
                self.send(false);
            }
            let request;
            ((self.now, _), request) = self.in_flight.pop_first().unwrap();
            self.has_lone &= !request.is_lone;
            let aim = self.log_writers.note(request, self.now);
            self.depths = self.rule.note(request, aim, self.now);
            counts[usize::from(request.is_lone)] += 1;
        }
        counts.map(|it| it / seconds)
    }
}

#[test]
fn the_limit_follows_what_the_storage_takes() {
    for (latency_ms, per_second, expected) in [
        (20, 100_000, LIMIT_MAX),
        (20, 5000, 1000),
        (20, 500, 100),
        (20, 100, LIMIT_MIN),
        (250, 1000, 1000),
    ] {
        let mut storage = Storage::new(per_second);
        storage.latency = Duration::from_millis(latency_ms);
        storage.run(if per_second > 10_000 { 1 } else { 20 }, false);
        let limit = storage.depths.limit;
        assert!(
            limit.abs_diff(expected) <= expected / 10,
            "{limit} at {per_second}"
        );
    }
}

#[test]
fn a_log_writer_gets_near_the_idle_latency_and_the_disks_keep_their_rate() {
    let mut storage = Storage::new(2000);
    let [alone, _] = storage.run(5, false);
    assert!(alone > 1950 && storage.depths.bound.is_none(), "{alone}");
    // Without a bound it would get 5 a second, and on the idle storage 95.
    let [disks, log] = storage.run(60, true);
    assert!(disks > 1800 && log > 75, "{disks} and {log}");
    storage.run(3, false);
    assert_eq!(storage.depths.bound, None, "the log writer has stopped");
}

#[test]
fn requests_that_wait_for_each_other_do_not_raise_the_depth_beside_a_log_writer() {
    let (mut rule, mut now) = (DepthRule::default(), Instant::now());
    let mut note = |millis, is_lone, found_idle, aim| {
        now += Duration::from_millis(1);
        let began = now - Duration::from_millis(millis);
        let request = Ended {
            began,
            units: 4,
            is_lone,
            found_idle,
        };
        rule.note(request, aim, now).bound
    };
    for _ in 0..5000 {
        note(100, false, false, Aim::BestRate);
    }
    note(10, true, true, Aim::IdleStorage);
    for _ in 0..100 {
        note(20, false, true, Aim::IdleStorage);
    }
    assert_eq!(note(10, true, false, Aim::LowLatency), Some(40));
}

#[test]
fn slow_first_writes_do_not_count_as_the_idle_latency() {
    let mut storage = Storage::new(2000);
    for is_lone in [false, true] {
        let request = Ended {
            began: storage.now,
            units: 1,
            is_lone,
            found_idle: true,
        };
        storage.now += Duration::from_millis(500);
        storage.rule.note(request, Aim::BestRate, storage.now);
    }
    storage.run(2, false);
    storage.run(4, true);
    let [disks, log] = storage.run(8, true);
    assert!(disks > 1800 && log > 70, "{disks} and {log}");
}

/// Its latency rises with every further request, so no depth is good for both.
#[test]
fn on_many_slow_disks_both_keep_about_half_of_their_rate() {
    let mut storage = Storage::new(100);
    (storage.free_at, storage.latency) = (vec![storage.now; 100], Duration::ZERO);
    let [alone, _] = storage.run(5, false);
    let [disks, log] = storage.run(30, true);
    assert!(
        2 * disks > alone && log > 50,
        "{disks} of {alone}, and {log} of 100"
    );
}

#[test]
fn a_rate_that_varies_changes_little() {
    for seed in 1..=50 {
        let mut storage = Storage::new(1200);
        (storage.noise, storage.random) = (30, seed);
        storage.run(2, false);
        let [disks, log] = storage.run(15, true);
        assert!(disks > 900 && log > 55, "seed {seed}: {disks} and {log}");
    }
}

#[test]
fn single_requests_before_a_burst_do_not_slow_it_down() {
    let mut storage = Storage::new(2000);
    (0..8).for_each(|_| storage.send(true));
    let [disks, _] = storage.run(1, false);
    assert!(disks > 1950 && storage.depths.bound.is_none(), "{disks}");
}

#[test]
fn a_new_load_does_not_get_the_depth_of_one_that_has_ended() {
    let mut storage = Storage::new(500);
    storage.run(5, true);
    (storage.in_flight, storage.has_lone) = (BTreeMap::new(), false);
    storage.now += Duration::from_millis(500);
    storage.service /= 8;
    let [disks, log] = storage.run(5, true);
    assert!(disks > 3000 && log >= 25, "{disks} and {log}");
}

#[test]
fn a_storage_that_needs_the_whole_depth_loses_only_the_probe() {
    let mut storage = Storage::new(1_000_000);
    storage.latency *= 10;
    storage.run(2, false);
    let [[alone, _], [disks, _]] = [false, true].map(|has_log| storage.run(15, has_log));
    assert!(disks > alone / 100 * 95, "{disks} of {alone}");
}

#[test]
fn the_bound_follows_a_storage_that_becomes_faster() {
    let mut storage = Storage::new(500);
    storage.run(10, true);
    storage.service /= 16;
    storage.run(21, true);
    let [disks, _] = storage.run(15, true);
    assert!(disks > 5000, "{disks}");
}
