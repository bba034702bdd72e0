//! `trace`: records a client's messages at all nodes in one pcapng file.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    path::PathBuf,
    time::{Duration, Instant},
};

use admin_api::{
    routes::PostTrace,
    support::{TRACE_SECONDS_MAX, TraceLine, TraceRequest, TracedMessage},
};
use clap::Args;
use futures::FutureExt as _;
use holdfast_base::exit::{Failure, UNAVAILABLE, USAGE};
use holdfast_cli::{
    client::AdminClient,
    command::{
        args::LookArgs,
        output::{say, say_json, warn},
    },
};
use holdfast_monitor::support::pcapng;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use super::new_file::NewFile;

/// What the headers of a packet take in the file, and how much of a message one packet stands for.
const PACKET_OVERHEAD: usize = 100;
const PACKET_BYTES: usize = 60_000;

/// After Ctrl-C, the messages that are on their way are still taken.
const LAST_MESSAGES_WAIT: Duration = Duration::from_secs(1);

/// `trace`.
#[derive(Debug, Args)]
pub struct TraceArgs {
    /// Node and format.
    #[command(flatten)]
    pub look: LookArgs,
    /// The client's name or IP address; repeat it for further clients
    #[arg(long, value_name = "HOST", required = true)]
    pub client: Vec<String>,
    /// How long to record; Ctrl-C stops earlier and keeps the trace
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=TRACE_SECONDS_MAX))]
    pub seconds: u64,
    /// Stop at this size. The trace is in memory until then
    #[arg(long, value_name = "SIZE", default_value = "256M", value_parser = size)]
    pub max_size: u64,
    /// The new file [default: holdfast-trace-DATE-TIME.pcapng]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

fn size(text: &str) -> Result<u64, &'static str> {
    let size = admin_api::size::parse(text).filter(|size| *size >= 1 << 20);
    size.ok_or("write a size of at least 1M")
}

#[derive(Default, Serialize)]
struct Summary {
    file: PathBuf,
    messages: usize,
    lost_messages: u64,
    reached_max_size: bool,
    /// The nodes that did not record all the time, with the first reason.
    incomplete_nodes: BTreeMap<u64, String>,
}

/// Records, and writes the file.
///
/// # Errors
/// The node refuses, or fails during the trace. What was recorded until then is written.
pub fn run(args: &TraceArgs) -> Result<(), Failure> {
    let request = TraceRequest {
        clients: addresses(&args.client)?,
        seconds: args.seconds,
    };
    let client = AdminClient::of(&args.look.at)?;
    let mut is_interrupted = watch_interrupts()
        .map_err(|e| Failure::new(UNAVAILABLE, format!("cannot handle Ctrl-C: {e}")))?;
    let file = NewFile::prepare(args.output.as_deref(), "trace", "pcapng")?;
    let (mut messages, mut bytes) = (Vec::<(u64, TracedMessage)>::new(), 0);
    let (mut summary, mut began, progress) = (Summary::default(), None, ProgressBar::new_spinner());
    let mut interrupted: Option<Instant> = None;
    let ended = client.values(PostTrace::PATH, Some(&request), |line: TraceLine| {
        let began = began.get_or_insert_with(|| {
            warn(&format!(
                "recording for {} s: reproduce the problem now",
                args.seconds
            ));
            Instant::now()
        });
        summary.lost_messages += line.lost;
        if let Some(error) = line.error {
            summary.incomplete_nodes.entry(line.node).or_insert(error);
        }
        for message in line.messages {
            bytes += message.bytes.len() + PACKET_OVERHEAD * (1 + message.length / PACKET_BYTES);
            messages.push((line.node, message));
        }
        progress.set_message(format!(
            "{} s, {} messages",
            began.elapsed().as_secs(),
            messages.len()
        ));
        summary.reached_max_size = bytes as u64 >= args.max_size;
        interrupted = interrupted.or_else(|| is_interrupted().then(Instant::now));
        !summary.reached_max_size && interrupted.is_none_or(|at| at.elapsed() < LAST_MESSAGES_WAIT)
    });
    progress.finish_and_clear();
    if began.is_none() {
        return ended;
    }
    messages.sort_by_key(|(_, message)| message.unix_us);
    summary.messages = messages.len();
    summary.file = file.write(|out| {
        let mut writer = pcapng::Writer::new(out)?;
        messages
            .iter()
            .try_for_each(|(node, message)| writer.add(*node, message))
    })?;
    if args.look.json {
        say_json(&summary)?;
    } else {
        summary.print();
    }
    ended
}

impl Summary {
    fn print(&self) {
        for (node, error) in &self.incomplete_nodes {
            warn(&format!("node {node} did not record all the time: {error}"));
        }
        if self.lost_messages > 0 {
            warn(&format!(
                "{} messages are missing, because they came too fast: reduce the client's load",
                self.lost_messages
            ));
        }
        if self.reached_max_size {
            warn("the trace has stopped early: raise --max-size");
        }
        if self.messages == 0 {
            warn("the client has sent nothing: compare its address with `holdfast sessions`");
        }
        say(&format!(
            "wrote {} messages to {}",
            self.messages,
            self.file.display()
        ));
    }
}

fn addresses(hosts: &[String]) -> Result<Vec<IpAddr>, Failure> {
    let mut all = BTreeSet::new();
    for host in hosts {
        let name = host.trim().trim_start_matches('\\');
        // `holdfast sessions` shows addresses with their ports.
        if let Ok(address) = name.parse::<SocketAddr>() {
            all.insert(address.ip());
            continue;
        }
        let found = (name.trim_matches(['[', ']']), 0).to_socket_addrs();
        let unknown = |e| {
            Failure::new(
                USAGE,
                format!("cannot resolve {host}: {e}; specify its IP address"),
            )
        };
        all.extend(found.map_err(unknown)?.map(|address| address.ip()));
    }
    Ok(all.into_iter().collect())
}

/// A function that tells whether SIGINT or SIGTERM has come.
fn watch_interrupts() -> std::io::Result<impl FnMut() -> bool> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_io()
        .build()?;
    let entered = runtime.enter();
    let mut signals = [
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    ];
    drop(entered);
    Ok(move || {
        let _entered = runtime.enter();
        signals
            .iter_mut()
            .any(|signal| signal.recv().now_or_never().is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_read_in_each_spelling() {
        for (address, spellings) in [
            (
                "192.0.2.7",
                ["192.0.2.7", " 192.0.2.7:50123", r"\\192.0.2.7"],
            ),
            (
                "2001:db8::7:1",
                ["2001:DB8::7:1", "[2001:db8::7:1]", "[2001:db8::7:1]:50123"],
            ),
        ] {
            let found = addresses(&spellings.map(str::to_owned)).unwrap();
            assert_eq!(found, [address.parse::<IpAddr>().unwrap()]);
        }
    }
}
