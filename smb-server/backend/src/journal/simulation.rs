//! Runs the journal under a client, a merge and faults, on one thread. Any call to the storage can
//! be interrupted by other work, can fail by halves, and can be the last one of its node.

mod storage;

use std::{ops, sync::Arc};

use parking_lot::Mutex;

use self::storage::{Contents, File, Schedule, get, put};
use super::{
    blocked::BlockedFile,
    file::{AdmitError, Journal},
    format::Change,
    proof::Warrant,
    state::Limits,
};
use crate::{
    Backend as _, BackendFile, FileKind, MemoryBackend, OpenHow, Range, RelPath, Stability,
};

const SIZE_MAX: usize = 24_000;
const DEPTH: usize = 5;

/// A change that the client repeats until it is acknowledged. Without data, the file grows.
#[derive(Debug, Clone)]
struct Request {
    offset: usize,
    data: Vec<u8>,
    append: Option<u64>,
}

impl Request {
    fn range(&self) -> ops::Range<usize> {
        self.offset..self.offset + self.data.len()
    }

    fn change(&self) -> Change<'_> {
        let (offset, length) = (self.offset as u64, self.data.len() as u64);
        match self.data.first() {
            None => Change::Grow(offset),
            Some(0) => Change::Zero(Range { offset, length }),
            Some(_) => Change::Write(offset, &self.data),
        }
    }
}

#[derive(Debug, Default)]
struct Client {
    acknowledged: Vec<u8>,
    requests: Vec<Request>,
    reading: ops::Range<usize>,
}

impl Client {
    fn is_free(&self, range: &ops::Range<usize>) -> bool {
        self.requests
            .iter()
            .map(Request::range)
            .chain([self.reading.clone()])
            .all(|it| it.end <= range.start || range.end <= it.start)
    }

    /// Only requests in flight may differ from what was acknowledged.
    fn compare(&self, file: &[u8]) {
        assert!(file.len() >= self.acknowledged.len(), "growth is lost");
        let [mut found, mut expected] = [file.to_vec(), self.acknowledged.clone()];
        for request in &self.requests {
            put(&mut found, request.offset, &request.data);
            put(&mut expected, request.offset, &request.data);
        }
        assert!(found == expected, "the merged file is wrong");
    }
}

#[derive(Debug, Clone, Default)]
struct Node {
    open: Option<(Arc<Journal>, Arc<File>)>,
    is_recovered: bool,
    has_begun_merge: bool,
    is_merged: bool,
    is_dead: bool,
    /// One in so many calls fails. 0: none.
    fault_rate: usize,
}

#[derive(Debug, Default)]
struct World {
    random: Mutex<u64>,
    client: Mutex<Client>,
    node: Mutex<Node>,
    journal: Arc<Mutex<Contents>>,
    target: Arc<Mutex<Contents>>,
    /// Held by the append, the read and the step of the merge that are in progress.
    threads: [Mutex<()>; 3],
    /// Reads that were compared, changes that a journal took, and merges that a failover interrupted.
    counts: Mutex<[usize; 3]>,
}

impl Schedule for World {
    fn below(&self, bound: usize) -> usize {
        let mut state = self.random.lock();
        *state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (*state >> 33) as usize % bound
    }

    fn interrupt(&self) -> bool {
        while self.below(3) == 0 {
            self.act();
        }
        let mut node = self.node.lock();
        let fails = node.fault_rate > 0 && self.below(node.fault_rate) == 0;
        node.is_dead |= fails && self.below(3) == 0;
        fails || node.is_dead
    }

    fn is_fenced(&self) -> bool {
        self.node.lock().is_dead
    }
}

impl World {
    fn act(&self) {
        let node = self.node.lock().clone();
        let Some((journal, target)) = node.open.filter(|_| !node.is_dead) else {
            return;
        };
        let thread = self.below(4);
        let Some(lock) = self.threads.get(thread) else {
            return self.send(&journal);
        };
        let Some(_running) = lock.try_lock() else {
            return;
        };
        match thread {
            0 => self.complete(&journal, node.is_merged.then_some(&target)),
            1 => self.read(&journal),
            _ if node.is_recovered && !node.is_merged && self.merge(&journal, &target) => {
                self.client.lock().compare(&self.target.lock().stable);
                self.node.lock().is_merged = true;
            }
            _ => {}
        }
    }

    fn merge(&self, journal: &Journal, target: &File) -> bool {
        // The announcement is an append, and one thread cannot wait for another append.
        let appends = journal.state.lock().needs_announcement();
        let turn = appends.then(|| self.threads[0].try_lock());
        if matches!(turn, Some(None)) {
            return false;
        }
        self.node.lock().has_begun_merge |= journal.target().is_some();
        journal.merge_step(target).unwrap_or(false)
    }

