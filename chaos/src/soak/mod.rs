//! `chaos soak`: does a node grow with what its clients have done?
//!
//! Each part does one thing again and again and looks at the resident memory meanwhile. Knows what
//! clients do, not how a node keeps it.
//!
//! A node keeps the recent past up to limits (events, places of log entries until the next
//! snapshot), the database what it has not written yet, and the allocator what it may need again:
//! the same work takes 140 to 250 MiB, by what came before. What falls again is no growth, and what
//! fills up once is none either. So each part is done in two halves, and memory is compared at rest
//! after each: after a snapshot, when the allocators have had time to give back what is free.
//! Whatever the second half leaves for ever is the difference.

pub mod cluster_at_rest;
mod load;
pub mod pages;
pub mod plot;
pub mod rest;
mod tables;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::cluster::{Cluster, http, is_running, resident_kib};
use load::Load;

/// Memory at rest after the second half of a part may be so much of what it was after the first:
/// some 10 MiB more.
const GROWTH_MAX: f64 = 1.08;
/// How long a node may rest before its memory counts: jemalloc gives back what has been free for
/// ten seconds, step by step.
const REST_MAX: Duration = Duration::from_secs(40);
/// It need not rest longer when it has so much of what it had after the first half.
const RESTED: f64 = 1.02;
/// What fills everything that a node keeps up to a limit: more log entries than a snapshot waits
/// for, more events than it remembers (of files, and of sessions).
const WARM_UP: [(Part, u64); 2] = [(Part::Opens, 300_000), (Part::Sessions, 70_000)];
/// The part of a full run that each kind of work is done before memory counts.
const FIRST_USE: f64 = 0.02;
/// How often memory is looked at.
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Requests that ask for nothing
    Requests,
    /// Opens and closes
    Opens,
    /// Byte-range locks
    Locks,
    /// Logons and logoffs, each on a connection of its own
    Sessions,
    /// Directories that are watched until they are closed
    Notifies,
    /// Registrations with the witness
    Registrations,
}

impl Part {
    /// Every part, with its name and how often it is done in a full run.
    pub const EVERY: [(Self, &'static str, u64); 6] = [
        (Self::Opens, "opens", 200_000),
        (Self::Locks, "locks", 200_000),
        (Self::Sessions, "sessions", 50_000),
        (Self::Notifies, "notifies", 100_000),
        (Self::Registrations, "registrations", 20_000),
        (Self::Requests, "requests", 10_000_000),
    ];
}

/// What was seen of one part.
#[derive(Clone, Debug)]
pub struct Curve {
    /// Its name.
    pub name: &'static str,
    /// Operations, and resident memory then, KiB.
    pub points: Vec<(u64, u64)>,
    /// Memory at rest.
    pub rest: Rest,
    /// Seconds it took.
    pub seconds: f64,
}

/// Memory at rest, KiB.
#[derive(Clone, Copy, Debug)]
pub struct Rest {
    /// After the first half.
    pub first: u64,
    /// After the second.
    pub now: u64,
}

impl Rest {
    /// What the second is of the first.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a ratio")]
    pub fn growth(self) -> f64 {
        self.now as f64 / self.first.max(1) as f64
    }
}

impl Curve {
    /// The least memory while the work was done, KiB.
    #[must_use]
    pub fn least(&self) -> u64 {
        least(&self.points)
    }

    /// Tells whether the node gives back what the work took.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.rest.growth() <= GROWTH_MAX
    }

    /// One line for people.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a rate")]
    pub fn line(&self) -> String {
        let all = self.points.last().map_or(0, |(done, _)| *done);
        let most = self.points.iter().map(|(_, kib)| *kib).max().unwrap_or(0);
        format!(
            "{:<14} {all:>9} in {:>4.0} s ({:>7.0} /s)   {:>4} to {:>4} MiB   at rest {:>6.1} MiB ({:+.1} %)  {}",
            self.name,
            self.seconds,
            all as f64 / self.seconds.max(f64::EPSILON),
            self.least() / 1024,
            most / 1024,
            self.rest.now as f64 / 1024.0,
            (self.rest.growth() - 1.0) * 100.0,
            if self.is_good() { "held" } else { "GROWS" },
        )
    }
}

