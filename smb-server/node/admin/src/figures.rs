//! GET /metrics: what this process has counted, and what it sees at this moment. Costs nothing
//! between two requests.

pub mod help;

use std::{
    fmt::Write as _,
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{Extension, extract::State};
use holdfast_base::{
    data::identity,
    exit::{CONFIG, Failure},
};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use persistence::Traffic;
use persistence_model::{NodeState, ShareTrouble};
use smb_server::state::TrafficCounts;
use smb_types::durations::DurationCounts;
use tokio_util::sync::CancellationToken;

use super::{Admin, caller::Requester};

/// Ends of the buckets of all histograms, in microseconds: those of two nodes can be added up.
const BUCKETS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000, 30_000_000,
];

/// Begins to record metrics.
///
/// # Errors
/// Another part of the process records them already.
pub fn install() -> Result<PrometheusHandle, Failure> {
    let buckets = BUCKETS_US.map(|micros| Duration::from_micros(micros).as_secs_f64());
    let with_buckets = |builder: PrometheusBuilder, name: &str| {
        builder.set_buckets_for_metric(Matcher::Full(name.to_owned()), &buckets)
    };
    (help::HISTOGRAMS.into_iter())
        .try_fold(PrometheusBuilder::new(), with_buckets)
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(|e| Failure::new(CONFIG, format!("metrics cannot be recorded: {e}")))
        .inspect(|_| help::describe())
}

/// Pause between two turns of the upkeep of the metrics.
const UPKEEP_PAUSE: Duration = Duration::from_secs(5);

/// Adds up the samples of histograms, which are kept one by one until then: they may never be
/// read.
pub async fn keep_small(metrics: PrometheusHandle, stop: CancellationToken) {
    while stop
        .run_until_cancelled(tokio::time::sleep(UPKEEP_PAUSE))
        .await
        .is_some()
    {
        metrics.run_upkeep();
    }
}

pub(super) async fn metrics(
    State(admin): State<Arc<Admin>>,
    Extension(requester): Extension<Requester>,
) -> String {
    super::health::export(&admin).await;
    look_at_records(&admin);
    look_at_node(&admin);
    count_troubles(&admin);
    count_traffic(admin.store.traffic());
    let knows_shares = requester.caller.is_some();
    let text = admin.metrics.render() + &histograms(&admin, knows_shares);
    if knows_shares {
        text
    } else {
        without_shares(&text)
    }
}

/// Leaves out what names a share: strangers read the rest.
fn without_shares(metrics: &str) -> String {
    let names_none = |line: &&str| !line.contains("{share=") && !line.contains(",share=");
    metrics.split_inclusive('\n').filter(names_none).collect()
}

#[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
fn set(name: &'static str, value: u64) {
    metrics::gauge!(name).set(value as f64);
}

fn look_at_records(admin: &Admin) {
    let counted = admin.store.with_state(|state| {
        let mut nodes = [("up", 0_u32), ("draining", 0), ("down", 0)];
        for node in state.nodes() {
            let place = match node.state {
                NodeState::Up => 0,
                NodeState::Draining => 1,
                NodeState::Down => 2,
            };
            nodes[place].1 += 1;
        }
        let breaks = state.breaks_under_way();
        let (opens, away) = (state.open_count(), state.detached_count());
        (nodes, breaks, opens, away, state.session_count())
    });
    let (nodes, breaks, opens, away, sessions) = counted;
    for (state, count) in nodes {
        metrics::gauge!("holdfast_nodes", "state" => state).set(f64::from(count));
    }
    let unfenced = admin.store.with_state(|state| {
        let nodes = state.nodes();
        nodes
            .filter_map(|node| super::fence::failure(state, node.id))
            .count()
    });
    set("holdfast_nodes_fence_failed", unfenced as u64);
    set("holdfast_breaks_under_way", breaks as u64);
    set("holdfast_opens", opens as u64);
    let (files, deletions, delegations) = admin.store.with_state(|state| {
        (
            state.file_count(),
            state.pending_deletes().count(),
            state.delegation_count(),
        )
    });
    set("holdfast_files", files as u64);
    set("holdfast_pending_deletes", deletions as u64);
    set("holdfast_delegations", delegations as u64);
    set(
        "holdfast_unresponsive_holders",
        admin.store.unresponsive_holders().len() as u64,
    );
    set("holdfast_handles_away", away as u64);
    set("holdfast_sessions", sessions as u64);
}

