//! The program `chaos-measure`: what the stores cost by themselves, without SMB. `chaos bench` runs
//! it and prints its figures beside those of peers.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a measuring tool: what goes wrong ends it"
)]

mod barrier;
mod crowd;
mod scale;
/// Clusters of stores in one process, as the tests of `persistence` make them.
#[path = "../../../persistence/tests/common/mod.rs"]
mod stores;
mod trio;
mod whole;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand};

/// What the stores cost by themselves; `chaos bench` runs this
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    measurement: Measurement,
}

#[derive(Debug, Subcommand)]
enum Measurement {
    /// Commits of three stores in processes of their own, and the death of their leader
    Trio {
        /// Where their data is
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// Prints a table, with so many seconds for each row, instead of obeying lines of input
        #[arg(long, value_name = "SECONDS")]
        table: Option<f64>,
    },
    /// One of the three
    #[command(hide = true)]
    TrioNode {
        dir: PathBuf,
        id: u64,
        listen: SocketAddr,
    },
    /// What many open handles cost in the model: memory, the next open, a restart, a node's death
    Scale {
        /// How many
        #[arg(default_value_t = 1_000_000)]
        opens: u64,
        /// Prints one JSON value
        #[arg(long)]
        json: bool,
    },
    /// Loads the records that `scale` has written
    #[command(hide = true)]
    ScaleLoad { records: PathBuf },
    /// The same in a whole store, with its log, its database and its snapshots
    Whole {
        /// How many
        #[arg(default_value_t = 1_000_000)]
        opens: u64,
    },
    /// Starts the store that `whole` has left
    #[command(hide = true)]
    WholeRestart { dir: PathBuf, address: SocketAddr },
    /// What the death of a node with many open handles is for other clients
    Crowd {
        /// How many
        #[arg(default_value_t = 333_000)]
        opens: u64,
    },
    /// What a lock costs when other nodes have the file open
    Barrier {
        /// Seconds of each row
        #[arg(default_value_t = 3)]
        seconds: u64,
    },
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    holdfast_allocator::configure();
    let runtime = || {
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
    };
    match Cli::parse().measurement {
        Measurement::Trio {
            dir: _,
            table: Some(seconds),
        } => trio::print_table(seconds),
        Measurement::Trio { dir, table: None } => trio::obey(&dir),
        Measurement::TrioNode { dir, id, listen } => trio::run_node(&dir, id, listen),
        Measurement::Scale { opens, json } => scale::print(opens, json)?,
        Measurement::ScaleLoad { records } => scale::load_alone(&records)?,
        Measurement::Whole { opens } => runtime()?.block_on(whole::print(opens)),
        Measurement::WholeRestart { dir, address } => {
            runtime()?.block_on(whole::restart(&dir, address));
        }
        Measurement::Crowd { opens } => runtime()?.block_on(crowd::print(opens)),
        Measurement::Barrier { seconds } => runtime()?.block_on(barrier::print(seconds)),
    }
    Ok(())
}
