//! The files that this node watches for changes by local programs, and the changes that it has not
//! yet reported to the records.
//!
//! The kernel does not say who made a change. An event counts as this node's own if one of its
//! changes of that file was in progress, so the queue is emptied before and after those.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use persistence_model::FileKey;
use smb_backend::{BackendError, ChangeQueue, ChangeWaiter, FileExtras, QueuedChange, WatchId};

/// Writes to different files seldom wait for the same queue.
const QUEUES: usize = 4;
/// The pause of a queue's thread, so that this node's own writes do not keep waking it.
const PAUSE: Duration = Duration::from_millis(20);

/// Called when a file gets an event and had no unreported one. Must not block.
pub(crate) type OnChange = Box<dyn Fn(FileKey) + Send + Sync>;

/// The table. Each queue and its thread start with their first file.
#[derive(Debug, Default)]
pub(crate) struct LocalChanges([OnceLock<Arc<Queue>>; QUEUES]);

struct Queue {
    kernel: ChangeQueue,
    files: Mutex<Files>,
    on_change: OnChange,
}

#[derive(Default)]
struct Files {
    by_key: BTreeMap<FileKey, Watched>,
    by_id: BTreeSet<(WatchId, FileKey)>,
}

#[derive(Default)]
struct Watched {
    id: Option<WatchId>,
    holders: usize,
    own_changes: usize,
    seen: Events,
    reported: Events,
    turn: Option<Arc<tokio::sync::Mutex<()>>>,
}

/// How many events of other processes a file has had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Events {
    pub(crate) data: u64,
    pub(crate) metadata: u64,
}

/// Keeps a file watched.
#[derive(Debug)]
pub(crate) struct WatchedFile {
    queue: Arc<Queue>,
    file: FileKey,
    /// This node is changing the file until the value is dropped.
    is_changing: bool,
}

