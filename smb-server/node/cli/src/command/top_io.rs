//! The lists of `top` that show files, clients and users.

use admin_api::{
    routes::GetTop,
    top::{IoRate, OfTop, TopOrder, TopView},
};
use clap::ValueEnum;
use holdfast_base::exit::Failure;
use indicatif::BinaryBytes;

use crate::client::AdminClient;

/// One of the lists.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Subject {
    /// Open files
    File,
    /// Client addresses
    Client,
    /// Users
    User,
}

/// What comes first in a list.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Order {
    /// The most reads and writes
    Iops,
    /// The most bytes
    Throughput,
    /// The slowest reads and writes
    Latency,
}

/// Asks all nodes.
pub(super) fn fetch(client: &AdminClient, order: Order) -> Result<TopView, Failure> {
    let sort = match order {
        Order::Iops => TopOrder::Iops,
        Order::Throughput => TopOrder::Throughput,
        Order::Latency => TopOrder::Latency,
    };
    client.call(GetTop(&OfTop { sort }))
}

impl Subject {
    pub(super) fn of(self, top: &TopView) -> &[IoRate] {
        match self {
            Self::File => &top.files,
            Self::Client => &top.clients,
            Self::User => &top.users,
        }
    }

    /// The list with its heading. The name comes last, because it may be long.
    pub(super) fn lines(self, top: &TopView, rows: usize) -> Vec<String> {
        let subject = match self {
            Self::File => "FILE",
            Self::Client => "CLIENT",
            Self::User => "USER",
        };
        let head =
            format!("   IOPS      READ/s   WRITTEN/s  DEPTH  QUEUE ms  STORAGE ms  {subject}");
        let row = |rate: &IoRate| {
            let [read, written] = [rate.read_bytes, rate.written_bytes].map(BinaryBytes);
            let storage = match rate.stalled {
                true => "stalled".to_owned(),
                false => format!("{:.2}", rate.storage_ms),
            };
            let client = match self {
                Self::File => format!(" ({})", rate.client),
                Self::Client | Self::User => String::new(),
            };
            format!(
                "{:>7.0} {:>11} {:>11} {:>6.1} {:>9.2} {storage:>11}  {}{client}",
                rate.iops().ceil(),
                read.to_string(),
                written.to_string(),
                rate.depth,
                rate.queue_ms,
                rate.name
            )
        };
        let rows = self.of(top).iter().take(rows).map(row);
        std::iter::once(head).chain(rows).collect()
    }
}

/// A line for each node whose requests the lists lack.
pub(super) fn missing(top: &TopView) -> impl Iterator<Item = String> {
    let line =
        |node| format!("attention: node {node} has not reported its files, clients and users");
    top.missing_nodes.iter().map(line)
}
