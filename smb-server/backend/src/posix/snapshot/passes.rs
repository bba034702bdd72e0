//! Repeats the copy of a share until it shows one moment (docs/design/snapshots.md, Copies).
//!
//! A pass waits for the writes in progress, copies what the last scan has marked, and scans again.
//! If that scan finds no change, the copy is the share as it was in between. Holding the clients'
//! changes only makes such a pass possible: no result depends on a hold.

use std::{
    cell::Cell,
    io,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant, SystemTime},
};

use rustix::{fs, io::Errno};

use super::{
    Layer, ShareWriters, SnapshotJob, SnapshotMade, SnapshotProgress,
    copies::{self, Copier, Level},
    inventory::{Entry, Scan},
};

/// Most passes while clients work.
const PASSES_MAX: usize = 6;
/// Most holds for one snapshot.
const HOLDS_MAX: usize = 3;
/// Most passes in one hold. A request that began before the hold can spoil one.
const HELD_PASSES_MAX: usize = 3;
/// A hold of this length needs no further pass to shorten it.
const BRIEF: Duration = Duration::from_millis(500);

/// Why no copy of one moment was made.
#[derive(Debug, thiserror::Error)]
enum NoMoment {
    #[error(
        "the last pass would hold clients' changes for too long (about {needs_s:.1} s), because \
         /{path} or other files keep changing: take the snapshot at a quieter time, or use storage \
         with snapshots or reflinks"
    )]
    TooLong { needs_s: f32, path: String },
    #[error(
        "/{0} keeps changing although clients' changes are held: stop the program that changes it \
         outside SMB, or use storage with snapshots"
    )]
    KeepsChanging(String),
}

struct Passes<'a> {
    level: Level<'a>,
    layer: Option<&'a Layer>,
    job: &'a SnapshotJob,
    progress: &'a SnapshotProgress,
    root: Entry,
    /// The end of the hold, while there is one.
    deadline: Cell<Option<Instant>>,
    /// See [`Scan::tick`].
    tick: Option<Duration>,
    scan_took: Duration,
    /// When the last pass began to copy.
    moment: SystemTime,
}

/// Copies a tree, and puts the copy on disk. Returns the moment that the copy shows.
pub(super) fn copy_tree(
    level: Level<'_>,
    layer: Option<&Layer>,
    job: &SnapshotJob,
    progress: &SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<SystemTime> {
    let mut passes = Passes {
        level,
        layer,
        job,
        progress,
        root: Entry::default(),
        deadline: Cell::new(None),
        tick: None,
        scan_took: Duration::ZERO,
        moment: SystemTime::now(),
    };
    passes.run()?;
    let mut bytes = 0;
    passes.root.visit(&mut Vec::new(), &mut |entry, path| {
        bytes += entry.bytes;
        if let Some(flaw) = entry.flaw {
            let names: Vec<_> = path.iter().map(|name| name.to_string_lossy()).collect();
            copies::note(&mut made.flaws, flaw, &names.join("/"));
        }
    });
    progress.bytes.store(bytes, Relaxed);
    made.bytes = Some(bytes);
    fs::syncfs(level.to)?;
    Ok(passes.moment)
}

impl Passes<'_> {
    fn run(&mut self) -> io::Result<()> {
        let (mut before, mut holds) = (Duration::MAX, 0);
        self.scan()?;
        for left in (0..PASSES_MAX).rev() {
            let began = Instant::now();
            if self.pass()? {
                return Ok(());
            }
            let needs = began.elapsed() + self.scan_took;
            let is_shrinking = needs < std::mem::replace(&mut before, needs) / 4 * 3;
            let is_worth_a_pass = needs > BRIEF && is_shrinking && left > 0;
            let Some(writers) = self.job.writers.as_deref().filter(|_| !is_worth_a_pass) else {
                continue;
            };
            // The next changes may be more than the last ones.
            if needs > writers.hold_max() / 2 {
                return Err(self.too_long(needs));
            }
            let is_done = self.held_passes(writers);
            writers.release();
            holds += 1;
            match is_done? {
                true => return Ok(()),
                false if holds == HOLDS_MAX => break,
                false => {}
            }
        }
        let path = self.root.stale_path();
        Err(io::Error::other(NoMoment::KeepsChanging(path)))
    }

    fn held_passes(&mut self, writers: &dyn ShareWriters) -> io::Result<bool> {
        let deadline = Instant::now() + writers.hold_max();
        self.deadline.set(Some(deadline));
        writers.hold();
        let mut passes = || {
            // The scan is to see the result of the changes that have begun.
            writers.drain()?;
            self.scan()?;
            for _ in 0..HELD_PASSES_MAX {
                if self.pass()? {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let is_done = passes();
        self.deadline.set(None);
        match is_done {
            Err(_) if Instant::now() >= deadline => Err(self.too_long(writers.hold_max())),
            is_done => is_done,
        }
    }

    fn too_long(&self, needs: Duration) -> io::Error {
        io::Error::other(NoMoment::TooLong {
            needs_s: needs.as_secs_f32(),
            path: self.root.stale_path(),
        })
    }

    /// Tells whether the copy shows one moment afterwards.
    fn pass(&mut self) -> io::Result<bool> {
        if let Some(tick) = self.tick {
            // A write sets the change time before its data arrive, and so may the next one in the
            // same tick. Both must have ended before the copy begins.
            std::thread::sleep(tick);
            if let Some(writers) = &self.job.writers {
                writers.drain()?;
            }
        }
        self.moment = SystemTime::now();
        let go_on = || go_on(self.progress, &self.deadline);
        Copier::new(self.level, self.layer, self.job, self.progress, &go_on)?
            .run(self.level, &mut self.root)?;
        self.scan()?;
        Ok(!self.root.is_stale)
    }

    fn scan(&mut self) -> io::Result<()> {
        let began = Instant::now();
        let mut scan = Scan {
            quiet_after: self.job.quiet_after,
            go_on: &|| go_on(self.progress, &self.deadline),
            tick: None,
        };
        let done = scan.directory(&mut self.root, self.level.from, 0);
        done.map_err(|error| io::Error::other(format!("listing the share's files: {error}")))?;
        (self.tick, self.scan_took) = (scan.tick, began.elapsed());
        Ok(())
    }
}

fn go_on(progress: &SnapshotProgress, deadline: &Cell<Option<Instant>>) -> Result<(), Errno> {
    if progress.is_cancelled.load(Relaxed) {
        return Err(Errno::CANCELED);
    }
    match deadline.get() {
        Some(deadline) if Instant::now() >= deadline => Err(Errno::TIMEDOUT),
        _ => Ok(()),
    }
}
