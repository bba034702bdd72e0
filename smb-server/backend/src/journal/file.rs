//! An open journal: does the I/O that its state machine asks for. Calls block for the storage, but
//! never for the merge.

use std::{io, sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex, MutexGuard};
use smb_types::FileAttributes;

use super::{
    blocked::BlockedFile,
    extents::Extent,
    format::{self, ALIGNMENT, Change, HEADER_BYTES, Target},
    state::{Progress, State, Step},
};
use crate::{BackendError, BackendFile, Metadata, Range, Result, Stability, meta};

/// The journal of one file.
#[derive(Debug)]
pub struct Journal {
    /// None once it is closed: an open file would need a recovery at the next failover.
    file: Mutex<Option<Arc<dyn BackendFile>>>,
    id: u64,
    /// The position of the last frame that was loaded, and its length.
    last_frame: (u64, usize),
    /// None: it is only merged.
    served: Option<(Target, BlockedFile)>,
    pub(super) state: Mutex<State>,
    changed: Condvar,
}

impl Journal {
    /// Reads a whole journal, and changes nothing. A torn last frame was never acknowledged.
    ///
    /// # Errors
    /// An earlier frame is damaged, or the file cannot be read.
    pub fn load(file: Arc<dyn BackendFile>, id: u64) -> Result<Self> {
        let (mut state, size, mut last_frame) = (State::new(), file.metadata()?.size, (0, 0));
        let mut reader = Reader {
            file: &*file,
            size,
            start: 0,
            buffer: Vec::new(),
        };
        while let Some(frame) = reader.frame(id, state.end)? {
            last_frame = (state.end, frame.len());
            state
                .replay(frame)
                .ok_or_else(|| invalid("it was written by a later version".to_owned()))?;
        }
        for position in (state.end..size).step_by(ALIGNMENT).skip(1) {
            if reader.length(id, position)?.is_some() {
                return Err(invalid(format!("it is damaged at byte {}", state.end)));
            }
        }
        Ok(Self {
            file: Mutex::new(Some(file)),
            id,
            last_frame,
            served: None,
            state: state.into(),
            changed: Condvar::new(),
        })
    }

    /// The target that the first frame of a journal names, if that frame is intact.
    pub(super) fn target_of(file: &dyn BackendFile, id: u64) -> Result<Option<Target>> {
        let mut reader = Reader {
            file,
            size: file.metadata()?.size,
            start: 0,
            buffer: Vec::new(),
        };
        let mut state = State::new();
        Ok(reader
            .frame(id, 0)?
            .and_then(|frame| state.replay(frame))
            .and(state.target))
    }

    /// Lets it take reads and changes. `path`: that of the target in its share.
    pub fn serving(mut self, path: String, mut blocked: BlockedFile) -> Result<Self> {
        if let (position, length @ 1..) = self.last_frame {
            // Its append may have failed, and left it in a cache alone.
            let mut frame = vec![0; length];
            read_exact(&*self.file()?, position, &mut frame)?;
            if !format::is_intact(&frame) {
                return Err(invalid("its last frame has vanished".to_owned()));
            }
            self.file()?.write_at(position, &frame, Stability::Stable)?;
        }
        let state = self.state.get_mut();
        state.size = state.size.max(blocked.metadata.size);
        blocked.size_max = blocked.size_max.max(state.size);
        self.served = Some((
            Target {
                inode: blocked.metadata.key.inode,
                path,
            },
            blocked,
        ));
        Ok(self)
    }

    fn file(&self) -> Result<Arc<dyn BackendFile>> {
        self.file.lock().clone().ok_or_else(closed)
    }

    /// The target that it names. None: it is empty.
    #[must_use]
    pub fn target(&self) -> Option<Target> {
        self.state.lock().target.clone()
    }

