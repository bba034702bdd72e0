//! RenameIntent and RenameDone: a path changes under its opens (MS-FSA 2.1.5.15.12).

use std::collections::BTreeSet;
use std::sync::Arc;

use smb_types::{CreateOptions, LeaseState, NtStatus};

use crate::arbiter::breaks::{self, Broken, break_lease};
use crate::arbiter::close::let_go;
use crate::command::{IoKind, claim, open::PATH_BYTES_MAX};
use crate::effects::{CommandResult, Effects, file_of, owned, refuse};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, LeaseId, NameClaim, OpenId, ShareId, path_below};
use crate::outcome::Outcome;
use crate::record::file::without_stream;
use crate::record::{Link, Open, OpenState, PendingDelete};
use crate::state::{OpenProfile, State};
use crate::upgrade::level;

/// PATH_MAX without its terminator.
const OPENABLE_PATH_BYTES_MAX: usize = 4095;
/// So many clients are asked one after the other to close their handles; more are asked at once.
const ASKED_IN_TURN_MAX: usize = 16;

/// Where a file is to be.
pub(crate) struct NewPlace<'a> {
    pub(crate) path: &'a str,
    pub(crate) replace: bool,
    pub(crate) target: Option<FileKey>,
    pub(crate) claim: Option<NameClaim>,
}

/// Asks everybody who is in the way, then announces the new path.
pub(crate) fn intent(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    to: &NewPlace<'_>,
    by: Incarnation,
) -> CommandResult {
    let open = owned(state, fx, id, by)?;
    let key = file_of(&open);
    if to.path.is_empty() || to.path.len() > PATH_BYTES_MAX {
        return refuse(NtStatus::OBJECT_NAME_INVALID);
    }
    // The new name may be another one of the same file, which is on its way out.
    if state.is_delete_pending(&key, open.share, &open.path)
        || state.is_delete_pending(&key, open.share, to.path)
    {
        return refuse(NtStatus::DELETE_PENDING);
    }
    half_done(state, id, key)?;
    // It has taken an interrupted rename over while it waited.
    if open.pending_path.is_some() && state.level() >= level::INTERRUPTED_RENAMES {
        return refuse(NtStatus::FILE_NOT_AVAILABLE);
    }
    wait_for_rename(super::stream_rename::under_way(state, key, Some(id)))?;
    check_no_change_reserved(state, key)?;
    if let Some(name) = to.claim {
        claim::check_free(state, Some(id), name)?;
    }
    check_steady(state, Some(id), open.share, &open.path)?;
    check_steady(state, Some(id), open.share, to.path)?;
    if let Some(target) = to.target.filter(|t| *t != key) {
        super::storage::journal::check_merged(state, target)?;
        settle_target(state, fx, target, (open.share, to.path), to.replace)?;
    }
    if open.is_directory {
        settle_children(state, fx, &open, to.path)?;
    }
    let stranded = stranded(state, &open, to.path);
    ask_to_close(state, fx, &stranded)?;
    if breaks::break_for(state, fx, key, Some(id), IoKind::Rename) {
        return Err(Outcome::MustWait { file: key });
    }
    // An open that was closed because its client could not be asked may have marked the file for
    // deletion.
    if state.is_delete_pending(&key, open.share, &open.path) {
        return refuse(NtStatus::DELETE_PENDING);
    }
    claim::set(state, fx, id, to.claim);
    state.edit_open(id, |o| o.pending_path = Some(to.path.into()));
    fx.changed(key);
    fx.interest_in(state, key);
    Ok(Outcome::Done)
}

/// Waits while a directory above a path is being renamed, from there or to there.
pub(crate) fn check_steady(
    state: &State,
    own: Option<OpenId>,
    share: ShareId,
    path: &str,
) -> CommandResult<()> {
    let is_above = |directory: &&Open| {
        let names = [Some(&directory.path), directory.pending_path.as_ref()];
        let path = state.path_in(share, path, directory.share);
        let is_below = |name: &Arc<str>| {
            path_below(name, path.as_deref()?)
                .filter(|rest| !rest.is_empty())
                .map(drop)
        };
        Some(directory.id) != own
            && names
                .into_iter()
                .flatten()
                .any(|name| is_below(name).is_some())
    };
    let mut moving = state
        .moving_directories(share)
        .filter(|_| state.holds_names());
    wait_for_rename(moving.find(is_above))
}

