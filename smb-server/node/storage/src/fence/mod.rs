//! The fence of a silent node: the levels of the cluster's setting in order, then `takeover.fence`
//! of this node's configuration, until one succeeds.
//!
//! Knows nothing of when a node is silent, or of what follows from its death.

pub mod arguments;
pub mod check;
mod error;
mod power;
mod programs;
pub mod readiness;

use std::{
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use holdfast_ceph::Ceph;
use persistence::{Fence, FenceAgent, Store};
use persistence_model::{CEPH_FENCE, CephSession, FenceSettings, Node, NodeId, Share};

use self::programs::Program;

pub use error::FenceError;
pub use power::record_power_off;

/// One way to fence a node.
#[derive(Debug)]
enum Level {
    /// Evicts its CephFS sessions.
    Ceph,
    Program(Program),
    /// Waits so long, until the watchdog has reset its machine.
    Watchdog(Duration),
}

/// Fences nodes while this one leads.
pub struct Fencer {
    store: Store,
    /// `takeover.fence`.
    configured: Fence,
    ceph: Arc<Ceph>,
    last_test: parking_lot::Mutex<Option<admin_api::readiness::FenceTest>>,
    /// Asks for a new test before it is due.
    test_again: tokio::sync::Notify,
}

impl Fencer {
    /// Makes the fence that the store uses for as long as the result lives.
    #[must_use]
    pub fn install(store: &Store, configured: Fence, ceph: Arc<Ceph>) -> Arc<Self> {
        let fencer = Arc::new(Self {
            store: store.clone(),
            configured,
            ceph,
            last_test: None.into(),
            test_again: tokio::sync::Notify::new(),
        });
        store.fence_with(Arc::new(Agent(Arc::downgrade(&fencer))));
        fencer
    }

    fn settings(&self) -> FenceSettings {
        let settings = self.store.with_state(|s| s.fence_settings().cloned());
        settings.unwrap_or_default()
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.settings().timeout_ms.into())
    }

    fn levels(&self) -> Vec<Level> {
        let named = |name: &String| match name.as_str() {
            CEPH_FENCE => Level::Ceph,
            name => Level::Program(Program::named(name, self.timeout())),
        };
        let last = match self.configured.clone() {
            Fence::None | Fence::UnsafeAssumeDead => None,
            Fence::Command {
                program,
                args,
                timeout,
            } => Some(Level::Program(Program {
                path: program,
                args,
                timeout,
            })),
            Fence::Watchdog { timeout, .. } => Some(Level::Watchdog(timeout)),
        };
        let settings = self.settings();
        settings.levels.iter().map(named).chain(last).collect()
    }

    /// The levels that apply to another node. A watchdog counts only if that node has armed one.
    fn levels_for(&self, node: NodeId) -> Vec<Level> {
        let mut levels = self.levels();
        self.store.with_state(|state| {
            if state.blocks_files() {
                levels.retain(|level| !matches!(level, Level::Watchdog(_)));
                let timeout = state.watchdog_timeout_ms(node).map(Duration::from_millis);
                levels.extend(timeout.map(Level::Watchdog));
            }
        });
        levels
    }

    /// Tells whether the levels cut a node off from all its storage.
    fn covers(&self, node: NodeId) -> bool {
        self.levels_for(node).iter().any(|level| match level {
            Level::Ceph => self.uses_only_ceph(node),
            Level::Program(_) | Level::Watchdog(_) => true,
        })
    }

    /// Tells whether an eviction cuts a node off from every share that other nodes could serve. A
    /// node without sessions may not have reported its storage.
    fn uses_only_ceph(&self, node: NodeId) -> bool {
        let (storage, volumes) = (self.ceph.storage_of(node), self.ceph_volumes(node));
        let is_covered = |share: &Share| volumes.contains(&share.settings.volume.id);
        !storage.has_other
            && !storage.ceph.is_empty()
            && self
                .store
                .with_state(|state| state.shares().all(is_covered))
    }

    /// The volumes of the shares whose roots are on a node's CephFS mounts.
    fn ceph_volumes(&self, node: NodeId) -> Vec<u64> {
        let sessions = self.ceph.storage_of(node).ceph;
        self.store.with_state(|state| {
            let volume_of = |session: &CephSession| {
                let share = &state.share(session.share)?.settings;
                let (mount, root) = (Path::new(&session.mount_point), Path::new(&share.path));
                (mount == root || !mount.starts_with(root)).then_some(share.volume.id)
            };
            sessions.iter().filter_map(volume_of).collect()
        })
    }

    async fn fence(&self, node: &Node) -> Result<(), FenceError> {
        // It has written to no share.
        if node.is_voter_only() {
            return Ok(());
        }
        let (levels, storage) = (self.levels_for(node.id), self.ceph.storage_of(node.id));
        let (mounts, mut failures) = (self.ceph.mounts_of(node.id), Vec::new());
        for (number, level) in levels.iter().enumerate() {
            let done = match level {
                Level::Ceph => self
                    .ceph
                    .evict_by_any_node(node.id, &mounts)
                    .await
                    .map_err(FenceError::Eviction),
                Level::Program(program) => self.run_program(program, node).await,
                // It last fed its watchdog while it had its lease, which has expired.
                Level::Watchdog(timeout) => {
                    tokio::time::sleep(*timeout).await;
                    Ok(())
                }
            };
            // An eviction does not cut a node off from other storage, so another level must.
            let needs_more = !self.uses_only_ceph(node.id);
            let is_partial = matches!(level, Level::Ceph) && needs_more && levels.len() > 1;
            match done {
                Ok(()) if is_partial => {}
                // Nothing was done, and nothing else can be.
                Ok(()) if matches!(level, Level::Ceph) && storage.ceph.is_empty() => return Ok(()),
                Ok(()) => {
                    tracing::warn!(node = node.id.0, level = number + 1, "node fenced");
                    return Ok(());
                }
                Err(error) => failures.push(error),
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        Err(FenceError::Levels(failures))
    }
}

/// The store's handle on the fence, which in turn has the store.
struct Agent(Weak<Fencer>);

impl FenceAgent for Agent {
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>> {
        let fence = async move {
            let fencer = self.0.upgrade().ok_or("the leader is shutting down")?;
            fencer.fence(node).await.map_err(|error| error.to_string())
        };
        fence.boxed()
    }

    fn covers(&self, node: NodeId) -> bool {
        self.0.upgrade().is_some_and(|fencer| fencer.covers(node))
    }

    fn covered_volumes(&self, node: NodeId) -> Vec<u64> {
        let Some(fencer) = self.0.upgrade() else {
            return Vec::new();
        };
        let of_ceph = fencer.ceph.evicts().then(|| fencer.ceph_volumes(node));
        // No node serves these before it has fenced the former owner.
        let of_devices = (fencer.store).with_state(|state| {
            Vec::from_iter(state.devices().flat_map(|it| state.volumes_on(it)))
        });
        of_ceph.into_iter().flatten().chain(of_devices).collect()
    }

    fn prepare(&self, node: NodeId) {
        if let Some(fencer) = self.0.upgrade()
            && fencer.ceph.evicts()
            && !fencer.ceph.storage_of(node).ceph.is_empty()
        {
            fencer.ceph.prepare_connection();
        }
    }
}
