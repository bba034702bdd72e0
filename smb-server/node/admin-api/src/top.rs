//! The busiest and the slowest files, clients and users.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most rows of one list.
pub const ROWS_MAX: usize = 25;

/// The READs and WRITEs of the last few seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopView {
    /// The rates are averages over this time, s.
    pub interval_s: u64,
    /// By share and path.
    pub files: Vec<IoRate>,
    /// By address.
    pub clients: Vec<IoRate>,
    /// By name.
    pub users: Vec<IoRate>,
    /// Nodes that have not answered. Their requests are missing.
    pub missing_nodes: Vec<u64>,
}

/// The READs and WRITEs of one file, client or user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IoRate {
    /// `SHARE\PATH`, the client's address, or the user's name. A very long path lacks its middle.
    pub name: String,
    /// The client that sent most of the requests.
    pub client: String,
    /// The nodes that served them.
    pub nodes: Vec<u64>,
    /// READs per second.
    pub reads: f64,
    /// WRITEs per second.
    pub writes: f64,
    /// Bytes read per second.
    pub read_bytes: u64,
    /// Bytes written per second.
    pub written_bytes: u64,
    /// The average number of requests in the server.
    pub depth: f64,
    /// The average time of a request in the server outside the file system, ms: its wait for its
    /// turn, for a rate limit and for lease breaks.
    pub queue_ms: f64,
    /// The average time of a request in the file system, ms.
    pub storage_ms: f64,
    /// Requests of a file wait for the file system, and none of that file was answered.
    pub stalled: bool,
}

/// What comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopOrder {
    /// The most requests.
    #[default]
    Iops,
    /// The most bytes.
    Throughput,
    /// The slowest requests.
    Latency,
}

/// Chooses the order.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct OfTop {
    /// What comes first.
    #[serde(default)]
    pub sort: TopOrder,
}

impl IoRate {
    /// Requests per second.
    #[must_use]
    pub fn iops(&self) -> f64 {
        self.reads + self.writes
    }

    fn add(&mut self, other: Self) {
        let (own, all) = (self.iops(), self.iops() + other.iops());
        let share = if all > 0.0 { other.iops() / all } else { 0.0 };
        self.queue_ms += (other.queue_ms - self.queue_ms) * share;
        self.storage_ms += (other.storage_ms - self.storage_ms) * share;
        if other.iops() > own {
            self.client = other.client;
        }
        (self.reads, self.writes) = (self.reads + other.reads, self.writes + other.writes);
        self.read_bytes += other.read_bytes;
        self.written_bytes += other.written_bytes;
        self.depth += other.depth;
        self.stalled |= other.stalled;
        self.nodes.extend(other.nodes);
        self.nodes.sort_unstable();
        self.nodes.dedup();
    }

    /// Adds up the rates that have the same name.
    #[must_use]
    pub fn sums(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sums: BTreeMap<String, Self> = BTreeMap::new();
        for rate in all {
            match sums.get_mut(&rate.name) {
                Some(sum) => sum.add(rate),
                None => _ = sums.insert(rate.name.clone(), rate),
            }
        }
        sums.into_values().collect()
    }
}

impl TopOrder {
    /// The first [`ROWS_MAX`] rates. Stalled ones come first in every order.
    #[must_use]
    pub fn first(self, all: &[IoRate]) -> Vec<IoRate> {
        #[expect(clippy::cast_precision_loss, reason = "an order")]
        let weight = |rate: &IoRate| match self {
            Self::Iops => rate.iops(),
            Self::Throughput => (rate.read_bytes + rate.written_bytes) as f64,
            Self::Latency => rate.queue_ms + rate.storage_ms,
        };
        let mut sorted: Vec<&IoRate> = all.iter().collect();
        sorted.sort_by(|a, b| (b.stalled.cmp(&a.stalled)).then(weight(b).total_cmp(&weight(a))));
        sorted.into_iter().take(ROWS_MAX).cloned().collect()
    }
}

impl TopView {
    /// The first rows of each list.
    #[must_use]
    pub fn first(&self, order: TopOrder) -> Self {
        Self {
            interval_s: self.interval_s,
            files: order.first(&self.files),
            clients: order.first(&self.clients),
            users: order.first(&self.users),
            missing_nodes: self.missing_nodes.clone(),
        }
    }

    /// Adds the requests of another node.
    pub fn add(&mut self, other: Self) {
        for (own, other) in [
            (&mut self.files, other.files),
            (&mut self.clients, other.clients),
            (&mut self.users, other.users),
        ] {
            *own = IoRate::sums(own.drain(..).chain(other));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(name: &str, node: u64, writes: f64, storage_ms: f64) -> IoRate {
        IoRate {
            name: name.to_owned(),
            client: format!("client {node}"),
            nodes: vec![node],
            writes,
            storage_ms,
            ..IoRate::default()
        }
    }

    #[test]
    fn latency_is_weighted_by_requests_and_decides_its_own_order() {
        let all = IoRate::sums([
            rate("busy", 1, 100.0, 1.0),
            rate("slow", 1, 10.0, 50.0),
            rate("busy", 2, 300.0, 5.0),
        ]);
        let busy = IoRate {
            nodes: vec![1, 2],
            ..rate("busy", 2, 400.0, 4.0)
        };
        assert_eq!(TopOrder::Iops.first(&all)[0], busy);
        assert_eq!(TopOrder::Latency.first(&all)[0].name, "slow");
    }
}
