//! Storage that blocks a disk for a while after its writer has left a node, as CephFS does after an
//! eviction. The journal's own simulation has the faults of single calls; this one has the records,
//! the reclaims and the nodes.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use persistence_model::NodeId;
use smb_backend::{
    Backend as _, BackendFile, Fault, FaultyBackend, FileKey, MemoryBackend, Op, OpenHow, RelPath,
    Want,
    journal::{BlockedData, BlockedFile},
};
use smb_server::{StorageRecovery, store::BoxFuture};

use super::super::{Bug, digest};
use super::{Service, WORKERS};

const RECOVERY_MS_MAX: u64 = 1500;
const CALL_MS_MAX: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct Disks {
    /// By inode: the end of the recovery. A disk that was opened since then has no entry.
    recoveries: BTreeMap<u64, Duration>,
    /// By client: the last acknowledged number at the start of its disk.
    pub(super) acknowledged: BTreeMap<u64, u64>,
    /// How often a journal has begun or was continued.
    pub(super) journals: u64,
    draws: u64,
}

pub(super) fn name_of(client: u64) -> String {
    format!("disk{client}")
}

/// On CephFS an open returns when the recovery is over, so here an open ends the recovery.
pub(super) fn backend(service: &Service, files: MemoryBackend) -> FaultyBackend {
    let backend = FaultyBackend::new(Arc::new(files)).shared();
    for name in (1..=WORKERS).map(name_of) {
        let (service, disk) = (service.clone(), name.clone());
        let opened = move |_, _: &str| {
            if let Ok(file) = service.open(&disk) {
                service.with(|state| state.disks.recoveries.remove(&file.key().inode));
            }
        };
        backend.inject(Fault::hook(Op::Open, opened).on(&name).times(u32::MAX));
    }
    backend
}

impl Service {
    fn open(&self, name: &str) -> smb_backend::Result<Arc<dyn BackendFile>> {
        let path = RelPath::parse_smb(name).expect("the name is valid");
        Ok(self.files.open(&path, &OpenHow::existing(Want::READ))?.file)
    }

    fn draw(&self, most_ms: u64) -> Duration {
        let number = self.with(|state| {
            state.disks.draws += 1;
            state.disks.draws
        });
        Duration::from_millis(digest(self.shared.seed, &number.to_le_bytes()) % most_ms)
    }

    /// How long a call to the storage takes.
    pub(super) fn call_time(&self) -> Duration {
        self.draw(CALL_MS_MAX)
    }

    fn is_blocked(&self, inode: u64) -> bool {
        let now = self.shared.with(|world| world.now);
        self.with(|state| state.disks.recoveries.get(&inode) > Some(&now))
    }
}

impl StorageRecovery for Service {
    fn blocked_for(&self, inode: u64, writer: Option<NodeId>) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async move {
            if writer.is_some() {
                let end = self.shared.with(|world| world.now) + self.draw(RECOVERY_MS_MAX);
                self.with(|state| _ = state.disks.recoveries.entry(inode).or_insert(end));
            }
            tokio::time::sleep(self.call_time()).await;
            self.is_blocked(inode).then_some(Duration::MAX)
        })
    }

    fn inspect<'a>(
        &'a self,
        key: FileKey,
        path: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, smb_server::RecoveryDoubt>> {
        Box::pin(async move {
            tokio::time::sleep(self.call_time()).await;
            if !self.is_blocked(key.inode) {
                return Err("it is not being recovered".into());
            }
            let file = self.open(path).expect("the disks stay");
            let mut metadata = file.metadata().expect("the file is open");
            if self.bug == Some(Bug::JournalSize) {
                metadata.size -= metadata.size % 512;
            }
            self.with(|state| state.disks.journals += 1);
            self.shared
                .with(|world| world.say(format!("{path} is served from a journal")));
            Ok(BlockedFile::new(metadata, 1 << 20, Arc::new(Objects(file))))
        })
    }
}

#[derive(Debug)]
struct Objects(Arc<dyn BackendFile>);

impl BlockedData for Objects {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.fill(0);
        let read = self.0.read_at(offset, buffer);
        read.map(drop).map_err(io::Error::other)
    }
}
