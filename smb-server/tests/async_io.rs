//! Unbuffered reads and writes, while the storage has them: the test decides when each completes.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{sync::Arc, time::Duration};

use persistence_model::Share;
use smb_backend::{Backend, BackendError, Fault, FaultyBackend, MemoryBackend, Op};
use smb_proto::{
    Command, HeaderFlags,
    info::FileBasicInformation,
    message::{
        cancel::CancelRequest,
        create::CreateRequest,
        echo::EchoRequest,
        query_info::{InfoType, QueryInfoRequest},
        set_info::SetInfoRequest,
        write::WriteRequest,
    },
};
use smb_server::{ServerConfig, state::share_io::HUNG_AFTER};
use smb_types::{AccessMask, CreateOptions, FileId, FileTime, NtStatus};
use tokio::sync::mpsc;

use crate::rig::{
    Rig,
    machine::{Machine, body, plain},
    open_to_all,
};

type Transfer = Box<dyn FnOnce() + Send>;

struct Host {
    rig: Rig,
    disk: FaultyBackend,
    client: Machine,
    /// What the storage has got.
    storage: mpsc::UnboundedReceiver<Transfer>,
}

impl Host {
    async fn new() -> Self {
        let (submit, storage) = mpsc::unbounded_channel();
        let disk = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())))
            .with_async_io(move |transfer| _ = submit.send(transfer));
        let backend = disk.clone();
        let backends = move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
            Ok(Arc::new(backend.clone()))
        };
        let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
        let client = Machine::new(&rig, 1, "plain").await;
        Self {
            rig,
            disk,
            client,
            storage,
        }
    }

    async fn open(&mut self, name: &str) -> FileId {
        let request = CreateRequest {
            create_options: CreateOptions::NO_INTERMEDIATE_BUFFERING | CreateOptions::WRITE_THROUGH,
            desired_access: AccessMask::FILE_ALL,
            ..plain(name)
        };
        self.client.open(&request).await
    }

    /// Returns when the server has done all that it can, on the paused clock.
    async fn settle(&mut self) -> Vec<Transfer> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        std::iter::from_fn(|| self.storage.try_recv().ok()).collect()
    }

    async fn write(&mut self, file: FileId, number: u8) -> u64 {
        self.client
            .send(vec![(Command::Write, write(file, number))])
            .await[0]
    }

    /// Sends so many writes, with the credits for them.
    async fn writes(&mut self, file: FileId, count: usize) -> Vec<u64> {
        for _ in 0..count.div_ceil(15) {
            self.client
                .ask(Command::Echo, body(|out| EchoRequest.encode(out)))
                .await;
        }
        let mut ids = Vec::new();
        for number in (0..=u8::MAX).cycle().take(count) {
            ids.push(self.write(file, number).await);
        }
        ids
    }

    async fn status(&mut self, id: u64) -> NtStatus {
        self.client.answer(id).await.1.0.status()
    }

    async fn cancel(&mut self, id: u64) {
        let client = &mut self.client.client;
        let mut header = client.header(Command::Cancel);
        (header.message_id, client.next_id) = (id, client.next_id - 1);
        let message = client.encode(header, |out| CancelRequest.encode(out));
        client.send_raw(&message).await;
    }

    async fn basic(&mut self, file: FileId) -> FileBasicInformation {
        let request = QueryInfoRequest::new(InfoType::File, 4, 40, file);
        FileBasicInformation::decode(&self.client.query(&request).await.unwrap()).unwrap()
    }
}

/// Writes the byte `number` at that offset.
fn write(file_id: FileId, number: u8) -> Vec<u8> {
    let request = WriteRequest {
        file_id,
        offset: number.into(),
        data: vec![number].into(),
        ..WriteRequest::default()
    };
    body(|out| request.encode(out))
}

fn complete(transfers: Vec<Transfer>) {
    transfers.into_iter().rev().for_each(|transfer| transfer());
}

#[tokio::test(start_paused = true)]
async fn the_storage_gets_all_writes_at_once_and_each_is_stable_before_its_response() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    let (ids, syncs) = (host.writes(file, 100).await, host.disk.syncs());
    let transfers = host.settle().await;
    assert_eq!(transfers.len(), 100);
    // Locks, leases, reclaims and CLOSE wait for these.
    assert_eq!(host.rig.store.in_flight().len(), 100);
    let echo = host
        .client
        .send(vec![(Command::Echo, body(|out| EchoRequest.encode(out)))])
        .await;
    let (echoed, _) = host.client.answer(echo[0]).await;
    complete(transfers);
    for id in ids {
        let (frame, (header, _)) = host.client.answer(id).await;
        assert!(frame > echoed && header.status() == NtStatus::SUCCESS);
    }
    assert_eq!(
        (host.disk.syncs() - syncs, host.rig.store.in_flight()),
        (100, vec![])
    );
    let cached = host.client.open(&plain("disk")).await;
    assert_eq!(host.client.read(cached).await, Vec::from_iter(0..100));
}

