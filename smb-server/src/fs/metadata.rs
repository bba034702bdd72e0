//! Operations on the metadata of an open file: times, attributes and extended attributes.

use std::sync::{Arc, atomic::Ordering};

use smb_backend::{BackendError, Ea, Metadata, SetBasic};
use smb_proto::{
    info::{FileBasicInformation, TimeChange},
    message::change_notify::CompletionFilter,
};
use smb_types::{FileAttributes, FileTime, NtStatus};

use super::{
    Caller, FileOp,
    change::{self, Change},
    change_time,
    data_change::{frozen, mark_for_backup, times_were_set},
    space,
};
use crate::{blocking::blocking, error::Refusal, state::Open};

/// Clients take this for "the feature is absent".
pub(super) const NOT_OFFERED: Refusal = Refusal::new(
    NtStatus::INVALID_DEVICE_REQUEST,
    "the file system does not offer this",
);

/// The file's metadata as the open's client may see them: of a stream, never a directory's.
///
/// # Errors
/// What the file system says.
pub(crate) fn of(open: &Open) -> Result<Metadata, Refusal> {
    let file = open.view()?;
    let mut metadata = blocking(|| file.metadata())?;
    metadata.change = open.deferred_change_time.lock().unwrap_or(metadata.change);
    open.add_attributes_of_name(&mut metadata);
    if !open.is_directory {
        metadata.attributes = metadata.attributes.without(FileAttributes::DIRECTORY);
        if metadata.attributes.is_empty() {
            metadata.attributes = FileAttributes::NORMAL;
        }
    }
    Ok(metadata)
}

/// Sets times and attributes.
// MS-FSA 2.1.5.15.2
pub(crate) async fn set_basic(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    info: &FileBasicInformation,
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::SetBasic)?;
    let cleared = super::conflicts::before_times(caller, open).await;
    let result = cleared.and_then(|_access| change_basic(caller, &mut change, info));
    change.finish(caller, result).await
}

/// The times that a request freezes and thaws, as bits of [`frozen`].
#[derive(Default)]
struct Freezing {
    freeze: u64,
    thaw: u64,
}

impl Freezing {
    /// The time to set. A time that was set is no longer changed by operations through this open.
    fn read(&mut self, time: FileTime, bit: u64) -> Result<Option<FileTime>, Refusal> {
        match TimeChange::of(time) {
            TimeChange::Keep => {}
            TimeChange::Freeze => self.freeze |= bit,
            TimeChange::Thaw => self.thaw |= bit,
            TimeChange::Set(time) if i64::try_from(time.0).is_err() => {
                return Err(Refusal::invalid("a negative time"));
            }
            TimeChange::Set(time) => {
                self.freeze |= bit;
                return Ok(Some(time));
            }
        }
        Ok(None)
    }
}

fn change_basic(
    caller: &dyn Caller,
    change: &mut Change<'_>,
    info: &FileBasicInformation,
) -> Result<(), Refusal> {
    change.file()?;
    let (open, mut times) = (change.open, Freezing::default());
    let set = SetBasic {
        attributes: attributes(open, info.file_attributes)?,
        creation: times.read(info.creation_time, frozen::CREATION)?,
        last_access: times.read(info.last_access_time, frozen::ACCESS)?,
        last_write: times.read(info.last_write_time, frozen::WRITE)?,
    };
    let new_time = times.read(info.change_time, frozen::CHANGE)?;
    let time = match new_time {
        None if times.freeze & frozen::CHANGE != 0 => Some(of(open)?.change),
        None => change_time::to_keep(open)?,
        time => time,
    };
    change.notify = filter_of(&set);
    if set != SetBasic::default() {
        // A WRITE meanwhile checks whether the mark for the next backup is still there.
        let takes_mark = (set.attributes).is_some_and(|new| !new.contains(FileAttributes::ARCHIVE));
        let _unmarking = takes_mark.then(|| caller.server().backup_marks.unmark());
        change.apply(caller, |file| Ok(file.set_basic(&set)?))?;
    }
    let is_stored =
        set != SetBasic::default() || new_time.is_some() || times.thaw & frozen::CHANGE != 0;
    if let Some(time) = time.filter(|_| is_stored) {
        change.apply(caller, |_| change_time::set(open, time))?;
    }
    times_were_set(open, &set, new_time, times.thaw);
    open.frozen_times.fetch_and(!times.thaw, Ordering::AcqRel);
    open.frozen_times.fetch_or(times.freeze, Ordering::AcqRel);
    let is_frozen = open.frozen_times.load(Ordering::Acquire) & frozen::CHANGE != 0;
    change_time::hold(open, time.filter(|_| is_frozen));
    if times.freeze | times.thaw != 0 {
        keep_frozen(caller, open, (&times, set.last_write), time)?;
    }
    Ok(())
}

