//! Handles whose file the storage still recovers.
#![allow(clippy::unwrap_used, reason = "tests")]

mod queries;
mod restored;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use persistence_model::{
    KernelHandle, NodeId, OpenId, Share, ShareId, SnapshotContent, SnapshotMethod, SnapshotOrigin,
    State,
};
use smb_backend::{
    Backend, BackendError, BackendFile, Fault, FaultyBackend, FileKey, FileKind, MemoryBackend, Op,
    OpenHow, RelPath, SnapshotProgress, Stability,
    journal::{BlockedData, BlockedFile, JournalName},
};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    info::{DirectoryClass, DirectoryEntry},
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse},
        lock::{LockElement, LockFlags, LockRequest},
        query_directory::QueryDirectoryRequest,
        query_info::QueryInfoResponse,
        read::{ReadRequest, ReadResponse},
        write::WriteRequest,
    },
};
use smb_server::{
    BackendFactory, ServerConfig, StorageRecovery, StoreExt as _,
    peers::Peers,
    snapshots::{self, MakerError, SnapshotMaker, SnapshotOrder},
    store::BoxFuture,
};
use smb_types::{AccessMask, CreateDisposition, Dialect, FileId, Guid, NtStatus, ShareAccess};

use crate::rig::{
    Answer, Client, Rig,
    machine::{existing, folder, plain},
    open_to_all,
};

/// FileIdExtdDirectoryInformation.
const LISTING_CLASS: u8 = 60;

/// Storage with one file, which must not be opened while it is blocked.
#[derive(Debug, Clone)]
struct Storage {
    disk: FaultyBackend,
    file: Arc<dyn BackendFile>,
    is_blocked: Arc<AtomicBool>,
    has_plain_layout: Arc<AtomicBool>,
}

impl BackendFactory for Storage {
    fn backend(&self, share: &Share) -> Result<Arc<dyn Backend>, BackendError> {
        Ok(match share.name.as_str() {
            "data" => Arc::new(self.disk.clone()),
            _ => Arc::new(MemoryBackend::new()),
        })
    }

    fn recovery(&self, _: ShareId) -> Option<Arc<dyn StorageRecovery>> {
        Some(Arc::new(self.clone()))
    }

    fn takes_journals(&self, _: ShareId) -> bool {
        true
    }
}

impl StorageRecovery for Storage {
    fn blocked_for(&self, _: u64, _: Option<NodeId>) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async { self.is_blocked.load(SeqCst).then_some(Duration::MAX) })
    }

    fn path_of(&self, _: u64) -> Option<String> {
        Some("/volumes/data/moved".to_owned())
    }

    fn inspect<'a>(
        &'a self,
        _: FileKey,
        _: &'a str,
    ) -> BoxFuture<'a, Result<BlockedFile, smb_server::RecoveryDoubt>> {
        let file = BlockedFile::new(self.file.metadata().unwrap(), 100, Arc::new(self.clone()));
        Box::pin(async {
            (self.is_blocked.load(SeqCst) && self.has_plain_layout.load(SeqCst))
                .then_some(file)
                .ok_or_else(|| "not blocked".into())
        })
    }
}

impl BlockedData for Storage {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.fill(0);
        self.file
            .read_at(offset, buffer)
            .map(drop)
            .map_err(io::Error::other)
    }
}

impl Storage {
    fn new() -> Self {
        let (memory, is_blocked) = (
            open_to_all(MemoryBackend::new()),
            Arc::new(AtomicBool::new(false)),
        );
        let file = memory
            .open(
                &RelPath::parse_smb("vm").unwrap(),
                &OpenHow::create_new(FileKind::File),
            )
            .unwrap()
            .file;
        file.set_owner(None, None, Some(0o666)).unwrap();
        let disk = FaultyBackend::new(Arc::new(memory)).shared();
        for op in [Op::Open, Op::Lookup] {
            let is_blocked = Arc::clone(&is_blocked);
            disk.inject(
                Fault::hook(op, move |_, _| assert!(!is_blocked.load(SeqCst)))
                    .on("vm")
                    .times(u32::MAX),
            );
        }
        Self {
            disk,
            file,
            is_blocked,
            has_plain_layout: Arc::new(AtomicBool::new(true)),
        }
    }