    /// How far it is.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.state.lock().progress()
    }

    /// False: changes wait for the merge.
    #[must_use]
    pub fn takes_changes(&self) -> bool {
        self.state.lock().takes_changes()
    }

    /// The size up to which it lets the target grow. None: it is only merged.
    #[must_use]
    pub fn size_max(&self) -> Option<u64> {
        self.served.as_ref().map(|(_, blocked)| blocked.size_max)
    }

    /// The target's metadata, with its changes. None: it is closed, or only merged.
    #[must_use]
    pub fn metadata(&self) -> Option<Metadata> {
        let state = self.state.lock();
        let (_, blocked) = self.served.as_ref().filter(|_| !state.is_closed())?;
        let (size, mut attributes) = (state.size, blocked.metadata.attributes);
        if state.target.is_some() {
            attributes = attributes.without(FileAttributes::NORMAL) | FileAttributes::ARCHIVE;
        }
        // CephFS counts holes as allocated.
        let allocation = meta::shown_allocation(size.next_multiple_of(512), attributes, size, 0);
        Some(Metadata {
            size,
            allocation,
            attributes,
            ..blocked.metadata
        })
    }

    /// Reads the target with its changes. None: try again, or read the merged target.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Option<usize> {
        let (_, blocked) = self.served.as_ref()?;
        let state = Some(self.state.lock()).filter(|state| state.is_readable())?;
        let end = offset
            .saturating_add(buffer.len() as u64)
            .min(state.size)
            .max(offset);
        let changed = state.changed(offset, end);
        drop(state);
        let place = |at: u64| usize::try_from(at - offset).expect("within the buffer");
        if changed.iter().map(|it| it.length()).sum::<u64>() < end - offset {
            blocked
                .data
                .read_at(offset, &mut buffer[..place(end)])
                .ok()?;
        }
        for extent in changed {
            let part = &mut buffer[place(extent.start)..place(extent.end)];
            match extent.position {
                Some(position) => read_exact(&*self.file().ok()?, position, part).ok()?,
                None => part.fill(0),
            }
        }
        // The journal may have been emptied meanwhile.
        self.state.lock().is_readable().then_some(place(end))
    }

    /// Puts a change on stable storage. Concurrent changes share an append. False: try again, or
    /// change the merged target.
    pub fn record(&self, change: Change<'_>) -> bool {
        self.enqueue(change)
            .is_some_and(|append| self.commit(append))
    }

    pub(super) fn enqueue(&self, change: Change<'_>) -> Option<u64> {
        let (target, blocked) = self.served.as_ref()?;
        self.state.lock().enqueue(change, target, blocked.size_max)
    }

    pub(super) fn commit(&self, append: u64) -> bool {
        let mut state = self.state.lock();
        loop {
            if let Some(is_stable) = state.outcome(append) {
                return is_stable;
            }
            let Some((mut frame, position)) = state.begin_append() else {
                self.changed.wait(&mut state);
                continue;
            };
            let written = MutexGuard::unlocked(&mut state, || {
                format::finish(&mut frame, self.id, position);
                self.file()?.write_at(position, &frame, Stability::Stable)
            });
            if let Err(error) = &written {
                tracing::warn!(%error, "a failover journal cannot be written: writes wait for its merge");
            }
            state.end_append(&frame, written.is_ok());
            self.changed.notify_all();
        }
    }

    /// Waits until another try may succeed, but no longer than `limit`.
    pub fn wait(&self, limit: Duration) {
        let mut state = self.state.lock();
        if !state.is_closed() {
            self.changed.wait_for(&mut state, limit);
        }
    }

    /// Does one step of the merge, on one thread at a time. True: the journal is empty on stable
    /// storage. Only then may the target be changed directly.
    ///
    /// # Errors
    /// The next call starts over.
    pub fn merge_step(&self, target: &dyn BackendFile) -> Result<bool> {
        let step = self.state.lock().next_step();
        self.changed.notify_all();
        let done = match step {
            Step::Apply(size, extents) => self.apply(target, size, &extents).map(|()| false),
            Step::Wait => {
                self.wait(APPEND_WAIT);
                Ok(false)
            }
            Step::Discard => self.discard().map(|()| true),
            Step::Stop => Err(closed()),
        };
        done.inspect_err(|_| self.state.lock().step_failed())
    }

    fn apply(&self, target: &dyn BackendFile, size: u64, extents: &[Extent]) -> Result<()> {
        let (file, failures) = (self.file()?, target.sync_failures());
        if target.metadata()?.size < size {
            target.set_len(size)?;
        }
        let read = |extent: &Extent| {
            let Some(position) = extent.position else {
                return Ok(None);
            };
            let mut data = vec![0; usize::try_from(extent.length()).expect("at most a step")];
            read_exact(&*file, position, &mut data).map(|()| Some(data))
        };
        for extent in extents {
            match read(extent)? {
                Some(data) => target.write_at(extent.start, &data, Stability::Cached)?,
                None => target.zero_range(Range {
                    offset: extent.start,
                    length: extent.length(),
                })?,
            }
        }
        if self.target().is_some()
            && let Err(error) = target.mark_for_backup()
        {
            tracing::debug!(%error, "a changed file is not marked for the next backup");
        }
        target.flush()?;
        target.sync_failures().check_since(failures, "")
    }

    /// Empties it on stable storage: through its descriptor, which an eviction invalidates.
    pub fn discard(&self) -> Result<()> {
        let file = self.file()?;
        file.set_len(0)?;
        file.flush()
    }

    /// Ends its use, and gives its file, whose drop may block. Calls in progress may still reach the
    /// storage.
    pub fn close(&self) -> Option<Arc<dyn BackendFile>> {
        self.state.lock().close();
        self.changed.notify_all();
        self.file.lock().take()
    }

    /// Tells whether it was closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed()
    }
}