/// Notes the values of the frozen times for a reclaim.
fn keep_frozen(
    caller: &dyn Caller,
    open: &Open,
    (times, write_time): (&Freezing, Option<FileTime>),
    change_time: Option<FileTime>,
) -> Result<(), Refusal> {
    let optional = open.optional();
    if (times.freeze | times.thaw) & frozen::WRITE != 0 {
        let owed = optional.owed_write_time.lock().take();
        let time = write_time
            .or(owed)
            .map_or_else(|| of(open).map(|it| it.last_write), Ok)?;
        let mut kept = optional.kept.lock();
        (kept.write_time, kept.frozen_at) = (Some(time), caller.server().clock.now());
    }
    optional.kept.lock().change_time = change_time;
    Ok(())
}

fn filter_of(set: &SetBasic) -> CompletionFilter {
    let parts = [
        (set.attributes.is_some(), CompletionFilter::ATTRIBUTES),
        (set.creation.is_some(), CompletionFilter::CREATION),
        (set.last_access.is_some(), CompletionFilter::LAST_ACCESS),
        (set.last_write.is_some(), CompletionFilter::LAST_WRITE),
    ];
    let named = parts.into_iter().filter(|(is_set, _)| *is_set);
    named.fold(CompletionFilter::NONE, |all, (_, filter)| all | filter)
}

// MS-FSA 2.1.5.15.2
// Zero keeps the attributes; DIRECTORY must be true if named; a directory is never temporary. Bits
// that cannot be set here, or are not known, are passed over: copies of files bring along what
// their source had.
fn attributes(open: &Open, info: FileAttributes) -> Result<Option<FileAttributes>, Refusal> {
    if info.is_empty() {
        return Ok(None);
    }
    if info.contains(FileAttributes::DIRECTORY) && !open.is_directory {
        return Err(Refusal::invalid("a file that is to be a directory"));
    }
    if open.is_directory && info.contains(FileAttributes::TEMPORARY) {
        return Err(Refusal::new(
            NtStatus::INVALID_PARAMETER,
            "a temporary directory",
        ));
    }
    let shown = FileAttributes::READONLY | FileAttributes::HIDDEN | FileAttributes::SYSTEM;
    if crate::state::junction::is_junction(open) && !of(open)?.attributes.contains(info & shown) {
        let because = "a symbolic link of the file system stores no attributes";
        return Err(Refusal::new(NtStatus::ACCESS_DENIED, because));
    }
    Ok(Some(info.without(FileAttributes::NORMAL)))
}

/// Sets each extended attribute of a list; an empty value removes it.
// MS-FSA 2.1.5.15.5
pub(crate) async fn set_eas(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    eas: &[Ea],
) -> Result<(), Refusal> {
    let server = Arc::clone(caller.server());
    change::run(caller, open, FileOp::SetEas, |file| {
        file.set_eas(eas)?;
        mark_for_backup(&server, open, file);
        Ok(())
    })
    .await
}

/// Marks a file as sparse, or removes the mark.
// MS-FSA 2.1.5.10.36
pub(crate) async fn set_sparse(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    is_sparse: bool,
) -> Result<(), Refusal> {
    change::run(caller, open, FileOp::SetSparse, |file| {
        if !is_sparse {
            space::before_filling(open, &**file)?;
        }
        Ok(file.set_sparse(is_sparse)?)
    })
    .await
}

/// Turns the file system's checksums of a file on or off. A change that the file system cannot make
/// is answered as NTFS answers all of them.
pub(crate) async fn set_integrity(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    is_on: bool,
) -> Result<(), Refusal> {
    change::run(caller, open, FileOp::SetIntegrity, |file| {
        match file.extras().ok_or(NOT_OFFERED)?.set_checksums(is_on) {
            Err(BackendError::NotSupported { .. }) => Err(NOT_OFFERED),
            result => Ok(result?),
        }
    })
    .await
}
