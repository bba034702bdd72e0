//! The new name in a rename or link: what it means, and what is there already.

use persistence_model::{Command, FileKey, IoKind, State};
use smb_backend::{BackendError, Metadata, RelPath};
use smb_types::NtStatus;

use crate::{
    access::{Asker, Occupant, Reached},
    blocking::blocking,
    error::{Refusal, check_outcome},
    fs::{
        Caller,
        create::reparse::through_junctions,
        location,
        target::Target,
        view::{self, TreeView},
        wait::{propose_and_wait, propose_and_wait_in},
    },
    state::{Open, junction::is_junction},
    store::StoreExt as _,
};

/// The place of a new name.
pub(super) struct NewName {
    /// Where.
    pub(super) at: Reached,
    /// What is there; None when the name is free.
    pub(super) occupant: Option<Metadata>,
}

impl NewName {
    /// What has the name and would be replaced, as far as the request wants that.
    pub(super) fn replaced(&self, itself: smb_backend::FileKey, replace: bool) -> Occupant {
        match &self.occupant {
            Some(occupant) if occupant.key == itself && replace => Occupant::Itself,
            Some(occupant) if occupant.key != itself && replace => Occupant::Other,
            None if replace => Occupant::Missing,
            Some(_) | None => Occupant::None,
        }
    }
}

/// How often a new name is looked at anew, because what has it has changed.
pub(super) const ATTEMPTS_MAX: usize = 8;

/// Tells whether a program outside SMB has taken a name that was free, and that is to be replaced.
pub(super) fn is_overtaken(replaces: bool, refusal: &Refusal) -> bool {
    replaces && refusal.status == NtStatus::OBJECT_NAME_COLLISION
}

/// Reads a name that a client wants to give. A leading separator means the same as none.
///
/// # Errors
/// OBJECT_NAME_INVALID and the like.
pub(super) fn parse(caller: &dyn Caller, open: &Open, name: &str) -> Result<Target, Refusal> {
    let target = Target::of_client(
        name.strip_prefix('\\').unwrap_or(name),
        &open.tree,
        open.is_posix(),
    )?;
    let from = location::current_path(caller.server(), open);
    let mut path = through_junctions(caller, &from, target.path)?;
    // Watchers and later queries get the directories as the disk has them. Most renames stay in
    // their directory, whose path is known.
    let is_other = |directory: RelPath| !directory.is_root() && from.parent() != Some(directory);
    if path.parent().is_some_and(is_other) {
        let asker = caller.asker()?;
        let real = TreeView::of(&open.tree).resolve_directories(&asker, &path)?;
        if !real.eq_ignore_case(&path) && !view::follows_folder_links(caller.server(), &open.tree) {
            view::check_no_link_above(&asker, &path)?;
        }
        path = real;
    }
    if is_junction(open) {
        path = path.no_follow(true);
    }
    Ok(Target { path, ..target })
}

/// Looks at the place of a name.
///
/// # Errors
/// OBJECT_PATH_NOT_FOUND when its directory is missing; ACCESS_DENIED when the way to it is closed;
/// INVALID_PARAMETER for the root.
pub(super) fn find_new_name(asker: &Asker, path: &RelPath) -> Result<NewName, Refusal> {
    if path.is_root() {
        return Err(Refusal::invalid("the root cannot be the new name"));
    }
    let at = asker.reach(path)?;
    match blocking(|| asker.names().lookup(&at)) {
        Ok(entry) => Ok(NewName {
            at,
            occupant: Some(entry.metadata),
        }),
        Err(BackendError::NotFound { .. }) => Ok(NewName { at, occupant: None }),
        Err(error) => Err(error.into()),
    }
}

/// Tells whether the same file has the name as when it was looked at, or none. While the name is
/// claimed that stays so.
///
/// # Errors
/// As [`look`].
pub(super) fn is_as_seen(asker: &Asker, seen: &NewName) -> Result<bool, Refusal> {
    let key = |occupant: &Option<Metadata>| occupant.as_ref().map(|occupant| occupant.key);
    let now = find_new_name(asker, seen.at.path())?;
    Ok(now.at.directory() == seen.at.directory() && key(&now.occupant) == key(&seen.occupant))
}

