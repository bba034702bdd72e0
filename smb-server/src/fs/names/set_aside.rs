//! POSIX semantics of deleting and replacing (MS-FSCC 2.4.12, 2.4.43): the name is free at once,
//! and who has the file open goes on with it.
//!
//! The file moves to a place that no client can name, and its opens with it, in the records too: on
//! every node, and after the death of one, they find it there. It goes with the last of them, as
//! any file that is marked.

use persistence_model::{
    Command, FileKey, Link, OpenId, OpenRequest, Outcome, PendingDelete, RequestedDurability,
    RequestedOplock, State,
};
use smb_backend::{FileKind, RelPath};
use smb_proto::info::NotifyAction;
use smb_types::{AccessMask, CreateOptions, FileAttributes, NtStatus, ShareAccess};

use super::{
    disposition::mark,
    new_name::{self, NewName},
    rename::{self, opens_moved},
};
use crate::{
    blocking::blocking,
    error::{Refusal, check_outcome},
    fs::{
        Caller, apple_double,
        change::{Change, Name},
        conflicts, create,
        deletion::backend_key,
        location,
        target::Target,
        wait::{propose_and_wait, propose_and_wait_in},
    },
    state::Open,
    store::{IoGuard, StoreExt as _},
};

/// Who makes way, and through which open of it.
struct Leaving {
    open: OpenId,
    file: FileKey,
    granted: AccessMask,
    path: RelPath,
    /// The name stays until what replaces the file takes it, in one step.
    keeps_name: bool,
}

/// Deletes the open's file: its name is free when this returns, or goes with this very open.
pub(super) async fn delete(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
) -> Result<(), Refusal> {
    let open = change.open;
    if !is_shared(caller, open) {
        mark(caller, open.open_id, &open.ended, true).await?;
        // It cannot be opened by this name any more: who has come in between is all there is.
        if !is_shared(caller, open) {
            return Ok(());
        }
        mark(caller, open.open_id, &open.ended, false).await?;
    }
    // The other opens keep the streams. After a failure the `._` file stays.
    _ = Box::pin(apple_double::detach(caller, open)).await;
    let from = location::current_path(caller.server(), open);
    let leaving = Leaving {
        open: open.open_id,
        file: open.file,
        granted: open.granted_access,
        path: from.clone(),
        keeps_name: false,
    };
    if !set_aside(caller, open, &leaving).await? {
        // The name stays until the last of its opens is closed.
        return mark(caller, open.open_id, &open.ended, true).await;
    }
    change.names_changed(vec![Name::of(open, &from, NotifyAction::Removed)]);
    Ok(())
}

/// What came of making way for a replacement.
pub(super) enum Way {
    /// The rename is announced, and the file that has the new name also has a hidden one.
    Made(Replaced),
    /// Nothing was done: no client has that file open.
    NotOpen,
    /// Nothing was done: it cannot be set aside.
    NotMade,
    /// Nothing was done: another request changed one of the two names.
    NamesChanged,
}

/// A file that is about to lose its name. [`Way::conclude`] must follow.
pub(super) struct Replaced {
    leaving: Leaving,
    /// A reclaim at another node waits for this before it looks which name exists.
    renaming: IoGuard,
}

impl Replaced {
    /// Lets the file's opens follow it to the hidden name if it has been replaced, and removes that
    /// name if not.
    async fn conclude(
        self,
        caller: &mut dyn Caller,
        open: &Open,
        is_replaced: bool,
    ) -> Result<(), Refusal> {
        let Self { leaving, renaming } = self;
        if let (false, Some(names)) = (is_replaced, open.tree.share.names()) {
            let (aside, key) = (
                RelPath::set_aside(leaving.open.0),
                backend_key(leaving.file),
            );
            // What stays is swept later.
            _ = blocking(|| names.remove_set_aside(&aside, key, FileKind::File));
        }
        drop(renaming);
        let reported = report(caller, open, &leaving, is_replaced).await;
        // After a lost report, another open of the file takes the announcement over.
        create::close(caller.server(), leaving.open).await;
        reported
    }
}

impl Way {
    /// Ends the announcement of the rename, and that of the file that it was to replace.
    pub(super) async fn conclude(
        self,
        caller: &mut dyn Caller,
        open: &Open,
        done: bool,
    ) -> Result<(), Refusal> {
        let reported = match self {
            Self::Made(replaced) => replaced.conclude(caller, open, done).await,
            Self::NotOpen | Self::NotMade | Self::NamesChanged => Ok(()),
        };
        rename::conclude(caller, open, done).await.and(reported)
    }