/// Why a file is not watched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchError {
    #[error("inotify is not available: {0}")]
    Queue(#[source] io::Error),
    #[error("inotify takes no watch: {0}")]
    File(#[source] BackendError),
}

impl LocalChanges {
    fn queue_of(&self, file: FileKey) -> &OnceLock<Arc<Queue>> {
        &self.0[usize::from(file.inode.to_le_bytes()[0]) % QUEUES]
    }

    /// Begins to watch a file. Blocks. None: no other process can change it.
    pub(crate) fn watch(
        &self,
        (file, extras): (FileKey, &dyn FileExtras),
        on_change: impl FnOnce() -> OnChange,
    ) -> Result<Option<WatchedFile>, WatchError> {
        let slot = self.queue_of(file);
        let queue = match slot.get() {
            Some(queue) => queue,
            None => {
                let new = Queue::start(on_change()).map_err(WatchError::Queue)?;
                slot.get_or_init(|| new)
            }
        };
        let (held, has_id) = {
            let mut files = queue.files.lock();
            let watched = files.by_key.entry(file).or_default();
            (queue.hold(file, watched, false), watched.id.is_some())
        };
        if !has_id {
            let added = extras.watch_changes(&queue.kernel);
            let Some(id) = added.map_err(WatchError::File)? else {
                return Ok(None);
            };
            queue.files.lock().by_id.insert((id, file));
            held.edit(|watched| watched.id = Some(id));
        }
        Ok(Some(held))
    }

    /// A file that is watched, with all its events so far.
    pub(crate) fn find(&self, file: FileKey) -> Option<WatchedFile> {
        self.enter(file, false)
    }

    /// As [`Self::find`]. Further events are this node's own until the result is dropped.
    pub(crate) fn begin_own_change(&self, file: FileKey) -> Option<WatchedFile> {
        self.enter(file.unnamed(), true)
    }

    fn enter(&self, file: FileKey, is_changing: bool) -> Option<WatchedFile> {
        let queue = self.queue_of(file).get()?;
        let mut files = queue.files.lock();
        if files.by_key.get(&file)?.own_changes == 0 {
            queue.take_events(&mut files);
        }
        Some(queue.hold(file, files.by_key.get_mut(&file)?, is_changing))
    }
}

impl Queue {
    fn start(on_change: OnChange) -> io::Result<Arc<Self>> {
        let (kernel, waiter): (_, ChangeWaiter) = ChangeQueue::new()?;
        let queue = Arc::new(Self {
            kernel,
            files: Mutex::default(),
            on_change,
        });
        let own = Arc::downgrade(&queue);
        let listen = move || {
            while let Some(queue) = waiter.wait().then(|| own.upgrade()).flatten() {
                queue.take_events(&mut queue.files.lock());
                drop(queue);
                std::thread::sleep(PAUSE);
            }
        };
        let thread = std::thread::Builder::new().name("local-changes".to_owned());
        thread.spawn(listen)?;
        Ok(queue)
    }

    fn hold(self: &Arc<Self>, file: FileKey, at: &mut Watched, is_changing: bool) -> WatchedFile {
        at.holders += 1;
        at.own_changes += usize::from(is_changing);
        WatchedFile {
            queue: Arc::clone(self),
            file,
            is_changing,
        }
    }

    fn take_events(&self, Files { by_key, by_id }: &mut Files) {
        let note = |file: FileKey, watched: &mut Watched, is_data: bool| {
            if watched.seen == watched.reported {
                (self.on_change)(file);
            }
            watched.seen.data += u64::from(is_data);
            watched.seen.metadata += u64::from(!is_data);
        };
        self.kernel.take_all(|change| {
            let (QueuedChange::Data(id) | QueuedChange::Metadata(id)) = change else {
                return by_key.iter_mut().for_each(|(key, it)| note(*key, it, true));
            };
            for file in with_id(by_id, id) {
                if let Some(watched) = by_key.get_mut(&file).filter(|it| it.own_changes == 0) {
                    note(file, watched, change == QueuedChange::Data(id));
                }
            }
        });
    }
}

/// Two shares can have different keys for one file.
fn with_id(all: &BTreeSet<(WatchId, FileKey)>, id: WatchId) -> impl Iterator<Item = FileKey> {
    let from = all.range((id, FileKey::default())..);
    from.map_while(move |(other, file)| (*other == id).then_some(*file))
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

impl WatchedFile {
    fn edit<R>(&self, change: impl FnOnce(&mut Watched) -> R) -> R {
        let mut files = self.queue.files.lock();
        let watched = files.by_key.get_mut(&self.file);
        change(watched.expect("a file stays in the table while it is held"))
    }

    /// The events that were reported and those that were seen, if they differ.
    pub(crate) fn unreported(&self) -> Option<(Events, Events)> {
        self.edit(|it| (it.reported != it.seen).then_some((it.reported, it.seen)))
    }

    /// Notes that the records know of these events.
    pub(crate) fn set_reported(&self, events: Events) {
        self.edit(|it| it.reported = events);
    }

    /// Waits until no other task is reporting events of the file.
    pub(crate) async fn turn(&self) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = self.edit(|it| Arc::clone(it.turn.get_or_insert_default()));
        turn.lock_owned().await
    }
}

impl Drop for WatchedFile {
    fn drop(&mut self) {
        let mut files = self.queue.files.lock();
        let is_last = |it: &Watched| it.own_changes == 1;
        if self.is_changing && files.by_key.get(&self.file).is_some_and(is_last) {
            self.queue.take_events(&mut files);
        }
        let Some(watched) = files.by_key.get_mut(&self.file) else {
            return;
        };
        watched.own_changes -= usize::from(self.is_changing);
        watched.holders -= 1;
        if watched.holders == 0
            && let Some(id) = files.by_key.remove(&self.file).and_then(|it| it.id)
        {
            files.by_id.remove(&(id, self.file));
            if with_id(&files.by_id, id).next().is_none() {
                self.queue.kernel.remove(id);
            }
        }
    }
}