    /// A cluster with new records.
    fn cluster(&self) -> Rig {
        let rig = Rig::over(ServerConfig::default(), Arc::new(self.clone()));
        tokio::spawn(smb_server::journal::run(
            Arc::clone(&rig.server),
            rig.stop.clone(),
        ));
        rig
    }

    fn contents(&self) -> Vec<u8> {
        let mut data = Vec::new();
        self.file.read_onto(0, 1000, &mut data).unwrap();
        data
    }

    fn recover(&self) {
        self.is_blocked.store(false, SeqCst);
    }
}

async fn until(rig: &Rig, holds: impl Fn(&State) -> bool) {
    let wait = async {
        while !rig.store.with_state(&holds) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait)
        .await
        .unwrap();
}

async fn create(client: &mut Client, context: Option<CreateContextRequest>) -> Answer {
    let request = CreateRequest {
        desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Open,
        name: "vm".to_owned(),
        contexts: Vec::from_iter(context),
        ..CreateRequest::default()
    };
    client
        .request(Command::Create, |out| request.encode(out))
        .await
}

async fn last(client: &mut Client, first: Answer) -> Answer {
    if first.0.status() == NtStatus::PENDING {
        client.receive().await.unwrap()
    } else {
        first
    }
}

async fn opened(client: &mut Client, first: Answer) -> CreateResponse {
    let (header, message) = last(client, first).await;
    assert_eq!(header.status(), NtStatus::SUCCESS);
    CreateResponse::decode(&message).unwrap()
}

async fn write(client: &mut Client, file_id: FileId, offset: u64, data: &'static [u8]) {
    let request = WriteRequest {
        file_id,
        offset,
        data: data.into(),
        ..WriteRequest::default()
    };
    let first = client
        .request(Command::Write, |out| request.encode(out))
        .await;
    assert_eq!(last(client, first).await.0.status(), NtStatus::SUCCESS);
}

async fn read(client: &mut Client, file_id: FileId) -> Vec<u8> {
    let request = ReadRequest {
        file_id,
        length: 99,
        ..ReadRequest::default()
    };
    let first = client
        .request(Command::Read, |out| request.encode(out))
        .await;
    ReadResponse::decode(&last(client, first).await.1)
        .unwrap()
        .data
        .to_vec()
}

async fn disconnect(mut client: Client) {
    client.hang_up();
    client.served.await.unwrap();
}

fn reconnect(file_id: FileId) -> CreateContextRequest {
    CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
        file_id,
        create_guid: Guid([1; 16]),
        flags: dh2q::FLAG_PERSISTENT,
    })
}

async fn reclaim(rig: &Rig, file_id: FileId, size: u64) -> (Client, FileId) {
    let mut client = rig.ready("data").await;
    let first = create(&mut client, Some(reconnect(file_id))).await;
    let response = opened(&mut client, first).await;
    assert_eq!(response.end_of_file, size);
    (client, response.file_id)
}

async fn open_persistently(rig: &Rig) -> (Client, FileId) {
    let mut client = rig.ready("data").await;
    let context = DurableRequestV2 {
        timeout_ms: 0,
        flags: dh2q::FLAG_PERSISTENT,
        create_guid: Guid([1; 16]),
    };
    let first = create(
        &mut client,
        Some(CreateContextRequest::DurableRequestV2(context)),
    )
    .await;
    let file = opened(&mut client, first).await.file_id;
    (client, file)
}

/// The file has "old data" and is blocked. Its client has not come back yet.
async fn blocked() -> (Storage, Rig, FileId) {
    let storage = Storage::new();
    let rig = storage.cluster();
    let (mut client, file) = open_persistently(&rig).await;
    write(&mut client, file, 0, b"old data").await;
    disconnect(client).await;
    storage.is_blocked.store(true, SeqCst);
    (storage, rig, file)
}

