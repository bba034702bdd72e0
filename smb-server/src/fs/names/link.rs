//! FileLinkInformation: gives a file one more name (MS-FSA 2.1.5.15.6).

use persistence_model::Command;
use smb_backend::RelPath;
use smb_proto::info::{FileLinkInformation, NotifyAction};
use smb_types::{FileAttributes, NtStatus};

use super::new_name::{self, NewName};
use crate::{
    access::Asker,
    error::{Refusal, check_outcome},
    fs::{
        Caller, apple_double,
        change::{Change, Name, Step},
        deletion::{self, backend_key},
        location, recycle,
    },
    state::Open,
    store::StoreExt as _,
};

/// Links the open's file.
pub(super) async fn set(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    info: &FileLinkInformation,
) -> Result<(), Refusal> {
    let open = change.open;
    if open.is_directory {
        return Err(Refusal::new(
            NtStatus::FILE_IS_A_DIRECTORY,
            "directories have one name",
        ));
    }
    if open.stream.is_some() || info.file_name.is_empty() {
        return Err(Refusal::invalid("a stream has no links"));
    }
    let target = new_name::parse(caller, open, &info.file_name)?;
    if target.stream.is_some() {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_INVALID,
            "a link is not a stream",
        ));
    }
    let asker = caller.asker()?;
    // A name that another request is about to give is looked at when that is over.
    new_name::claim(caller, open, &asker.reach(&target.path)?).await?;
    let (replaces, mut repeats) = (info.replace_if_exists, 1..new_name::ATTEMPTS_MAX);
    let linked = loop {
        match link(caller, change, &asker, &target.path, replaces).await {
            Err(it) if new_name::is_overtaken(replaces, &it) && repeats.next().is_some() => {}
            linked => break linked,
        }
    };
    change.leave();
    let by = caller.server().store.incarnation();
    let given_back = caller
        .server()
        .propose(Command::ClaimName {
            open: open.open_id,
            claim: None,
            by,
        })
        .await;
    linked?;
    check_outcome(&given_back?)
}

/// Makes the link, unless the file has that name already.
async fn link(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    asker: &Asker,
    to: &RelPath,
    replace: bool,
) -> Result<(), Refusal> {
    let open = change.open;
    deletion::wait_for_name(caller.server(), open, to).await;
    let new_name = new_name::find_new_name(asker, to)?;
    let occupant = new_name.replaced(backend_key(open.file), replace);
    let from = location::current_path(caller.server(), open);
    if from.is_set_aside() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the file has been deleted",
        ));
    }
    let may = asker.may_link(&from, &new_name.at, occupant)?;
    if let Some(occupant) = &new_name.occupant {
        // The first try of a replay may have made the link.
        if occupant.key == backend_key(open.file) && (replace || caller.is_replay()) {
            return location::check_own_path(caller.server(), open);
        }
        if !replace {
            return Err(Refusal::new(
                NtStatus::OBJECT_NAME_COLLISION,
                "the new name is taken",
            ));
        }
        let key = open.tree.share.file_key(occupant.key);
        if occupant.is_directory()
            || occupant.attributes.contains(FileAttributes::READONLY)
            || new_name::is_open(caller, open, key).await?
        {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "what has the new name cannot be replaced",
            ));
        }
        deletion::wait_for_streams(caller.server(), [key]).await?;
    }
    if is_going(caller, open, &new_name) {
        return Err(Refusal::new(
            NtStatus::DELETE_PENDING,
            "the new name is marked for deletion",
        ));
    }
    let occupant = new_name.occupant.as_ref().map(|it| (to, it.key));
    Box::pin(apple_double::before_new_name(caller, open, occupant)).await?;
    change.enter(caller, Step::default()).await?;
    location::check_path(open, &from, open.file)?;
    let replaced = new_name.occupant.as_ref().map(|_| to);
    let link = || asker.names().link(&may, open.stability());
    change.gives_name(caller, (to, None), replaced.is_some())?;
    change.apply(caller, |_| recycle::replacing(caller, open, replaced, link))?;
    change.names_changed(vec![Name::of(
        open,
        new_name.at.path(),
        NotifyAction::Added,
    )]);
    Ok(())
}

/// Tells whether a deletion would remove the new link: that of the file which has the name and was
/// just closed, or that of the open's own file, which was moved outside SMB.
fn is_going(caller: &dyn Caller, open: &Open, new_name: &NewName) -> bool {
    let (share, path) = (&open.tree.share, new_name.at.path().to_smb());
    let occupant = new_name.occupant.as_ref().map(|it| share.file_key(it.key));
    caller.server().store.with_state(|state| {
        let mut files = occupant.iter().chain([&open.file]);
        files.any(|file| state.is_delete_pending(file, share.share_id, &path))
    })
}
