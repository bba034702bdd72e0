//! A client caches a file only while this node holds a kernel lease on it. When a program opens the
//! file, the kernel makes it wait; the client's lease is broken, and then the kernel's is given up.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, Grant, IoKind, Outcome, RequestedDurability, RequestedOplock};
use smb_backend::{BackendFile, FileKind, KernelLease};
use smb_types::{AccessMask, LeaseState, OplockLevel};
use tokio_util::sync::CancellationToken;

use super::LeasedDescriptor;
use crate::{
    blocking::blocking,
    state::{Open, Server, Share},
};

/// The pause before the records are asked again when they do not answer.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A kernel lease, and its break.
pub(crate) struct Watch {
    lease: KernelLease,
    is_breaking: CancellationToken,
    pub(crate) descriptor: Arc<LeasedDescriptor>,
}

impl Watch {
    /// None: the file is open elsewhere, or its file system cannot tell when it is opened.
    pub(crate) fn take(
        file: &Arc<dyn BackendFile>,
        access: AccessMask,
        exclusive: bool,
    ) -> Option<Arc<Self>> {
        let is_breaking = CancellationToken::new();
        let on_break = is_breaking.clone();
        let extras = file.extras().filter(|_| file.kind() == FileKind::File)?;
        let lease = blocking(|| extras.take_lease(exclusive, Box::new(move || on_break.cancel())))?;
        Some(Arc::new_cyclic(|own| Self {
            lease,
            is_breaking,
            descriptor: Arc::new(LeasedDescriptor::new(Arc::clone(file), access, own.clone())),
        }))
    }

    pub(super) fn is_intact_write_lease(&self) -> bool {
        self.lease.is_exclusive() && !self.is_breaking.is_cancelled()
    }

    /// The most that a client may cache under it.
    pub(crate) fn caching(&self) -> LeaseState {
        if self.lease.is_exclusive() {
            LeaseState::RWH
        } else {
            LeaseState::RH
        }
    }
}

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