/// Waits while a file is being renamed through another share: it may leave this one.
pub(crate) fn check_none_in_other_share(
    state: &State,
    share: ShareId,
    file: FileKey,
) -> CommandResult<()> {
    if !state.holds_names() || state.nested_with(share).next().is_none() {
        return Ok(());
    }
    wait_for_rename((state.renaming_opens(file.unnamed())).find(|o| o.share != share))
}

/// Waits while a CREATE overwrites a file or adds a stream to it. Its replay looks for the file by
/// name, and would create another one.
fn check_no_change_reserved(state: &State, file: FileKey) -> CommandResult<()> {
    let file = file.unnamed();
    let records = state
        .file(&file)
        .into_iter()
        .chain(state.named_streams(&file));
    let mut opens =
        records.flat_map(|it| state.opens_where(it.key, |o| o.state == OpenState::Reserved));
    let changes = |open: &&Open| {
        let request = open
            .request
            .as_ref()
            .filter(|_| open.state == OpenState::Reserved);
        request.is_some_and(|it| it.claim.is_some() && it.file.is_some())
    };
    wait_for_rename(
        opens
            .find(changes)
            .filter(|_| state.level() >= level::STEADY_CREATES),
    )
}

/// The reverse: such a CREATE waits while its file is being renamed.
pub(crate) fn check_not_renamed(state: &State, file: FileKey) -> CommandResult<()> {
    let renaming = state.renaming_opens(file.unnamed()).next();
    wait_for_rename(renaming.filter(|_| state.level() >= level::STEADY_CREATES))
}

fn wait_for_rename(renaming: Option<&Open>) -> CommandResult<()> {
    match renaming {
        None => Ok(()),
        Some(open) if open.is_detached() => refuse(NtStatus::FILE_NOT_AVAILABLE),
        Some(open) => Err(Outcome::MustWait {
            file: file_of(open),
        }),
    }
}

/// The opens of a file and its streams in shares that a rename takes the file out of, or in which
/// its path becomes too long. They could not be reclaimed.
fn stranded(state: &State, open: &Open, new_path: &str) -> Vec<OpenId> {
    let mut opens = Vec::new();
    for (share, path) in state.moving_paths(open) {
        let new = state.path_in(open.share, new_path, share);
        if new.is_none_or(|new| share != open.share && !is_reclaimable(state, &new)) {
            opens.extend(same_file(state, share, &path, file_of(open)));
            let streams = state.opens_of_streams(share, &path).into_iter();
            opens.extend(streams.filter(|id| !is_of_another_file(state, *id, file_of(open))));
        }
    }
    opens
}

/// An open keeps its recorded path when its file is moved outside SMB.
fn is_of_another_file(state: &State, id: OpenId, file: FileKey) -> bool {
    let key = state.open(id).and_then(|open| open.file);
    key.is_some_and(|key| key.unnamed() != file.unnamed()) && state.level() >= level::MOVED_STREAMS
}

fn same_file(state: &State, share: ShareId, path: &str, file: FileKey) -> Vec<OpenId> {
    let opens = state.opens_of_path(share, path);
    opens
        .filter(|o| o.file == Some(file) && has_name(state, o, path))
        .map(|o| o.id)
        .collect()
}

/// False for an open by another hard link, which differs from a path of its share only in case.
fn has_name(state: &State, open: &Open, path: &str) -> bool {
    let key = open.file.unwrap_or_default().unnamed();
    !state.differ_in_case(key, &Link::of(key, open), &Link::new(key, open.share, path))
}

