//! The load of the whole cluster, from the curves of its nodes.

use std::collections::BTreeMap;

use admin_api::load::{LoadSample, LoadView};

/// Adds the counts of each interval up, and takes the longest of its times.
pub(super) fn sum(own: LoadView, others: Vec<Vec<LoadSample>>) -> LoadView {
    let (interval_s, mut all) = (own.interval_s.max(1), BTreeMap::<u64, LoadSample>::new());
    for sample in own.samples.into_iter().chain(others.into_iter().flatten()) {
        let at_unix_s = sample.at_unix_s.next_multiple_of(interval_s);
        let sum = all.entry(at_unix_s).or_default();
        *sum = LoadSample {
            at_unix_s,
            operations: sum.operations + sample.operations,
            read_bytes: sum.read_bytes + sample.read_bytes,
            written_bytes: sum.written_bytes + sample.written_bytes,
            commits: sum.commits + sample.commits,
            p50_us: sum.p50_us.max(sample.p50_us),
            p99_us: sum.p99_us.max(sample.p99_us),
            commit_p50_us: sum.commit_p50_us.max(sample.commit_p50_us),
            commit_p99_us: sum.commit_p99_us.max(sample.commit_p99_us),
        };
    }
    LoadView {
        node: 0,
        missing_nodes: Vec::new(),
        interval_s,
        samples: all.into_values().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_one_interval_are_added_up() {
        let sample = |at_unix_s, operations, p99_us| LoadSample {
            at_unix_s,
            operations,
            p99_us,
            ..LoadSample::default()
        };
        let own = LoadView {
            node: 1,
            missing_nodes: Vec::new(),
            interval_s: 60,
            samples: vec![sample(61, 1, 9), sample(121, 2, 1)],
        };
        let all = sum(own, vec![vec![sample(119, 10, 5)]]);
        assert_eq!(all.samples, [sample(120, 11, 9), sample(180, 2, 1)]);
    }
}
