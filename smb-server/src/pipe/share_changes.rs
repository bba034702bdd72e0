//! Changes that administrators make from Windows: shares, their descriptions and who may use them,
//! and the comment on the server.

use std::sync::Arc;

use dcerpc_rs::interface::srvsvc::{
    NotChanged, SHARE_FLAG_ACCESS_BASED_ENUMERATION, SHARE_FLAG_ENCRYPT_DATA, ShareChange,
};
use persistence_model::{
    ClusterSettings, Command, LogTime, Outcome, Rejection, ShareSettings, State,
};
use smb_backend::RelPath;

use crate::{
    access::share_acl::ShareAcl,
    blocking::blocking,
    state::{Server, handle_losses},
    store::{Store, StoreExt as _},
};

/// How often a change is made anew because another command changed the same share.
const TRIES: usize = 8;
/// How clients see the directory of a share: `C:\NAME`.
const DRIVE: &str = "C:\\";

/// Carries a change out.
pub(super) async fn change(
    store: Arc<dyn Store>,
    server: Option<Arc<Server>>,
    name: String,
    change: ShareChange,
) -> Result<(), NotChanged> {
    let id = store.with_state(|state| state.share_by_name(&name).map(|share| share.id));
    match (change, id) {
        (ShareChange::Add { .. }, Some(_)) => Err(NotChanged::Exists),
        (ShareChange::Set { .. } | ShareChange::Remove, None) => Err(NotChanged::Unknown),
        (ShareChange::Add { .. }, None) if !is_share_name(&name) => Err(NotChanged::InvalidName),
        (ShareChange::Remove, Some(share)) => {
            proposed(&store, Command::ShareRemove { share }).await
        }
        (
            ShareChange::Add {
                path,
                remark,
                descriptor,
            },
            None,
        ) => {
            let server = server.ok_or(NotChanged::Unavailable)?;
            add(&server, &name, &path, remark, descriptor).await
        }
        (
            ShareChange::Set {
                remark,
                flags,
                descriptor,
            },
            Some(_),
        ) => set(&store, &name, remark, flags, descriptor).await,
    }
}

async fn add(
    server: &Server,
    name: &str,
    path: &str,
    remark: String,
    descriptor: Option<Vec<u8>>,
) -> Result<(), NotChanged> {
    let refused = |because: &str| {
        tracing::warn!(
            share = name,
            path,
            because,
            "a request over RPC to add a share was refused"
        );
        NotChanged::NoDirectory
    };
    let acl = ShareAcl::decode(descriptor.as_deref()).map_err(|_| NotChanged::Invalid)?;
    let directory = on_disk(server, path).await.ok_or_else(|| {
        refused(r"clients share directories below a share that is there, named as they see it: C:\SHARE\folder; any other one is shared with `holdfast share add` at a node")
    })?;
    let maker = server.share_maker.get().ok_or(NotChanged::Unavailable)?;
    let security = acl.encode();
    let has_own_acl = security.is_some();
    let added = maker
        .add(name.to_owned(), directory, remark, security)
        .await;
    added.map_err(|error| refused(&error.to_string()))?;
    if has_own_acl {
        return Ok(());
    }
    set(&server.store, name, None, None, descriptor).await
}

/// Another comment on the server, in place of any.
pub(super) async fn comment_server(
    store: &Arc<dyn Store>,
    comment: &str,
) -> Result<(), NotChanged> {
    for _ in 0..TRIES {
        let before = store.with_state(|state| state.settings());
        let settings = ClusterSettings {
            comment: comment.to_owned(),
            ..before.clone()
        };
        let command = Command::ClusterSet {
            settings,
            instead_of: Box::new(before),
        };
        match store.propose(command).await {
            Ok(Outcome::Rejected(Rejection::Changed)) => {}
            Ok(Outcome::Rejected(_)) => return Err(NotChanged::Invalid),
            Ok(_) => return Ok(()),
            Err(_) => return Err(NotChanged::Unavailable),
        }
    }
    Err(NotChanged::Unavailable)
}

