//! A new stream of a file that is open: the opens of the file may refuse it, and then it must not
//! be left behind.

use persistence_model::{OpenRequest, Outcome, RequestedDurability, RequestedOplock, State};
use smb_types::{NtStatus, ShareAccess};

use super::OpenAttempt;
use crate::{error::Refusal, fs::create::target_file::TargetFile, store::StoreExt as _};

impl OpenAttempt<'_> {
    /// Asks the records about a stream before it is made. The reservation of `request` holds the
    /// file's name, so no open by that name comes between the answer and the confirmation.
    pub(super) async fn check_new_stream(
        &mut self,
        target: &TargetFile<'_>,
        request: &OpenRequest,
    ) -> Result<(), Refusal> {
        let Some(stream) = target.key_of_new_stream() else {
            return Ok(());
        };
        let may_be_refused = |state: &State| {
            let is_open = state.file(&stream.unnamed()).is_some();
            state.may_be_open_elsewhere(stream, request.node)
                || (is_open && !request.share_access.contains(ShareAccess::DELETE))
                || state.is_delete_pending(&stream.unnamed(), request.share, &request.path)
        };
        if !self.caller.server().store.with_state(may_be_refused) {
            return Ok(());
        }
        let trial = OpenRequest {
            file: Some(stream),
            claim: None,
            ..anonymous(request.clone())
        };
        match self.reserve(&trial).await? {
            Outcome::Reserved { open, .. } => {
                self.abort(open).await;
                Ok(())
            }
            Outcome::Refused(status) => Err(Refusal::new(
                status,
                "an open of the file refuses the stream",
            )),
            _ => Err(Refusal::new(
                NtStatus::FILE_NOT_AVAILABLE,
                "rejected by the records",
            )),
        }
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