/// Refuses when another open of the directory does not share what giving or taking a name there
/// needs.
///
/// # Errors
/// SHARING_VIOLATION.
// MS-FSA 2.1.5.15.12
// windows: a rename opens the directory for adding a name, and shares reading and writing with
// others, not deleting.
// Handles that clients only keep in case are asked for first.
pub(super) async fn check_directory_sharing(
    caller: &mut dyn Caller,
    open: &Open,
    path: &RelPath,
) -> Result<(), Refusal> {
    use smb_types::{AccessMask, LeaseState, ShareAccess};
    let Some(parent) = path.parent().filter(|parent| !parent.is_root()) else {
        return Ok(());
    };
    let parent = parent.to_smb();
    let (id, share) = (open.open_id, open.tree.share.share_id);
    // The opens in the way, and whether a lease with H is why each of them is still there.
    let in_the_way = |caller: &dyn Caller| -> Vec<Option<FileKey>> {
        caller.server().store.with_state(|state| {
            let denies = |access: AccessMask, shares: ShareAccess| {
                access.contains(AccessMask::DELETE) || !shares.contains(ShareAccess::WRITE)
            };
            let may_deny = |file: &FileKey| {
                state.is_open_here(*file)
                    || (state.profiles(*file)).any(|it| denies(it.access, it.share_access))
            };
            if !state.files_at(share, &parent).iter().any(may_deny) {
                return Vec::new();
            }
            let counts = |other: &&persistence_model::Open| {
                other.id != id
                    && !other.is_stat()
                    && denies(other.granted_access, other.share_access)
            };
            let kept_in_case = |other: &persistence_model::Open| {
                let file = other.file?;
                let lease = state.lease(&file, other.lease?)?;
                (lease.state.contains(LeaseState::HANDLE) && !other.is_detached()).then_some(file)
            };
            state
                .opens_at(share, &parent)
                .into_iter()
                .filter(counts)
                .map(kept_in_case)
                .collect()
        })
    };
    if in_the_way(caller).is_empty() {
        return Ok(());
    }
    // Another node may have answered its CLOSE already.
    caller.server().store.catch_up().await?;
    let found = in_the_way(caller);
    if let Some(Some(file)) = found
        .first()
        .copied()
        .filter(|_| found.iter().all(Option::is_some))
    {
        let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
        let ask = || Command::BreakForIo {
            file,
            by_open: None,
            kind: IoKind::Delete,
        };
        check_outcome(&propose_and_wait(caller, ask, ended).await?)?;
    }
    if in_the_way(caller).is_empty() {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::SHARING_VIOLATION,
        "an open of the directory does not share this",
    ))
}

/// Tells whether the open's file or stream is to lose this name.
pub(super) fn is_going(caller: &dyn Caller, open: &Open, path: &str) -> bool {
    let (store, share) = (&caller.server().store, open.tree.share.share_id);
    store.with_state(|state| state.is_delete_pending(&open.file, share, path))
}

/// Holds a name until the open gives it back: no other request gives it, or opens a file by it.
///
/// # Errors
/// As [`propose_and_wait`].
pub(super) async fn claim(
    caller: &mut dyn Caller,
    open: &Open,
    at: &Reached,
) -> Result<(), Refusal> {
    let (by, claim) = (
        caller.server().store.incarnation(),
        open.tree.share.claim(at),
    );
    let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
    let command = || Command::ClaimName {
        open: open.open_id,
        claim,
        by,
    };
    let folder = open.tree.share.folder(at);
    check_outcome(&propose_and_wait_in(caller, folder, command, ended).await?)
}

/// Tells whether a file or one of its streams is open at any node. With the name held, no open by
/// that name comes later.
///
/// # Errors
/// As [`propose_and_wait`].
pub(super) async fn is_open(
    caller: &mut dyn Caller,
    open: &Open,
    file: FileKey,
) -> Result<bool, Refusal> {
    let node = caller.server().store.node();
    let is_unknown =
        |state: &State| !state.has_record_of(file) && state.may_be_open_elsewhere(file, node);
    if caller.server().store.with_state(is_unknown) {
        // The node that holds the file's delegation records its opens first.
        let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
        let ask = || Command::BreakForIo {
            file,
            by_open: None,
            kind: IoKind::Delete,
        };
        check_outcome(&propose_and_wait(caller, ask, ended).await?)?;
    }
    Ok(caller
        .server()
        .store
        .with_state(|state| state.has_record_of(file)))
}
