//! `holdfast snapshot`: the previous versions of a share.

use std::time::Duration;

use admin_api::{
    answer::Done,
    routes::{
        GetSharesSnapshots, PostSharesSnapshots, PostSharesSnapshotsAdd, PostSharesSnapshotsRemove,
        PostSharesSnapshotsSchedule,
    },
    snapshots::{
        METHODS, OfSnapshots, ShareSnapshotsView, SnapshotAdd, SnapshotCreate, SnapshotRemove,
        SnapshotSchedule, SnapshotView,
    },
};
use clap::{Args, Subcommand};
use holdfast_base::exit::{Failure, UNAVAILABLE};
use indicatif::{HumanBytes, HumanCount, ProgressBar};

use super::{say, say_json};
use crate::{client::AdminClient, command::args::LookArgs};

/// Between two questions about a snapshot that is being made.
const PAUSE: Duration = Duration::from_millis(500);

/// `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Create a snapshot that stays until it is removed. Ctrl-C does not cancel it
    Create {
        /// The share.
        #[command(flatten)]
        of: OfShare,
        /// Seconds for clients to write back their caches. Default: 10
        #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=30))]
        wait: Option<u64>,
    },
    /// List snapshots and schedules, with their disk space
    List {
        /// Which node to ask.
        #[command(flatten)]
        ask: LookArgs,
        /// Only this share
        share: Option<String>,
        /// Measure each snapshot's exclusive disk space, on btrfs and ZFS. Takes up to three
        /// minutes
        #[arg(long)]
        room: bool,
    },
    /// Delete a snapshot, or cancel one in progress
    Remove {
        /// The share.
        #[command(flatten)]
        of: OfShare,
        /// Its name as listed, or its time in UTC
        snapshot: String,
    },
    /// Set the snapshot method, and the number of hourly, daily and weekly snapshots
    Schedule(ScheduleArgs),
    /// Show clients a snapshot from another tool. Holdfast never deletes it
    Add {
        /// The share.
        #[command(flatten)]
        of: OfShare,
        /// Its time in UTC, like "2026-12-24 18:00:00"
        time: String,
        /// The share's root in the snapshot, at every node
        path: String,
    },
}

/// A share and the node to ask.
#[derive(Debug, Args)]
pub struct OfShare {
    #[command(flatten)]
    ask: LookArgs,
    /// The share
    share: String,
}

/// `snapshot schedule`.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    #[command(flatten)]
    of: OfShare,
    /// Number of hourly snapshots to keep
    #[arg(long, value_name = "COUNT")]
    hourly: Option<u16>,
    /// Number of daily snapshots to keep
    #[arg(long, value_name = "COUNT")]
    daily: Option<u16>,
    /// Number of weekly snapshots to keep
    #[arg(long, value_name = "COUNT")]
    weekly: Option<u16>,
    /// Stop the schedule; existing snapshots stay
    #[arg(long, conflicts_with_all = ["hourly", "daily", "weekly"])]
    off: bool,
    /// The method for all new snapshots of the share
    #[arg(long, value_parser = METHODS, ignore_case = true)]
    method: Option<String>,
}

/// Carries it out.
///
/// # Errors
/// The node cannot be asked, refuses, or fails.
pub fn run(command: &SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Create { of, wait } => show(&of.ask, &create(of, *wait)?, line),
        SnapshotCommand::List { ask, share, room } => show(
            ask,
            &if *room {
                measured(ask, share.as_deref())?
            } else {
                list(&AdminClient::of(&ask.at)?, share.as_deref())?
            },
            |all| {
                let none =
                    || "no snapshot; create one with `holdfast snapshot create SHARE`".to_owned();
                all.iter()
                    .map(table)
                    .reduce(|above, next| above + "\n\n" + &next)
                    .unwrap_or_else(none)
            },
        ),
        SnapshotCommand::Remove { of, snapshot } => {
            let done: Done = AdminClient::patient(&of.ask.at)?.call(PostSharesSnapshotsRemove(
                &SnapshotRemove {
                    share: of.share.clone(),
                    snapshot: snapshot.clone(),
                },
            ))?;
            show(&of.ask, &done, |_| {
                format!(
                    "{snapshot} is hidden from clients; it is listed until its disk space is freed"
                )
            })
        }
        SnapshotCommand::Schedule(ScheduleArgs {
            of,
            hourly,
            daily,
            weekly,
            off,
            method,
        }) => {
            let [hourly, daily, weekly] =
                [hourly, daily, weekly].map(|count| count.or(off.then_some(0)));
            let request = SnapshotSchedule {
                share: of.share.clone(),
                method: method.clone(),
                hourly,
                daily,
                weekly,
            };
            let client = AdminClient::patient(&of.ask.at)?;
            let (view, _) = client.post_confirmed(PostSharesSnapshotsSchedule::PATH, &request)?;
            show(&of.ask, &view, heading)
        }
        SnapshotCommand::Add { of, time, path } => {
            let request = SnapshotAdd {
                share: of.share.clone(),
                snapshot: time.clone(),
                path: path.clone(),
            };
            show(
                &of.ask,
                &AdminClient::patient(&of.ask.at)?.call(PostSharesSnapshotsAdd(&request))?,
                line,
            )
        }
    }
}

