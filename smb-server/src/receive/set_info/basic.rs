//! FileBasicInformation: times and attributes (MS-FSA 2.1.5.15.2).

use std::sync::{Arc, atomic::Ordering};

use smb_backend::SetBasic;
use smb_proto::{
    info::{FileBasicInformation, TimeChange},
    message::change_notify::CompletionFilter,
};
use smb_types::{AccessMask, FileAttributes, FileTime, NtStatus};

use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        change_time, conflicts,
        data_change::{self, frozen},
        metadata, parent_lease,
    },
    notify,
    receive::RequestContext,
    state::Open,
};

/// Sets what the buffer names.
pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    buffer: &[u8],
) -> Result<(), Refusal> {
    let file = open.file_with(AccessMask::WRITE_ATTRIBUTES)?;
    let info = FileBasicInformation::decode(buffer)?;
    let attributes = attributes(open, info.file_attributes)?;
    let mut freeze = 0;
    let mut thaw = 0;
    let mut time = |time: FileTime, bit: u64| -> Result<Option<FileTime>, Refusal> {
        match TimeChange::of(time) {
            TimeChange::Keep => Ok(None),
            TimeChange::Freeze => {
                freeze |= bit;
                Ok(None)
            }
            TimeChange::Thaw => {
                thaw |= bit;
                Ok(None)
            }
            TimeChange::Set(time) if i64::try_from(time.0).is_err() => {
                Err(Refusal::invalid("a negative time"))
            }
            TimeChange::Set(time) => {
                // MS-FSA 2.1.5.15.2
                // A time that was set is no longer changed by what goes on through this open.
                freeze |= bit;
                Ok(Some(time))
            }
        }
    };
    let creation = time(info.creation_time, frozen::CREATION)?;
    let last_access = time(info.last_access_time, frozen::ACCESS)?;
    let last_write = time(info.last_write_time, frozen::WRITE)?;
    let change_time = match (
        time(info.change_time, frozen::CHANGE)?,
        TimeChange::of(info.change_time),
    ) {
        (None, TimeChange::Freeze) => Some(metadata::of(open)?.change),
        (None, _) => change_time::to_keep(open)?,
        (time, _) => time,
    };
    conflicts::check_still_owned(ctx, open)?;
    let set = SetBasic {
        creation,
        last_access,
        last_write,
        attributes,
    };
    if set != SetBasic::default() {
        // A WRITE meanwhile looks whether the mark for the next backup is still there.
        let takes_mark = attributes.is_some_and(|new| !new.contains(FileAttributes::ARCHIVE));
        let _unmarking = takes_mark.then(|| ctx.server.backup_marks.unmark());
        blocking(|| file.set_basic(&set))?;
    }
    let is_changed = set != SetBasic::default()
        || matches!(TimeChange::of(info.change_time), TimeChange::Set(_));
    if let Some(time) = change_time.filter(|_| is_changed || thaw & frozen::CHANGE != 0) {
        change_time::set(open, time)?;
    }
    if is_changed {
        blocking(|| data_change::flush_if_write_through(open, file))?;
    }
    open.frozen_times.fetch_and(!thaw, Ordering::AcqRel);
    open.frozen_times.fetch_or(freeze, Ordering::AcqRel);
    conflicts::check_still_owned(ctx, open)?;
    report(
        ctx,
        open,
        &set,
        !matches!(TimeChange::of(info.change_time), TimeChange::Keep),
    );
    Ok(())
}

fn report(ctx: &RequestContext, open: &Open, set: &SetBasic, sets_change_time: bool) {
    let parts = [
        (set.attributes.is_some(), CompletionFilter::ATTRIBUTES),
        (set.creation.is_some(), CompletionFilter::CREATION),
        (set.last_access.is_some(), CompletionFilter::LAST_ACCESS),
        (set.last_write.is_some(), CompletionFilter::LAST_WRITE),
    ];
    let filter = parts
        .into_iter()
        .filter(|(set, _)| *set)
        .fold(CompletionFilter::NONE, |all, (_, filter)| all | filter);
    if !filter.is_empty() {
        notify::changed(&ctx.server, open, filter);
    } else if !sets_change_time {
        return;
    }
    let path = open.path.read().clone();
    parent_lease::changed_through(&ctx.server, open, &path);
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
    Ok(Some(info.without(FileAttributes::NORMAL)))
}
