//! FSCTL_OFFLOAD_WRITE: by shared blocks or `copy_file_range`. The target does not grow.

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{FileKey, IoKind, Open as Record};
use smb_backend::{BackendFile, Range, Stability, Want};
use smb_proto::fsctl::offload::{OffloadWriteRequest, OffloadWriteResponse};
use smb_proto::{
    message::{change_notify::CompletionFilter, ioctl::IoctlRequest},
    wire::len_u32,
};
use smb_types::{AccessMask, NtStatus};

use super::{SECTOR_BYTES, TOO_SMALL, Token, version_of, within};
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts::{self, Touch},
        data_change::{self, change_data, note_written},
        long_work::{LongWork, STEP_BYTES, long_call},
        metadata,
        target::Target,
    },
    notify,
    receive::{
        RequestContext,
        ioctl::{Output, zero_data::zero_range},
    },
    state::Open,
    store::StoreExt as _,
};

const INVALID: Refusal = Refusal::new(
    NtStatus::INVALID_TOKEN,
    "the token is unknown, or its data have changed",
);

pub(in super::super) async fn write(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let size = len_u32(OffloadWriteResponse::SIZE);
    let input = OffloadWriteRequest::decode(&request.input)
        .ok()
        .filter(|_| request.max_output_response >= size)
        .ok_or(TOO_SMALL)?;
    if input.size != len_u32(OffloadWriteRequest::SIZE)
        || !input.transfer_offset.is_multiple_of(SECTOR_BYTES)
    {
        return Err(Refusal::invalid("Size or TransferOffset"));
    }
    if open.is_directory || open.stream.is_some() {
        return Err(Refusal::new(
            NtStatus::OFFLOAD_WRITE_FILE_NOT_SUPPORTED,
            "not the data of a file",
        ));
    }
    open.require_any(AccessMask::WRITE_DATA)?;
    let offset = input.file_offset;
    let mut length = within(metadata::of(open)?.size, offset, input.copy_length)?;
    if input.token.is_zeros() {
        zero_range(ctx, open, offset, offset + length).await?;
    } else {
        // Another node may have made the key and the open a moment ago.
        ctx.server.store.catch_up().await?;
        let key = ctx
            .server
            .store
            .with_state(persistence_model::State::cluster_key);
        let token = key
            .and_then(|key| Token::decode(&input.token, &key))
            .ok_or(INVALID)?;
        let left = token
            .length
            .checked_sub(input.transfer_offset)
            .filter(|left| *left > 0);
        length = length.min(left.ok_or(Refusal::invalid("behind the end of the token"))?);
        let source = Source::of(ctx, open, token).await?;
        source
            .copy(
                ctx,
                open,
                token.offset + input.transfer_offset,
                Range { offset, length },
            )
            .await?;
    }
    let length_written = length.next_multiple_of(SECTOR_BYTES).min(input.copy_length);
    Ok((
        OffloadWriteResponse {
            size,
            length_written,
        }
        .to_bytes(),
        NtStatus::SUCCESS,
    ))
}

/// The file behind a token.
struct Source {
    token: Token,
    key: FileKey,
    file: Arc<dyn BackendFile>,
}

