//! The loop that keeps managed storage of any kind in the state that the records ask for.

use std::{sync::Arc, time::Duration};

use persistence::Store;
use persistence_model::Event;
use tokio::sync::Notify;

/// A node's mounts of one kind.
pub trait Upkeep: Send {
    /// Compares them with the records, and acts. Returns the pause until the next round.
    fn reconcile(&mut self) -> impl Future<Output = Duration> + Send;
}

/// Runs for the life of the process. A change of the records, or `wake`, ends a pause.
pub fn keep<U: Upkeep>(
    store: &Store,
    wake: Arc<Notify>,
    mut mounts: U,
) -> impl Future<Output = ()> + use<U> {
    let changed = Arc::clone(&wake);
    store.observe(move |event| {
        if matches!(
            event,
            Event::SettingsChanged
                | Event::ShareChanged { .. }
                | Event::StorageChanged { .. }
                | Event::NodeUp { .. }
        ) {
            changed.notify_one();
        }
    });
    async move {
        loop {
            let pause = mounts.reconcile().await;
            drop(tokio::time::timeout(pause, wake.notified()).await);
        }
    }
}