    /// Tells whether a client may have opened the file between this and the announcement.
    pub(super) fn is_outdated(&self, announced: &Result<(), Refusal>) -> bool {
        matches!((self, announced), (Self::NotOpen, Err(it)) if it.status == NtStatus::ACCESS_DENIED)
    }
}

/// Makes room for a file that is to replace another one, which others may have open.
/// `is_unchanged` checks both names once nothing else can change them.
///
/// # Errors
/// ACCESS_DENIED when one of them does not share deleting; what refuses the rename.
pub(super) async fn make_way(
    caller: &mut dyn Caller,
    open: &Open,
    new_name: &NewName,
    occupant: FileKey,
    is_unchanged: impl Fn(&dyn Caller) -> Result<bool, Refusal>,
) -> Result<Way, Refusal> {
    let (node, store) = (caller.server().store.node(), &caller.server().store);
    let may_be_open = |state: &State| {
        state.has_record_of(occupant) || state.may_be_open_elsewhere(occupant, node)
    };
    if !store.with_state(may_be_open) {
        return Ok(Way::NotOpen);
    }
    // An open that came between this one and the rename would have a file without a name.
    new_name::claim(caller, open, &new_name.at).await?;
    let path = new_name.at.path().clone();
    let request = opening(caller, open, &path, occupant)?;
    let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
    let command = || Command::OpenFile(Box::new(request.clone()));
    let folder = open.tree.share.folder(&new_name.at);
    let opened = match propose_and_wait_in(caller, folder, command, ended).await? {
        Outcome::Opened(grant) => grant.open,
        // MS-FSA 2.1.5.15.12
        Outcome::Refused(NtStatus::SHARING_VIOLATION) => {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "who has the new name open does not let it be deleted",
            ));
        }
        other => return check_outcome(&other).map(|()| Way::NotMade),
    };
    let leaving = Leaving {
        open: opened,
        file: occupant,
        granted: AccessMask::DELETE,
        path,
        keeps_name: true,
    };
    let result = announce_and_link(caller, open, new_name, leaving, is_unchanged).await;
    if !matches!(result, Ok(Way::Made(_))) {
        let (by, done) = (caller.server().store.incarnation(), false);
        let is_announced = |state: &State| {
            state
                .open(opened)
                .is_some_and(|it| it.pending_path.is_some())
        };
        if caller.server().store.with_state(is_announced) {
            _ = (caller.server().propose(Command::RenameDone {
                open: opened,
                done,
                by,
            }))
            .await;
        }
        create::close(caller.server(), opened).await;
    }
    result
}

/// Both renames are announced in the order of their files: two requests that replace each other's
/// file would else wait for ever.
async fn announce_and_link(
    caller: &mut dyn Caller,
    open: &Open,
    new_name: &NewName,
    leaving: Leaving,
    is_unchanged: impl Fn(&dyn Caller) -> Result<bool, Refusal>,
) -> Result<Way, Refusal> {
    let is_own_first = open.file < leaving.file;
    if is_own_first {
        rename::announce(caller, open, new_name, true, None).await?;
    }
    let refusal = announce(caller, open, &leaving).await?;
    if !is_own_first {
        rename::announce(caller, open, new_name, true, None).await?;
    }
    let renaming = caller.server().store.begin_io(leaving.file, leaving.open);
    // The file was marked after it was opened here, and may lose the mark or the name at any time.
    let way = if !is_unchanged(caller)? || refusal == Some(NtStatus::DELETE_PENDING) {
        Way::NamesChanged
    } else if refusal.is_none() && move_aside(caller, open, &leaving) {
        return Ok(Way::Made(Replaced { leaving, renaming }));
    } else {
        Way::NotMade
    };
    drop(renaming);
    rename::conclude(caller, open, false).await?;
    Ok(way)
}

/// The open through which a file is asked to make way: others that do not share deleting are in
/// its way.
fn opening(
    caller: &dyn Caller,
    open: &Open,
    path: &RelPath,
    file: FileKey,
) -> Result<OpenRequest, Refusal> {
    let session = caller.session()?;
    let user = session.user().ok_or(Refusal::new(
        NtStatus::USER_SESSION_DELETED,
        "the session is not set up",
    ))?;
    Ok(OpenRequest {
        node: caller.server().store.node(),
        incarnation: caller.server().store.incarnation(),
        session: session.session_id,
        share: open.tree.share.share_id,
        client_guid: caller.connection().client_guid(),
        create_guid: None,
        user: user.sid.clone(),
        file: Some(file),
        path: path.to_smb(),
        claim: None,
        is_directory: false,
        desired_access: AccessMask::DELETE,
        granted_access: AccessMask::DELETE,
        share_access: ShareAccess::ALL,
        create_options: CreateOptions::NONE,
        file_attributes: FileAttributes::NONE,
        overwrites: false,
        oplock: RequestedOplock::None,
        durability: RequestedDurability::None,
        app_instance: None,
        replay: false,
        dialect_3x: caller.dialect().is_3x(),
    })
}

