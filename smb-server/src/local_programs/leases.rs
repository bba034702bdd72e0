//! A client caches a file only while this node holds a kernel lease on it. When a program opens the
//! file, the kernel makes it wait; the client's lease is broken, and then the kernel's is given up.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{
    Command, FileKey, Grant, IoKind, LeaseId, OpenId, Outcome, RequestedDurability, RequestedOplock,
};
use smb_backend::{BackendFile, Want};
use smb_types::{AccessMask, LeaseState, OplockLevel};

use super::{LeasedDescriptor, Watch};
use crate::{
    state::{Open, Server, Share},
    store::StoreExt as _,
};

/// The pause before the records are asked again when they do not answer.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The most that may be cached of what is about to be made; None: the share sets no limit.
pub(crate) fn caching_of_new(share: &Share, is_no_file: bool) -> Option<LeaseState> {
    let is_local = share
        .names()
        .is_some_and(|names| !names.capabilities().shared);
    let is_possible =
        is_local && !is_no_file && !share.live.lacks_kernel_leases.load(Ordering::Relaxed);
    let most = if is_possible {
        LeaseState::RWH
    } else {
        LeaseState::NONE
    };
    share.features().shared_use.then_some(most)
}

/// Takes the kernel lease of a new file. That is the probe of its file system, too.
pub(crate) fn watch_new(
    share: &Share,
    file: &Arc<dyn BackendFile>,
    access: AccessMask,
) -> Option<Arc<Watch>> {
    let watch = share
        .features()
        .shared_use
        .then(|| Watch::take(file, access, true))?;
    share
        .live
        .lacks_kernel_leases
        .store(watch.is_none(), Ordering::Relaxed);
    watch
}

/// The kernel's write lease behind an SMB lease, if its descriptor can serve another open.
pub(crate) fn watch_of_lease(
    server: &Server,
    (file, lease): (FileKey, LeaseId),
    want: Want,
) -> Option<Arc<Watch>> {
    let opens: Vec<OpenId> = server.store.with_state(|state| {
        let lease = state.lease(&file, lease).into_iter();
        lease.flat_map(|it| it.opens.iter().copied()).collect()
    });
    opens.into_iter().find_map(|id| {
        let open = server.open(id)?;
        let descriptor = LeasedDescriptor::of(&open).filter(|it| it.is_writable || !want.write)?;
        (descriptor.watch.upgrade()).filter(|watch| watch.is_intact_write_lease())
    })
}

/// What a CREATE asks for, within `most`. A handle that outlives its descriptor caches no writes:
/// no kernel lease protects them meanwhile.
pub(crate) fn limited(
    asked: RequestedOplock,
    durability: RequestedDurability,
    mut most: LeaseState,
) -> RequestedOplock {
    if durability != RequestedDurability::None {
        most.remove(LeaseState::WRITE);
    }
    match asked {
        _ if most.is_empty() => RequestedOplock::None,
        RequestedOplock::Lease(mut lease) => {
            lease.state &= most;
            RequestedOplock::Lease(lease)
        }
        RequestedOplock::Level(_) if !most.contains(LeaseState::WRITE) => {
            RequestedOplock::Level(OplockLevel::LevelII)
        }
        other => other,
    }
}

/// Tells whether a CREATE asks to cache writes.
pub(crate) fn caches_writes(asked: RequestedOplock) -> bool {
    match asked {
        RequestedOplock::Lease(lease) => lease.state.contains(LeaseState::WRITE),
        RequestedOplock::Level(level) => level > OplockLevel::LevelII,
        RequestedOplock::None => false,
    }
}

/// Keeps the kernel lease of a new handle for as long as its client caches. Without one, as after a
/// reconnect, the cache ends at once: the file may have changed.
pub(crate) fn guard(
    server: &Arc<Server>,
    open: &Arc<Open>,
    grant: &Grant,
    watch: Option<Arc<Watch>>,
) {
    if let Some(watch) = &watch {
        watch.descriptor.add(open);
    }
    let caches = grant.oplock != OplockLevel::None
        || grant.lease.is_some_and(|lease| !lease.state.is_empty());
    if !caches || !open.tree.share.features().shared_use {
        return;
    }
    let (server, ended, file) = (Arc::clone(server), open.ended.clone(), open.file);
    let ends_caching = async move {
        if let Some(watch) = &watch {
            watch.is_breaking.cancelled().await;
        }
        let mut changes = server.file_watches.watch(file);
        let command = || Command::BreakForIo {
            file,
            by_open: None,
            kind: IoKind::Write,
        };
        loop {
            match server.propose(command()).await {
                Ok(Outcome::MustWait { .. }) => changes.changed().await,
                Ok(_) => break,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        server.pending_breaks.told(file).await;
        drop(watch);
    };
    tokio::spawn(ended.run_until_cancelled_owned(ends_caching));
}
