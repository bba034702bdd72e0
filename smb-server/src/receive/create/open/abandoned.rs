//! Files that a CREATE has made and not finished (docs/design/files.md, Files that are being made).
//! Their creator holds the name. If no open does, the creator's node has died, and the file, which
//! no client has heard of, is removed.

use persistence_model::Outcome;
use smb_backend::FileKind;
use smb_types::NtStatus;

use super::super::{target::Found, target_file::TargetFile};
use super::{OpenAttempt, Wanted, is_known_replay, new_stream::anonymous};
use crate::{error::Refusal, store::StoreExt as _};

impl OpenAttempt<'_> {
    /// Waits until an unfinished file is finished, or removes it. True: look at the name again.
    pub(super) async fn wait_for_creator(
        &mut self,
        target: &TargetFile<'_>,
        found: &Found,
    ) -> Result<bool, Refusal> {
        if !is_unfinished(found) || std::mem::replace(&mut self.has_checked_creator, true) {
            return Ok(false);
        }
        if self.ctx.header.is_replay() {
            self.ctx.server.store.catch_up().await?;
            self.is_known = is_known_replay(self.ctx, self.params);
            if self.is_known {
                return Ok(true);
            }
        }
        let is_directory = found.metadata.is_directory();
        let kind = if is_directory {
            FileKind::Directory
        } else {
            FileKind::File
        };
        // Only a client that could have made the file removes it.
        let Ok(may) = target.may_create(kind) else {
            return Ok(false);
        };
        let wanted = Wanted {
            claim: target.claim_of(found),
            is_directory,
            ..Wanted::default()
        };
        let request = anonymous(self.request(wanted)?);
        let reservation = match self.reserve(&request).await? {
            Outcome::Reserved { open, .. } => open,
            Outcome::Refused(status) => return Err(Refusal::new(status, "the file is being made")),
            _ => {
                return Err(Refusal::new(
                    NtStatus::FILE_NOT_AVAILABLE,
                    "rejected by the records",
                ));
            }
        };
        let (key, store) = (found.metadata.key, &self.ctx.server.store);
        let (file, node) = (target.tree.share.file_key(key), store.node());
        let is_in_use = store.with_state(|state| {
            state.has_record_of(file) || state.may_be_open_elsewhere(file, node)
        });
        let is_same = |now: &Found| now.metadata.key == key && is_unfinished(now);
        if !is_in_use
            && store.lease_valid()
            && target
                .find()
                .is_ok_and(|now| now.as_ref().is_some_and(is_same))
            && let Err(error) = target.remove_abandoned(&may, key)
        {
            tracing::debug!(%error, "a file that was being made when its node died is not removed");
        }
        self.abort(reservation).await;
        Ok(true)
    }
}

/// A file with data was given the mode of unfinished files by hand.
fn is_unfinished(found: &Found) -> bool {
    let metadata = &found.metadata;
    found.stream.is_none()
        && metadata.is_unfinished()
        && (metadata.is_directory() || metadata.size == 0)
}
