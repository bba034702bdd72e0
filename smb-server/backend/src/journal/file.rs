//! An open journal: does the I/O that its state machine asks for. Calls block for the storage, but
//! never for the merge.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use smb_types::{FileAttributes, FileTime};

use super::{
    blocked::BlockedFile,
    budget::Allowance,
    extents::Extent,
    format::{self, ALIGNMENT, Change, Entry, Origin, Place, Target},
    proof::{Claims, Unproven, Warrant},
    reader::{Reader, invalid, read_exact},
    state::{Progress, State, Step},
};
use crate::{BackendError, BackendFile, FileKey, Metadata, Range, Result, Stability, meta};

/// The journal of one file.
#[derive(Debug)]
pub struct Journal {
    /// None once it is closed: an open file would need a recovery at the next failover.
    file: Mutex<Option<Arc<dyn BackendFile>>>,
    id: u64,
    /// The identity and the write time of its file, when it was loaded.
    found: (Place, FileTime),
    /// The position of the last frame that was loaded, and its length.
    last_frame: (u64, usize),
    /// None: it is only merged.
    served: Option<(Target, BlockedFile)>,
    /// What its first frame gets.
    origin: Option<Origin>,
    /// The only file that it can be merged into.
    admitted: OnceLock<FileKey>,
    is_prepared: AtomicBool,
    pub(super) state: Mutex<State>,
    changed: Condvar,
}

/// Whether a journal is the file that its writer created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provenance {
    /// It is, so its inode numbers are those of this file system.
    Original,
    /// It is a copy. Its inode numbers may be those of unrelated files.
    Copy,
    /// It has no origin.
    Unknown,
}

impl Provenance {
    pub(super) fn of(origin: Option<Origin>, found_at: Place) -> Self {
        match origin {
            Some(origin) if origin.place.is(found_at) => Self::Original,
            Some(_) => Self::Copy,
            None => Self::Unknown,
        }
    }
}

/// Why a file was not admitted as the target of a journal.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    /// The journal may not continue this file.
    #[error(transparent)]
    Unproven(Unproven),
    /// The file or the journal cannot be read.
    #[error(transparent)]
    Storage(BackendError),
}

/// The identity of a journal's file, and its metadata.
pub(super) fn place_of(file: &dyn BackendFile) -> Result<(Place, Metadata)> {
    let metadata = file.metadata()?;
    let place = Place {
        file_system: file.file_system_id()?,
        inode: metadata.key.inode,
        generation: metadata.key.generation,
    };
    Ok((place, metadata))
}

impl Journal {
    /// Reads a whole journal, and changes nothing. A torn last frame was never acknowledged.
    ///
    /// # Errors
    /// An earlier frame is damaged, or the file cannot be read.
    pub fn load(file: Arc<dyn BackendFile>, id: u64) -> Result<Self> {
        let (
            place,
            Metadata {
                size, last_write, ..
            },
        ) = place_of(&*file)?;
        let (mut state, mut reader, mut last_frame) =
            (State::new(), Reader::new(&*file, size), (0, 0));
        while let Some(frame) = reader.frame(id, state.end)? {
            last_frame = (state.end, frame.len());
            state
                .replay(frame)
                .ok_or_else(|| invalid("it was written by a later version".to_owned()))?;
        }
        for position in (state.end..size).step_by(ALIGNMENT).skip(1) {
            if reader.length(id, position)?.is_some() {
                return Err(damaged(state.end));
            }
        }
        if state.end > 0 && state.target.is_none() {
            return Err(damaged(0));
        }
        Ok(Self {
            file: Mutex::new(Some(file)),
            id,
            found: (place, last_write),
            last_frame,
            served: None,
            origin: None,
            admitted: OnceLock::new(),
            is_prepared: AtomicBool::new(false),
            state: state.into(),
            changed: Condvar::new(),
        })
    }

    /// Tells whether it is a copy.
    #[must_use]
    pub fn provenance(&self) -> Provenance {
        Provenance::of(self.state.lock().origin, self.found.0)
    }

    /// Allows the merge into a file, if the journal continues that file in its present state. A
    /// file that was admitted before stays so.
    pub fn admit(&self, target: &dyn BackendFile, warrant: Warrant) -> Result<(), AdmitError> {
        if self.admitted.get() == Some(&target.key()) {
            return Ok(());
        }
        let mut metadata = target.metadata().map_err(AdmitError::Storage)?;
        metadata.change = target.last_change().map_err(AdmitError::Storage)?;
        self.prove(&metadata, warrant)
    }

    fn prove(&self, file: &Metadata, warrant: Warrant) -> Result<(), AdmitError> {
        let state = self.state.lock();
        if let Some(target) = &state.target {
            let claims = Claims {
                inode: target.inode,
                origin: state.origin,
                sizes: (state.first_size.unwrap_or(0), state.size),
                has_begun_merge: state.has_begun_merge,
                found_at: self.found.0,
                written: self.found.1,
            };
            claims.prove(file, warrant).map_err(AdmitError::Unproven)?;
        }
        if *self.admitted.get_or_init(|| file.key) != file.key {
            return Err(AdmitError::Unproven(Unproven::OtherFile));
        }
        Ok(())
    }

