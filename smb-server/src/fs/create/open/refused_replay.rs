//! A replayed CREATE that is about to be refused: its first try may have succeeded, or may have left
//! a reservation.

use std::sync::OnceLock;

use persistence_model::{OpenState, Outcome};
use smb_types::{AccessMask, NtStatus};

use super::{AttemptEnd, OpenAttempt, Wanted};
use crate::{
    error::Refusal,
    fs::{
        Caller, FileOp,
        create::{Opened, params::CreateParams, target_file::TargetFile},
        target::Found,
    },
    store::StoreExt as _,
};

/// The refusals that concern the name or its file. No client replays after one of them.
const FINAL: [NtStatus; 12] = [
    NtStatus::ACCESS_DENIED,
    NtStatus::CANNOT_DELETE,
    NtStatus::DELETE_PENDING,
    NtStatus::DISK_FULL,
    NtStatus::FILE_IS_A_DIRECTORY,
    NtStatus::MEDIA_WRITE_PROTECTED,
    NtStatus::NOT_A_DIRECTORY,
    NtStatus::OBJECT_NAME_COLLISION,
    NtStatus::OBJECT_NAME_INVALID,
    NtStatus::OBJECT_NAME_NOT_FOUND,
    NtStatus::OBJECT_PATH_NOT_FOUND,
    NtStatus::SHARING_VIOLATION,
];

/// Refuses a CREATE. The reservation of a first try is given back before: it would block the name
/// until its timeout.
pub(in crate::fs::create) async fn refuse(
    caller: &mut dyn Caller,
    params: &CreateParams,
    done: &OnceLock<FileOp>,
    refusal: Refusal,
) -> Result<Opened, Refusal> {
    if !FINAL.contains(&refusal.status) || !has_reserved_first_try(caller, params) {
        return Err(refusal);
    }
    let mut attempt = OpenAttempt {
        caller,
        params,
        done,
        is_known: true,
        checked: None,
        denied: None,
        reserving: None,
        has_waited: false,
        conflicts: 0..0,
    };
    let end = match attempt.ask_records().await? {
        Outcome::Replayed(grant) => attempt.replayed(grant).await?,
        Outcome::Reserved { open, .. } => {
            attempt.abort(open).await;
            return Err(refusal);
        }
        other => attempt.unexpected(None, other).await?,
    };
    match end {
        AttemptEnd::Done(opened) => Ok(*opened),
        AttemptEnd::NoReplay => Err(refusal),
        AttemptEnd::Again => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the first try of this CREATE has only just ended",
        )),
    }
}

fn has_reserved_first_try(caller: &dyn Caller, params: &CreateParams) -> bool {
    let is_replay = caller.is_replay() && params.reconnect.is_none();
    let Some(create_guid) = params.create_guid.filter(|_| is_replay) else {
        return false;
    };
    let client_guid = caller.connection().client_guid();
    caller.server().store.with_state(|state| {
        let mut known = state.opens_by_create_guid(create_guid);
        known.any(|open| open.state == OpenState::Reserved && open.client_guid == client_guid)
    })
}

impl OpenAttempt<'_> {
    /// Tells whether a refusal may come from what the first try of this CREATE has done.
    pub(super) fn may_be_answered(&self, refusal: &Refusal, found: Option<&Found>) -> bool {
        let is_repeated = self.caller.is_replay() && self.params.create_guid.is_some();
        (self.is_known && found.is_none())
            || (is_repeated && refusal.status == NtStatus::OBJECT_NAME_COLLISION)
    }

    /// What looks like a refusal may be the second try of what has succeeded, on a node that has
    /// not heard of it: a reservation asks everybody.
    pub(super) async fn ask_for_replay(
        &mut self,
        otherwise: Refusal,
    ) -> Result<AttemptEnd, Refusal> {
        let params = self.params;
        match self.ask_records().await? {
            Outcome::Replayed(grant) => self.replayed(grant).await,
            Outcome::Reserved {
                open,
                resumed: true,
            } => {
                let target = TargetFile::reach(self.caller, params)?;
                let change = self.take_up(&target, open);
                self.complete(&target, open, change).await
            }
            Outcome::Reserved { open, .. } => {
                self.abort(open).await;
                Err(otherwise)
            }
            other => self.unexpected(None, other).await,
        }
    }

    /// Proposes a reservation that names no file.
    async fn ask_records(&mut self) -> Result<Outcome, Refusal> {
        let request = self.request(Wanted {
            is_directory: self.params.is_directory(),
            granted: self.params.access.without(AccessMask::MAXIMUM_ALLOWED),
            ..Wanted::default()
        })?;
        self.reserve_while(None, &request, || true).await
    }
}
