//! `top`: the load of nodes, shares, files, clients and users, and clients that wait, again and again.

use std::{cmp::Reverse, collections::BTreeMap, io::IsTerminal as _, time::Duration};

use admin_api::{
    nodes::{NodeCondition, ShareRate},
    status::Status,
    top::TopView,
};
use clap::Args;
use holdfast_base::exit::{Failure, UNAVAILABLE};
use indicatif::BinaryBytes;

use super::{
    agreement::of_all_nodes,
    top_io::{self, Order, Subject},
};
use crate::{
    client::AdminClient,
    command::{
        args::LookArgs,
        output::{is_output_open, say, say_json, warn},
    },
};

/// Shares that are shown, the busiest first.
const SHARES_MAX: usize = 10;
/// Files, clients and users that are shown beside the nodes and shares.
const IO_ROWS: [(Subject, usize); 3] =
    [(Subject::File, 8), (Subject::Client, 3), (Subject::User, 3)];
/// Moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// `top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Node and format.
    #[command(flatten)]
    pub look: LookArgs,
    /// Seconds between updates; rates are five-second averages
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub interval: u64,
    /// Exit after this many updates
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Show only this list of reads and writes, with more rows
    #[arg(long, value_enum)]
    pub by: Option<Subject>,
    /// The order of files, clients and users
    #[arg(long, value_enum, default_value = "iops")]
    pub sort: Order,
}

/// Prints screens, or with `--json` a line for each.
///
/// # Errors
/// The node cannot be asked at first. One that goes later is asked until it is back.
pub fn run(args: &TopArgs) -> Result<(), Failure> {
    let client = AdminClient::of(&args.look.at)?;
    for number in 1.. {
        let is_last = args.count == Some(number);
        match update(&client, args) {
            Ok(()) => {}
            Err(failure) if number > 1 && !is_last && failure.code == UNAVAILABLE => {
                warn(&failure.message)
            }
            Err(failure) => return Err(failure),
        }
        if is_last || !is_output_open() {
            break;
        }
        std::thread::sleep(Duration::from_secs(args.interval));
    }
    Ok(())
}

fn update(client: &AdminClient, args: &TopArgs) -> Result<(), Failure> {
    if let Some(subject) = args.by {
        let top = top_io::fetch(client, args.sort)?;
        if args.look.json {
            top_io::missing(&top).for_each(|line| warn(&line));
            return say_json(&subject.of(&top));
        }
        let lines = top_io::missing(&top).chain(subject.lines(&top, usize::MAX));
        show(&lines.collect::<Vec<_>>());
        return Ok(());
    }
    let (status, nodes) = of_all_nodes(client)?;
    if args.look.json {
        return say_json(&nodes);
    }
    let top = top_io::fetch(client, args.sort)?;
    show(&screen(&status, &nodes, &top));
    Ok(())
}

fn show(lines: &[String]) {
    let out = std::io::stdout();
    let window = rustix::termios::tcgetwinsize(&out)
        .ok()
        .filter(|size| size.ws_row > 1);
    let (rows, columns) = window.map_or((usize::MAX, usize::MAX), |size| {
        (usize::from(size.ws_row) - 1, usize::from(size.ws_col))
    });
    let text = fitted(lines, rows, columns);
    if out.is_terminal() {
        crate::command::output::say_after(CLEAR, &text);
    } else {
        say(&(text + "\n"));
    }
}

/// Cuts lines to the window. Clients choose names, and must not steer the terminal with them.
fn fitted(lines: &[String], rows: usize, columns: usize) -> String {
    let printable = |c: char| if c.is_control() { '?' } else { c };
    let fit = |line: &String| line.chars().take(columns).map(printable).collect();
    let lines: Vec<String> = lines.iter().take(rows).map(fit).collect();
    lines.join("\n")
}

