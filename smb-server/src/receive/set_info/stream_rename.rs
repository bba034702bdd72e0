//! Renames a stream within its file (MS-FSA 2.1.5.15.12.1). The new name is `:stream`,
//! `:stream:$DATA`, or `::$DATA` for the unnamed stream.
//!
//! The file system cannot rename the unnamed stream: its data are copied, and then removed.

use std::sync::Arc;

use persistence_model::{Command, FileKey, State};
use smb_backend::{RelPath, name::eq_ignore_case};
use smb_proto::{
    info::{FileRenameInformation, NotifyAction},
    message::change_notify::CompletionFilter,
};
use smb_types::{AccessMask, NtStatus};

use super::new_name;
use crate::{
    access::{Asker, MayRenameStream, Reached},
    blocking::blocking,
    deletion::backend_key,
    error::Refusal,
    notify::{self, NamedChange},
    receive::{
        RequestContext,
        create::{reopen_as, target::record_path},
        data_change::mark_for_backup,
        io,
        wait::propose_and_wait,
    },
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
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    info: &FileRenameInformation,
) -> Result<(), Refusal> {
    let asker = ctx.asker()?;
    let rename = Rename::of(ctx, open, &asker, info)?;
    if rename.from == rename.to {
        return Ok(());
    }
    let (id, by) = (open.open_id, ctx.server.store.incarnation());
    let target = rename.replaced(&asker)?;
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
    io::done(&propose_and_wait(ctx, intent, ended).await?)?;
    let result = rename.carry_out(ctx, open, &asker).await;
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
    let recorded = ctx
        .server
        .propose(end)
        .await
        .and_then(|outcome| io::done(&outcome));
    if result? {
        // Without its new key the handle would write to a stream that others may have.
        let followed = recorded.and_then(|()| rename.follow(ctx, open));
        followed.inspect_err(|_| {
            ctx.connection.disconnect(crate::Disconnect::because(
                "the outcome of a stream's rename is unknown",
            ))
        })?;
    } else {
        recorded?;
    }
    rename.report(ctx, open);
    Ok(())
}

impl Rename {
    fn of(
        ctx: &RequestContext,
        open: &Open,
        asker: &Asker,
        info: &FileRenameInformation,
    ) -> Result<Self, Refusal> {
        if !info.file_name.starts_with(':') {
            return Err(Refusal::invalid("a stream stays with its file"));
        }
        let target = new_name::parse(ctx, open, &info.file_name)?;
        if !target.path.is_root() || target.directory_type || open.is_directory {
            return Err(Refusal::new(
                NtStatus::OBJECT_NAME_INVALID,
                "no name of a stream",
            ));
        }
        let (from, to) = (io::current_stream(&ctx.server, open), target.stream);
        let at = asker.reach(&io::own_path(&ctx.server, open)?)?;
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
        ctx: &mut RequestContext,
        open: &Open,
        asker: &Asker,
    ) -> Result<bool, Refusal> {
        let is_taken = self.key != open.file && is_open(ctx, open, self.key).await?;
        let is_alone = |state: &State| {
            state.holds_names()
                && state
                    .file(&open.file)
                    .is_some_and(|file| file.opens.len() == 1)
        };
        let moves = self.key != open.file && !is_taken && ctx.server.store.with_state(is_alone);
        if self.moves_data() && !moves {
            return Err(Refusal::new(
                NtStatus::SHARING_VIOLATION,
                "another open has one of the two streams",
            ));
        }
        self.replaced(asker)?;
        let _io = ctx.server.store.begin_io(open.file, open.open_id);
        io::check_still_owned(ctx, open)?;
        io::check_path(open, self.path(), open.file)?;
        let file = open.file_with(AccessMask::DELETE)?;
        blocking(|| {
            asker.names().rename_stream(&self.may)?;
            if self.moves_data() {
                mark_for_backup(&ctx.server, open, file);
                return Ok(moves);
            }
            io::flush_if_write_through(open, file).map(|()| moves)
        })
    }

    fn path(&self) -> &RelPath {
        self.at.path()
    }

    /// Points the handle at the stream under its new key.
    fn follow(&self, ctx: &RequestContext, open: &Arc<Open>) -> Result<(), Refusal> {
        let below = reopen_as(&ctx.server, open)?;
        let renamed = open.renamed(below, self.key, self.to.clone());
        ctx.server.replace_open(ctx.session()?, open, renamed);
        Ok(())
    }

    fn report(&self, ctx: &RequestContext, open: &Open) {
        let change = |stream: &'_ Option<String>, action| match stream {
            Some(_) => (action, CompletionFilter::STREAM_NAME),
            None => (
                NotifyAction::Modified,
                CompletionFilter::SIZE | CompletionFilter::LAST_WRITE,
            ),
        };
        let changes = [
            (&self.from, NotifyAction::RemovedStream),
            (&self.to, NotifyAction::AddedStream),
        ];
        let changes = changes.map(|(stream, action)| {
            let (action, filter) = change(stream, action);
            NamedChange {
                path: self.path(),
                stream: stream.as_deref(),
                action,
                filter,
            }
        });
        notify::report_all(&ctx.server, open.tree.share.share_id, &changes);
        if self.moves_data() {
            io::entry_changed(&ctx.server, open, self.path());
        }
    }
}

/// Tells whether one stream of the open's file is open at any node.
async fn is_open(ctx: &mut RequestContext, open: &Open, stream: FileKey) -> Result<bool, Refusal> {
    Ok(new_name::is_open(ctx, open, stream).await?
        && ctx
            .server
            .store
            .with_state(|state| state.file(&stream).is_some()))
}
