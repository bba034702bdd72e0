//! Keeps mounts and blocklist entries in the state that the records ask for. A step that hangs
//! delays no other step. A node without CephFS rests.

use std::{error::Error, sync::Arc, time::Duration};

use holdfast_base::upkeep::{self, Upkeep};
use persistence_model::State;
use smb_backend::CephPool;
use tokio::{sync::Notify, time::sleep};

use super::{
    Ceph, CephError, access::Access, earlier_boot, managed::replacement, monitors::within, pools,
    remount::Mounts,
};

const PAUSE: Duration = Duration::from_secs(1);
const SLOW_PAUSE: Duration = Duration::from_secs(10);
/// Longest run of a step that asks Ceph, and the pause after its failure.
const STEP_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Gives the fence its keys at once. The result runs for the life of a file server's process.
pub fn keep_storage(ceph: Arc<Ceph>) -> impl Future<Output = ()> {
    let uses_ceph = Arc::new(Notify::new());
    let mounts = CephMounts {
        mounts: Mounts::new(&ceph),
        ceph: Arc::clone(&ceph),
        uses_ceph: Arc::clone(&uses_ceph),
    };
    let before_boot = earlier_boot::mounts(&ceph);
    let keep_mounts = upkeep::keep(&ceph.store, Arc::default(), mounts);
    async move {
        let ask_ceph = async {
            uses_ceph.notified().await;
            tokio::join!(
                keep_entries(&ceph),
                repeat(SLOW_PAUSE, || ceph.remove_entries()),
                repeat(SLOW_PAUSE, || measure_pools(&ceph)),
                repeat(SLOW_PAUSE, || ceph.follow_monitors()),
                replacement::run(&ceph),
            );
        };
        tokio::join!(
            keep_mounts,
            ask_ceph,
            earlier_boot::evict(&ceph, before_boot)
        );
    }
}

struct CephMounts {
    mounts: Mounts,
    ceph: Arc<Ceph>,
    uses_ceph: Arc<Notify>,
}

impl Upkeep for CephMounts {
    async fn reconcile(&mut self) -> Duration {
        let has_mounts = self.mounts.reconcile(&self.ceph).await;
        if has_mounts || self.ceph.store.with_state(has_evictions) {
            self.uses_ceph.notify_one();
        }
        if has_mounts { PAUSE } else { SLOW_PAUSE }
    }
}

fn has_evictions(state: &State) -> bool {
    !state.storage_history().evictions.is_empty()
}

/// After a failure the fence is tested at once, so that health shows the cause.
async fn keep_entries(ceph: &Ceph) {
    let mut has_failed = false;
    loop {
        let result = within(STEP_MAX, ceph.restore_entries()).await;
        if let Err(error) = &result
            && !has_failed
        {
            tracing::warn!(
                error = error.to_string(),
                "the blocklist entries of evicted mounts cannot be verified"
            );
            ceph.access_changed.notify_one();
        }
        has_failed = result.is_err();
        sleep(if has_failed { RETRY_PAUSE } else { PAUSE }).await;
    }
}

/// Old values must not refuse a client's request.
async fn measure_pools(ceph: &Ceph) -> Result<(), CephError> {
    if Access::of_fence().key.is_none() && !ceph.evicts() {
        return Ok(());
    }
    let measured = within(STEP_MAX / 2, pools::measure(&*ceph.monitors)).await;
    measured.inspect_err(|_| CephPool::set_all([].into()))
}

/// The periodic test of the fence reports a Ceph cluster that cannot be asked.
async fn repeat<F, E>(pause: Duration, step: impl Fn() -> F)
where
    F: Future<Output = Result<(), E>>,
    E: From<CephError> + Error,
{
    loop {
        if let Err(error) = within(STEP_MAX, step()).await {
            tracing::debug!(error = error.to_string(), "Ceph was not checked; retrying");
            sleep(RETRY_PAUSE).await;
        }
        sleep(pause).await;
    }
}