/// Tells whether a node can open a file by this path.
fn is_reclaimable(state: &State, path: &str) -> bool {
    without_stream(path).len() <= OPENABLE_PATH_BYTES_MAX
        || state.level() < level::RECLAIMABLE_PATHS
}

/// Another open of the file that has announced a rename and not finished it.
fn half_done(state: &State, id: OpenId, key: FileKey) -> CommandResult<()> {
    match state.renaming_opens(key).find(|o| o.id != id) {
        Some(o) if o.is_detached() => refuse(NtStatus::SHARING_VIOLATION),
        Some(_) => Err(Outcome::MustWait { file: key }),
        None => Ok(()),
    }
}

// MS-FSA 2.1.5.15.12
// A file that is open is not replaced; who only keeps it open just in case is asked to close it.
fn settle_target(
    state: &mut State,
    fx: &mut Effects,
    target: FileKey,
    at: (ShareId, &str),
    replace: bool,
) -> CommandResult<()> {
    if state.is_delete_pending(&target, at.0, at.1) {
        return refuse(NtStatus::DELETE_PENDING);
    }
    if !replace {
        return refuse(NtStatus::OBJECT_NAME_COLLISION);
    }
    let stays =
        |o: &OpenProfile| !o.caches(LeaseState::HANDLE) || (o.owner.is_none() && o.is_persistent());
    if state.profiles(target).any(|o| stays(&o)) {
        return refuse(NtStatus::ACCESS_DENIED);
    }
    let mut opens = breaks::open_ids(state, target, |_| true);
    if state.holds_names() && target == target.unnamed() {
        opens.extend(
            state
                .named_streams(&target)
                .flat_map(|stream| &stream.opens),
        );
    }
    ask_to_close(state, fx, &opens)
}

// MS-FSA 2.1.5.15.12
// A directory with open files beneath it does not move. Those of disconnected persistent clients
// count like any other.
fn settle_children(
    state: &mut State,
    fx: &mut Effects,
    directory: &Open,
    new_path: &str,
) -> CommandResult<()> {
    let follows = |o: &Open| {
        moves_along(state, o, directory)
            && is_reclaimable(state, &moved_path(&o.path, &directory.path, new_path))
    };
    let is_in_the_way = |o: &Open| !is_apart(state, o, directory) && !follows(o);
    let stays = |o: &&Open| is_in_the_way(o) && held(state, o).is_none();
    if let Some(child) = state.any_within_directory(directory).find(stays) {
        return refuse_because_of(state, child);
    }
    let mut children = state.opens_within_directory(directory);
    children.retain(|id| state.open(*id).is_none_or(is_in_the_way));
    ask_to_close(state, fx, &children)
}

/// ACCESS_DENIED, unless the open's path is changing: other clients may already have seen its file
/// leave, before the records learn of it.
fn refuse_because_of(state: &State, open: &Open) -> CommandResult<()> {
    let renaming = (open.file).and_then(|file| state.renaming_opens(file.unnamed()).next());
    let above = || check_steady(state, None, open.share, &open.path);
    match wait_for_rename(renaming).and_then(|()| above()) {
        Err(wait @ Outcome::MustWait { .. }) if state.level() >= level::LEAVING_CHILDREN => {
            Err(wait)
        }
        _ => refuse(NtStatus::ACCESS_DENIED),
    }
}

/// Tells whether an open seems to be beneath a POSIX open's directory only if case is ignored.
fn is_spelled_otherwise(state: &State, child: &Open, directory: &Open) -> bool {
    state.level() >= level::EXACT_NAMES
        && directory.is_posix()
        && child.share == directory.share
        && path_below(&directory.path, &child.path).is_some()
        && !child.path.starts_with(&*directory.path)
}

/// Tells whether such an open is in another directory. Only a POSIX open's spelling proves that.
fn is_apart(state: &State, child: &Open, directory: &Open) -> bool {
    child.is_posix()
        && child.pending_path.is_none()
        && is_spelled_otherwise(state, child, directory)
}