/// Tells whether a share can be called so, as the records have it.
// MS-SRVS 3.1.4.7
fn is_share_name(name: &str) -> bool {
    let bad = |c: char| c.is_control() || "\"/\\[]:|<>+=;,*?".contains(c);
    !name.is_empty() && !name.contains(bad) && !name.eq_ignore_ascii_case("IPC$")
}

/// The directory that clients see as `C:\SHARE\...`: one below a share that is there.
/// It is resolved as every path of a client is, so it cannot be reserved or outside that share.
async fn on_disk(server: &Server, path: &str) -> Option<String> {
    let below = path.strip_prefix(DRIVE)?.trim_end_matches('\\');
    let (share, rest) = below.split_once('\\').unwrap_or((below, ""));
    let (share, rest) = (
        server.share(share).await.ok()?,
        RelPath::parse_smb(rest).ok()?,
    );
    // The share of a shadow copy has the directory of its origin.
    let is_copy = (server.store).with_state(|state| state.exposed_by(share.share_id).is_some());
    let names = share.names().filter(|_| !is_copy)?;
    let _slot = share.io.as_ref()?.slot().await;
    let found = blocking(|| names.directory_to_share(&rest))?;
    let directory = format!("{}/{}", share.directory, found.as_str());
    Some(directory.trim_end_matches('/').to_owned())
}

async fn set(
    store: &Arc<dyn Store>,
    name: &str,
    remark: Option<String>,
    flags: Option<u32>,
    descriptor: Option<Vec<u8>>,
) -> Result<(), NotChanged> {
    let descriptor = descriptor
        .map(|bytes| ShareAcl::decode(Some(&bytes)))
        .transpose()
        .map_err(|_| NotChanged::Invalid)?;
    for _ in 0..TRIES {
        let found = store.with_state(|state| {
            let share = state.share_by_name(name)?;
            Some((share.id, share.settings.clone()))
        });
        let (share, before) = found.ok_or(NotChanged::Unknown)?;
        let mut settings = ShareSettings { ..before.clone() };
        if let Some(remark) = &remark {
            settings.comment.clone_from(remark);
        }
        if let Some(flags) = flags {
            settings.access_based_enumeration = flags & SHARE_FLAG_ACCESS_BASED_ENUMERATION != 0;
            settings.encrypt = flags & SHARE_FLAG_ENCRYPT_DATA != 0;
        }
        if let Some(acl) = &descriptor {
            settings.security = acl.encode();
        }
        if settings == before {
            return Ok(());
        }
        let command = Command::ShareChange {
            share,
            settings,
            instead_of: Box::new(before),
        };
        // The protocol has no way to ask the administrator.
        if store.with_state(|state| limits_handles(state, &command)) {
            tracing::warn!(
                share = name,
                "a change over RPC was refused, because open handles would lose access: close them, or confirm the change with `holdfast share set` or `share acl`"
            );
            return Err(NotChanged::Invalid);
        }
        match store.propose(command).await {
            Ok(Outcome::Rejected(Rejection::Changed)) => {}
            Ok(Outcome::Rejected(_)) => return Err(NotChanged::Invalid),
            Ok(_) => return Ok(()),
            Err(_) => return Err(NotChanged::Unavailable),
        }
    }
    Err(NotChanged::Unavailable)
}

fn limits_handles(state: &State, command: &Command) -> bool {
    let mut after = state.configuration();
    let _ = after.apply(LogTime::default(), command);
    !handle_losses::of_change(state, &after).is_empty()
}

async fn proposed(store: &Arc<dyn Store>, command: Command) -> Result<(), NotChanged> {
    match store.propose(command).await {
        Ok(Outcome::Rejected(_)) => Err(NotChanged::Unknown),
        Ok(_) => Ok(()),
        Err(_) => Err(NotChanged::Unavailable),
    }
}
