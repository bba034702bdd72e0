//! What the log says about a refused request.

use smb_proto::{Command, message::create::CreateRequest};
use smb_types::NtStatus;

use super::RequestContext;
use crate::{error::Refusal, unsupported::Unsupported};

impl RequestContext {
    pub(super) fn log_refusal(&self, refusal: &Refusal) {
        tracing::debug!(
            command = self.header.command.name(),
            status = %refusal.status,
            because = refusal.because,
            address = %self.connection.peer.ip(),
            share = self.tree.as_ref().map(|tree| &*tree.share.name),
            file = self.file_name(),
            "refused"
        );
    }

    fn file_name(&self) -> Option<String> {
        if self.header.command == Command::Create {
            return Some(CreateRequest::decode(&self.message).ok()?.name);
        }
        let file_id = (*self.request.file_id.lock())?;
        let open = self.session.as_ref()?.open(file_id)?;
        Some(
            open.pipe()
                .map_or_else(|| open.path.read().to_smb(), |pipe| pipe.name.clone()),
        )
    }

    /// Refuses an information class of a file, a directory or a file system.
    pub(super) fn unknown_class(&self, of: &str, class: u8) -> Refusal {
        let command = self.header.command.name();
        Unsupported::InfoClass.report(format_args!("{command} {of} {class}"), self.connection.peer);
        Refusal::new(NtStatus::INVALID_INFO_CLASS, "no such information class")
    }
}
