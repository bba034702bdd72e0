//! Ceph's blocklist. An entry makes the OSDs refuse one mount's writes, and every MDS end its session
//! as soon as that MDS runs. The machine can mount again at once, with another nonce.
//!
//! Needs the monitors only. Knows nothing of nodes.

use std::{collections::BTreeMap, time::Duration};

use futures::future::try_join_all;
use serde::{Deserialize, de::Error as _};

use super::{
    CephError,
    address::{self, plain},
    monitors::{AskMonitors, MonitorCommand},
};

/// An entry must last for as long as the machine could come back with old writes: ten years.
const ENTRY_S: u32 = 3650 * 24 * 60 * 60;
/// An entry that expires fewer years from now is not a fence. Ceph's own entries last one hour.
const YEARS_MIN: i32 = 5;
/// Tries until an entry has to be there. Ceph may add its own between two of our commands.
const TRIES: usize = 4;
/// A monitor may answer before it has the latest change.
pub(super) const READ_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Of `ceph osd blocklist ls`.
#[derive(Debug, Deserialize)]
struct Entry {
    addr: String,
    /// Such as `2036-12-24T20:55:10.545416+0000`.
    until: String,
}

/// The whole output: a list up to Ceph 20, and an object with the ranges beside it later.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Listed {
    Entries(Vec<Entry>),
    Object(BTreeMap<String, serde_json::Value>),
}

async fn entries(monitors: &impl AskMonitors) -> Result<Vec<Entry>, CephError> {
    match monitors.read(MonitorCommand::BlocklistList).await? {
        Listed::Entries(all) => Ok(all),
        Listed::Object(mut parts) => {
            serde_json::from_value(parts.remove("blocklist").unwrap_or_default())
                .map_err(unreadable)
        }
    }
}

impl Entry {
    /// An error: the date is unreadable, so the entry is no fence, and must not be lifted either.
    fn lasts(&self) -> Result<bool, CephError> {
        let year = self
            .until
            .split_once('-')
            .map(|(year, _)| year.parse::<i32>());
        match year {
            Some(Ok(year @ 1970..10_000)) => {
                Ok(year >= time::OffsetDateTime::now_utc().year() + YEARS_MIN)
            }
            _ => Err(unreadable(serde_json::Error::custom(format!(
                "{:?} is not a date",
                self.until
            )))),
        }
    }
}

fn unreadable(source: serde_json::Error) -> CephError {
    MonitorCommand::BlocklistList.unreadable(source)
}

async fn entry_of(monitors: &impl AskMonitors, address: &str) -> Result<Option<Entry>, CephError> {
    let mut all = entries(monitors).await?;
    if let Some(at) = all.iter().position(|it| plain(&it.addr) == plain(address)) {
        return Ok(Some(all.swap_remove(at)));
    }
    // An entry whose address is unreadable may be the one.
    for entry in all.iter().filter(|it| !address::is_blank(&it.addr)) {
        address::parse(&entry.addr).map_err(unreadable)?;
    }
    Ok(None)
}

/// The addresses of all entries, each with whether it is known to last as a fence must.
pub(super) async fn list(monitors: &impl AskMonitors) -> Result<BTreeMap<String, bool>, CephError> {
    let all = entries(monitors).await?;
    Ok(all
        .iter()
        .map(|entry| {
            (
                plain(&entry.addr).to_owned(),
                matches!(entry.lasts(), Ok(true)),
            )
        })
        .collect())
}

/// Tells whether a mount is blocklisted, for however long.
pub(super) async fn contains(
    monitors: &impl AskMonitors,
    address: &str,
) -> Result<bool, CephError> {
    Ok(entry_of(monitors, address).await?.is_some())
}

/// Blocklists mounts for ten years. `Ok`: each entry and its date were read back.
pub(super) async fn add_all(
    monitors: &impl AskMonitors,
    addresses: &[String],
) -> Result<(), CephError> {
    let each = addresses.iter().map(|address| add(monitors, address));
    try_join_all(each).await.map(drop)
}

