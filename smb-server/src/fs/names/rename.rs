//! FileRenameInformation(Ex): announces the new name to the records, renames, tells the records
//! (MS-FSA 2.1.5.15.12).
//!
//! The announcement outlives this node: the next node that serves the open looks which of the two
//! names exists.

use std::sync::Arc;

use persistence_model::{Command, ShareId};
use smb_backend::{BackendError, FileKey, RelPath};
use smb_proto::{
    info::{FileRenameInformation, NotifyAction, RenameFlags},
    message::change_notify::CompletionFilter,
};
use smb_types::{FileAttributes, NtStatus};

use super::{
    new_name::{self, ATTEMPTS_MAX, NewName},
    set_aside::{self, Way},
    stream_rename,
};
use crate::{
    access::{Asker, Occupant},
    blocking::blocking,
    error::{Refusal, check_outcome},
    fs::{
        Caller, apple_double,
        change::{Change, Name, Step},
        conflicts,
        data_change::mark_for_backup,
        deletion::{self, backend_key},
        location, recycle, semantics,
        target::Target,
        view,
        wait::propose_and_wait_in,
    },
    state::{Open, Server},
    store::StoreExt as _,
};

const TAKEN: Refusal = Refusal::new(NtStatus::OBJECT_NAME_COLLISION, "the new name is taken");

/// Tells whether a rename is that of a stream. A POSIX name may have a colon.
pub(super) fn is_of_stream(open: &Open, info: &FileRenameInformation) -> bool {
    !open.is_posix() && (open.stream.is_some() || info.file_name.starts_with(':'))
}

/// Renames the open's file or stream.
pub(super) async fn set(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    mut info: FileRenameInformation,
) -> Result<(), Refusal> {
    let open = change.open;
    if open.path.read().snapshot().is_some() {
        return Err(Refusal::new(
            NtStatus::NOT_SAME_DEVICE,
            "a previous version is copied, not moved",
        ));
    }
    change.file()?;
    if info.file_name.is_empty() {
        return Err(Refusal::invalid("no new name"));
    }
    if is_of_stream(open, &info) {
        return stream_rename::rename(caller, change, &info).await;
    }
    info.flags |= semantics::rename_flags(open);
    let target = new_name::parse(caller, open, &info.file_name)?;
    if target.stream.is_some() {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_INVALID,
            "a file does not become a stream",
        ));
    }
    let asker = caller.asker()?;
    if finish_earlier(caller, open, &asker, &target.path).await? {
        return Ok(());
    }
    let is_steady = !is_being_renamed(caller, open);
    let from = location::current_path(caller.server(), open);
    if from == open.tree.root {
        return Err(Refusal::invalid("the root of a share keeps its name"));
    }
    if from == target.path && is_steady {
        location::check_own_path(caller.server(), open)?;
        // windows: who keeps the file open in case is asked all the same.
        return change.enter(caller, Step::default()).await;
    }
    if open.is_directory && is_below(&target.path, &from) {
        return Err(Refusal::invalid("a directory cannot move into itself"));
    }
    if open.is_directory {
        view::check_not_configured(caller.server(), open.tree.share.share_id, &from)?;
    }
    for attempt in 1..=ATTEMPTS_MAX {
        if try_rename(
            caller,
            change,
            &asker,
            &target.path,
            &info,
            attempt == ATTEMPTS_MAX,
        )
        .await?
        {
            return Ok(());
        }
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "what has the new name keeps changing",
    ))
}

/// The recorded name may be stale while another open renames the file.
fn is_being_renamed(caller: &dyn Caller, open: &Open) -> bool {
    (caller.server().store).with_state(|state| state.renaming_opens(open.file).next().is_some())
}

fn is_below(path: &RelPath, directory: &RelPath) -> bool {
    let is_spelled_alike = || {
        path.components()
            .zip(directory.components())
            .all(|(a, b)| a == b)
    };
    path.starts_with(directory)
        && !path.eq_ignore_case(directory)
        && (!path.is_exact() || is_spelled_alike())
}