const APPEND_WAIT: Duration = Duration::from_micros(500);
const READ_AHEAD_BYTES: usize = 4 << 20;

/// Reads a journal forwards, in large pieces.
struct Reader<'a> {
    file: &'a dyn BackendFile,
    size: u64,
    start: u64,
    buffer: Vec<u8>,
}

impl Reader<'_> {
    /// None: the journal ends earlier.
    fn bytes(&mut self, position: u64, length: usize) -> Result<Option<&[u8]>> {
        let left = usize::try_from(self.size.saturating_sub(position)).unwrap_or(usize::MAX);
        if length > left {
            return Ok(None);
        }
        if position + length as u64 > self.start + self.buffer.len() as u64 {
            (self.start, self.buffer) = (position, vec![0; length.max(READ_AHEAD_BYTES).min(left)]);
            read_exact(self.file, position, &mut self.buffer)?;
        }
        let at = usize::try_from(position - self.start).expect("within the buffer");
        Ok(Some(&self.buffer[at..at + length]))
    }

    fn length(&mut self, id: u64, position: u64) -> Result<Option<usize>> {
        Ok(self
            .bytes(position, HEADER_BYTES)?
            .and_then(|header| format::length(header, id, position)))
    }

    fn frame(&mut self, id: u64, position: u64) -> Result<Option<&[u8]>> {
        let Some(length) = self.length(id, position)? else {
            return Ok(None);
        };
        Ok(self
            .bytes(position, length)?
            .filter(|frame| format::is_intact(frame)))
    }
}

fn read_exact(file: &dyn BackendFile, position: u64, buffer: &mut [u8]) -> Result<()> {
    let is_whole = file.read_at(position, buffer)? == buffer.len();
    is_whole
        .then_some(())
        .ok_or_else(|| invalid("it was truncated".to_owned()))
}

fn closed() -> BackendError {
    invalid("it is closed".to_owned())
}

fn invalid(because: String) -> BackendError {
    BackendError::Io {
        op: "reading",
        path: "the failover journal".to_owned(),
        source: io::Error::new(io::ErrorKind::InvalidData, because),
    }
}