    /// Lets a recorded journal take reads and changes, and admits its target. `path`: that of the
    /// target in its share.
    pub fn serving(mut self, path: String, mut blocked: BlockedFile) -> Result<Self, AdmitError> {
        self.prove(&blocked.metadata, Warrant::Recorded)?;
        self.sync_last_frame().map_err(AdmitError::Storage)?;
        let (state, metadata) = (self.state.get_mut(), &blocked.metadata);
        state.size = state.size.max(metadata.size);
        blocked.size_max = blocked.size_max.max(state.size);
        self.origin = Some(Origin {
            place: self.found.0,
            generation: metadata.key.generation,
            last_write: metadata.last_write,
            change: (metadata.change, blocked.change_max),
        });
        let inode = metadata.key.inode;
        self.served = Some((Target { inode, path }, blocked));
        Ok(self)
    }

    /// Limits the disk space of its further changes.
    #[must_use]
    pub fn within(mut self, allowance: Allowance) -> Self {
        self.state.get_mut().allowance = Some(allowance);
        self
    }

    /// Keeps a new journal readable for the nodes of the last release. Call it after
    /// [`Self::serving`].
    #[must_use]
    pub fn without_origin(mut self) -> Self {
        self.origin = None;
        self
    }

    /// Its append may have failed, and left it in a cache alone.
    fn sync_last_frame(&self) -> Result<()> {
        let (position, length @ 1..) = self.last_frame else {
            return Ok(());
        };
        let mut frame = vec![0; length];
        read_exact(&*self.file()?, position, &mut frame)?;
        if !format::is_intact(&frame) {
            return Err(invalid("its last frame has vanished".to_owned()));
        }
        self.file()?.write_at(position, &frame, Stability::Stable)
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

    /// Where Ceph stores the journal itself. Blocks.
    #[must_use]
    pub fn ceph_layout(&self) -> Option<crate::CephLayout> {
        crate::CephLayout::of_file(&*self.file().ok()?)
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
        (self.state.lock()).enqueue(change, (target, self.origin), blocked.size_max)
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
    /// The target was not [admitted](Self::admit), or a call has failed. The next call starts over.
    pub fn merge_step(&self, target: &dyn BackendFile) -> Result<bool> {
        if self.admitted.get() != Some(&target.key()) {
            return Err(invalid("it is not proved to continue this file".to_owned()));
        }
        if !self.is_prepared.load(Relaxed) {
            self.prepare_merge()?;
            self.is_prepared.store(true, Relaxed);
        }
        let mut state = self.state.lock();
        let (step, has_changes) = (state.next_step(), state.target.is_some());
        drop(state);
        self.changed.notify_all();
        let done = match step {
            Step::Announce => self.announce_merge().map(|()| false),
            Step::Apply(size, extents) => self
                .apply(target, (size, has_changes), &extents)
                .map(|()| false),
            Step::Wait => {
                self.wait(APPEND_WAIT);
                Ok(false)
            }
            Step::Discard => self.discard().map(|()| true),
            Step::Stop => Err(closed()),
        };
        done.inspect_err(|_| self.state.lock().step_failed())
    }

    /// The merge takes data from the journal without their checksums. While the journal was served,
    /// a restore may have overwritten it.
    fn prepare_merge(&self) -> Result<()> {
        if self.served.is_none() {
            return self.sync_last_frame();
        }
        let (file, end, mut position) = (self.file()?, self.state.lock().end, 0);
        let mut reader = Reader::new(&*file, file.metadata()?.size.min(end));
        while position < end {
            let frame = reader.frame(self.id, position)?;
            let length = frame.ok_or_else(|| damaged(position))?.len();
            position += length.next_multiple_of(ALIGNMENT) as u64;
        }
        Ok(())
    }

    /// Explains the changes of the target to the next holder.
    fn announce_merge(&self) -> Result<()> {
        let append = self.state.lock().enqueue_announcement();
        if append.is_some_and(|append| self.commit(append)) {
            return Ok(());
        }
        // No append follows a failed one, so this frame can take its place.
        let (mut frame, position) = (Vec::new(), self.state.lock().end);
        format::push(&mut frame, &Entry::Merge);
        format::finish(&mut frame, self.id, position);
        match self.file()?.write_at(position, &frame, Stability::Stable) {
            Ok(()) => _ = self.state.lock().replay(&frame),
            // Only the merge frees that space. If it is interrupted, an operator must decide.
            Err(BackendError::NoSpace { .. } | BackendError::OverQuota { .. }) => {
                self.state.lock().merges_unannounced = true;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn apply(
        &self,
        target: &dyn BackendFile,
        (size, has_changes): (u64, bool),
        extents: &[Extent],
    ) -> Result<()> {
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
        if has_changes && let Err(error) = target.mark_for_backup() {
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

fn damaged(position: u64) -> BackendError {
    invalid(format!("it is damaged at byte {position}"))
}

fn closed() -> BackendError {
    invalid("it is closed".to_owned())
}