fn list(client: &AdminClient, share: Option<&str>) -> Result<Vec<ShareSnapshotsView>, Failure> {
    client.call(GetSharesSnapshots(&OfSnapshots {
        share: share.map(str::to_owned),
        room: false,
    }))
}

fn measured(ask: &LookArgs, share: Option<&str>) -> Result<Vec<ShareSnapshotsView>, Failure> {
    let progress = ProgressBar::new_spinner().with_message("measuring");
    progress.enable_steady_tick(PAUSE);
    AdminClient::patient(&ask.at)?.call(GetSharesSnapshots(&OfSnapshots {
        share: share.map(str::to_owned),
        room: true,
    }))
}

fn create(of: &OfShare, wait_s: Option<u64>) -> Result<SnapshotView, Failure> {
    let (client, progress) = (
        AdminClient::patient(&of.ask.at)?,
        ProgressBar::new_spinner(),
    );
    let mut snapshot: SnapshotView = client.call(PostSharesSnapshots(&SnapshotCreate {
        share: of.share.clone(),
        wait_s,
    }))?;
    while snapshot.state == "making" {
        progress.set_message(format!(
            "{}, {} files",
            line(&snapshot),
            HumanCount(snapshot.files.unwrap_or_default())
        ));
        std::thread::sleep(PAUSE);
        let all = list(&client, Some(&of.share))?.pop().unwrap_or_default();
        snapshot = all
            .outcome_of(&snapshot.name)
            .map_err(|because| Failure::new(UNAVAILABLE, because))?;
    }
    progress.finish_and_clear();
    Ok(snapshot)
}

fn show<T: serde::Serialize>(
    ask: &LookArgs,
    value: &T,
    text: impl Fn(&T) -> String,
) -> Result<(), Failure> {
    if ask.json {
        return say_json(value);
    }
    say(&text(value));
    Ok(())
}

fn heading(all: &ShareSnapshotsView) -> String {
    let schedule = match (all.hourly, all.daily, all.weekly) {
        (0, 0, 0) => "no schedule".to_owned(),
        (hourly, daily, weekly) => format!("keeps {hourly} hourly, {daily} daily, {weekly} weekly"),
    };
    let free = all
        .free_bytes
        .map(|bytes| format!("; {} free", HumanBytes(bytes)))
        .unwrap_or_default();
    format!("{}: method {}; {schedule}{free}", all.share, all.method)
}

fn table(all: &ShareSnapshotsView) -> String {
    let lines = all.snapshots.iter().map(line).chain(
        all.failure
            .iter()
            .map(|failure| format!("failed: {failure}")),
    );
    lines.fold(heading(all), |above, line| above + "\n" + &line)
}

fn line(snapshot: &SnapshotView) -> String {
    let SnapshotView {
        name,
        state,
        origin,
        ..
    } = snapshot;
    let room = snapshot
        .bytes
        .map(|bytes| format!("  took {}", HumanBytes(bytes)))
        .or(snapshot
            .held_bytes
            .map(|bytes| format!("  holds {}", HumanBytes(bytes))))
        .unwrap_or_default();
    let first = format!(
        "{name}  {state:<8}  {origin:<8}  {}{room}",
        snapshot.method.as_deref().unwrap_or("added")
    );
    snapshot
        .flaws
        .iter()
        .fold(first, |above, flaw| above + "\n  " + flaw)
}