    fn send(&self, journal: &Journal) {
        let mut client = self.client.lock();
        let size = client.acknowledged.len();
        let (offset, length, first) = (
            self.below(size + 900).min(SIZE_MAX),
            1 + self.below(1500),
            self.below(255),
        );
        let (offset, data) = match self.below(8) {
            0 => (size + length, Vec::new()),
            1 if offset + length <= size => (offset, vec![0; length]),
            _ => (
                offset,
                Vec::from_iter((0..7).map(|at| ((first + at) % 255 + 1) as u8))
                    .repeat(length.div_ceil(7)),
            ),
        };
        let request = Request {
            offset,
            data,
            append: None,
        };
        if client.requests.len() < DEPTH && client.is_free(&request.range()) {
            client.requests.push(request);
        }
        for request in &mut client.requests {
            request.append = request.append.or_else(|| journal.enqueue(request.change()));
        }
    }

    fn complete(&self, journal: &Journal, merged: Option<&File>) {
        let at = self.below(self.client.lock().requests.len().max(1));
        let Some(request) = self.client.lock().requests.get(at).cloned() else {
            return;
        };
        let is_done = match (request.append, merged) {
            (Some(append), _) => journal.commit(append),
            (None, Some(file)) => file
                .write_at(request.offset as u64, &request.data, Stability::Stable)
                .is_ok(),
            (None, None) => return,
        };
        let mut client = self.client.lock();
        client.requests[at].append = None;
        if is_done {
            client.requests.remove(at);
            put(&mut client.acknowledged, request.offset, &request.data);
            self.counts.lock()[1] += usize::from(request.append.is_some());
        }
    }

    fn read(&self, journal: &Journal) {
        let mut client = self.client.lock();
        let (offset, length) = (
            self.below(client.acknowledged.len() + 100),
            1 + self.below(2500),
        );
        if !client.is_free(&(offset..offset + length)) {
            return;
        }
        let (mut expected, mut found) = (vec![0; length], vec![0xEE; length]);
        let least = get(&client.acknowledged, offset as u64, &mut expected);
        client.reading = offset..offset + length;
        drop(client);
        if let Some(count) = journal.read_at(offset as u64, &mut found) {
            assert!(
                count >= least && found[..count] == expected[..count],
                "a read is wrong"
            );
            self.counts.lock()[0] += 1;
        }
        self.client.lock().reading = 0..0;
    }

    /// What a node does after a failover. None: the storage has failed.
    fn take_over(self: &Arc<Self>, id: &mut u64, serves: bool) -> Option<()> {
        let metadata = memory_file().metadata().unwrap();
        let open = |contents| {
            Arc::new(File {
                contents: Arc::clone(contents),
                schedule: self.clone(),
                metadata: metadata.clone(),
            })
        };
        let (target, loaded) = (open(&self.target), Journal::load(open(&self.journal), *id));
        let mut journal = loaded
            .inspect_err(|it| assert!(it.path().is_empty(), "{it}"))
            .ok()?;
        if journal.target().is_none() {
            journal.discard().ok()?;
            *id += 1;
            // A journal begins after an eviction, which has dropped the cache.
            self.target.lock().lose_power(|| false);
            journal = Journal::load(open(&self.journal), *id).ok()?;
        }
        if serves {
            let size = self.target.lock().stable.len() as u64;
            let blocked = BlockedFile::new(
                crate::Metadata {
                    size,
                    ..target.metadata().unwrap()
                },
                SIZE_MAX as u64,
                target.clone(),
            );
            journal = match journal.serving("disk".to_owned(), blocked) {
                Err(AdmitError::Storage(_)) => return None,
                served => served.unwrap(),
            };
            if self.below(4) == 0 {
                journal = journal.without_origin();
            }
        }
        journal.admit(&*target, Warrant::Recorded).unwrap();
        journal.state.get_mut().limits = Limits {
            journal_bytes: 40_000 << self.below(5),
            extents: 8 << self.below(5),
            step: 1024 << self.below(4),
        };
        self.node.lock().open = Some((Arc::new(journal), target));
        Some(())
    }

    fn fail_over(&self, fault_rate: usize) {
        let old = std::mem::replace(
            &mut *self.node.lock(),
            Node {
                fault_rate,
                ..Node::default()
            },
        );
        self.counts.lock()[2] += usize::from(old.has_begun_merge && !old.is_merged);
        self.client
            .lock()
            .requests
            .iter_mut()
            .for_each(|it| it.append = None);
        // Otherwise only the process has died.
        if self.below(3) > 0 {
            for file in [&self.journal, &self.target] {
                file.lock().lose_power(|| self.below(2) == 0);
            }
        }
    }
}

fn memory_file() -> Arc<dyn BackendFile> {
    MemoryBackend::with(1 << 30, Default::default)
        .open(
            &RelPath::parse_smb("disk").unwrap(),
            &OpenHow::create_new(FileKind::File),
        )
        .unwrap()
        .file
}