/// POSIX and Mac clients rename a directory over their own open files. Only the renaming session
/// knows the new path, by which it reclaims them. A name that is changing stays in the way.
fn moves_along(state: &State, child: &Open, directory: &Open) -> bool {
    let is_unix = CreateOptions::POSIX | CreateOptions::APPLE;
    directory.create_options.intersects(is_unix)
        && (child.owner, child.share) == (directory.owner, directory.share)
        && child.state == OpenState::Open
        && child.pending_path.is_none()
        && child.claim.is_none()
        && !child.delete_on_close
        && !state.is_marked(child)
        && !is_spelled_otherwise(state, child, directory)
}

/// An open of a directory has lost its client in the middle of a rename. Each open beneath it takes
/// the announcement over, so that its reclaim looks for the file in both places.
pub(crate) fn hand_down(state: &mut State, directory: &Open) {
    let is_unix = CreateOptions::POSIX | CreateOptions::APPLE;
    let new = directory.pending_path.as_ref();
    let Some(new) =
        new.filter(|_| directory.is_directory && directory.create_options.intersects(is_unix))
    else {
        return;
    };
    let mut beneath = state.opens_beneath(directory.share, &directory.path);
    beneath
        .retain(|id| (state.open(*id)).is_some_and(|o| !is_spelled_otherwise(state, o, directory)));
    for id in beneath {
        state.edit_open(id, |child| {
            if child.pending_path.is_none() && path_below(&directory.path, &child.path).is_some() {
                child.pending_path = Some(moved_path(&child.path, &directory.path, new));
            }
        });
    }
}

/// The lease through which the client of an open can be asked to close it.
fn held(state: &State, open: &Open) -> Option<(FileKey, LeaseId)> {
    let (file, id) = (open.file?, open.lease?);
    let caches_handle = state.lease(&file, id)?.state.contains(LeaseState::HANDLE);
    (caches_handle && !(open.is_detached() && open.is_persistent())).then_some((file, id))
}

/// Ok when the opens are gone; waits while those that can be asked have not answered; else
/// ACCESS_DENIED.
fn ask_to_close(state: &mut State, fx: &mut Effects, opens: &[OpenId]) -> CommandResult<()> {
    let mut present = opens.iter().filter_map(|id| state.open(*id));
    if let Some(open) = present.find(|open| held(state, open).is_none()) {
        return refuse_because_of(state, open);
    }
    // One after the other: the first that keeps its handle spares the others the question.
    let asks_all = opens.len() > ASKED_IN_TURN_MAX && state.level() >= level::CROWDS;
    let mut wait = None;
    for id in opens {
        if let Some((file, lease)) = state.open(*id).and_then(|open| held(state, open))
            && break_lease(state, fx, file, lease, LeaseState::RW) == Broken::Pending
        {
            wait = wait.or(Some(file));
            if !asks_all {
                break;
            }
        }
    }
    match wait {
        Some(file) => Err(Outcome::MustWait { file }),
        None => (opens.iter().find_map(|id| state.open(*id)))
            .map_or(Ok(()), |open| refuse_because_of(state, open)),
    }
}

/// Gives the new path to all that knew the file, or the directory above them, by the old one; or
/// forgets the announcement.
pub(crate) fn done(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    done: bool,
    by: Incarnation,
) -> CommandResult {
    let open = owned(state, fx, id, by)?;
    let Some(new_path) = open.pending_path.clone() else {
        return refuse(NtStatus::INVALID_PARAMETER);
    };
    let key = file_of(&open);
    claim::set(state, fx, id, None);
    state.edit_open(id, |o| o.pending_path = None);
    fx.changed(key);
    if !done {
        // The announcement kept the name.
        let deletes = let_go(
            state,
            fx,
            key,
            &Link {
                share: open.share,
                path: open.path,
            },
            None,
        );
        deletes
            .into_iter()
            .for_each(|delete| fx.event(Event::DeleteDue { delete }));
        return Ok(Outcome::Done);
    }
    let waiting = waiting_removals(state, open.share, &open.path);
    for (share, old) in state.moving_paths(&open) {
        let Some(new) = state.path_in(open.share, &new_path, share) else {
            continue;
        };
        let new: Arc<str> = new.into();
        for other in same_file(state, share, &old, key) {
            move_open(state, fx, other, &new);
        }
        move_prefixed(state, fx, (share, &open), &old, &new);
    }
    // The streams that they waited for have another name now.
    waiting
        .into_iter()
        .filter(|delete| state.is_due(delete))
        .for_each(|delete| fx.event(Event::DeleteDue { delete }));
    fx.interest_in(state, key);
    Ok(Outcome::Done)
}

