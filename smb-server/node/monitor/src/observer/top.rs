//! The reads and writes of a node's last interval, by file, client and user.

use std::{collections::BTreeMap, time::Duration};

use admin_api::top::{IoRate, TopView};
use persistence::Store;
use persistence_model::ShareId;
use smb_server::state::{
    ShareIos,
    file_traffic::{FileUse, IoCounts},
};

/// Characters that a name keeps at each end: all rows must fit into one answer between nodes.
const NAME_END_CHARS: usize = 100;

/// Takes the counts of the interval that has passed.
pub(super) fn sample(store: &Store, share_ios: &ShareIos, passed: Duration) -> TopView {
    let files = share_ios.sample_files();
    let shares: BTreeMap<ShareId, String> = store.with_state(|records| {
        let mut names = BTreeMap::new();
        for (share, ..) in &files {
            (names.entry(*share)).or_insert_with(|| super::name_of(records, *share));
        }
        names
    });
    let named = |name: &dyn Fn(ShareId, &FileUse) -> String| {
        IoRate::sums(files.iter().map(|(share, file, counts)| IoRate {
            name: shortened(name(*share, file)),
            client: file.client.to_canonical().to_string(),
            nodes: vec![store.node().0],
            ..rate(counts, passed)
        }))
    };
    TopView {
        interval_s: passed.as_secs(),
        files: named(&|share, file| format!("{}\\{}", shares[&share], file.path)),
        clients: named(&|_, file| file.client.to_canonical().to_string()),
        users: named(&|_, file| file.user.clone()),
        missing_nodes: Vec::new(),
    }
}

fn shortened(name: String) -> String {
    let start = name.char_indices().nth(NAME_END_CHARS);
    let end = name.char_indices().nth_back(NAME_END_CHARS - 1);
    match start.zip(end) {
        Some(((start, _), (end, _))) if start < end => {
            format!("{}…{}", &name[..start], &name[end..])
        }
        _ => name,
    }
}

#[expect(clippy::cast_precision_loss, reason = "rates")]
fn rate(counts: &IoCounts, passed: Duration) -> IoRate {
    let (seconds, requests) = (passed.as_secs_f64(), counts.reads + counts.writes);
    let millis = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX).max(1);
    let average_ms = |time: Duration| time.as_secs_f64() * 1000.0 / requests.max(1) as f64;
    let stalled = requests == 0 && counts.in_storage > 0 && counts.is_carried_over;
    IoRate {
        reads: counts.reads as f64 / seconds,
        writes: counts.writes as f64 / seconds,
        read_bytes: counts.read_bytes.saturating_mul(1000) / millis,
        written_bytes: counts.written_bytes.saturating_mul(1000) / millis,
        // Little's law.
        depth: match stalled {
            true => counts.in_storage.into(),
            false => counts.total_time.as_secs_f64() / seconds,
        },
        queue_ms: average_ms(counts.total_time.saturating_sub(counts.storage_time)),
        storage_ms: average_ms(counts.storage_time.min(counts.total_time)),
        stalled,
        ..IoRate::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_become_rates_and_averages() {
        let mut counts = IoCounts::default();
        (counts.writes, counts.written_bytes) = (1000, 8_192_000);
        counts.total_time = Duration::from_secs(160);
        counts.storage_time = Duration::from_secs(20);
        let rate = rate(&counts, Duration::from_secs(5));
        let expected = IoRate {
            writes: 200.0,
            written_bytes: 1_638_400,
            depth: 32.0,
            queue_ms: 140.0,
            storage_ms: 20.0,
            ..IoRate::default()
        };
        assert_eq!(rate, expected);
    }

    #[test]
    fn a_long_name_keeps_both_ends() {
        let name = shortened(format!("a{}z", "ä".repeat(5000)));
        assert!(name.starts_with('a') && name.ends_with('z') && name.chars().count() == 201);
        assert_eq!(shortened("x".repeat(200)), "x".repeat(200));
    }
}