impl Source {
    async fn of(ctx: &RequestContext, target: &Open, token: Token) -> Result<Self, Refusal> {
        let (server, user) = (&ctx.server, ctx.session()?.user().ok_or(INVALID)?);
        let is_bearers = |record: &&Record| {
            *record.user == user.sid
                && record.client_guid == target.client_guid
                && record.granted_access.contains(AccessMask::READ_DATA)
        };
        let found = server.store.with_state(|state| {
            let record = state.open(token.open).filter(is_bearers)?;
            Some((
                record.clone(),
                record.file?,
                state.share(record.share)?.name.clone(),
            ))
        });
        let (record, key, share) = found
            .filter(|_| server.store.log_time() <= token.expires)
            .ok_or(INVALID)?;
        let share = server.share(&share).await.map_err(|_| INVALID)?;
        // A token carries no data past the rules of its share.
        let may_read = share.rules().is_some_and(|rules| {
            let token = ctx.session().and_then(|session| server.token(session));
            token.is_ok_and(|token| {
                rules
                    .maximal(&token, ctx.connection.peer.ip())
                    .contains(AccessMask::READ_DATA)
            })
        });
        let names = share
            .names()
            .filter(|_| may_read && (ctx.is_encrypted() || !share.encrypts()))
            .ok_or(INVALID)?;
        let path = Target::of_record(&record.path).ok_or(INVALID)?.path;
        let file = blocking(|| names.reopen(&record, &path, None, Want::READ))
            .map_err(|_| INVALID)?
            .file;
        let source = Self { token, key, file };
        if share.file_key(source.file.key()) != key {
            return Err(INVALID);
        }
        source.check_unchanged().map(|()| source)
    }

    fn check_unchanged(&self) -> Result<(), Refusal> {
        let mut file = blocking(|| self.file.metadata())?;
        file.change = blocking(|| self.file.last_change())?;
        if version_of(&file) == self.token.version {
            Ok(())
        } else {
            Err(INVALID)
        }
    }

    async fn copy(
        &self,
        ctx: &mut RequestContext,
        open: &Arc<Open>,
        from: u64,
        to: Range,
    ) -> Result<(), Refusal> {
        let (file, is_same) = (
            open.file_with(AccessMask::WRITE_DATA)?,
            self.key == open.file,
        );
        if is_same && from.abs_diff(to.offset) < to.length {
            return Err(INVALID);
        }
        open.modified.store(true, Ordering::Release);
        let (mut work, mut done) = (LongWork::begin(ctx), 0);
        while done < to.length {
            let (offset, length) = (to.offset + done, STEP_BYTES.min(to.length - done));
            let guard = conflicts::check_conflicts(
                ctx,
                open,
                IoKind::Write,
                Some(Touch { offset, length }),
            )
            .await?;
            let copied = blocking(|| {
                change_data(&ctx.server, open, file, || {
                    self.step(ctx, from + done, &**file, Range { offset, length })
                })
            });
            note_written(open, offset, length, Stability::Cached);
            crate::share_limits::count_copy(&ctx.server, &open.tree.share, length);
            drop(guard);
            copied?;
            done += length;
            work.pause(ctx, open).await?;
        }
        notify::changed(&ctx.server, open, CompletionFilter::LAST_WRITE);
        if !is_same {
            self.check_unchanged()?;
        }
        let (target, file) = (Arc::clone(open), Arc::clone(file));
        long_call(ctx, open, move || {
            data_change::flush_if_write_through(&target, &file)
        })
        .await??;
        conflicts::check_still_owned(ctx, open)
    }

    fn step(
        &self,
        ctx: &RequestContext,
        from: u64,
        file: &dyn BackendFile,
        to: Range,
    ) -> Result<(), Refusal> {
        let (store, open) = (&ctx.server.store, self.token.open);
        if store.with_state(|state| {
            state.open(open).is_none()
                || state.lock_conflict(&self.key, open, from, to.length, false)
        }) {
            return Err(INVALID);
        }
        let source = Range {
            offset: from,
            length: to.length,
        };
        let mut done = 0;
        for data in self.file.allocated_ranges(source, usize::MAX)? {
            let start = data.offset - from;
            clear(file, to.offset + done, start - done)?;
            done =
                start + file.copy_from(to.offset + start, &*self.file, data.offset, data.length)?;
        }
        // Also the last sector of a token, which has zeros behind the end of its file.
        clear(file, to.offset + done, to.length - done)
    }
}

/// Makes a range read as zeros; its holes stay holes.
fn clear(file: &dyn BackendFile, offset: u64, length: u64) -> Result<(), Refusal> {
    if length == 0 {
        return Ok(());
    }
    let data = file.allocated_ranges(Range { offset, length }, usize::MAX)?;
    Ok(data
        .into_iter()
        .try_for_each(|range| file.clear_range(range))?)
}
