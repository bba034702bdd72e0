//! A CREATE of a new file or stream that the records have not reserved.

use persistence_model::{OpenRequest, Outcome, RequestedDurability, RequestedOplock};

use super::{AttemptEnd, OpenAttempt};
use crate::{
    error::Refusal,
    fs::create::{obstacles::Named, target_file::TargetFile},
};

impl OpenAttempt<'_> {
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