fn run(seed: u64) -> [usize; 3] {
    let (world, mut id) = (
        Arc::new(World {
            random: seed.into(),
            ..World::default()
        }),
        1,
    );
    let old = vec![0xAB; world.below(SIZE_MAX / 2)];
    world.client.lock().acknowledged.clone_from(&old);
    world.target.lock().visible.clone_from(&old);
    world.target.lock().stable = old;
    for _ in 0..=world.below(6) {
        world.fail_over(10 << world.below(5));
        world.take_over(&mut id, world.below(5) > 0);
        for _ in 0..world.below(120) {
            world.node.lock().is_recovered |= world.below(25) == 0;
            world.act();
        }
    }
    world.fail_over(0);
    world.take_over(&mut id, true).unwrap();
    world.node.lock().is_recovered = true;
    assert!(
        (0..2000).any(|_| {
            world.act();
            world.node.lock().is_merged
        }),
        "the merge does not end"
    );
    world.fail_over(0);
    *world.counts.lock()
}

#[test]
fn no_acknowledged_change_is_lost() {
    if let Ok(seed) = std::env::var("JOURNAL_SEED") {
        run(seed.parse().unwrap());
        return;
    }
    let replay = |seed| {
        std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| {
            panic!("replay: JOURNAL_SEED={seed} cargo test -p smb-backend journal::simulation")
        })
    };
    let sums = (1..=2000)
        .map(replay)
        .fold([0; 3], |sums, it| [0, 1, 2].map(|at| sums[at] + it[at]));
    println!("reads, journaled changes, interrupted merges: {sums:?}");
    assert!(sums.iter().all(|sum| *sum > 1000));
}

#[derive(Debug)]
struct Holes;

impl super::blocked::BlockedData for Holes {
    fn read_at(&self, _: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        buffer.fill(0);
        Ok(())
    }
}

fn serving(file: &Arc<dyn BackendFile>) -> Journal {
    let blocked = BlockedFile::new(memory_file().metadata().unwrap(), u64::MAX, Arc::new(Holes));
    Journal::load(Arc::clone(file), 1)
        .unwrap()
        .serving("disk".to_owned(), blocked)
        .unwrap()
}

#[test]
fn damage_before_the_last_frame_is_an_error() {
    for (byte, is_refused) in [
        (0, true),
        (4096 + 9, true),
        (4096 + 50, true),
        (8192 + 50, false),
    ] {
        let file = memory_file();
        let journal = serving(&file);
        assert!((0..3).all(|at| journal.record(Change::Write(at, b"data"))));
        file.write_at(byte, b"?", Stability::Stable).unwrap();
        assert_eq!(Journal::load(file, 1).is_err(), is_refused, "byte {byte}");
    }
}

#[test]
fn the_merge_overtakes_a_client_that_writes_all_the_time() {
    let (journal, target, mut offsets) = (serving(&memory_file()), memory_file(), (0..).step_by(2));
    let mut write = || journal.record(Change::Write(offsets.next().unwrap(), b"x"));
    assert!((0..640).all(|_| write()));
    let mut writes = Vec::new();
    assert!(!journal.merge_step(&*target).unwrap(), "the announcement");
    while !journal.merge_step(&*target).unwrap() {
        writes.push((0..1000).take_while(|_| write()).count());
        assert!(writes.len() <= 20);
    }
    assert_eq!(
        writes.iter().filter(|count| **count == 0).count(),
        1,
        "{writes:?}"
    );
}

#[test]
fn a_journal_is_merged_only_into_the_file_that_was_admitted() {
    let (file, target) = (memory_file(), memory_file());
    assert!(serving(&file).record(Change::Write(0, b"data")));
    let journal = Journal::load(file, 1).unwrap();
    assert!(journal.merge_step(&*target).is_err());
    target.set_len(9).unwrap();
    assert!(journal.admit(&*target, Warrant::Recorded).is_err());
    assert!(journal.merge_step(&*target).is_err());
    journal.admit(&*target, Warrant::Forced).unwrap();
    assert!(journal.merge_step(&*target).is_ok());
}

#[test]
fn a_journal_that_a_stale_copy_has_overwritten_while_it_was_served_is_not_merged() {
    let (file, target) = (memory_file(), memory_file());
    let journal = serving(&file);
    assert!((0..2).all(|at| journal.record(Change::Write(at, b"x"))));
    file.set_len(4096).unwrap();
    assert!(journal.record(Change::Write(2, b"x")));
    assert!((0..3).all(|_| journal.merge_step(&*target).is_err()));
    assert_eq!(target.metadata().unwrap().size, 0);
}

#[test]
fn writes_wait_at_the_bounds() {
    for limits in [
        Limits {
            extents: 3,
            ..Limits::DEFAULT
        },
        Limits {
            journal_bytes: 3 * 4096,
            ..Limits::DEFAULT
        },
    ] {
        let journal = serving(&memory_file());
        journal.state.lock().limits = limits;
        assert_eq!(
            (0..9)
                .filter(|at| journal.record(Change::Write(*at, b"x")))
                .count(),
            3
        );
        assert_eq!(journal.read_at(0, &mut [0; 9]), Some(3));
    }
}
