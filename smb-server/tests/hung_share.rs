//! A file system that hangs under one share: everything else at the node goes on.
#![allow(missing_docs, reason = "a test")]
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::rig::{
    Answer, Client, Rig,
    machine::{Machine, body, close, plain},
    open_to_all,
};
use persistence_model::Share;
use smb_backend::{Backend, BackendError, Fault, FaultyBackend, Gate, MemoryBackend, Op};
use smb_proto::{
    Command,
    message::{
        close::CloseRequest,
        create::{CreateRequest, CreateResponse},
        echo::EchoRequest,
        flush::FlushRequest,
        read::ReadRequest,
        write::WriteRequest,
    },
};
use smb_server::{Limits, ServerConfig, state::share_io::HUNG_AFTER};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileId, NtStatus, ShareAccess};

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);
/// Writes of each client. The first has many more than the share has calls.
const WRITES: [usize; 3] = [600, 50, 50];

/// A server whose share `data` hangs at `op` until the gate opens.
fn rig(op: Op, gate: &Gate, config: ServerConfig) -> Rig {
    rig_with("data", op, gate, config)
}

/// The same with any other share.
fn rig_with(hanging: &'static str, op: Op, gate: &Gate, config: ServerConfig) -> Rig {
    let gate = gate.clone();
    let backends = move |share: &Share| -> Result<Arc<dyn Backend>, BackendError> {
        let backend = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
        if share.name == hanging {
            backend.inject(Fault::hang(op, &gate));
        }
        Ok(Arc::new(backend))
    };
    Rig::over(config, Arc::new(backends))
}

/// A client that has several requests under way.
struct Busy {
    client: Client,
    /// Final answers that have come, by message id.
    answers: BTreeMap<u64, Answer>,
}

impl Busy {
    /// With credits for that many requests at one time.
    async fn new(rig: &Rig, share: &str, credits: usize) -> Self {
        let mut client = rig.ready(share).await;
        while client.credits
            < u32::try_from(client.next_id).unwrap() + u32::try_from(credits).unwrap()
        {
            client
                .request(Command::Echo, |out| EchoRequest.encode(out))
                .await;
        }
        Self {
            client,
            answers: BTreeMap::new(),
        }
    }

    async fn send(&mut self, command: Command, body: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let header = self.client.header(command);
        let message = self.client.encode(header, body);
        self.client.send_raw(&message).await;
        self.client.next_id - 1
    }

    async fn answer(&mut self, message_id: u64) -> Answer {
        loop {
            if let Some(answer) = self.answers.remove(&message_id) {
                return answer;
            }
            let (header, message) = self.client.receive().await.expect("the server answers");
            if header.status() != NtStatus::PENDING {
                self.answers.insert(header.message_id, (header, message));
            }
        }
    }

    async fn ask(&mut self, command: Command, body: impl FnOnce(&mut Vec<u8>)) -> Answer {
        let id = self.send(command, body).await;
        self.answer(id).await
    }

    async fn create(&mut self, name: &str) -> FileId {
        let request = CreateRequest {
            desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
            share_access: ShareAccess::ALL,
            create_disposition: CreateDisposition::OpenIf,
            name: name.to_owned(),
            ..CreateRequest::default()
        };
        let (header, message) = self.ask(Command::Create, |out| request.encode(out)).await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
        CreateResponse::decode(&message).unwrap().file_id
    }

    /// Uses another share and comes back.
    async fn works_elsewhere(&mut self) {
        let before = self.client.tree_id;
        assert_eq!(
            self.ask(Command::Echo, |out| EchoRequest.encode(out))
                .await
                .0
                .status(),
            NtStatus::SUCCESS
        );
        self.client.tree_id = 0;
        let connect = smb_proto::message::tree_connect::TreeConnectRequest {
            path: "\\\\any\\plain".to_owned(),
            ..smb_proto::message::tree_connect::TreeConnectRequest::default()
        };
        let (header, _) = self
            .ask(Command::TreeConnect, |out| connect.encode(out))
            .await;
        assert_eq!(header.status(), NtStatus::SUCCESS);
        self.client.tree_id = header.tree_id();
        let file_id = self.create("elsewhere").await;
        assert_eq!(
            self.ask(Command::Write, |out| write(file_id).encode(out))
                .await
                .0
                .status(),
            NtStatus::SUCCESS
        );
        let read = ReadRequest {
            file_id,
            length: 4,
            ..ReadRequest::default()
        };
        assert_eq!(
            self.ask(Command::Read, |out| read.encode(out))
                .await
                .0
                .status(),
            NtStatus::SUCCESS
        );
        self.client.tree_id = before;
    }
}

fn write(file_id: FileId) -> WriteRequest {
    WriteRequest {
        file_id,
        data: b"data".to_vec().into(),
        ..WriteRequest::default()
    }
}

