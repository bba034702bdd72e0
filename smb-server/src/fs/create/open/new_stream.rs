//! A CREATE of a new file or stream that the records have not reserved, or not yet.

use persistence_model::{
    Command, OpenId, OpenRequest, Outcome, RequestedDurability, RequestedOplock,
};
use smb_backend::FileKind;
use smb_types::NtStatus;

use super::{AttemptEnd, OpenAttempt};
use crate::{
    access::MayCreate,
    error::Refusal,
    fs::create::{obstacles::Named, target_file::TargetFile},
    store::StoreExt as _,
};

impl OpenAttempt<'_> {
    /// The access check. None: look again, because the file of a stream may have been unfinished,
    /// and such a file admits no one.
    pub(super) async fn may_create(
        &mut self,
        target: &TargetFile<'_>,
        kind: FileKind,
    ) -> Result<Option<MayCreate>, Refusal> {
        let may = target.may_create(kind);
        if may
            .as_ref()
            .is_err_and(|it| it.status == NtStatus::ACCESS_DENIED)
            && let Some(stream) = target.key_of_new_stream()
        {
            // Each file gets a second check, also after one for a new directory on the way.
            let is_first = self.denied.replace(stream) != Some(stream);
            if Box::pin(self.finish_path()).await? || is_first {
                return Ok(None);
            }
        }
        may.map(Some)
    }

    /// Records that a reserved stream is missing, before it is made. A stream has no room for its
    /// creator, so only this tells a replay its own from one that another client has made before the
    /// reservation. False: the stream is there, or the reservation has ended.
    pub(super) async fn claim_stream(
        &self,
        target: &TargetFile<'_>,
        reservation: OpenId,
    ) -> Result<bool, Refusal> {
        let (server, open, claim) = (self.caller.server(), reservation, target.claim());
        let is_recorded = server.store.with_state(|it| it.is_upgrade_finished());
        if self.params.create_guid.is_none() || !is_recorded {
            return Ok(true);
        }
        let claimed = async {
            if target.find()?.is_some() {
                return Ok(false);
            }
            let by = server.store.incarnation();
            let outcome = server
                .propose(Command::ClaimName { open, claim, by })
                .await?;
            Ok(outcome == Outcome::Done)
        };
        let result: Result<bool, Refusal> = claimed.await;
        if result.is_err() {
            self.abort(reservation).await;
        }
        result
    }

    /// The opens of its file may refuse a new stream. The refusal counts only if the stream is
    /// still missing from the same file.
    pub(super) async fn not_reserved(
        &mut self,
        target: &TargetFile<'_>,
        request: &OpenRequest,
        outcome: Outcome,
    ) -> Result<AttemptEnd, Refusal> {
        if matches!(outcome, Outcome::Refused(_))
            && request.file.is_some()
            && (target.key_of_new_stream() != request.file || target.find()?.is_some())
        {
            return Ok(AttemptEnd::Again);
        }
        let named = request.file.map(|file| Named {
            file,
            share: request.share,
            path: &request.path,
        });
        self.unexpected(named, outcome).await
    }
}

/// A request for a reservation that the server gives back itself: no replay finds it.
pub(super) fn anonymous(request: OpenRequest) -> OpenRequest {
    OpenRequest {
        create_guid: None,
        oplock: RequestedOplock::None,
        durability: RequestedDurability::None,
        app_instance: None,
        replay: false,
        ..request
    }
}