/// False: one of the two names has changed meanwhile, and nothing was renamed.
async fn try_rename(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    asker: &Asker,
    to: &RelPath,
    info: &FileRenameInformation,
    is_last: bool,
) -> Result<bool, Refusal> {
    let open = change.open;
    deletion::wait_for_name(caller.server(), open, to).await;
    let from = present_name(caller, open)?;
    let new_name = new_name::find_new_name(asker, to)?;
    let occupant = new_name.replaced(backend_key(open.file), info.replaces());
    // The file that is to be replaced can be deleted at any step.
    let is_target_gone = |refusal: &Refusal| {
        !is_last && occupant == Occupant::Other && refusal.status == NtStatus::OBJECT_NAME_NOT_FOUND
    };
    let (granted, is_directory) = (open.granted_access, open.is_directory);
    let may = match asker.may_rename(granted, &from, &new_name.at, is_directory, occupant) {
        Err(refusal) if is_target_gone(&refusal) => return Ok(false),
        may => may?,
    };
    let replaced = check_occupant(open, &new_name, info.flags)?;
    if !info.replaces() && is_own_link(caller, open, asker, &from, &new_name)? {
        return Err(TAKEN);
    }
    Box::pin(prepare(caller, open, asker, to, replaced)).await?;
    let is_unchanged = |caller: &dyn Caller| {
        conflicts::check_still_owned(caller, open)?;
        Ok(new_name::is_as_seen(asker, &new_name)?
            && location::own_path(caller.server(), open)? == from)
    };
    // MS-FSCC 2.4.43
    let way = match replaced.filter(|_| info.flags.contains(RenameFlags::POSIX_SEMANTICS)) {
        Some(occupant) => {
            set_aside::make_way(caller, open, &new_name, occupant, &is_unchanged).await?
        }
        None => Way::NotMade,
    };
    let announced = match way {
        Way::Made(_) => Ok(()),
        Way::NamesChanged => return Ok(false),
        _ => announce(caller, open, &new_name, info.replaces(), replaced).await,
    };
    if !is_last && way.is_outdated(&announced) {
        return Ok(false);
    }
    if !is_last
        && replaced.is_none()
        && announced
            .as_ref()
            .is_err_and(|it| it.status == NtStatus::DELETE_PENDING)
    {
        // This node may not have known of that removal before.
        deletion::wait_for_name(caller.server(), open, to).await;
        if ![&from, to]
            .iter()
            .any(|it| new_name::is_going(caller, open, &it.to_smb()))
        {
            return Ok(false);
        }
    }
    announced?;
    let files = [Some(open.file), replaced].into_iter().flatten();
    let are_streams_removed = deletion::wait_for_streams(caller.server(), files).await;
    let rename = || {
        are_streams_removed?;
        if !is_unchanged(caller)? {
            return Ok(false);
        }
        let rename = || asker.names().rename(&may, open.stability());
        change.gives_name(caller, (to, None), replaced.is_some())?;
        let renamed = change.apply(caller, |file| {
            recycle::replacing(caller, open, replaced.map(|_| to), rename)?;
            if !open.is_directory {
                mark_for_backup(caller.server(), open, file);
            }
            Ok(())
        });
        let is_overtaken = |it: &Refusal| !is_last && new_name::is_overtaken(info.replaces(), it);
        if (renamed.as_ref()).is_err_and(|it| is_target_gone(it) || is_overtaken(it)) {
            return Ok(false);
        }
        renamed?;
        state_names(change, &from, to);
        Ok::<_, Refusal>(true)
    };
    // A reclaim at another node waits for this before it looks which name exists.
    let renaming = caller.server().store.begin_io(open.file, open.open_id);
    let result = rename();
    drop(renaming);
    Box::pin(way.conclude(caller, open, result == Ok(true))).await?;
    if result == Ok(true) {
        opens_moved(caller.server(), open.tree.share.share_id, open.file, to);
        *open.path.write() = to.clone();
    }
    result
}

/// The path of an open's file, unless the file is set aside: its mark for deletion may be still to
/// come, and would follow it to a new name.
fn present_name(caller: &dyn Caller, open: &Open) -> Result<RelPath, Refusal> {
    let path = location::current_path(caller.server(), open);
    if path.is_set_aside() {
        let because = "the file has been deleted or replaced";
        return Err(Refusal::new(NtStatus::DELETE_PENDING, because));
    }
    Ok(path)
}

/// What has to happen before a rename is announced.
async fn prepare(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    asker: &Asker,
    to: &RelPath,
    replaced: Option<persistence_model::FileKey>,
) -> Result<(), Refusal> {
    let occupant = replaced.map(|key| (to, backend_key(key)));
    apple_double::before_new_name(caller, open, occupant).await?;
    if replaced.is_some() {
        blocking(|| recycle::prepare(caller.server(), &open.tree.share, asker, to))?;
    }
    new_name::check_directory_sharing(caller, open, to).await
}

/// Tells whether the new name is another hard link of the open's file. The file system would refuse
/// the rename too, but once it is announced, two such names look like one that is half done.
fn is_own_link(
    caller: &dyn Caller,
    open: &Open,
    asker: &Asker,
    from: &RelPath,
    to: &NewName,
) -> Result<bool, Refusal> {
    let has_links = to.occupant.as_ref().is_some_and(|it| it.links > 1);
    if open.is_directory || !has_links || is_being_renamed(caller, open) {
        return Ok(false);
    }
    match blocking(|| asker.names().link_beside(from, to.at.path())) {
        Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => Ok(false),
        old => Ok(old?.is_some()),
    }
}

