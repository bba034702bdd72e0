//! The directory of a share: whether it can be one, at this node and at the others.

use std::{os::unix::fs::DirBuilderExt as _, path::Path, time::Duration};

use admin_api::shares::{AclStep, ShareView};
use axum::http::StatusCode;
use holdfast_base::may_hang;
use holdfast_storage::{
    coherence::{self, verify},
    directories::{self, DirectoryView},
};
use persistence_model::{Coherence, NodeId, Share, ShareId, ShareSettings, State as Records};
use smb_backend::{
    Backend as _, BackendError, CephClient, DescriptorStore, OpenHow, PosixBackend, RelPath,
    StoredDescriptor, Want,
};
use smb_server::access::share_acl;
use smb_types::Guid;

use crate::{Admin, Problem, problem::bad};

/// Longest wait for the file system of a directory that an operator names.
const LOOK_MAX: Duration = Duration::from_secs(5);

/// Refuses what is no directory of this node.
pub(super) async fn check(path: &str) -> Result<(), Problem> {
    if Path::new(path).is_absolute() && is_directory(Path::new(path)).await? {
        let path = std::path::PathBuf::from(path);
        let checked = may_hang::run(move || directories::check_not_reserved(&path));
        return checked.await.map_err(bad);
    }
    Err(bad(format!(
        "{path} is not a directory of this node; create it on every node first, and use its absolute path"
    )))
}

/// Checks the directory of a new share. False: it is still to be created.
pub(super) async fn check_new(admin: &Admin, share: &ShareView) -> Result<bool, Problem> {
    if !admin.devices.admits(&share.path) {
        return Err(bad("its storage is changing its owner: try again"));
    }
    super::at_owner::check_spelling(admin, &share.path).await?;
    let point = admin
        .store
        .with_state(|it| Some(it.storage_at(&share.path)?.1.mount_point.clone()));
    if let Some(point) = point.filter(|point| CephClient::mounted_on(point.as_ref()).is_none()) {
        return Err(bad(format!(
            "{point} is not mounted at this node: see `holdfast storage list`"
        )));
    }
    let path = Path::new(&share.path);
    match path
        .parent()
        .filter(|_| share.create_directory && path.is_absolute())
    {
        Some(parent) if !is_directory(path).await? => {
            if path
                .file_name()
                .is_none_or(|name| name.as_encoded_bytes().starts_with(b"."))
            {
                return Err(bad(
                    "a new directory needs a name that does not begin with a dot",
                ));
            }
            check(&parent.to_string_lossy()).await.map(|()| false)
        }
        _ => check(&share.path).await.map(|()| true),
    }
}

/// Creates a directory for the accounts in the share's permissions, or else for all users of the
/// cluster. No other local user can write to it.
pub(super) async fn create(admin: &Admin, share: &ShareView) -> Result<(), Problem> {
    let descriptor = descriptor_of(admin, share)?;
    let path = &share.path;
    let directory = Path::new(path).to_owned();
    let create = move || {
        std::fs::DirBuilder::new()
            .mode(0o750)
            .create(&directory)
            .map_err(|error| error.to_string())?;
        let root = PosixBackend::open_root(&directory)
            .and_then(|backend| backend.open(&RelPath::root(), &OpenHow::existing(Want::READ)));
        let set = root.and_then(|root| root.file.set_security_descriptor(&descriptor));
        set.map_err(|error| {
            _ = std::fs::remove_dir(&directory);
            error.to_string()
        })
    };
    let created = may_hang::briefly(create).await;
    let created = created.unwrap_or_else(|| Err("the file system does not answer".to_owned()));
    created.map_err(|because| bad(format!("{path} cannot be created: {because}")))
}

/// The descriptor of a directory that admits the accounts in the share's permissions.
fn descriptor_of(admin: &Admin, share: &ShareView) -> Result<Vec<u8>, Problem> {
    let Some(entries) = share.initial_acl.clone().map(AclStep::Replace) else {
        return Ok(share_acl::of_new_directory());
    };
    let settings = admin
        .store
        .with_state(|it| super::options::acl_applied(&entries, it, &ShareSettings::default()))
        .map_err(bad)?;
    let acl = share_acl::ShareAcl::decode(settings.security.as_deref());
    Ok(acl.map_err(bad)?.of_closed_directory())
}

/// Gives an existing directory the permissions of a created one, unless it is in use.
pub(super) async fn close(admin: &Admin, share: &ShareView) -> Result<(), Problem> {
    let path = Path::new(&share.path).to_owned();
    let is_there = |it: &Share| Path::new(&it.settings.path) == path;
    if admin.store.with_state(|it| it.shares().any(is_there)) {
        return Ok(());
    }
    let descriptor = descriptor_of(admin, share)?;
    let closed = may_hang::briefly(move || close_if_unused(&path, &descriptor)).await;
    let closed = closed.ok_or_else(|| bad("the file system does not answer"))?;
    closed.map_err(|error| bad(format!("{} cannot be closed: {error}", share.path)))
}