/// Waits until something is so that no event tells.
async fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn seven_hundred_writes() {
    let gate = Gate::default();
    let rig = rig(
        Op::Write,
        &gate,
        ServerConfig {
            share_wait: LONG,
            ..ServerConfig::default()
        },
    );
    let mut busy = Vec::new();
    for (number, writes) in WRITES.into_iter().enumerate() {
        let mut client = Busy::new(&rig, "data", writes + 20).await;
        let file_id = client.create(&format!("file {number}")).await;
        busy.push((client, file_id, writes));
    }
    let mut sent = Vec::new();
    for (client, file_id, writes) in &mut busy {
        let mut ids = Vec::new();
        for _ in 0..*writes {
            ids.push(
                client
                    .send(Command::Write, |out| write(*file_id).encode(out))
                    .await,
            );
        }
        sent.push(ids);
    }
    // The last quarter is kept for files that have no call.
    let calls_max = Limits::default().share_calls;
    until(|| gate.waiting() >= calls_max / 4 * 3).await;
    for (client, ..) in &mut busy {
        client.works_elsewhere().await;
    }
    Busy::new(&rig, "plain", 20).await.works_elsewhere().await;
    assert!(gate.waiting() <= calls_max, "no thread more hangs");
    gate.open();
    for ((client, ..), ids) in busy.iter_mut().zip(sent) {
        for id in ids {
            assert_eq!(
                client.answer(id).await.0.status(),
                NtStatus::SUCCESS,
                "what waited is done"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_that_hangs_holds_up_no_other() {
    tokio::time::timeout(LONG, seven_hundred_writes())
        .await
        .expect("nothing else hangs");
}

async fn one_too_many() {
    let gate = Gate::default();
    let limits = Limits {
        share_calls: 4,
        ..Limits::default()
    };
    let config = ServerConfig {
        share_wait: Duration::from_millis(20),
        limits,
        ..ServerConfig::default()
    };
    let rig = rig(Op::Write, &gate, config);
    let mut client = Busy::new(&rig, "data", 40).await;
    let file_id = client.create("file").await;
    let mut hanging = Vec::new();
    // One file gets half of the calls.
    for _ in 0..2 {
        hanging.push(
            client
                .send(Command::Write, |out| write(file_id).encode(out))
                .await,
        );
    }
    until(|| gate.waiting() == 2).await;
    let (refused, _) = client
        .ask(Command::Write, |out| write(file_id).encode(out))
        .await;
    assert_eq!(
        refused.status(),
        NtStatus::FILE_NOT_AVAILABLE,
        "clients try again after this"
    );
    client.create("another file of the share").await;
    client.works_elsewhere().await;
    gate.open();
    for id in hanging {
        assert_eq!(client.answer(id).await.0.status(), NtStatus::SUCCESS);
    }
    assert_eq!(
        client
            .ask(Command::Write, |out| write(file_id).encode(out))
            .await
            .0
            .status(),
        NtStatus::SUCCESS
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_a_hanging_share_cannot_take_is_to_be_tried_again() {
    tokio::time::timeout(LONG, one_too_many())
        .await
        .expect("nothing else hangs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_for_one_file_does_not_stop_the_deletion_of_others() {
    let gate = Gate::default();
    let rig = rig(Op::Write, &gate, ServerConfig::default());
    let mut client = Busy::new(&rig, "data", 40).await;
    let blocked = client.create("blocked").await;
    let hanging = (client.send(Command::Write, |out| write(blocked).encode(out))).await;
    until(|| gate.waiting() == 1).await;
    let shares = &rig.server.config.share_ios;
    shares.check_calls(std::time::Instant::now() + HUNG_AFTER);
    assert_eq!(shares.hung().borrow().len(), 1);
    let mut statuses = Vec::new();
    for number in 0..32 {
        let mut request = CreateRequest {
            desired_access: AccessMask::DELETE,
            create_disposition: CreateDisposition::Create,
            create_options: CreateOptions::DELETE_ON_CLOSE,
            name: number.to_string(),
            ..CreateRequest::default()
        };
        let (_, message) = client.ask(Command::Create, |out| request.encode(out)).await;
        let file_id = CreateResponse::decode(&message).unwrap().file_id;
        let close = CloseRequest { flags: 0, file_id };
        client.ask(Command::Close, |out| close.encode(out)).await;
        request.create_disposition = CreateDisposition::Open;
        let (header, _) = client.ask(Command::Create, |out| request.encode(out)).await;
        statuses.push(header.status());
    }
    gate.open();
    client.answer(hanging).await;
    assert_eq!(statuses, [NtStatus::OBJECT_NAME_NOT_FOUND; 32]);
}

async fn hangs_at_once() {
    let gate = Gate::default();
    let limits = Limits {
        share_calls: 4,
        ..Limits::default()
    };
    let config = ServerConfig {
        share_wait: Duration::from_millis(20),
        limits,
        ..ServerConfig::default()
    };
    let rig = rig(Op::Volume, &gate, config);
    let mut waiting = Vec::new();
    for _ in 0..4 {
        let mut client = rig.ready("plain").await;
        waiting.push(tokio::spawn(async move { client.tree("data").await.0 }));
    }
    until(|| gate.waiting() == 4).await;
    let mut late = rig.ready("plain").await;
    assert_eq!(late.tree("data").await.0, NtStatus::SHARE_UNAVAILABLE);
    assert_eq!(late.tree("plain").await.0, NtStatus::SUCCESS);
    Busy::new(&rig, "plain", 20).await.works_elsewhere().await;
    gate.open();
    for client in waiting {
        assert_eq!(client.await.unwrap(), NtStatus::SUCCESS);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_that_cannot_be_opened_for_hanging_holds_up_no_other() {
    tokio::time::timeout(LONG, hangs_at_once())
        .await
        .expect("nothing else hangs");
}

/// A program of the machine that keeps a file for itself (a lease, as an NFS server takes for each
/// client that caches one) is asked to let go of it: until then an open ends with EAGAIN
/// (fcntl(2)).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_waits_until_a_local_program_lets_go_of_the_file() {
    let backend = FaultyBackend::new(Arc::new(open_to_all(MemoryBackend::new())));
    let faulty = backend.clone();
    let rig = Rig::over(
        ServerConfig::default(),
        Arc::new(move |_: &Share| -> Result<Arc<dyn Backend>, BackendError> {
            Ok(Arc::new(faulty.clone()))
        }),
    );
    let mut client = Busy::new(&rig, "data", 20).await;
    client.create("file").await;
    // As many tries as fit into the time after which a client hears that its request is pending,
    // and one more.
    backend.inject(
        Fault::error(Op::Open, |path| BackendError::Io {
            op: "openat2",
            path: path.to_owned(),
            source: std::io::Error::from(std::io::ErrorKind::WouldBlock),
        })
        .on("file")
        .times(11),
    );
    let request = CreateRequest {
        desired_access: AccessMask::READ_DATA | AccessMask::WRITE_DATA,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Open,
        name: "file".to_owned(),
        ..CreateRequest::default()
    };
    let id = client
        .send(Command::Create, |out| request.encode(out))
        .await;
    let (first, _) = client.client.receive().await.unwrap();
    assert_eq!(first.status(), NtStatus::PENDING);
    assert_eq!(client.answer(id).await.0.status(), NtStatus::SUCCESS);
    assert_eq!(backend.waiting(), 0);
}

async fn flushed_for_long() {
    let gate = Gate::default();
    let config = ServerConfig {
        share_wait: Duration::ZERO,
        ..ServerConfig::default()
    };
    // What goes through a handle on a continuously available share is on disk already.
    let rig = rig_with("plain", Op::Flush, &gate, config);
    let mut busy = Busy::new(&rig, "plain", 4).await;
    let file_id = busy.create("file").await;
    let flush = FlushRequest { file_id };
    let client = &mut busy.client;
    let (pending, _) = client
        .request(Command::Flush, |out| flush.encode(out))
        .await;
    assert_eq!(pending.status(), NtStatus::PENDING);
    let (echo, _) = client
        .request(Command::Echo, |out| EchoRequest.encode(out))
        .await;
    assert_eq!(echo.status(), NtStatus::SUCCESS);
    gate.open();
    let (done, _) = client.receive().await.unwrap();
    assert_eq!(
        (done.status(), done.message_id),
        (NtStatus::SUCCESS, pending.message_id)
    );
}

// MS-SMB2 3.3.4.2
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_hears_that_a_long_flush_is_pending() {
    tokio::time::timeout(LONG, flushed_for_long())
        .await
        .expect("nothing else hangs");
}

// MS-SMB2 3.3.4.2, 3.3.1.2
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_before_and_behind_a_call_that_hangs_get_interim_responses() {
    for encrypts in [false, true] {
        let (gate, mut config) = (Gate::default(), ServerConfig::default());
        config.overdue_after = Duration::from_millis(30);
        let rig = rig(Op::Write, &gate, config);
        let mut machine = Machine::new(&rig, 1, "data").await;
        machine.client.encrypts = encrypts;
        let compound = vec![
            (Command::Create, body(|out| plain("file").encode(out))),
            (
                Command::Write,
                body(|out| write(FileId::ALL_ONES).encode(out)),
            ),
            (Command::Close, close(FileId::ALL_ONES)),
        ];
        let ids = machine.send(compound).await;
        while machine.pending.len() < ids.len() {
            machine.listen().await;
        }
        gate.open();
        for id in &ids {
            let (_, (header, _)) = machine.answer(*id).await;
            assert_eq!(header.status(), NtStatus::SUCCESS);
            assert!(
                header.async_id().is_some() && header.credits > 0,
                "{header:?}"
            );
        }
        machine.pending.sort_unstable();
        assert_eq!(machine.pending, ids, "one for each");
    }
}