/// Removals that wait until the streams that are open by this path are closed.
fn waiting_removals(state: &State, share: ShareId, path: &str) -> Vec<PendingDelete> {
    let files: BTreeSet<FileKey> = state
        .opens_of_streams(share, path)
        .into_iter()
        .filter_map(|id| state.open(id)?.file)
        .map(|key| key.unnamed())
        .collect();
    files
        .into_iter()
        .flat_map(|file| state.deletes_of(file))
        .filter(|delete| !state.is_due(delete))
        .cloned()
        .collect()
}

/// Opens beneath a moved directory, and streams of a moved file.
fn move_prefixed(
    state: &mut State,
    fx: &mut Effects,
    (share, moved): (ShareId, &Open),
    old: &str,
    new: &str,
) {
    let file = file_of(moved);
    let mut streams = state.opens_of_streams(share, old);
    let mut beneath = state.opens_beneath(share, old);
    if state.holds_names() {
        // The old name may be another file's by now.
        let key_of = |id: &OpenId| state.open(*id).and_then(|o| o.file);
        streams.retain(|id| key_of(id).is_some_and(|key| key.unnamed() == file.unnamed()));
        streams.retain(|id| state.open(*id).is_some_and(|it| has_name(state, it, old)));
        // An open that is about to be renamed into the directory is not beneath it yet.
        let is_below = |open: &Open| {
            path_below(old, &open.path).is_some() && !is_spelled_otherwise(state, open, moved)
        };
        beneath.retain(|id| state.open(*id).is_some_and(is_below));
    }
    for id in streams.into_iter().chain(beneath) {
        let Some(path) = state.open(id).map(|o| o.path.clone()) else {
            continue;
        };
        move_open(state, fx, id, &moved_path(&path, old, new));
    }
}

/// A path that starts with `old`, when that has become `new`.
fn moved_path(path: &str, old: &str, new: &str) -> Arc<str> {
    // Both paths fold to the same prefix; folding may change lengths, so characters are counted,
    // not bytes.
    let rest: String = path
        .trim_matches(['\\', '/'])
        .chars()
        .skip(old.trim_matches(['\\', '/']).chars().count())
        .collect();
    format!("{}{rest}", new.trim_end_matches(['\\', '/'])).into()
}

pub(super) fn move_open(state: &mut State, fx: &mut Effects, id: OpenId, path: &Arc<str>) {
    let Some((file, lease, owner, share, old)) = state
        .open(id)
        .map(|o| (o.file, o.lease, o.owner, o.share, Arc::clone(&o.path)))
    else {
        return;
    };
    // Until it knows, its node would look for the file under a name that may be another's by now.
    owner.into_iter().for_each(|o| fx.interest(o.node));
    let holds_names = state.holds_names();
    state.edit_open(id, |o| {
        o.path = Arc::clone(path);
        // An announcement that was handed down has come true.
        o.pending_path
            .take_if(|new| holds_names && o.claim.is_none() && new == path);
        if let Some(r) = &mut o.request {
            r.path = path.to_string();
        }
    });
    let Some(file) = file else { return };
    fx.changed(file);
    if state.has_mark(file, || Link::new(file, share, &old)) {
        // Marked since the rename was announced: the name is another now, and still on its way out.
        state.unmark(file, &Link::new(file, share, &old));
        state.mark(file, Link::new(file, share, path));
    }
    if let Some(lease) = lease {
        state.edit_lease(file, lease, |l| l.path = Arc::clone(path));
    }
}