fn screen(status: &Status, nodes: &[NodeCondition], top: &TopView) -> Vec<String> {
    let mut lines = vec![format!(
        "cluster {}   sessions {}   opens {} ({} without their client)",
        status.net_name, status.sessions, status.opens, status.disconnected_opens
    )];
    lines.extend(
        status
            .findings
            .iter()
            .map(|finding| format!("attention: {}", finding.line())),
    );
    lines.extend(top_io::missing(top));
    lines.extend([String::new(), head("NODE") + "  CONNS  OPENS  STATE"]);
    for known in &status.nodes {
        let Some(node) = nodes.iter().find(|node| node.node == known.id) else {
            continue;
        };
        let leads = if status.leader == Some(known.id) {
            ", leads"
        } else {
            ""
        };
        let load = row(&known.name, node.shares.iter());
        let state = node.error.as_deref().unwrap_or(known.state.word());
        lines.push(format!(
            "{load}  {:>5}  {:>5}  {state}{leads}",
            node.connections, known.opens
        ));
    }
    lines.extend([String::new(), head("SHARE")]);
    lines.extend(shares(nodes));
    lines.extend(waiting(nodes));
    for (subject, rows) in IO_ROWS.into_iter().filter(|_| !top.files.is_empty()) {
        lines.push(String::new());
        lines.extend(subject.lines(top, rows));
    }
    lines
}

/// The requests that wait for other clients, the longest wait first.
fn waiting(nodes: &[NodeCondition]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut waits: Vec<_> = nodes.iter().flat_map(|node| &node.waits).collect();
    waits.sort_by_key(|wait| Reverse(wait.waits_s));
    if !waits.is_empty() {
        lines.extend([String::new(), "WAITING".to_owned()]);
    }
    for wait in waits {
        let holders: Vec<&str> = wait.holders.iter().map(|holder| &*holder.user).collect();
        lines.push(format!(
            "{:>4} s  {} for {}: {} {}\\{}",
            wait.waits_s,
            wait.user,
            holders.join(", "),
            wait.command,
            wait.share,
            wait.path
        ));
    }
    lines
}

/// The busiest shares, each over all nodes.
fn shares(nodes: &[NodeCondition]) -> Vec<String> {
    let mut by_name: BTreeMap<&str, Vec<&ShareRate>> = BTreeMap::new();
    for rate in nodes.iter().flat_map(|node| &node.shares) {
        by_name.entry(&rate.share).or_default().push(rate);
    }
    if by_name.is_empty() {
        return vec!["all are idle".to_owned()];
    }
    let mut shares: Vec<_> = by_name.into_iter().collect();
    shares.sort_by_key(|(_, rates)| Reverse(rates.iter().map(|rate| rate.operations).sum::<u64>()));
    shares
        .into_iter()
        .take(SHARES_MAX)
        .map(|(name, rates)| row(name, rates.into_iter()))
        .collect()
}

fn head(subject: &str) -> String {
    format!("{subject:<16} REQUESTS/s       READ/s    WRITTEN/s")
}

fn row<'a>(name: &str, rates: impl Iterator<Item = &'a ShareRate>) -> String {
    let (requests, read, written) = rates.fold((0, 0, 0), |sum, rate| {
        (
            sum.0 + rate.operations,
            sum.1 + rate.read_bytes,
            sum.2 + rate.written_bytes,
        )
    });
    let [read, written] = [read, written].map(|bytes| BinaryBytes(bytes).to_string());
    format!("{name:<16} {requests:>10} {read:>12} {written:>12}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_added_up_over_nodes_and_the_busiest_is_first() {
        let node = |share: &str, operations| NodeCondition {
            shares: vec![ShareRate {
                share: share.to_owned(),
                operations,
                read_bytes: 1024,
                written_bytes: 0,
            }],
            ..NodeCondition::default()
        };
        let rows = shares(&[node("a", 5), node("b", 3), node("b", 4)]);
        let first: Vec<&str> = rows[0].split_whitespace().collect();
        assert_eq!(
            (rows.len(), &first[..4]),
            (2, &["b", "7", "2.00", "KiB"][..])
        );
    }

    #[test]
    fn names_stay_text_within_the_window() {
        let lines = ["\x1b[2Jäbc".to_owned(), "below".to_owned()];
        assert_eq!(fitted(&lines, 1, 5), "?[2Jä");
    }
}