fn look_at_node(admin: &Admin) {
    let (store, status) = (&admin.store, admin.store.status());
    let raft = &status.raft;
    let leads = (raft.leader).is_some_and(|leader| leader.node_id == raft.node_id);
    let labels = [
        ("node", raft.node_id.to_string()),
        ("name", admin.config.name.clone()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    metrics::gauge!("holdfast_info", &labels).set(1.0);
    set("holdfast_lease_valid", u64::from(store.lease_valid()));
    set("holdfast_leads", u64::from(leads));
    set("holdfast_term", raft.term);
    set("holdfast_applied_index", raft.applied);
    set(
        "holdfast_entries_behind",
        raft.committed.saturating_sub(raft.applied),
    );
    set(
        "holdfast_log_entries",
        raft.last_log.saturating_sub(raft.purged),
    );
    set("holdfast_snapshot_index", raft.snapshot);
    set("holdfast_members", raft.members.len() as u64);
    set("holdfast_format_level", status.level.into());
    set("holdfast_newest_format_level", status.newest_level.into());
    if let Ok(report) = store.certificate() {
        let left_s = report.certificate.left_s(SystemTime::now());
        set(
            "holdfast_certificate_seconds",
            left_s.try_into().unwrap_or(0),
        );
    }
    if let Ok((free, size)) = identity::room(&admin.config.data_dir) {
        set("holdfast_disk_free_bytes", free);
        set("holdfast_disk_bytes", size);
    }
    set(
        "holdfast_descriptors",
        holdfast_monitor::health::machine::descriptors(),
    );
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    set(
        "holdfast_descriptors_max",
        limit.current.unwrap_or(u64::MAX),
    );
    let server = admin.current.read().clone();
    let reserved = server.as_ref().map_or(0, |it| it.memory.used_bytes());
    set(smb_server::metrics::BUFFER_BYTES, reserved as u64);
    metrics::counter!(smb_server::metrics::BUFFER_WAITS).increment(0);
    let waits = server.map_or_else(Vec::new, |server| server.waits.list());
    let locks = waits.iter().filter(|wait| wait.command == "Lock");
    set("holdfast_waiting_requests", waits.len() as u64);
    set("holdfast_waiting_locks", locks.count() as u64);
    metrics::counter!("holdfast_barriers_total").absolute(store.barriers_asked());
    metrics::counter!("holdfast_local_opens_total").absolute(store.opened_locally());
}

/// Number of shares in trouble at this node, by kind of trouble.
fn count_troubles(admin: &Admin) {
    let own = admin.store.node();
    let troubles: Vec<ShareTrouble> = admin
        .store
        .with_state(|state| {
            state
                .node(own)
                .filter(|node| !node.is_voter_only())
                .map(|node| node.troubles.values().copied().collect())
        })
        .unwrap_or_default();
    for trouble in ShareTrouble::ALL {
        let count = troubles.iter().filter(|other| **other == trouble).count();
        metrics::gauge!("holdfast_share_troubles", "trouble" => trouble.word())
            .set(f64::from(u32::try_from(count).unwrap_or(u32::MAX)));
    }
}

/// What this node has sent to other nodes, by the kind of connection.
fn count_traffic(traffic: Traffic) {
    let lanes = [
        ("raft", traffic.raft),
        ("bulk", traffic.bulk),
        ("requests", traffic.requests),
        ("answers", traffic.answers),
    ];
    for (lane, sent) in lanes {
        metrics::counter!("holdfast_peer_messages_total", "lane" => lane).absolute(sent.messages);
        metrics::counter!("holdfast_peer_bytes_total", "lane" => lane).absolute(sent.bytes);
    }
}

/// What is counted in buckets that other nodes have, too.
fn histograms(admin: &Admin, knows_shares: bool) -> String {
    let shares: Vec<(String, TrafficCounts)> = admin.store.with_state(|state| {
        let traffic = admin.observer.traffic().into_iter();
        let named =
            traffic.filter_map(|(id, counts)| Some((state.share(id)?.name.clone(), counts)));
        named.collect()
    });
    let mut all = DurationCounts::default();
    shares.iter().for_each(|(_, counts)| all.add(&counts.times));
    let mut text = String::new();
    let commit = "holdfast_commit_seconds";
    head(&mut text, commit);
    histogram(&mut text, commit, "", &admin.store.commit_times());
    let request = "smb_request_duration_seconds";
    head(&mut text, request);
    histogram(&mut text, request, "", &all);
    let of_command = "smb_command_duration_seconds";
    head(&mut text, of_command);
    let server = admin.current.read().clone();
    for (command, times) in server.iter().flat_map(|server| server.requests.times()) {
        histogram(
            &mut text,
            of_command,
            &format!("command=\"{command}\""),
            &times,
        );
    }
    if knows_shares {
        of_shares(&mut text, &shares);
    }
    text
}

/// The same of each share that clients have used.
fn of_shares(text: &mut String, shares: &[(String, TrafficCounts)]) {
    let used = || shares.iter().filter(|(_, counts)| counts.times.total() > 0);
    let of_share = "smb_share_request_duration_seconds";
    head(text, of_share);
    for (share, counts) in used() {
        histogram(text, of_share, &label(share), &counts.times);
    }
    type Bytes = fn(&TrafficCounts) -> u64;
    let read: Bytes = |counts| counts.read_bytes;
    let written: Bytes = |counts| counts.written_bytes;
    for (name, bytes) in [
        ("smb_share_read_bytes_total", read),
        ("smb_share_written_bytes_total", written),
    ] {
        head(text, name);
        for (share, counts) in used() {
            line(text, name, &label(share), bytes(counts));
        }
    }
}

/// A share's name as a label. Clients and operators choose it.
fn label(share: &str) -> String {
    let escaped = share
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n");
    format!("share=\"{escaped}\"")
}

/// The HELP and TYPE lines of a counter or a histogram.
fn head(text: &mut String, name: &str) {
    let known = help::HELP.iter().find(|(known, _)| *known == name);
    let help = known.map_or("", |(_, help)| help);
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "histogram"
    };
    // Writing to a string does not fail.
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

fn line(text: &mut String, name: &str, labels: &str, value: impl std::fmt::Display) {
    let _ = if labels.is_empty() {
        writeln!(text, "{name} {value}")
    } else {
        writeln!(text, "{name}{{{labels}}} {value}")
    };
}

fn histogram(text: &mut String, name: &str, labels: &str, counts: &DurationCounts) {
    let comma = if labels.is_empty() { "" } else { "," };
    let bucket = format!("{name}_bucket");
    for micros in BUCKETS_US {
        let end = Duration::from_micros(micros);
        let labels = format!("{labels}{comma}le=\"{}\"", end.as_secs_f64());
        line(text, &bucket, &labels, counts.up_to(end));
    }
    let labels_of_all = format!("{labels}{comma}le=\"+Inf\"");
    line(text, &bucket, &labels_of_all, counts.total());
    line(
        text,
        &format!("{name}_sum"),
        labels,
        counts.sum().as_secs_f64(),
    );
    line(text, &format!("{name}_count"), labels, counts.total());
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use smb_types::durations::Durations;

    use super::*;

    #[test]
    fn alerts_and_board_ask_for_metrics_that_there_are() {
        let texts = [
            include_str!("../../../../docs/monitoring/alerts.yml"),
            include_str!("../../../../docs/monitoring/grafana.json"),
        ];
        let words = texts
            .iter()
            .flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
        let is_metric = |word: &&str| {
            ["holdfast_", "smb_", "witness_"]
                .iter()
                .any(|start| word.starts_with(start))
        };
        let asked: BTreeSet<&str> = words.filter(is_metric).collect();
        assert!(asked.len() > 20, "{asked:?}");
        let there = [
            "holdfast_commit_seconds_bucket",
            "smb_request_duration_seconds_bucket",
            "smb_share_read_bytes_total",
            "smb_share_written_bytes_total",
        ];
        let is_there = |name: &&&str| {
            help::HELP.iter().any(|(known, _)| known == *name) || there.contains(*name)
        };
        let unknown: Vec<_> = asked.iter().filter(|name| !is_there(name)).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }

    #[test]
    fn buckets_add_up_and_names_stay_text() {
        let durations = Durations::default();
        for micros in [90, 700, 700, 60_000_000] {
            durations.record(Duration::from_micros(micros));
        }
        let mut text = String::new();
        histogram(&mut text, "t", &label("a\"b\\"), &durations.counts());
        let value = |le: &str| {
            let start = format!("t_bucket{{share=\"a\\\"b\\\\\",le=\"{le}\"}} ");
            text.lines()
                .find_map(|line| line.strip_prefix(&start).map(str::to_owned))
        };
        assert_eq!(value("0.0001").as_deref(), Some("1"));
        assert_eq!(value("0.001").as_deref(), Some("3"));
        assert_eq!(value("30").as_deref(), Some("3"));
        assert_eq!(value("+Inf").as_deref(), Some("4"));
        assert!(
            text.contains("t_sum{share=\"a\\\"b\\\\\"} 60.00149"),
            "{text}"
        );
        assert_eq!(without_shares(&text), "");
    }
}