/// Sets the descriptor of a directory that is as `mkdir` has left it. Any other directory has
/// permissions that an administrator has chosen, or files that others may need. Blocks.
pub(super) fn close_if_unused(directory: &Path, descriptor: &[u8]) -> Result<(), BackendError> {
    let backend = PosixBackend::open_root(directory)?;
    let root = (backend.open(&RelPath::root(), &OpenHow::existing(Want::READ)))?.file;
    let found = root.security()?;
    let is_default = found.stored == StoredDescriptor::None
        && found.uid == rustix::process::geteuid().as_raw()
        && found.mode & 0o022 == 0
        && (found.acl.is_empty() && found.default_acl.is_empty());
    let is_possible = backend.descriptor_store() != DescriptorStore::Unsupported;
    if is_default && is_possible && root.names()?.iter().all(|name| name == "lost+found") {
        root.set_owner(None, None, Some(found.mode & !0o077))?;
        root.set_security_descriptor(descriptor)?;
        root.flush()?;
    }
    Ok(())
}

/// Handles, and files that are to be deleted, are of one directory.
pub(super) fn check_unused(records: &Records, share: &Share) -> Result<(), String> {
    let name = &share.name;
    match records.opens_of_share(share.id).len() {
        0 => {}
        open => {
            return Err(format!(
                "{open} handles are open in {name}, or may be reclaimed: close them before you change the directory; `holdfast handles --share {name}` shows them"
            ));
        }
    }
    if records
        .pending_deletes()
        .any(|delete| delete.share == share.id)
    {
        return Err(format!(
            "files of {name} are still to be deleted in the old directory: try again when a node that serves the share has done it"
        ));
    }
    Ok(())
}

/// Tells whether a path is a directory, without waiting for ever for its file system.
async fn is_directory(path: &Path) -> Result<bool, Problem> {
    let path = path.to_owned();
    let shown = path.display().to_string();
    match may_hang::within(LOOK_MAX, move || path.is_dir()).await {
        Ok(is_directory) => Ok(is_directory),
        Err(_) => Err(bad(format!(
            "the file system of {shown} does not answer at this node: check its mount, then try again"
        ))),
    }
}

/// Settings of the shares that are served at this node: their file systems answer.
pub(super) fn served_shares(admin: &Admin, but: Option<ShareId>) -> Vec<ShareSettings> {
    let server = admin.current.read().clone();
    let is_seen = |share: &Share| {
        Some(share.id) != but
            && server
                .as_ref()
                .is_some_and(|server| server.share_health.is_served(share.id))
    };
    let shares: Vec<Share> = admin
        .store
        .with_state(|state| state.shares().cloned().collect());
    let seen = shares.into_iter().filter(is_seen);
    seen.map(|share| share.settings).collect()
}

/// A warning for each node without a directory with this marker at `path`.
pub(super) async fn missing_at(admin: &Admin, path: &str, marker: Guid) -> Vec<String> {
    let missing = |(node, view): (NodeId, DirectoryView)| {
        let because = match (view.problem, view.marker) {
            (Some(problem), _) => problem,
            (None, Some(found)) if found == marker => return None,
            (None, Some(_)) => "the directory there has the marker of another share".to_owned(),
            (None, None) => "the directory there has no marker".to_owned(),
        };
        Some(format!(
            "node {node} does not serve the share until its file system is mounted at {path}: {because}"
        ))
    };
    directories::ask_peers(&admin.store, path)
        .await
        .into_iter()
        .filter_map(missing)
        .collect()
}

/// Has the nodes look at each other's changes in the directory of a new share that promises that
/// nothing is lost. None: there is one node.
pub(super) async fn coherent(
    admin: &Admin,
    path: &str,
    force: bool,
) -> Result<Option<Coherence>, Problem> {
    if admin.store.with_state(|state| {
        state
            .nodes()
            .filter(|node| state.should_see(node, path))
            .count()
    }) < 2
    {
        return Ok(None);
    }
    let advice = "mount it as described in docs/operations/filesystems.md, or add the share without ca; --force adds it anyway";
    match verify(&admin.store, path.into()).await {
        Ok(found) if found.is_good() || force => Ok(Some(found)),
        Ok(found) => {
            let faults = coherence::view(&found).faults.join(", ");
            Err(Problem::new(
                StatusCode::CONFLICT,
                format!("the nodes do not see each other's changes in {path}: {faults}; {advice}"),
            ))
        }
        Err(_) if force => Ok(None),
        Err(because) => Err(Problem::new(
            StatusCode::CONFLICT,
            format!("{because}; --force adds the share anyway"),
        )),
    }
}
