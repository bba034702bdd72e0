//! Hands a home folder over to another account.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use smb_backend::{
    Backend, BackendError, NewPermissions, OpenHow, RelPath, StoredDescriptor, Want,
};
use smb_proto::security::{AceKind, SecurityDescriptor};
use smb_types::Sid;

use super::{Homes, record_owner, recorded_owner};
use crate::{
    access::{Evidence, HomeName, Identities as _},
    blocking::blocking,
    state::Server,
};

/// Why a home folder was not assigned.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AssignError {
    /// The share is unavailable here.
    #[error("this node does not serve the share: use another node")]
    NotServed,
    /// The share has no home folders.
    #[error("the share has no home folders: set home-folders=on, or name another share")]
    NoHomeFolders,
    /// The folder is missing.
    #[error("the share's directory has no folder {0:?}: name a folder directly in it")]
    NoSuchFolder(String),
    /// The file system fails. The assignment can be repeated.
    #[error("{0}: correct that, and run the command again")]
    Storage(#[from] BackendError),
}

/// The previous and the new owner: SIDs in ACLs, and uids on disk.
struct Handover {
    sids: Option<(Sid, Sid)>,
    uids: Option<(u32, u32)>,
}

/// Makes `account` the owner of a home folder. Its files pass from the previous owner to `account`,
/// in their ACLs and on disk. `checked` counts them. Returns the previous owner, if one is known.
///
/// # Errors
/// See [`AssignError`].
pub async fn assign(
    server: &Arc<Server>,
    (share, folder): (&str, &str),
    account: &Sid,
    checked: &AtomicU64,
) -> Result<Option<Sid>, AssignError> {
    let share = (server.share(share).await).map_err(|_| AssignError::NotServed)?;
    let (Some(homes), Some(io), Some(names), true) = (
        Homes::of(server, &share),
        &share.io,
        share.names(),
        share.features().home_folders,
    ) else {
        return Err(AssignError::NoHomeFolders);
    };
    let slot = io.slot().await;
    let (top, previous, handover) = blocking(|| plan(&homes, folder, account))?;
    drop(slot);
    // The folder itself comes last: it names the previous owner until all is done.
    let mut stack = vec![(top.no_follow(true), false)];
    while let Some((path, is_listed)) = stack.pop() {
        let _slot = io.slot().await;
        if !server.store.lease_valid() {
            return Err(AssignError::NotServed);
        }
        let step = blocking(|| match is_listed {
            true => handover.apply(homes.backend, &path).map(|()| Vec::new()),
            false => entries(homes.backend, &path),
        });
        let entries = match step {
            Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => continue,
            step => step?,
        };
        checked.fetch_add(is_listed.into(), Ordering::Relaxed);
        stack.extend((!is_listed).then_some((path, true)));
        stack.extend(entries.into_iter().map(|entry| (entry, false)));
        tokio::task::yield_now().await;
    }
    let _slot = io.slot().await;
    blocking(|| record_owner(&*homes.open(folder)?.file, account))?;
    names.rights_changed();
    Ok(previous)
}

/// The folder's path without links, its previous owner, and what changes in it.
fn plan(
    homes: &Homes<'_>,
    name: &str,
    account: &Sid,
) -> Result<(RelPath, Option<Sid>, Handover), AssignError> {
    let folder = homes.open(name).map_err(|error| match error {
        BackendError::NotFound { .. }
        | BackendError::NotADirectory { .. }
        | BackendError::NameInvalid { .. } => AssignError::NoSuchFolder(name.to_owned()),
        error => error.into(),
    })?;
    let (security, judge) = (folder.file.security()?, &homes.judge);
    let recorded = recorded_owner(&*folder.file)?;
    let recorded = recorded.and_then(|text| str::from_utf8(&text).ok()?.parse().ok());
    let name = HomeName {
        name: name.to_owned(),
        is_entitled: false,
    };
    let previous = recorded.or_else(|| match judge.evidence(account, &name, &security) {
        Evidence::Other(owner) => Some(owner),
        Evidence::Own | Evidence::None => None,
    });
    let is_personal = !crate::access::is_servers(&security)
        && (judge.rules.force_user).is_none_or(|forced| forced.uid != security.uid);
    let handover = Handover {
        sids: previous.clone().map(|previous| (previous, account.clone())),
        uids: (judge.accounts.uid(account).filter(|_| is_personal)).map(|uid| (security.uid, uid)),
    };
    let top = homes.backend.resolve_links(&folder.path)?;
    Ok((top, previous, handover))
}

/// The entries of a directory; none for a file or a symbolic link.
fn entries(backend: &dyn Backend, path: &RelPath) -> Result<Vec<RelPath>, BackendError> {
    if !backend.lookup(path)?.metadata.is_directory() {
        return Ok(Vec::new());
    }
    let directory = backend.open(path, &OpenHow::existing(Want::READ))?;
    let names = directory.file.names()?;
    Ok((names.iter().filter_map(|name| path.join(name).ok())).collect())
}

impl Handover {
    fn apply(&self, backend: &dyn Backend, path: &RelPath) -> Result<(), BackendError> {
        let opened = backend.open(path, &OpenHow::existing(Want::PATH_ONLY))?;
        if opened.metadata.is_symlink() {
            return Ok(());
        }
        let file = opened.file;
        let _held = file.hold()?;
        let security = file.security()?;
        let uids = self
            .uids
            .filter(|(old, new)| *old == security.uid && old != new);
        let uid = uids.map(|(_, new)| new);
        let stored = match &security.stored {
            StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes).ok(),
            StoredDescriptor::None | StoredDescriptor::Damaged => None,
        };
        let Some(mut descriptor) = stored else {
            return uid.map_or(Ok(()), |uid| file.set_owner(Some(uid), None, None));
        };
        let sids = self.sids.as_ref();
        if !sids.is_some_and(|(old, new)| substitute(&mut descriptor, old, new)) && uid.is_none() {
            return Ok(());
        }
        file.set_permissions(&NewPermissions {
            uid,
            basis: security.basis,
            ..NewPermissions::of(&descriptor.to_bytes())
        })
    }
}

/// Replaces a SID as the owner and in the ACL, and tells whether it was there.
fn substitute(descriptor: &mut SecurityDescriptor, old: &Sid, new: &Sid) -> bool {
    let entries = descriptor.dacl.iter_mut().flat_map(|acl| &mut acl.entries);
    let named = entries.filter_map(|ace| match &mut ace.kind {
        AceKind::Allowed { sid, .. } | AceKind::Denied { sid, .. } => Some(sid),
        _ => None,
    });
    let mut is_changed = false;
    for sid in named.chain(&mut descriptor.owner).filter(|sid| *sid == old) {
        sid.clone_from(new);
        is_changed = true;
    }
    is_changed
}
