//! A replayed CREATE continues the reservation that its first try has left.

use persistence_model::{Open, OpenId, State};
use smb_backend::BackendError;
use smb_types::{CreateAction, NtStatus};

use super::{Failure, FileChange, OpenAttempt};
use crate::{
    error::Refusal,
    fs::{create::target_file::TargetFile, target::Found},
    store::StoreExt as _,
};

/// What a reservation was made for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Create,
    Overwrite,
    /// To ask the records whether a CREATE is a replay. It changes nothing.
    Inquiry,
}

impl Purpose {
    fn of(reservation: &Open) -> Self {
        match (reservation.file, reservation.request.as_deref()) {
            (None, Some(request)) if request.replay && request.claim.is_none() => Self::Inquiry,
            (None, _) => Self::Create,
            (Some(_), Some(request)) if request.overwrites => Self::Overwrite,
            (Some(file), Some(request)) if file != file.unnamed() && request.claim.is_some() => {
                Self::Create
            }
            (Some(_), _) => Self::Inquiry,
        }
    }
}

impl OpenAttempt<'_> {
    /// Takes up a reservation whose first owner died before it confirmed. What was to be created is
    /// made, or is there already and is its own; what was to be overwritten is overwritten again.
    pub(super) fn take_up(
        &self,
        target: &TargetFile<'_>,
        reservation: OpenId,
    ) -> Result<FileChange, Failure> {
        let store = &self.caller.server().store;
        let Some(record) = store.with_state(|state| state.open(reservation).cloned()) else {
            return Ok(FileChange::NameChanged);
        };
        let purpose = Purpose::of(&record);
        // Its first try has not begun to make the stream.
        let is_unclaimed = purpose == Purpose::Create
            && record.file.is_some_and(|key| key != key.unnamed())
            && record.create_action != CreateAction::Created
            && store.with_state(State::is_upgrade_finished);
        if purpose == Purpose::Inquiry || is_unclaimed {
            return Ok(FileChange::NameChanged);
        }
        let _making = crate::fs::conflicts::begin_naming(self.caller, reservation);
        self.check_reserved(reservation).map_err(Failure::kept)?;
        // A file system that fails now may work at the next replay.
        let Some(found) = target.find().map_err(Failure::kept)? else {
            return match target.make(&target.may_create(self.params.kind())?) {
                Err(BackendError::Exists { .. }) => Ok(FileChange::NameChanged),
                made => Ok(self.created(target, made?, self.params.is_directory())),
            };
        };
        if purpose == Purpose::Create && self.is_anothers(target, &found) {
            return Ok(FileChange::NameChanged);
        }
        let Some(handle) = target.open_left(&found, &record, purpose == Purpose::Overwrite)? else {
            return Err(Failure::kept(Refusal::new(
                NtStatus::FILE_NOT_AVAILABLE,
                "the name changes while a CREATE is taken up",
            )));
        };
        let key = target.tree.share.file_key(found.metadata.key);
        if record.file.is_some_and(|reserved| reserved != key) {
            return Ok(FileChange::NameChanged);
        }
        if purpose == Purpose::Overwrite {
            return self.overwrite(target, reservation, &found, handle);
        }
        Ok(FileChange::Made {
            handle,
            action: CreateAction::Created,
            is_directory: found.metadata.is_directory(),
        })
    }

    /// Tells whether the reserved name has something that the first try has not made. Another client
    /// can have come between its lookup and its reservation, and a program outside SMB at any time.
    /// The first try has written no data.
    fn is_anothers(&self, target: &TargetFile<'_>, found: &Found) -> bool {
        let (metadata, store) = (&found.metadata, &self.caller.server().store);
        let key = target.tree.share.file_key(metadata.key);
        let is_used =
            |state: &State| metadata.size > 0 || metadata.links > 1 || state.has_record_of(key);
        // The reservation of a stream has recorded that it was missing.
        if found.stream.is_some() {
            return false;
        }
        ![0, self.params.creator()].contains(&metadata.creator)
            || metadata.is_directory() != self.params.is_directory()
            || (!metadata.is_directory() && store.with_state(is_used))
    }
}
