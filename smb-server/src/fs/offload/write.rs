//! Writes the data of a token: by shared blocks or `copy_file_range`. The target does not grow.

use std::sync::Arc;

use persistence_model::{FileKey, Open as Record, State};
use smb_backend::{BackendFile, Range, Stability, Want};
use smb_proto::fsctl::offload::OffloadToken;
use smb_types::{AccessMask, NtStatus};

use super::{Token, version_of, within};
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        Caller, FileOp,
        change::{Change, Step},
        data, metadata,
        target::Target,
    },
    state::{Open, Share},
    store::StoreExt as _,
};

const INVALID: Refusal = Refusal::new(
    NtStatus::INVALID_TOKEN,
    "the token is unknown, or its data have changed",
);

/// Writes the data of a token, from `skipped` on, to a range. Tells how many bytes that were.
pub(crate) async fn write(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    range: Range,
    token: &OffloadToken,
    skipped: u64,
) -> Result<u64, Refusal> {
    let op = if token.is_zeros() {
        FileOp::Zero
    } else {
        FileOp::OffloadWrite
    };
    let mut change = Change::begin(caller, open, op)?;
    let result = async {
        change.file()?;
        let length = within(metadata::of(open)?.size, range.offset, range.length)?;
        if token.is_zeros() {
            data::zero_range(caller, &mut change, Range { length, ..range }).await?;
            return Ok(length);
        }
        // Another node may have made the key and the open a moment ago.
        caller.server().store.catch_up().await?;
        let key = caller.server().store.with_state(State::cluster_key);
        let token = key
            .and_then(|key| Token::decode(token, &key))
            .ok_or(INVALID)?;
        let left = token.length.checked_sub(skipped).filter(|left| *left > 0);
        let length = length.min(left.ok_or(Refusal::invalid("behind the end of the token"))?);
        let source = Source::of(caller, open, token).await?;
        let to = Range { length, ..range };
        source
            .copy(caller, &mut change, token.offset + skipped, to)
            .await?;
        Ok(length)
    }
    .await;
    change.finish(caller, result).await
}

/// The file behind a token.
struct Source {
    token: Token,
    share: Arc<Share>,
    key: FileKey,
    file: Arc<dyn BackendFile>,
}

impl Source {
    async fn of(caller: &dyn Caller, target: &Open, token: Token) -> Result<Self, Refusal> {
        let (server, user) = (caller.server(), caller.session()?.user().ok_or(INVALID)?);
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
        let (features, from) = (share.features(), caller.connection().peer.ip());
        let (_, allowed) = server.token_at(caller.session()?, (&share, &features.rules), from)?;
        let path = Target::of_record(&record.path).ok_or(INVALID)?.path;
        let may_read = allowed.contains(AccessMask::READ_DATA) && !features.vetoes(&path);
        let names = share
            .names()
            .filter(|_| may_read && (caller.is_encrypted() || !share.encrypts()))
            .ok_or(INVALID)?;
        let file = blocking(|| names.reopen(&record, &path, None, Want::READ))
            .map_err(|_| INVALID)?
            .file;
        let source = Self {
            token,
            share,
            key,
            file,
        };
        if source.share.file_key(source.file.key()) != key {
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
        caller: &mut dyn Caller,
        change: &mut Change<'_>,
        from: u64,
        to: Range,
    ) -> Result<(), Refusal> {
        let is_same = self.key == change.open.file;
        if is_same && from.abs_diff(to.offset) < to.length {
            return Err(INVALID);
        }
        change.read_through(&self.share);
        let mut done = 0;
        while done < to.length {
            let length = change.step_bytes().min(to.length - done);
            let source = Range {
                offset: from + done,
                length,
            };
            self.step(caller, change, source, to.offset + done).await?;
            done += length;
        }
        if is_same {
            Ok(())
        } else {
            self.check_unchanged()
        }
    }

    /// Copies a range. Its holes are not copied, and do not count for the rate limit.
    async fn step(
        &self,
        caller: &mut dyn Caller,
        change: &mut Change<'_>,
        from: Range,
        offset: u64,
    ) -> Result<(), Refusal> {
        let ranges = blocking(|| self.file.allocated_ranges(from, usize::MAX))?;
        let (to, bytes) = (
            Range { offset, ..from },
            ranges.iter().map(|data| data.length).sum(),
        );
        change
            .enter(
                caller,
                Step {
                    range: Some(to),
                    bytes,
                },
            )
            .await?;
        let open = self.token.open;
        if caller.server().store.with_state(|state| {
            state.open(open).is_none()
                || state.lock_conflict(&self.key, open, from.offset, from.length, false)
        }) {
            return Err(INVALID);
        }
        change.write(caller, (to, Stability::Cached), |file, _| {
            let mut done = 0;
            for data in ranges {
                let start = data.offset - from.offset;
                clear(file, offset + done, start - done)?;
                done = start
                    + file.copy_from(offset + start, &*self.file, data.offset, data.length)?;
            }
            // Also the last sector of a token, which has zeros behind the end of its file.
            clear(file, offset + done, to.length - done)
        })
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