/// Does the parts one after the other at the first node; `share` of a full run each.
///
/// # Errors
/// The node does not serve any more, or refuses what it should do.
pub async fn soak(
    cluster: &Cluster,
    parts: &[Part],
    share: f64,
    mut say: impl FnMut(&Curve),
) -> anyhow::Result<Vec<Curve>> {
    let part_of = |full: u64, share: f64| {
        #[expect(
            clippy::cast_precision_loss,
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a round number of operations"
        )]
        let total = (full as f64 * share) as u64;
        total
    };
    let parts: Vec<_> = Part::EVERY
        .into_iter()
        .filter(|(part, ..)| parts.is_empty() || parts.contains(part))
        .collect();
    for (part, full) in WARM_UP {
        watched(cluster, part, part_of(full, share)).await?;
    }
    for (part, _, full) in &parts {
        watched(cluster, *part, part_of(*full, FIRST_USE.min(share))).await?;
    }
    let mut curves = Vec::new();
    for (part, name, full) in parts {
        let half = part_of(full, share / 2.0);
        watched(cluster, part, half).await?;
        let first = at_rest(cluster, None).await?;
        let (points, seconds) = watched(cluster, part, half).await?;
        tables::wait_until_empty(cluster)
            .await
            .with_context(|| format!("after {name}"))?;
        let now = at_rest(cluster, Some(first)).await?;
        let curve = Curve {
            name,
            points,
            rest: Rest { first, now },
            seconds,
        };
        say(&curve);
        curves.push(curve);
    }
    Ok(curves)
}

/// The least memory of the first node while it has nothing to do, KiB. `before`: what it was the
/// last time.
async fn at_rest(cluster: &Cluster, before: Option<u64>) -> anyhow::Result<u64> {
    let node = cluster.nodes.first().context("a cluster without nodes")?;
    let (status, body) = http::post_patiently(&node.socket, "/api/v1/snapshot", "").await?;
    let said = String::from_utf8_lossy(&body);
    anyhow::ensure!(status == 200, "no snapshot at rest ({status}): {said}");
    let began = Instant::now();
    let mut least = u64::MAX;
    loop {
        let kib = resident_kib(node.pid);
        least = least.min(kib.with_context(|| format!("the node has ended: {}", cluster.log()))?);
        let rest = Rest {
            first: before.unwrap_or_default(),
            now: least,
        };
        if began.elapsed() >= REST_MAX || rest.growth() <= RESTED {
            return Ok(least);
        }
        // No event tells that a process gives memory back: it does so by the clock.
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// The least memory of these points, KiB.
fn least(points: &[(u64, u64)]) -> u64 {
    points.iter().map(|(_, kib)| *kib).min().unwrap_or(0)
}

/// Does one thing so often and looks at the memory of the first node meanwhile: operations and KiB,
/// and the seconds it took.
async fn watched(
    cluster: &Cluster,
    part: Part,
    total: u64,
) -> anyhow::Result<(Vec<(u64, u64)>, f64)> {
    let node = cluster.nodes.first().context("a cluster without nodes")?;
    let load = Load::new(cluster, part).with_context(|| format!("{part:?} cannot begin"))?;
    let done = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let mut working = tokio::spawn(load.run(total, Arc::clone(&done)));
    let mut points = Vec::new();
    let ended = loop {
        let look = || Some((done.load(Ordering::Relaxed), resident_kib(node.pid)?));
        match tokio::time::timeout(LOOK_PAUSE, &mut working).await {
            Err(_) => points.extend(look()),
            Ok(ended) => {
                points.extend(look());
                break ended?;
            }
        }
    };
    ended.with_context(|| {
        format!(
            "{part:?} after {}: {}",
            done.load(Ordering::Relaxed),
            cluster.log()
        )
    })?;
    anyhow::ensure!(
        is_running(node.pid),
        "the node has ended: {}",
        cluster.log()
    );
    Ok((points, began.elapsed().as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gives_back_what_the_work_took() {
        let curve = |now| Curve {
            name: "x",
            points: vec![(1, 500_000), (50, 200_000), (100, 900_000)],
            rest: Rest {
                first: 100_000,
                now,
            },
            seconds: 1.0,
        };
        assert!(curve(107_000).is_good());
        assert!(!curve(109_000).is_good());
        assert!(curve(109_000).line().contains("GROWS"));
    }
}
