//! Keeps all failover storages of a file server in the state that the records ask for.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_base::upkeep::{self, Upkeep};

use super::{Devices, keeper::Keeper};
use crate::fence::Fencer;

/// Pauses while a storage changes its state, while all are settled, and without any.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_mins(1);

struct Keepers {
    devices: Arc<Devices>,
    fencer: Arc<Fencer>,
    all: BTreeMap<String, Keeper>,
}

/// The result runs for the life of a file server's process.
pub fn keep_devices(
    devices: &Arc<Devices>,
    fencer: Arc<Fencer>,
) -> impl Future<Output = ()> + use<> {
    let keepers = Keepers {
        devices: Arc::clone(devices),
        fencer,
        all: BTreeMap::new(),
    };
    upkeep::keep(&devices.store, Arc::clone(&devices.wake), keepers)
}

impl Upkeep for Keepers {
    async fn reconcile(&mut self) -> Duration {
        let (devices, store) = (&self.devices, &self.devices.store);
        let (is_stopping, own) = (devices.is_stopping(), store.incarnation());
        let (storages, incarnation) = store.with_state(|state| {
            let recorded = state.node(store.node()).filter(|it| it.is_live());
            let is_recorded = |own: &_| recorded.is_some_and(|it| it.incarnation == *own);
            (
                Vec::from_iter(state.devices().cloned()),
                own.filter(is_recorded),
            )
        });
        let is_gone = |_: &_, keeper: &mut Keeper| !storages.iter().any(|it| keeper.is_for(it));
        (self.all.extract_if(.., is_gone)).for_each(|(name, _)| devices.forget(&name));
        let mut states = BTreeMap::new();
        for storage in storages {
            let keeper = self.all.entry(storage.name.clone());
            let keeper = keeper.or_insert_with(|| Keeper::new(devices, &self.fencer, &storage));
            states.insert(storage.name.clone(), keeper.reconcile(storage, incarnation));
        }
        *devices.states.lock() = states;
        if is_stopping && !self.all.values().any(Keeper::is_handing_over) {
            devices.handed_over.notify_one();
        }
        match self.all.values().any(Keeper::is_busy) || is_stopping {
            true => BUSY_PAUSE,
            false if self.all.is_empty() => IDLE_PAUSE,
            false => PAUSE,
        }
    }
}
