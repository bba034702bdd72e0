//! Load of a node: each share's at present, and all shares' through the last day.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use admin_api::{
    load::{LoadSample, LoadView},
    nodes::ShareRate,
    top::TopView,
};
use holdfast_base::clock::unix_s;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::ShareId;
use smb_server::state::{ShareIos, TrafficCounts};
use smb_types::durations::DurationCounts;

/// Between two looks at the counters.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// Looks for one sample of the curves.
const LOOKS_OF_SAMPLE: u32 = 12;
/// Samples of a day.
const SAMPLES_MAX: usize = 24 * 60;

/// The counters of all shares and of the commands, at one moment.
#[derive(Default, Clone)]
struct Counters {
    shares: BTreeMap<ShareId, TrafficCounts>,
    commits: DurationCounts,
}

#[derive(Default)]
pub(super) struct Load {
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    rates: BTreeMap<ShareId, ShareRate>,
    samples: VecDeque<LoadSample>,
    top: Arc<TopView>,
}

impl Counters {
    fn now(store: &Store, share_ios: &ShareIos) -> Self {
        Self {
            shares: share_ios.traffic(),
            commits: store.commit_times(),
        }
    }

    /// What has come since an earlier moment. A share that was removed takes its counters along.
    fn since(&self, earlier: &Self) -> Self {
        let none = TrafficCounts::default();
        let of_share = |(id, now): (&ShareId, &TrafficCounts)| {
            let before = earlier.shares.get(id).unwrap_or(&none);
            let passed = TrafficCounts {
                read_bytes: now.read_bytes.saturating_sub(before.read_bytes),
                written_bytes: now.written_bytes.saturating_sub(before.written_bytes),
                times: now.times.since(&before.times),
            };
            (*id, passed)
        };
        Self {
            shares: self.shares.iter().map(of_share).collect(),
            commits: self.commits.since(&earlier.commits),
        }
    }

    fn sample(&self, at: SystemTime) -> LoadSample {
        let mut times = DurationCounts::default();
        self.shares
            .values()
            .for_each(|share| times.add(&share.times));
        let us = |counts: &DurationCounts, percent| {
            let length = counts.percentile(percent).unwrap_or_default();
            u64::try_from(length.as_micros()).unwrap_or(u64::MAX)
        };
        LoadSample {
            at_unix_s: unix_s(at),
            operations: times.total(),
            read_bytes: self.shares.values().map(|share| share.read_bytes).sum(),
            written_bytes: self.shares.values().map(|share| share.written_bytes).sum(),
            p50_us: us(&times, 50),
            p99_us: us(&times, 99),
            commits: self.commits.total(),
            commit_p50_us: us(&self.commits, 50),
            commit_p99_us: us(&self.commits, 99),
        }
    }

    /// By second, of the shares that are not idle.
    fn rates(&self, passed: Duration) -> BTreeMap<ShareId, ShareRate> {
        let seconds = passed.as_secs().max(1);
        let rate = |(id, share): (&ShareId, &TrafficCounts)| {
            let operations = share.times.total();
            let rate = ShareRate {
                share: String::new(),
                operations: operations.div_ceil(seconds),
                read_bytes: share.read_bytes / seconds,
                written_bytes: share.written_bytes / seconds,
            };
            (operations > 0).then_some((*id, rate))
        };
        self.shares.iter().filter_map(rate).collect()
    }
}

impl Load {
    /// Looks at the counters until it is dropped.
    pub(super) async fn follow(&self, store: &Store, share_ios: &ShareIos) {
        let mut sampled = Counters::now(store, share_ios);
        let mut before = sampled.clone();
        loop {
            for _ in 0..LOOKS_OF_SAMPLE {
                let began = Instant::now();
                tokio::time::sleep(LOOK_PAUSE).await;
                let top = super::top::sample(store, share_ios, began.elapsed());
                self.kept.lock().top = Arc::new(top);
                let now = Counters::now(store, share_ios);
                self.kept.lock().rates = now.since(&before).rates(LOOK_PAUSE);
                before = now;
            }
            let sample = before.since(&sampled).sample(SystemTime::now());
            self.keep(sample);
            sampled = before.clone();
        }
    }

    fn keep(&self, sample: LoadSample) {
        let samples = &mut self.kept.lock().samples;
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    pub(super) fn rates(&self) -> BTreeMap<ShareId, ShareRate> {
        self.kept.lock().rates.clone()
    }

    pub(super) fn top(&self) -> Arc<TopView> {
        Arc::clone(&self.kept.lock().top)
    }

    pub(super) fn view(&self, node: u64) -> LoadView {
        LoadView {
            missing_nodes: Vec::new(),
            node,
            interval_s: (LOOK_PAUSE * LOOKS_OF_SAMPLE).as_secs(),
            samples: self.kept.lock().samples.iter().copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use smb_types::durations::Durations;

    use super::*;

    #[test]
    fn a_sample_holds_what_came_since_the_last_one_of_all_shares() {
        let times = Durations::default();
        let counters = |read_bytes| {
            let traffic = TrafficCounts {
                read_bytes,
                written_bytes: 10,
                times: times.counts(),
            };
            Counters {
                shares: [ShareId(1), ShareId(2)]
                    .map(|share| (share, traffic.clone()))
                    .into(),
                commits: DurationCounts::default(),
            }
        };
        let before = counters(100);
        (0..10).for_each(|_| times.record(Duration::from_millis(1)));
        let passed = counters(600).since(&before);
        let sample = passed.sample(SystemTime::UNIX_EPOCH + Duration::from_secs(60));
        assert_eq!(
            (sample.at_unix_s, sample.operations, sample.read_bytes),
            (60, 20, 1000)
        );
        assert_eq!((sample.written_bytes, sample.commits), (0, 0));
        assert!((1000..=1250).contains(&sample.p50_us), "{sample:?}");
        let rates = passed.rates(Duration::from_secs(5));
        assert_eq!(
            (rates[&ShareId(1)].operations, rates[&ShareId(1)].read_bytes),
            (2, 100)
        );
        assert!(before.since(&before).rates(LOOK_PAUSE).is_empty());
    }

    #[test]
    fn a_day_is_kept_and_no_more() {
        let load = Load::default();
        for at_unix_s in 0..=SAMPLES_MAX as u64 {
            load.keep(LoadSample {
                at_unix_s,
                ..LoadSample::default()
            });
        }
        let samples = load.view(1).samples;
        assert_eq!((samples.len(), samples[0].at_unix_s), (SAMPLES_MAX, 1));
    }
}
