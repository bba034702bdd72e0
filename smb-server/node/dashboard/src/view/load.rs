//! Curves of the last day.

use std::time::{SystemTime, UNIX_EPOCH};

use admin_api::{
    load::{LoadSample, LoadView, OfLoad},
    routes::GetLoad,
};
use maud::{Html, html};

use super::{Section, bytes};
use crate::{
    api::{Api, Failed},
    chart::{Curve, chart},
};

/// Shortest time that the curves show, s.
const SPAN_MIN_S: u64 = 3600;
/// Longest time that they show, s.
const SPAN_MAX_S: u64 = 24 * 3600;

pub(super) async fn sections(api: &Api, is_cluster: bool) -> Result<Vec<Section>, Failed> {
    let load: LoadView = api
        .call(GetLoad(&OfLoad {
            cluster: is_cluster,
            last_s: None,
        }))
        .await?;
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Ok(vec![Section::new("load", markup(&load, now.as_secs()))])
}

fn markup(load: &LoadView, now: u64) -> Html {
    let first = load.samples.first().map_or(now, |sample| sample.at_unix_s);
    let newest = load.samples.last().map_or(now, |sample| sample.at_unix_s);
    let span = newest.saturating_sub(first).clamp(SPAN_MIN_S, SPAN_MAX_S);
    let range = (newest.saturating_sub(span), newest);
    let seconds = load.interval_s.max(1);
    let curve = |name, value: fn(&LoadSample) -> u64, divisor: u64| {
        let samples = load.samples.iter();
        let points = samples.map(|sample| (sample.at_unix_s, value(sample).div_ceil(divisor)));
        Curve {
            name,
            points: points.collect(),
        }
    };
    let by_second = |value: u64| format!("{}/s", bytes(value));
    html! {
        p .quiet {
            @if load.node == 0 { "All nodes together" } @else { "Node " (load.node) }
            ", the last " (hours(span)) ". Each node keeps up to one day of data since its start. "
            @if load.node == 0 { a href="/load?here=true" { "This node only" } }
            @else { a href="/load" { "The whole cluster" } }
        }
        @if load.samples.is_empty() {
            p { "The charts appear one minute after the node starts." }
        } @else {
            (chart("Requests", range, &[curve("all", |s| s.operations, seconds)],
                |value| format!("{value}/s")))
            (chart("Data", range, &[
                curve("read", |s| s.read_bytes, seconds),
                curve("written", |s| s.written_bytes, seconds),
            ], by_second))
            (chart("Request latency", range, &[
                curve("p50", |s| s.p50_us, 1),
                curve("p99", |s| s.p99_us, 1),
            ], time))
            (chart("Commit latency", range, &[
                curve("p50", |s| s.commit_p50_us, 1),
                curve("p99", |s| s.commit_p99_us, 1),
            ], time))
        }
    }
}

fn hours(seconds: u64) -> String {
    match seconds.div_ceil(3600) {
        1 => "hour".to_owned(),
        hours => format!("{hours} hours"),
    }
}

/// Microseconds in words.
fn time(us: u64) -> String {
    match us {
        0..1000 => format!("{us} µs"),
        1000..10_000 => format!("{}.{} ms", us / 1000, us / 100 % 10),
        10_000..10_000_000 => format!("{} ms", us / 1000),
        _ => format!("{} s", us / 1_000_000),
    }
}

/// The cluster's throughput in the last hour.
pub(super) fn overview(load: &LoadView) -> Html {
    let newest = load.samples.last().map_or(0, |sample| sample.at_unix_s);
    let oldest = newest.saturating_sub(SPAN_MIN_S);
    let curve = |name, value: fn(&LoadSample) -> u64| {
        let samples = load
            .samples
            .iter()
            .filter(|sample| sample.at_unix_s >= oldest);
        Curve {
            name,
            points: samples
                .map(|it| (it.at_unix_s, value(it).div_ceil(load.interval_s.max(1))))
                .collect(),
        }
    };
    let curves = [
        curve("read", |it| it.read_bytes),
        curve("written", |it| it.written_bytes),
    ];
    html! {
        h2 { "Load" }
        @if load.samples.is_empty() {
            p.quiet { "The chart appears one minute after the node starts." }
        } @else {
            (chart("Data in the last hour", (oldest, newest), &curves, |rate| format!("{}/s", bytes(rate))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_is_shown_by_second() {
        let sample = LoadSample {
            at_unix_s: 10_000,
            operations: 600,
            read_bytes: 60 << 20,
            p99_us: 12_345,
            ..LoadSample::default()
        };
        let load = LoadView {
            missing_nodes: Vec::new(),
            node: 1,
            interval_s: 60,
            samples: vec![sample],
        };
        let text = markup(&load, 10_001).into_string();
        for words in ["all 10/s", "read 1.0 MiB/s", "p99 12 ms", "the last hour"] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(
            markup(&LoadView::default(), 0)
                .into_string()
                .contains("appear one minute after")
        );
        assert_eq!(time(1250), "1.2 ms");
    }
}