/// The file has "old data", and "old writes" with its journal.
async fn journaled() -> (Storage, Rig, Client, FileId) {
    let (storage, rig, file) = blocked().await;
    let (mut client, file) = reclaim(&rig, file, 8).await;
    write(&mut client, file, 4, b"wri").await;
    write(&mut client, file, 7, b"tes").await;
    assert_eq!(read(&mut client, file).await, b"old writes");
    assert_eq!(storage.contents(), b"old data");
    (storage, rig, client, file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_does_not_wait_for_the_merge() {
    let (storage, _rig, mut client, file_id) = journaled().await;
    for flags in [LockFlags::EXCLUSIVE, LockFlags::UNLOCK] {
        let (offset, length) = (0, 1);
        let request = LockRequest {
            lock_sequence_index: 0,
            lock_sequence_number: 0,
            file_id,
            locks: vec![LockElement {
                offset,
                length,
                flags,
            }],
        };
        let first = client
            .request(Command::Lock, |out| request.encode(out))
            .await;
        assert_eq!(last(&mut client, first).await.0.status(), NtStatus::SUCCESS);
    }
    assert_eq!(storage.contents(), b"old data");
    storage.recover();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_open_waits_for_the_merge_and_the_handle_continues() {
    let (storage, rig, mut client, file) = journaled().await;
    let mut other = rig.connect_as(Guid([2; 16]), "data").await;
    let first = create(&mut other, None).await;
    assert_eq!(first.0.status(), NtStatus::PENDING);
    storage.recover();
    assert_eq!(opened(&mut other, first).await.end_of_file, 10);
    assert_eq!(JournalName::all(&storage.disk).unwrap(), []);
    write(&mut client, file, 0, b"new").await;
    assert_eq!(storage.contents(), b"new writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_journal_is_continued_and_then_merged_without_its_client() {
    let (storage, rig, client, file) = journaled().await;
    let is_released = |state: &State| state.journals().next().unwrap().holder.is_none();
    disconnect(client).await;
    until(&rig, is_released).await;
    let (mut client, file) = reclaim(&rig, file, 10).await;
    write(&mut client, file, 0, b"new").await;
    disconnect(client).await;
    until(&rig, is_released).await;
    storage.recover();
    until(&rig, |state| state.journals().len() == 0).await;
    assert_eq!(storage.contents(), b"new writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_is_released_while_the_close_of_another_file_hangs() {
    let (storage, rig, client, _) = journaled().await;
    // Only a close with cached writes can be made to hang, and SMB 3 has none on this share.
    let mut other = rig.connect();
    other.client_guid = Guid([2; 16]);
    other.negotiate(&[Dialect::Smb210]).await;
    assert_eq!(other.log_on("alice", "secret", 0).await, NtStatus::SUCCESS);
    assert_eq!(other.tree("data").await.0, NtStatus::SUCCESS);
    let request = plain("other");
    let first = (other.request(Command::Create, |out| request.encode(out))).await;
    opened(&mut other, first).await;
    let gate = smb_backend::Gate::default();
    (storage.disk).inject(Fault::hang(Op::Finish, &gate).on("other"));
    disconnect(other).await;
    until(&rig, |_| gate.waiting() == 1).await;
    disconnect(client).await;
    until(&rig, |state| {
        state.journals().next().unwrap().holder.is_none()
    })
    .await;
    gate.open();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_merge_is_reported_and_repeated() {
    let (storage, rig, mut client, file) = journaled().await;
    let gate = smb_backend::Gate::default();
    storage.disk.inject(Fault::no_space(Op::Write).on("vm"));
    storage.disk.inject(Fault::hang(Op::Write, &gate).on("vm"));
    storage.recover();
    until(&rig, |state| {
        state.journals().next().unwrap().problem.is_some()
    })
    .await;
    assert_eq!(read(&mut client, file).await, b"old writes");
    gate.open();
    // Beyond the size that the journal takes.
    write(&mut client, file, 200, b"!").await;
    assert_eq!(
        storage.contents(),
        [&b"old writes"[..], &[0; 190], b"!"].concat()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_merges_a_journal_unless_it_is_damaged() {
    for is_damaged in [false, true] {
        let (storage, old, ..) = journaled().await;
        old.stop.cancel();
        until(&old, |state| {
            state.journals().next().unwrap().holder.is_none()
        })
        .await;
        if is_damaged {
            let journal = JournalName::all(&storage.disk).unwrap()[0]
                .open(&storage.disk)
                .unwrap();
            journal.write_at(40, b"?", Stability::Stable).unwrap();
        }
        storage.recover();
        let rig = storage.cluster();
        let mut client = rig.ready("data").await;
        let first = create(&mut client, None).await;
        let status = last(&mut client, first).await.0.status();
        let expected = if is_damaged {
            (NtStatus::FILE_NOT_AVAILABLE, &b"old data"[..])
        } else {
            (NtStatus::SUCCESS, &b"old writes"[..])
        };
        assert_eq!((status, &storage.contents()[..]), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_without_a_journal_is_asked_for_by_its_kernel_handle_and_not_by_its_path() {
    let (storage, rig, file) = blocked().await;
    storage.has_plain_layout.store(false, SeqCst);
    let handle = KernelHandle {
        open: OpenId(file.persistent),
        bytes: storage.file.kernel_handle().unwrap().into(),
    };
    let record = persistence_model::Command::RecordKernelHandles(vec![handle]);
    rig.store.apply(&record);
    // The storage recovers only what is asked for, and fails the test if that is by path.
    let asked = storage.clone();
    let recover = Fault::hook(Op::Open, move |_, _| asked.recover());
    storage.disk.inject(recover.on(""));
    let (mut client, file) = reclaim(&rig, file, 8).await;
    write(&mut client, file, 0, b"new").await;
    assert_eq!(storage.contents(), b"new data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_file_is_reclaimed_at_the_path_that_the_storage_reports() {
    let (storage, rig, file) = blocked().await;
    storage.recover();
    let path = |text| RelPath::parse_smb(text).unwrap();
    (storage.disk)
        .rename(&path("vm"), &path("moved"), false, Stability::Cached)
        .unwrap();
    let search = Fault::hook(Op::List, |_, _| panic!("the share is searched"));
    storage.disk.inject(search.on(""));
    let (mut client, file) = reclaim(&rig, file, 8).await;
    assert_eq!(read(&mut client, file).await, b"old data");
}

/// Sends a QUERY_DIRECTORY for the root of the share, from another client.
async fn list(rig: &Rig, pattern: &str) -> (Client, Answer) {
    let mut client = rig.connect_as(Guid([3; 16]), "data").await;
    let root = folder(existing(""));
    let first = client
        .request(Command::Create, |out| root.encode(out))
        .await;
    let request = QueryDirectoryRequest {
        information_class: LISTING_CLASS,
        file_id: opened(&mut client, first).await.file_id,
        pattern: pattern.to_owned(),
        output_buffer_length: 1 << 16,
        ..QueryDirectoryRequest::default()
    };
    let first = client
        .request(Command::QueryDirectory, |out| request.encode(out))
        .await;
    (client, first)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_and_a_listing_before_the_journal_wait_for_its_merge() {
    let (storage, rig, file) = blocked().await;
    let mut other = rig.connect_as(Guid([2; 16]), "data").await;
    let open = create(&mut other, None).await;
    let (mut lister, listing) = list(&rig, "V*").await;
    assert_eq!(
        [open.0.status(), listing.0.status()],
        [NtStatus::PENDING; 2]
    );
    let (mut unaffected, first) = list(&rig, "other").await;
    assert_eq!(
        last(&mut unaffected, first).await.0.status(),
        NtStatus::NO_SUCH_FILE
    );

    let (mut client, file) = reclaim(&rig, file, 8).await;
    write(&mut client, file, 4, b"writes").await;
    storage.recover();
    assert_eq!(opened(&mut other, open).await.end_of_file, 10);
    let output = QueryInfoResponse::decode(&last(&mut lister, listing).await.1)
        .unwrap()
        .output;
    let class = DirectoryClass::from_wire(LISTING_CLASS).unwrap();
    assert_eq!(
        DirectoryEntry::decode_list(class, &output).unwrap()[0].end_of_file,
        10
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_and_a_listing_wait_for_the_file_of_a_writer_that_the_records_have_lost() {
    let (storage, rig, file) = blocked().await;
    let open = OpenId(file.persistent);
    rig.store
        .apply(&persistence_model::Command::OpenClose { open });
    assert_eq!(rig.store.with_state(|state| state.opens().count()), 0);
    let mut other = rig.connect_as(Guid([2; 16]), "data").await;
    let open = create(&mut other, None).await;
    let (mut lister, listing) = list(&rig, "V*").await;
    assert_eq!(
        [open.0.status(), listing.0.status()],
        [NtStatus::PENDING; 2]
    );
    let (mut unaffected, first) = list(&rig, "other").await;
    assert_eq!(
        last(&mut unaffected, first).await.0.status(),
        NtStatus::NO_SUCH_FILE
    );
    storage.recover();
    assert_eq!(opened(&mut other, open).await.end_of_file, 8);
    assert_eq!(
        last(&mut lister, listing).await.0.status(),
        NtStatus::SUCCESS
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_waits_for_a_file_that_was_closed_after_its_node_had_announced_an_eviction() {
    const VERSION_AND_EVICTION: [u8; 2] = [1, 7];
    let storage = Storage::new();
    let rig = storage.cluster();
    let mut client = rig.ready("data").await;
    let first = create(&mut client, None).await;
    let file_id = opened(&mut client, first).await.file_id;
    let message = (VERSION_AND_EVICTION, storage.file.key().volume);
    let message = bincode::serde::encode_to_vec(message, bincode::config::standard()).unwrap();
    smb_server::peers::answer(&rig.server, rig.server.store.node(), &message).await;
    let close = CloseRequest { flags: 0, file_id };
    (client.request(Command::Close, |out| close.encode(out))).await;
    storage.is_blocked.store(true, SeqCst);
    let first = create(&mut client, None).await;
    assert_eq!(first.0.status(), NtStatus::PENDING);
    storage.recover();
    opened(&mut client, first).await;
}

/// Keeps the contents of the file at each snapshot.
struct Snapshots(Storage, Mutex<Vec<Vec<u8>>>);

impl SnapshotMaker for Snapshots {
    fn best_method(&self, _: &Share) -> Result<SnapshotMethod, MakerError> {
        Ok(SnapshotMethod::Cephfs)
    }

    fn make(&self, _: &SnapshotOrder, _: &SnapshotProgress) -> Result<SnapshotContent, MakerError> {
        self.1.lock().push(self.0.contents());
        Ok(SnapshotContent::default())
    }

    fn remove(&self, _: &SnapshotOrder) -> Result<(), MakerError> {
        Ok(())
    }
}

impl Peers for Snapshots {
    fn ask(&self, _: NodeId, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Option<Vec<u8>>> {
        Box::pin(async { None })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_waits_for_the_merge() {
    let (storage, rig, mut client, file) = journaled().await;
    let maker = Arc::new(Snapshots(storage.clone(), Mutex::default()));
    tokio::spawn(snapshots::run(
        rig.server.clone(),
        maker.clone(),
        maker.clone(),
        rig.stop.clone(),
    ));
    write(&mut client, file, 0, b"now").await;
    let share = rig
        .store
        .with_state(|state| state.journals().next().unwrap().share);
    let begun = snapshots::begin(&rig.server, share, SnapshotOrigin::Operator, Duration::ZERO);
    let (_, task) = begun.await.unwrap();
    write(&mut client, file, 0, b"new").await;
    storage.recover();
    task.await.unwrap();
    assert_eq!(*maker.1.lock(), [b"new writes"]);
}
