//! A CREATE that overwrites or supersedes a file.

use persistence_model::OpenId;
use smb_proto::info::NotifyAction;
use smb_types::{CreateAction, CreateDisposition};

use super::{Failure, FileChange, OpenAttempt};
use crate::{
    fs::{
        FileOp,
        change::may_have_changed,
        create::{backend_handle::BackendHandle, target_file::TargetFile},
        target::Found,
    },
    local_programs,
};

impl OpenAttempt<'_> {
    /// Throws the data of a reserved file away.
    pub(super) fn overwrite(
        &self,
        target: &TargetFile<'_>,
        reservation: OpenId,
        found: &Found,
        handle: BackendHandle,
    ) -> Result<FileChange, Failure> {
        let file = target.tree.share.file_key(found.metadata.key);
        let _guard = local_programs::begin_change(self.caller.server(), file, reservation);
        self.check_reserved(reservation).map_err(Failure::kept)?;
        if target.look_again(found, &handle)?.is_none() {
            return Ok(FileChange::NameChanged);
        }
        let result = target.overwrite(&handle);
        if (result.as_ref().err()).is_none_or(|error| may_have_changed(error.status())) {
            let change = (NotifyAction::Modified, FileOp::Overwrite.duties().notify);
            self.report(target, &handle, FileOp::Overwrite, change);
        }
        result?;
        let action = if self.params.disposition == CreateDisposition::Supersede {
            CreateAction::Superseded
        } else {
            CreateAction::Overwritten
        };
        Ok(FileChange::Made {
            handle,
            action,
            is_directory: false,
        })
    }
}
