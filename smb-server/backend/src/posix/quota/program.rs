//! Quotas that a program lists and sets.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::super::program::run;
use crate::{BackendError, Quota, Quotas, Result};

/// Shorter than a call may take before its share counts as hung.
const TIME_MAX: Duration = Duration::from_secs(4);
/// Clients ask for their free space all the time.
const KEPT: Duration = Duration::from_secs(10);

type Table = BTreeMap<u32, Quota>;

#[derive(Debug)]
pub(super) struct Program {
    path: PathBuf,
    directory: String,
    /// The last list, or why there is none.
    listed: Mutex<Option<(Instant, Result<Table, String>)>>,
}

impl Program {
    pub(super) fn new(path: &Path, directory: &str) -> Self {
        Self {
            path: path.to_owned(),
            directory: directory.to_owned(),
            listed: Mutex::default(),
        }
    }
}

impl Quotas for Program {
    fn of(&self, uid: u32) -> Result<Quota> {
        let found = self.next(uid)?.filter(|quota| quota.uid == uid);
        Ok(found.unwrap_or(Quota {
            uid,
            ..Quota::default()
        }))
    }

    fn next(&self, uid: u32) -> Result<Option<Quota>> {
        let mut listed = self.listed.lock();
        listed.take_if(|(at, _)| at.elapsed() > KEPT);
        let (_, table) = listed.get_or_insert_with(|| {
            let text = run(&self.path, &["list", &self.directory], TIME_MAX);
            (
                Instant::now(),
                text.map_err(|error| error.to_string())
                    .and_then(|text| parse(&text)),
            )
        });
        let table = table
            .as_ref()
            .map_err(|because| failed(io::Error::other(because.clone())))?;
        Ok(table.range(uid..).next().map(|(_, quota)| *quota))
    }

    fn set(&self, uid: u32, soft: Option<u64>, hard: Option<u64>) -> Result<()> {
        let word = |limit: Option<u64>| limit.map_or(0, |bytes| bytes.max(1)).to_string();
        let done = run(
            &self.path,
            &[
                "set",
                &self.directory,
                &uid.to_string(),
                &word(soft),
                &word(hard),
            ],
            TIME_MAX,
        );
        *self.listed.lock() = None;
        done.map(drop).map_err(failed)
    }
}

fn failed(source: io::Error) -> BackendError {
    BackendError::Io {
        op: "programs.quota",
        path: String::new(),
        source,
    }
}

fn parse(text: &str) -> Result<Table, String> {
    let quota = |line: &str| {
        let numbers: Option<Vec<u64>> = line
            .split_whitespace()
            .map(|word| word.parse().ok())
            .collect();
        let [uid, used, soft, hard] = numbers?.try_into().ok()?;
        let (uid, limit) = (uid.try_into().ok()?, |bytes| (bytes > 0).then_some(bytes));
        Some((
            uid,
            Quota {
                uid,
                used,
                soft: limit(soft),
                hard: limit(hard),
            },
        ))
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines
        .map(|line| {
            quota(line).ok_or_else(|| format!("{line:?} is not UID USED SOFT HARD, in bytes"))
        })
        .collect()
}