/// What is at the new name must be replaceable; tells its key.
// MS-FSA 2.1.5.15.12
fn check_occupant(
    open: &Open,
    new_name: &NewName,
    flags: RenameFlags,
) -> Result<Option<persistence_model::FileKey>, Refusal> {
    let Some(occupant) = &new_name.occupant else {
        return Ok(None);
    };
    // The same file in another spelling, or another name of it.
    if occupant.key == backend_key(open.file) {
        return Ok(None);
    }
    if !flags.contains(RenameFlags::REPLACE_IF_EXISTS) {
        return Err(TAKEN);
    }
    if occupant.is_directory() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "a directory is not replaced",
        ));
    }
    let ignore_readonly = flags.contains(RenameFlags::IGNORE_READONLY_ATTRIBUTE);
    if open.is_directory
        || (occupant.attributes.contains(FileAttributes::READONLY) && !ignore_readonly)
    {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "what has the new name cannot be replaced",
        ));
    }
    Ok(Some(open.tree.share.file_key(occupant.key)))
}

/// Asks everybody who is in the way; the record carries both names afterwards.
pub(super) async fn announce(
    caller: &mut dyn Caller,
    open: &Open,
    to: &NewName,
    replace: bool,
    target: Option<persistence_model::FileKey>,
) -> Result<(), Refusal> {
    let (id, by, new_path) = (
        open.open_id,
        caller.server().store.incarnation(),
        to.at.path().to_smb(),
    );
    let claim = open.tree.share.claim(&to.at);
    let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
    let intent = || Command::RenameIntent {
        open: id,
        new_path: new_path.clone(),
        replace,
        target,
        claim,
        by,
    };
    let folder = open.tree.share.folder(&to.at);
    let outcome = propose_and_wait_in(caller, folder, intent, ended).await?;
    check_outcome(&outcome)
}

/// Ends the announcement.
pub(super) async fn conclude(caller: &dyn Caller, open: &Open, done: bool) -> Result<(), Refusal> {
    let by = caller.server().store.incarnation();
    let outcome = caller
        .server()
        .propose(Command::RenameDone {
            open: open.open_id,
            done,
            by,
        })
        .await?;
    check_outcome(&outcome)
}

/// A rename that was announced and never concluded (its store or its node failed in between) is
/// concluded first. True if it was this one, and it had been done: the request is a replay.
async fn finish_earlier(
    caller: &dyn Caller,
    open: &Open,
    asker: &Asker,
    wanted: &RelPath,
) -> Result<bool, Refusal> {
    let pending = caller.server().store.with_state(|state| {
        state
            .open(open.open_id)
            .and_then(|record| record.pending_path.clone())
    });
    let Some(mut pending) = pending.and_then(|path| Target::of_record(&path)) else {
        return Ok(false);
    };
    pending.path = pending.path.looked_up_like(wanted);
    let is_there = |key: FileKey| {
        let entry = asker
            .reach(&pending.path)
            .ok()
            .and_then(|at| blocking(|| asker.names().lookup(&at)).ok());
        entry.is_some_and(|entry| entry.metadata.key == key)
    };
    let done = is_there(backend_key(open.file));
    if done {
        let from = location::current_path(caller.server(), open);
        blocking(|| {
            asker
                .names()
                .end_rename(&from, &pending.path, open.stability())
        })?;
    }
    conclude(caller, open, done).await?;
    if done {
        *open.path.write() = pending.path.clone();
    }
    Ok(done && pending.path == *wanted)
}

/// Lets the opens of this node that have followed a file know where it is.
pub(super) fn opens_moved(
    server: &Server,
    share: ShareId,
    file: persistence_model::FileKey,
    to: &RelPath,
) {
    let moved = server
        .store
        .with_state(|state| state.opens_moved_to(share, file, &to.to_smb()));
    moved
        .into_iter()
        .filter_map(|id| server.open(id))
        .for_each(|other| drop(location::current_path(server, &other)));
}

/// Within a directory a file changes its name; to another one it is removed and added.
// MS-FSA 2.1.5.15.12
fn state_names(change: &mut Change<'_>, from: &RelPath, to: &RelPath) {
    let open = change.open;
    let (old, new) = match (from.parent(), to.parent()) {
        (Some(from), Some(to)) if from.eq_ignore_case(&to) => {
            (NotifyAction::RenamedOldName, NotifyAction::RenamedNewName)
        }
        _ => (NotifyAction::Removed, NotifyAction::Added),
    };
    change.names_changed(vec![Name::of(open, from, old), Name::of(open, to, new)]);
    if !open.is_directory {
        // windows: a file that gets a new name also counts as modified.
        change.names_changed(vec![Name {
            filter: CompletionFilter::ATTRIBUTES | CompletionFilter::CREATION,
            ..Name::of(open, to, NotifyAction::Modified)
        }]);
    }
}
