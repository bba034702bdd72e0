//! Renames a stream within its file (MS-FSA 2.1.5.15.12.1). The new name is `:stream`,
//! `:stream:$DATA`, or `::$DATA` for the unnamed stream.
//!
//! The file system cannot rename the unnamed stream: its data are copied, and then removed.

use std::sync::Arc;

use persistence_model::{Command, FileKey, State};
use smb_backend::{RelPath, Want, name::eq_ignore_case};
use smb_proto::{
    info::{FileRenameInformation, NotifyAction},
    message::change_notify::CompletionFilter,
};
use smb_types::NtStatus;

use super::new_name;
use crate::{
    access::{Asker, MayRenameStream, Reached, Unproven},
    blocking::blocking,
    error::{Refusal, check_outcome},
    fs::{
        Caller, apple_double,
        change::{Change, Name},
        conflicts,
        create::reopen_as,
        data_change::mark_for_backup,
        deletion::{self, backend_key},
        fence_locks, kernel_lease, location,
        target::record_path,
        wait::propose_and_wait_in,
    },
    local_programs,
    state::Open,
    store::StoreExt as _,
};

/// A rename that the client may make. None is the unnamed stream.
struct Rename {
    at: Reached,
    from: Option<String>,
    to: Option<String>,
    /// The key of the new name.
    key: FileKey,
    replaces: bool,
    may: MayRenameStream,
}

/// Renames the open's stream.
pub(super) async fn rename(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    info: &FileRenameInformation,
) -> Result<(), Refusal> {
    let open = change.open;
    let asker = caller.asker()?;
    let rename = Rename::of(caller, open, &asker, info)?;
    if rename.from == rename.to {
        return Ok(());
    }
    Box::pin(apple_double::before_change_through(
        caller,
        open,
        rename.to.as_deref(),
    ))
    .await?;
    let (id, by) = (open.open_id, caller.server().store.incarnation());
    let target = rename.replaced(&asker)?;
    let _unleased = rename.end_kernel_leases(caller, open, &asker).await?;
    let new_path = record_path(rename.at.path(), rename.to.as_deref());
    let intent = || Command::RenameIntent {
        open: id,
        new_path: new_path.clone(),
        replace: rename.replaces,
        // The unnamed stream would stand for all streams of the file.
        target: target.filter(|key| *key != key.unnamed()),
        claim: open.tree.share.claim(&rename.at),
        by,
    };
    let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
    let folder = open.tree.share.folder(&rename.at);
    check_outcome(&propose_and_wait_in(caller, folder, intent, ended).await?)?;
    let result = rename.carry_out(caller, change, &asker).await;
    let end = match &result {
        Ok(true) => Command::StreamRenamed {
            open: id,
            file: rename.key,
            by,
        },
        _ => Command::RenameDone {
            open: id,
            done: result.is_ok(),
            by,
        },
    };
    let recorded = caller
        .server()
        .propose(end)
        .await
        .and_then(|outcome| check_outcome(&outcome));
    if result? {
        // Without its new key the handle would write to a stream that others may have.
        let followed = recorded.and_then(|()| rename.follow(caller, open));
        followed.inspect_err(|_| {
            caller.connection().disconnect(crate::Disconnect::because(
                "the outcome of a stream's rename is unknown",
            ))
        })?;
    } else {
        recorded?;
    }
    Ok(())
}

impl Rename {
    fn of(
        caller: &dyn Caller,
        open: &Open,
        asker: &Asker,
        info: &FileRenameInformation,
    ) -> Result<Self, Refusal> {
        if !info.file_name.starts_with(':') {
            return Err(Refusal::invalid("a stream stays with its file"));
        }
        let target = new_name::parse(caller, open, &info.file_name)?;
        if target.path.as_str() != open.tree.root.as_str()
            || target.directory_type
            || open.is_directory
        {
            return Err(Refusal::new(
                NtStatus::OBJECT_NAME_INVALID,
                "no name of a stream",
            ));
        }
        let (from, to) = (
            location::current_stream(caller.server(), open),
            target.stream,
        );
        let at = asker.reach(&location::own_path(caller.server(), open)?)?;
        let names = [&from, &to].map(|name| name.as_deref().unwrap_or_default());
        let may = asker.may_rename_stream(
            open.granted_access,
            &at,
            names[0],
            names[1],
            info.replaces(),
        )?;
        let stream = to
            .as_ref()
            .map(|to| backend_key(open.file).with_stream(to).stream);
        Ok(Self {
            key: FileKey {
                stream: stream.unwrap_or(0),
                ..open.file
            },
            replaces: info.replaces(),
            at,
            from,
            to,
            may,
        })
    }

    const fn moves_data(&self) -> bool {
        self.from.is_none() || self.to.is_none()
    }