#[tokio::test(start_paused = true)]
async fn a_cancel_ends_a_write_that_waits_but_not_one_in_the_storage() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    let ids = host.writes(file, 200).await;
    let transfers = host.settle().await;
    host.cancel(ids[0]).await;
    host.cancel(ids[199]).await;
    assert_eq!(host.status(ids[199]).await, NtStatus::CANCELLED);
    complete(transfers);
    assert_eq!(host.status(ids[0]).await, NtStatus::SUCCESS);
}

// MS-SMB2 3.3.5.2.10
#[tokio::test(start_paused = true)]
async fn a_replay_is_refused_while_its_twin_is_in_the_storage() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    let first = host.write(file, 1).await;
    let twin = host.settle().await;
    let client = &mut host.client.client;
    let mut header = client.header(Command::Write);
    header.flags |= HeaderFlags::REPLAY_OPERATION;
    header.set_channel_sequence(1);
    let replay = header.message_id;
    let message = client.encode(header, |out| out.extend(write(file, 1)));
    client.send_raw(&message).await;
    assert_eq!(host.status(replay).await, NtStatus::FILE_NOT_AVAILABLE);
    complete(twin);
    assert_eq!(host.status(first).await, NtStatus::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_its_lease_submits_no_write_that_has_waited() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    host.writes(file, 200).await;
    let transfers = host.settle().await;
    assert!(transfers.len() < 200);
    host.rig.store.set_lease_valid(false);
    complete(transfers);
    assert_eq!(host.settle().await.len(), 0);
    assert_eq!(host.rig.store.in_flight(), []);
}

#[tokio::test(start_paused = true)]
async fn a_write_stays_announced_after_its_client_is_gone() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    host.write(file, 1).await;
    let transfers = host.settle().await;
    host.client.client.hang_up();
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(host.rig.store.in_flight().len(), 1);
    complete(transfers);
    host.settle().await;
    assert_eq!(host.rig.store.in_flight(), []);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_never_completes_makes_the_share_hang() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    let id = host.write(file, 1).await;
    let (transfers, shares) = (
        host.settle().await,
        Arc::clone(&host.rig.server.config.share_ios),
    );
    let hung = || {
        shares.check_calls(std::time::Instant::now() + HUNG_AFTER);
        shares.hung().borrow().len()
    };
    assert_eq!(hung(), 1);
    let stalled = [(); 2].map(|()| shares.sample_files()[0].2.is_carried_over);
    assert_eq!(stalled, [false, true]);
    host.client.listen().await;
    assert_eq!(host.client.pending, [id]);
    complete(transfers);
    assert_eq!((host.status(id).await, hung()), (NtStatus::SUCCESS, 0));
    let [(_, used, counts)] = &shares.sample_files()[..] else {
        panic!("one file");
    };
    assert_eq!((&*used.path, &*used.user), ("disk", "alice"));
    assert_eq!((counts.writes, counts.written_bytes), (1, 1));
    assert_eq!(shares.sample_files(), []);
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_storage_reaches_the_client() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    host.disk.inject(Fault::no_space(Op::Write));
    let id = host.write(file, 1).await;
    complete(host.settle().await);
    assert_eq!(host.status(id).await, NtStatus::DISK_FULL);
}

/// 50 disks at depth 32, on a storage that completes 20 requests a second.
#[tokio::test(start_paused = true)]
async fn overload_takes_credits_and_causes_no_error_and_a_log_writer_passes() {
    let mut host = Host::new().await;
    let (log, mut ids) = (host.open("log").await, Vec::new());
    for number in 0..50 {
        let file = host.open(&format!("disk {number}")).await;
        ids.extend(host.writes(file, 32).await);
    }
    let mut storage = std::collections::VecDeque::from(host.settle().await);
    let (commit, ahead) = (host.write(log, 1).await, storage.len());
    let mut completed = 0;
    while let Some(transfer) = storage.pop_front() {
        transfer();
        completed += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
        storage.extend(host.settle().await);
    }
    assert_eq!(completed, ids.len() + 1);
    let (commit_frame, mut before_commit) = (host.client.answer(commit).await.0, 0);
    for id in ids {
        let (frame, (header, _)) = host.client.answer(id).await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
        before_commit += usize::from(frame < commit_frame);
    }
    assert!(before_commit <= ahead + 50, "{before_commit}, {ahead}");
    assert!(host.client.without_credits > 0);
}

// MS-FSA 2.1.4.17
#[tokio::test(start_paused = true)]
async fn overlapping_writes_keep_a_frozen_time() {
    let mut host = Host::new().await;
    let file = host.open("disk").await;
    let time = FileTime::from_unix(1_000_000_000, 0);
    let basic = FileBasicInformation {
        last_write_time: time,
        ..FileBasicInformation::default()
    };
    host.client
        .set(&SetInfoRequest::file(4, file, basic.to_bytes()))
        .await
        .unwrap();
    let mut ids = host.writes(file, 2).await;
    let mut transfers = host.settle().await;
    transfers.remove(0)();
    ids.push(host.write(file, 2).await);
    transfers.extend(host.settle().await);
    complete(transfers);
    for id in ids {
        assert_eq!(host.status(id).await, NtStatus::SUCCESS);
    }
    assert_eq!(host.basic(file).await.last_write_time, time);
}
