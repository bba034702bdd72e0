//! A share without continuous availability, whose nodes have a write-back cache as CephFS clients
//! have: a power loss drops it, and a sync or the access of another node writes it back.
//!
//! It holds one file, which is only appended to.

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, Share, ShareId, SharePlacement, ShareSettings, WriteCache};
use smb_backend::{
    Backend, BackendError, Fault, FaultyBackend, MemoryBackend, Op, OpenHow, RelPath, Want,
};
use smb_server::{BackendFactory, StorageRecovery, store::BoxFuture};

use super::super::Bug;
use super::super::process::Process;
use super::Service;

/// The share, and the name of its file.
pub(super) const SHARE: &str = "cached";
pub(super) const FILE: &str = "journal";

/// The end of the file that only one machine has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dirty {
    /// The node, and the number of its machine's boot.
    machine: (u64, u64),
    stable_bytes: u64,
}

/// The boot id of a machine.
pub(super) fn boot_id(node: u64, boot: u64) -> String {
    format!("boot-{node}-{boot}")
}

pub(super) fn share() -> Command {
    Command::ShareAdd {
        name: SHARE.to_owned(),
        settings: ShareSettings {
            path: "/files".to_owned(),
            ..ShareSettings::default()
        },
        placement: SharePlacement::AllNodes,
    }
}

/// The file systems as one machine mounts them.
#[derive(Clone)]
pub(super) struct Mounts {
    service: Service,
    process: Process,
    machine: (u64, u64),
}

impl Mounts {
    pub(super) fn new(service: &Service, process: &Process) -> Self {
        Self {
            service: service.clone(),
            process: process.clone(),
            machine: (process.node, process.boot),
        }
    }

    fn is_running(&self, (node, boot): (u64, u64)) -> bool {
        let boots = self.service.shared.with(|world| world.host(node).boots);
        boots == boot
    }

    /// Brings the file into the state in which this machine finds it.
    fn before(&self, op: Op, files: &MemoryBackend) -> Result<(), BackendError> {
        let path = RelPath::parse_smb(FILE).expect("the name is valid");
        let file = files
            .open(&path, &OpenHow::existing(Want::READ_WRITE))?
            .file;
        let mut dirty = self.service.with(|state| state.dirty.take());
        if let Some(lost) = dirty.take_if(|dirty| !self.is_running(dirty.machine)) {
            file.set_len(lost.stable_bytes)?;
        }
        dirty = dirty.filter(|dirty| dirty.machine == self.machine && op != Op::Flush);
        if op == Op::Write && dirty.is_none() {
            dirty = Some(Dirty {
                machine: self.machine,
                stable_bytes: file.metadata()?.size,
            });
        }
        self.service.with(|state| state.dirty = dirty);
        Ok(())
    }
}

impl BackendFactory for Mounts {
    fn backend(&self, share: &Share) -> Result<Arc<dyn Backend>, BackendError> {
        let files = (self.service.files).subtree(&super::workload::directory_of(share))?;
        let root = files.open(&RelPath::root(), &OpenHow::existing(Want::PATH_ONLY))?;
        root.file.set_owner(None, None, Some(0o777))?;
        if self.service.has_journals {
            let disks = super::blocked::backend(&self.service, files);
            return Ok(Arc::new(match super::fence::is_missing(&self.process) {
                true => disks.with_async_io(super::storage::of(self.process.clone())),
                false => disks,
            }));
        }
        if share.name != SHARE {
            let (files, process) = (FaultyBackend::new(Arc::new(files)), self.process.clone());
            return Ok(Arc::new(files.with_async_io(super::storage::of(process))));
        }
        let cached = FaultyBackend::new(Arc::new(files.clone())).shared();
        for op in [Op::Read, Op::Write, Op::Flush] {
            let (own, files) = (self.clone(), files.clone());
            let hook = move |op, _: &str| own.before(op, &files).expect("the file stays");
            cached.inject(Fault::hook(op, hook).on(FILE).times(u32::MAX));
        }
        Ok(Arc::new(cached))
    }

    fn recovery(&self, _: ShareId) -> Option<Arc<dyn StorageRecovery>> {
        let service = &self.service;
        service.has_journals.then(|| Arc::new(service.clone()) as _)
    }

    fn takes_journals(&self, _: ShareId) -> bool {
        self.service.has_journals
    }

    fn simulated_call_time(&self) -> Option<Duration> {
        Some(self.service.call_time())
    }

    fn is_cache_alive<'a>(
        &'a self,
        _: ShareId,
        cache: &'a WriteCache,
    ) -> BoxFuture<'a, Option<bool>> {
        let is_alive = self.service.shared.with(|world| {
            let mut hosts = world.hosts.iter();
            hosts.any(|(node, host)| boot_id(*node, host.boots) == cache.boot_id)
        });
        Box::pin(async move { Some(is_alive || self.service.bug == Some(Bug::Cache)) })
    }
}
