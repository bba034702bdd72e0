//! A snapshot by copying shows one moment, or fails.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use smb_backend::{ShareWriters, SnapshotJob, SnapshotMade, SnapshotProgress};

use super::*;

/// Runs a script between each scan and its copy, unless changes are held.
#[derive(Debug)]
struct Script {
    directory: TempDir,
    text: &'static str,
    obeys_holds: bool,
    hold_max: Duration,
    is_held: AtomicBool,
    holds: AtomicU32,
    runs: AtomicU32,
}

impl ShareWriters for Script {
    fn drain(&self) -> std::io::Result<()> {
        if !(self.obeys_holds && self.is_held.load(SeqCst)) {
            let number = self.runs.fetch_add(1, SeqCst);
            sh(&self.directory, &format!("n={number}; {}", self.text));
        }
        Ok(())
    }

    fn hold(&self) {
        self.is_held.store(true, SeqCst);
        self.holds.fetch_add(1, SeqCst);
    }

    fn release(&self) {
        self.is_held.store(false, SeqCst);
    }

    fn hold_max(&self) -> Duration {
        self.hold_max
    }
}

fn copy(
    text: &'static str,
    obeys_holds: bool,
    hold_max: Duration,
) -> (Arc<Script>, std::io::Result<SnapshotMade>) {
    let (directory, fs) = share();
    sh(
        &directory,
        "mkdir -p a/d b kept; echo 0 | tee a/d/f log kept/same >kind",
    );
    let script = Arc::new(Script {
        directory,
        text,
        obeys_holds,
        hold_max,
        is_held: false.into(),
        holds: 0.into(),
        runs: 0.into(),
    });
    let job = SnapshotJob {
        quiet_after: Duration::MAX,
        writers: Some(script.clone()),
        ..snapshots::job("1", None)
    };
    let made = fs.make_snapshot(&job, &SnapshotProgress::default());
    assert!(!script.is_held.load(SeqCst));
    (script, made)
}

const LONG: Duration = Duration::from_mins(10);

#[test]
fn the_last_pass_brings_every_kind_of_change() {
    let text = "echo $n >log; mv a t; mv b a; mv t b; touch new$n; rm -f new$((n-1))
        if [ -d kind ]; then rm -r kind; ln -s log kind; else rm kind; mkdir -p kind/d; fi
        chmod 70$((n%8)) kept";
    let (script, made) = copy(text, true, LONG);
    let made = made.unwrap();
    assert!(made.flaws.is_empty() && script.holds.load(SeqCst) == 1);
    let list = "find . -name '.holdfast-volume*' -prune -o -printf '%p %y %m %l\\n' | sort";
    let at = made.location;
    let compare = format!(
        "diff -r --no-dereference -x '.holdfast-volume*' . {at}
        test \"$({list})\" = \"$(cd {at}; {list})\""
    );
    sh(&script.directory, &compare);
}

#[test]
fn a_quiet_share_is_not_held() {
    let (script, made) = copy("true", true, LONG);
    assert!(made.is_ok() && script.holds.load(SeqCst) == 0);
}

#[test]
fn a_pass_that_would_take_too_long_holds_no_client() {
    let (script, made) = copy("echo $n >log", true, Duration::from_millis(1));
    let because = made.unwrap_err().to_string();
    assert!(
        because.contains("too long") && because.contains("/log"),
        "{because}"
    );
    assert_eq!(script.holds.load(SeqCst), 0);
}

#[test]
fn a_local_program_that_keeps_writing_fails_the_snapshot() {
    let (_, made) = copy("echo $n >a/d/f", false, LONG);
    let because = made.unwrap_err().to_string();
    assert!(because.starts_with("/a/d/f keeps changing"), "{because}");
}