/// Tells whether others keep the name from going with this open, and all nodes know what to do
/// about it.
pub(super) fn is_shared(caller: &dyn Caller, open: &Open) -> bool {
    caller.server().store.with_state(|state| {
        let (Some(own), Some(file)) = (state.open(open.open_id), state.file(&open.file)) else {
            return false;
        };
        let link = Link::of(open.file, own);
        let mut others = file
            .opens
            .iter()
            .filter(|id| **id != own.id)
            .filter_map(|id| state.open(*id));
        let removal = PendingDelete {
            file: open.file,
            share: own.share,
            path: own.path.to_string(),
            is_directory: open.is_directory,
            node: caller.server().store.node(),
        };
        others.any(|other| state.is_same_link(open.file, &link, &Link::of(open.file, other)))
            || !state.is_due(&removal)
    })
}

/// Moves a file and its opens to where no client can name it, and marks it there. False: it stays
/// where it is, for it is being deleted already, or its file system does not let it go there.
async fn set_aside(
    caller: &mut dyn Caller,
    open: &Open,
    leaving: &Leaving,
) -> Result<bool, Refusal> {
    if announce(caller, open, leaving).await?.is_some() {
        return Ok(false);
    }
    let renaming = caller.server().store.begin_io(leaving.file, leaving.open);
    let done = move_aside(caller, open, leaving);
    drop(renaming);
    report(caller, open, leaving, done).await?;
    Ok(done)
}

/// Announces the move. Returns the status with which the records refuse it.
async fn announce(
    caller: &mut dyn Caller,
    open: &Open,
    leaving: &Leaving,
) -> Result<Option<NtStatus>, Refusal> {
    let by = caller.server().store.incarnation();
    let ended = Some((open.ended.clone(), NtStatus::FILE_CLOSED));
    let announcement = || Command::RenameIntent {
        open: leaving.open,
        new_path: RelPath::set_aside(leaving.open.0).to_smb(),
        replace: false,
        target: None,
        claim: None,
        by,
    };
    match propose_and_wait(caller, announcement, ended).await? {
        // ACCESS_DENIED: it is open through a share that does not contain the new place.
        Outcome::Refused(status @ (NtStatus::DELETE_PENDING | NtStatus::ACCESS_DENIED)) => {
            Ok(Some(status))
        }
        outcome => check_outcome(&outcome).map(|()| None),
    }
}

/// Carries out an announced move. False: the file system refuses it.
fn move_aside(caller: &dyn Caller, open: &Open, leaving: &Leaving) -> bool {
    let aside = RelPath::set_aside(leaving.open.0);
    // The file may have been renamed while the announcement waited, by a client or outside SMB.
    let recorded = caller
        .server()
        .store
        .with_state(|state| Target::of_record(&state.open(leaving.open)?.path));
    let from = recorded.filter(|_| !leaving.keeps_name).map_or_else(
        || leaving.path.clone(),
        |target| target.path.looked_up_like(&leaving.path),
    );
    let moved = conflicts::check_still_owned(caller, open).and_then(|()| {
        let asker = caller.asker()?;
        let may = asker.may_set_aside(leaving.granted, &from, &aside, leaving.keeps_name)?;
        location::check_path(open, &from, leaving.file)?;
        Ok(blocking(|| {
            asker.names().set_aside(&may, open.stability())
        })?)
    });
    if let Err(refusal) = &moved {
        tracing::debug!(
            status = %refusal.status,
            "a file that others have open keeps its name until they have closed it"
        );
    }
    moved.is_ok()
}

/// Ends the announcement, and marks a file that has moved.
async fn report(
    caller: &mut dyn Caller,
    open: &Open,
    leaving: &Leaving,
    done: bool,
) -> Result<(), Refusal> {
    let conclusion = Command::RenameDone {
        open: leaving.open,
        done,
        by: caller.server().store.incarnation(),
    };
    check_outcome(&caller.server().propose(conclusion).await?)?;
    if !done {
        return Ok(());
    }
    let (share, aside) = (open.tree.share.share_id, RelPath::set_aside(leaving.open.0));
    opens_moved(caller.server(), share, leaving.file, &aside);
    mark(caller, leaving.open, &open.ended, true).await
}
