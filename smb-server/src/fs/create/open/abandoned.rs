//! Files that a CREATE has made and not finished (docs/design/files.md, Files that are being made).
//! Their creator holds the name. If no open does, the creator's node has died, or the last step was
//! lost with its cache. A client may know the file, so it is finished and never removed.

use persistence_model::Outcome;
use smb_backend::RelPath;
use smb_types::NtStatus;

use super::{OpenAttempt, Wanted, is_known_replay, new_stream::anonymous};
use crate::{
    error::Refusal,
    fs::{
        create::target_file::TargetFile,
        target::{Found, record_path},
    },
    store::StoreExt as _,
};

impl OpenAttempt<'_> {
    /// Has the first unfinished file or directory on the client's path finished. True: look at the
    /// name again.
    pub(super) async fn finish_path(&mut self) -> Result<bool, Refusal> {
        let path = &self.params.target.path;
        if path.snapshot().is_some() {
            return Ok(false);
        }
        let above = std::iter::successors(Some(path.clone()), RelPath::parent);
        let paths: Vec<RelPath> = above.filter(|path| !path.is_root()).collect();
        let mut params = self.params.clone();
        params.target.stream = None;
        for path in paths.into_iter().rev() {
            params.target.path = path;
            let target = TargetFile::reach(self.caller, &params)?;
            match target.find()? {
                Some(found) if found.metadata.is_unfinished() => {
                    return self.wait_for_creator(&target, &found).await;
                }
                Some(_) => {}
                None => break,
            }
        }
        // Its creator has finished it meanwhile.
        Ok(self.checked.replace(None) != Some(None))
    }

    /// Waits until the creator has finished the file, or finishes it. True: look at the name again.
    async fn wait_for_creator(
        &mut self,
        target: &TargetFile<'_>,
        found: &Found,
    ) -> Result<bool, Refusal> {
        let key = found.metadata.key;
        if self.checked.replace(Some(key)) == Some(Some(key)) {
            return Ok(false);
        }
        if self.caller.is_replay() {
            self.caller.server().store.catch_up().await?;
            self.is_known = is_known_replay(self.caller, self.params);
            if self.is_known {
                return Ok(true);
            }
        }
        let wanted = Wanted {
            path: Some(record_path(&found.path, None)),
            claim: target.claim_of(found),
            is_directory: found.metadata.is_directory(),
            ..Wanted::default()
        };
        let request = anonymous(self.request(wanted)?);
        let reservation = match self
            .reserve_while(target.folder(), &request, || true)
            .await?
        {
            Outcome::Reserved { open, .. } => open,
            Outcome::Refused(status) => return Err(Refusal::new(status, "the file is being made")),
            _ => {
                return Err(Refusal::new(
                    NtStatus::FILE_NOT_AVAILABLE,
                    "rejected by the records",
                ));
            }
        };
        let store = &self.caller.server().store;
        let (file, node) = (target.tree.share.file_key(key), store.node());
        let is_in_use = store.with_state(|state| {
            state.has_record_of(file) || state.may_be_open_elsewhere(file, node)
        });
        let is_same = |now: &Found| now.metadata.key == key && now.metadata.is_unfinished();
        if let Some(now) = target.find().ok().flatten().filter(is_same)
            && store.lease_valid()
        {
            let (share, path) = (&target.tree.share.name, now.path.as_str());
            match target.finish_abandoned(&now, is_in_use) {
                Ok(true) => tracing::info!(share, path, "unfinished file completed"),
                Ok(false) => {}
                Err(error) => tracing::warn!(
                    share,
                    path,
                    %error,
                    "unfinished file not completed: it admits only administrators until `chmod` gives it a mode"
                ),
            }
        }
        self.abort(reservation).await;
        Ok(true)
    }
}