    /// Moving the data takes another descriptor of the file, which even the client's own kernel
    /// lease refuses. No new lease is granted while the result is open.
    async fn end_kernel_leases(
        &self,
        caller: &mut dyn Caller,
        open: &Open,
        asker: &Asker,
    ) -> Result<Option<Unproven>, Refusal> {
        if !self.moves_data() || !open.tree.share.features().shared_use {
            return Ok(None);
        }
        let open = || match blocking(|| asker.names().open(&self.at, None, Want::READ_WRITE)) {
            Err(error) if error.is_in_use() => Err(error),
            // The rename itself reports the other errors.
            opened => Ok(opened.ok()),
        };
        kernel_lease::when_free(caller, open).await
    }

    /// The key of the stream that has the new name now.
    fn replaced(&self, asker: &Asker) -> Result<Option<FileKey>, Refusal> {
        let size = match (&self.from, &self.to) {
            (Some(from), Some(to)) if eq_ignore_case(from, to) => None,
            (_, Some(to)) => {
                let mut streams = blocking(|| asker.names().streams(&self.at))?.into_iter();
                streams
                    .find(|stream| eq_ignore_case(&stream.name, to))
                    .map(|stream| stream.size)
            }
            (_, None) => {
                let file = blocking(|| asker.names().lookup(&self.at))?.metadata;
                if file.is_directory() {
                    return Err(Refusal::invalid("a directory has no unnamed stream"));
                }
                Some(file.size)
            }
        };
        match size {
            Some(_) if !self.replaces => Err(Refusal::new(
                NtStatus::OBJECT_NAME_COLLISION,
                "the file has such a stream",
            )),
            // So a rename that is repeated after a failover destroys nothing.
            Some(1..) if self.moves_data() => {
                Err(Refusal::invalid("the replaced stream is not empty"))
            }
            size => Ok(size.map(|_| self.key)),
        }
    }

    /// Changes the file, while the records keep new opens away. Tells whether the open moves to the
    /// new key: the only open of its stream does.
    async fn carry_out(
        &self,
        caller: &mut dyn Caller,
        change: &mut Change<'_>,
        asker: &Asker,
    ) -> Result<bool, Refusal> {
        let open = change.open;
        // After a failover, the removal of a stream that had the new name would be repeated.
        deletion::wait_for_streams(caller.server(), [open.file.unnamed()]).await?;
        let is_taken = self.key != open.file && is_open(caller, open, self.key).await?;
        let _access = conflicts::before_times(caller, open).await?;
        let is_alone = |state: &State| {
            state
                .file(&open.file)
                .is_some_and(|file| file.opens.len() == 1)
        };
        let moves =
            self.key != open.file && !is_taken && caller.server().store.with_state(is_alone);
        if self.moves_data() && !moves {
            return Err(Refusal::new(
                NtStatus::SHARING_VIOLATION,
                "another open has one of the two streams",
            ));
        }
        // A handle that was open at the announcement may have closed with delete-on-close.
        if new_name::is_going(
            caller,
            open,
            &record_path(self.path(), self.from.as_deref()),
        ) {
            return Err(Refusal::new(
                NtStatus::DELETE_PENDING,
                "the file or stream is marked for deletion",
            ));
        }
        let deletes = self.replaced(asker)?.is_some() && self.to.is_some();
        location::check_path(open, self.path(), open.file)?;
        change.gives_name(caller, (self.path(), self.to.as_deref()), deletes)?;
        let file = change.apply(caller, |file| {
            asker.names().rename_stream(&self.may)?;
            Ok(Arc::clone(file))
        })?;
        change.names_changed(self.names());
        // The records learn of the new name only when it is on stable storage.
        if self.moves_data() {
            blocking(|| mark_for_backup(caller.server(), open, &file));
        } else if open.write_through {
            blocking(|| file.flush())?;
        }
        Ok(moves)
    }

    fn path(&self) -> &RelPath {
        self.at.path()
    }

    /// Points the handle at the stream under its new key.
    fn follow(&self, caller: &dyn Caller, open: &Arc<Open>) -> Result<(), Refusal> {
        let server = caller.server();
        let below = reopen_as(server, open)?;
        let renamed = Arc::new(open.renamed(below, self.key, self.to.clone()));
        server.replace_open(caller.session()?, open, &renamed);
        fence_locks::hold_later(server, &renamed);
        local_programs::begin(server, &renamed);
        Ok(())
    }

    fn names(&self) -> Vec<Name> {
        let name = |stream: &Option<String>, action| {
            let (action, filter) = match stream {
                Some(_) => (action, CompletionFilter::STREAM_NAME),
                None => (
                    NotifyAction::Modified,
                    CompletionFilter::SIZE | CompletionFilter::LAST_WRITE,
                ),
            };
            Name {
                path: self.path().clone(),
                stream: stream.clone(),
                action,
                filter,
            }
        };
        vec![
            name(&self.from, NotifyAction::RemovedStream),
            name(&self.to, NotifyAction::AddedStream),
        ]
    }
}

/// Tells whether one stream of the open's file is open at any node.
async fn is_open(caller: &mut dyn Caller, open: &Open, stream: FileKey) -> Result<bool, Refusal> {
    Ok(new_name::is_open(caller, open, stream).await?
        && caller
            .server()
            .store
            .with_state(|state| state.file(&stream).is_some()))
}