async fn add(monitors: &impl AskMonitors, address: &str) -> Result<(), CephError> {
    let add = MonitorCommand::BlocklistAdd {
        address,
        seconds: ENTRY_S,
    };
    let mut until = None;
    for _ in 0..TRIES {
        monitors.ask(add).await?;
        let mut entry = entry_of(monitors, address).await?;
        if !matches!(entry.as_ref().map(Entry::lasts), Some(Ok(true))) {
            tokio::time::sleep(READ_AGAIN_AFTER).await;
            entry = entry_of(monitors, address).await?;
        }
        match entry {
            Some(entry) if entry.lasts()? => return Ok(()),
            // Ceph 16 prints the new date and keeps the old one. No handle fails over between the
            // removal and the next entry, because the fence has not succeeded yet.
            Some(entry) => {
                until = Some(entry.until);
                monitors
                    .ask(MonitorCommand::BlocklistRemove { address })
                    .await?;
            }
            None => until = None,
        }
    }
    // A short entry is better than none.
    monitors.ask(add).await?;
    let address = address.to_owned();
    Err(match until {
        Some(until) => CephError::EntryExpires { address, until },
        None => CephError::EntryMissing(address),
    })
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    const ADDRESS: &str = "192.0.2.11:0/7";

    /// Behaves and prints as Ceph 16.2.15 does; entries are kept with their remaining seconds.
    #[derive(Default)]
    struct Ceph16 {
        entries: Mutex<BTreeMap<String, u32>>,
        /// Every new entry gets this lifetime; zero: it is dropped.
        forced_s: Option<u32>,
        removals: Mutex<usize>,
    }

    impl AskMonitors for Ceph16 {
        async fn ask(&self, command: MonitorCommand<'_>) -> Result<String, CephError> {
            let mut entries = self.entries.lock();
            match command {
                MonitorCommand::BlocklistAdd { address, seconds } => {
                    let seconds = self.forced_s.unwrap_or(seconds);
                    entries.entry(plain(address).to_owned()).or_insert(seconds);
                    entries.retain(|_, seconds| *seconds > 0);
                }
                MonitorCommand::BlocklistRemove { address } => {
                    *self.removals.lock() += 1;
                    entries.remove(plain(address));
                }
                _ => {}
            }
            let line = |(address, seconds): (&String, &u32)| {
                let until =
                    time::OffsetDateTime::now_utc() + Duration::from_secs((*seconds).into());
                let until = format!("{}-12-24T20:55:10.545416+0000", until.year());
                serde_json::json!({ "addr": address, "until": until })
            };
            let list: serde_json::Value = entries.iter().map(line).collect();
            Ok(format!("\n{list}[]\n"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fence_that_is_repeated_never_lifts_its_entry() {
        let ceph = Ceph16::default();
        assert!(!contains(&ceph, ADDRESS).await.unwrap());
        for address in [ADDRESS, "v1:192.0.2.11:0/7"] {
            add(&ceph, address).await.unwrap();
        }
        assert_eq!(ceph.entries.lock()[ADDRESS], 315_360_000);
        assert_eq!(*ceph.removals.lock(), 0);
        assert!(contains(&ceph, ADDRESS).await.unwrap());
        assert!(!contains(&ceph, "192.0.2.11:0/70").await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_of_one_hour_that_ceph_has_made_is_replaced() {
        let ceph = Ceph16::default();
        ceph.entries.lock().insert(ADDRESS.to_owned(), 3600);
        add(&ceph, ADDRESS).await.unwrap();
        assert_eq!(ceph.entries.lock()[ADDRESS], 315_360_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_succeeds_without_its_effect_is_no_fence() {
        for (forced_s, problem) in [(0, "is missing"), (3600, "expires on")] {
            let ceph = Ceph16 {
                forced_s: Some(forced_s),
                ..Ceph16::default()
            };
            let error = add(&ceph, ADDRESS).await.unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
            assert_eq!(contains(&ceph, ADDRESS).await.unwrap(), forced_s > 0);
        }
    }
}
