//! Any sequence of requests gives the same answers and the same files with failovers as without.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use persistence_model::Share;
use proptest::prelude::*;
use smb_backend::{Backend, BackendError, MemoryBackend};
use smb_proto::{
    Command, HEADER_SIZE,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, dh2q},
    fsctl::{CopychunkChunk, CopychunkRequest, code},
    info::{DirectoryClass, FileClass, FileRenameInformation},
    message::{
        create::CreateRequest,
        flush::FlushRequest,
        lock::{LockElement, LockFlags, LockRequest},
        query_directory::{QueryDirectoryFlags, QueryDirectoryRequest},
        query_info::{InfoType, QueryInfoRequest},
        read::ReadRequest,
        set_info::SetInfoRequest,
    },
};
use smb_server::{Clock as _, ServerConfig, SystemClock};
use smb_types::{AccessMask, CreateOptions, FileId, FileTime, Guid, NtStatus, ShareAccess};

use crate::rig::{
    Rig,
    machine::{Machine, body, close, existing, plain},
    open_to_all,
};

const NAMES: [&str; 5] = ["a", "b", "c", "a:stream", ""];
const QUERIES: [FileClass; 6] = [
    FileClass::Basic,
    FileClass::Standard,
    FileClass::Position,
    FileClass::Mode,
    FileClass::Access,
    FileClass::NormalizedName,
];
const SECOND: u64 = 10_000_000;
const DAY: u64 = 86_400 * SECOND;
const YEAR_2001: i64 = 126_227_808_000_000_000;

#[derive(Clone, Debug)]
enum Request {
    Open(&'static str, ShareAccess, CreateOptions),
    Close,
    Read(u64),
    Write(u64),
    Flush,
    Query(FileClass),
    Set(FileClass, Vec<u8>),
    Lock(u64, LockFlags),
    FetchKey,
    Copy(u64),
    List(&'static str, QueryDirectoryFlags),
}

fn setting() -> impl Strategy<Value = Request> {
    let number = |class, value: u64| Request::Set(class, value.to_le_bytes().to_vec());
    let time = prop::sample::select(&[0, 0, -1, -2, YEAR_2001]);
    let basic =
        ([time.clone(), time.clone(), time.clone(), time], 0..3usize).prop_map(|(times, at)| {
            let attributes = [0, 0x80, 0x2][at];
            let fields = times.into_iter().chain([attributes]);
            Request::Set(
                FileClass::Basic,
                fields.flat_map(i64::to_le_bytes).collect(),
            )
        });
    let rename = prop::sample::select(&NAMES[..3]).prop_map(|name| {
        let info = FileRenameInformation {
            flags: Default::default(),
            file_name: name.to_owned(),
        };
        Request::Set(FileClass::RenameEx, body(|out| info.encode_ex(out)))
    });
    prop_oneof![
        4 => basic,
        1 => rename,
        1 => (0..20_000u64).prop_map(move |size| number(FileClass::EndOfFile, size)),
        1 => (0..200_000u64).prop_map(move |size| number(FileClass::Allocation, size)),
        1 => (0..9u64).prop_map(move |offset| number(FileClass::Position, offset)),
        1 => (0..2u8).prop_map(|on| Request::Set(FileClass::Mode, vec![2 * on, 0, 0, 0])),
        1 => (0..2u8).prop_map(|on| Request::Set(FileClass::Disposition, vec![on])),
    ]
}

fn open() -> impl Strategy<Value = Request> {
    let sharing = prop::sample::select(&[ShareAccess::ALL, ShareAccess::ALL, ShareAccess::READ]);
    let options = prop_oneof![
        6 => Just(CreateOptions::NONE),
        1 => Just(CreateOptions::DELETE_ON_CLOSE),
        1 => Just(CreateOptions::WRITE_THROUGH),
    ];
    (prop::sample::select(&NAMES), sharing, options)
        .prop_map(|(name, sharing, options)| Request::Open(name, sharing, options))
}

fn request() -> impl Strategy<Value = Request> {
    let lock = [
        LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
        LockFlags::UNLOCK,
    ];
    let (restart, go_on) = (QueryDirectoryFlags::REOPEN, QueryDirectoryFlags::NONE);
    let listing = prop::sample::select(vec![go_on, go_on, go_on, restart]);
    prop_oneof![
        2 => open(),
        1 => Just(Request::Close),
        1 => (0..16u64).prop_map(Request::Read),
        3 => (0..16u64).prop_map(Request::Write),
        1 => Just(Request::Flush),
        4 => prop::sample::select(&QUERIES).prop_map(Request::Query),
        6 => setting(),
        1 => (0..3u64, prop::sample::select(lock.to_vec())).prop_map(|(at, how)| Request::Lock(at, how)),
        1 => Just(Request::FetchKey),
        2 => (0..16u64).prop_map(Request::Copy),
        5 => (prop::sample::select(&["*", "*", "b"]), listing).prop_map(|(name, how)| Request::List(name, how)),
    ]
}

type Answer = (NtStatus, Vec<u8>);

struct Run {
    rig: Rig,
    machine: Machine,
    /// Seconds on the storage's clock: one for each request, and none for a failover.
    step: Arc<AtomicU64>,
    handles: BTreeMap<u8, (FileId, Guid)>,
    key: [u8; 24],
    answers: Vec<Answer>,
}

impl Run {
    async fn new(start: FileTime) -> Self {
        let step = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&step);
        let now = move || FileTime(start.0 + SECOND * clock.load(Ordering::Relaxed));
        let disk: Arc<dyn Backend> = Arc::new(open_to_all(MemoryBackend::with(1 << 30, now)));
        let backends = move |_: &Share| Ok::<_, BackendError>(Arc::clone(&disk));
        let rig = Rig::over(ServerConfig::default(), Arc::new(backends));
        Self {
            machine: Machine::new(&rig, 1, "data").await,
            rig,
            step,
            handles: BTreeMap::new(),
            key: [0; 24],
            answers: Vec::new(),
        }
    }

    async fn fail_over(&mut self) {
        let new = Machine::new(&self.rig, 1, "data").await;
        let mut old = std::mem::replace(&mut self.machine, new);
        old.client.hang_up();
        old.client.served.await.unwrap();
        for (file_id, create_guid) in self.handles.values_mut() {
            let context = CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
                file_id: *file_id,
                create_guid: *create_guid,
                flags: dh2q::FLAG_PERSISTENT,
            });
            let request = CreateRequest {
                contexts: vec![context],
                ..existing("")
            };
            *file_id = self.machine.open(&request).await;
        }
    }

    async fn open(&mut self, handle: u8, request: CreateRequest) -> Result<(), NtStatus> {
        let create_guid = Guid([self.step.load(Ordering::Relaxed).try_into().unwrap(); 16]);
        let context = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
            timeout_ms: 0,
            flags: dh2q::FLAG_PERSISTENT,
            create_guid,
        });
        let request = CreateRequest {
            desired_access: request.desired_access
                | AccessMask::WRITE_ATTRIBUTES
                | AccessMask::DELETE,
            contexts: vec![context],
            ..request
        };
        let file_id = self.machine.create(&request).await?;
        self.handles.insert(handle, (file_id, create_guid));
        Ok(())
    }

    async fn ask(&mut self, command: Command, encode: impl FnOnce(&mut Vec<u8>)) -> Answer {
        let (header, message) = self.machine.ask(command, body(encode)).await;
        (header.status(), message[HEADER_SIZE..].to_vec())
    }

    async fn send(&mut self, handle: u8, request: &Request) {
        self.step.fetch_add(1, Ordering::Relaxed);
        let answer = match (self.handles.get(&handle), request) {
            (None, &Request::Open(name, share_access, create_options)) => {
                let request = CreateRequest {
                    share_access,
                    create_options,
                    ..plain(name)
                };
                answer(self.open(handle, request).await.map(|()| Vec::new()))
            }
            (Some(&(file_id, _)), Request::Close) => {
                self.handles.remove(&handle);
                (self.ask(Command::Close, |out| out.extend(close(file_id)))).await
            }
            (Some(&(file_id, _)), _) => self.use_handle(file_id, request).await,
            (None, _) => answer(Ok(Vec::new())),
        };
        self.answers.push(answer);
    }

    async fn use_handle(&mut self, file_id: FileId, request: &Request) -> Answer {
        let (machine, nothing) = (&mut self.machine, |()| Vec::new());
        match *request {
            Request::Open(..) | Request::Close => answer(Ok(Vec::new())),
            Request::Write(offset) => {
                let data = self.step.load(Ordering::Relaxed).to_le_bytes();
                answer(machine.write(file_id, offset, &data).await.map(nothing))
            }
            Request::Read(offset) => {
                let mut request = ReadRequest::default();
                (request.file_id, request.offset, request.length) = (file_id, offset, 64);
                self.ask(Command::Read, |out| request.encode(out)).await
            }
            Request::Flush => {
                let request = FlushRequest { file_id };
                self.ask(Command::Flush, |out| request.encode(out)).await
            }
            Request::Query(class) => answer(machine.query(&query(file_id, class)).await),
            Request::Set(class, ref info) => {
                let request = SetInfoRequest::file(class.to_wire(), file_id, info.clone());
                answer(machine.set(&request).await.map(nothing))
            }
            Request::Lock(offset, flags) => {
                // MS-SMB2 3.2.4.19: through a persistent handle, each request has a new sequence.
                let number = u8::try_from(self.answers.len()).unwrap();
                let request = LockRequest {
                    lock_sequence_index: u32::from(number % 64) + 1,
                    lock_sequence_number: number / 64,
                    ..lock(file_id, offset, flags)
                };
                self.ask(Command::Lock, |out| request.encode(out)).await
            }
            Request::FetchKey => {
                let key = (machine.fsctl(file_id, code::SRV_REQUEST_RESUME_KEY, &[])).await;
                let key = key.map(|key| self.key.copy_from_slice(&key[..24]));
                answer(key.map(nothing))
            }
            Request::Copy(offset) => {
                let input = body(|out| copy(self.key, offset).encode(out));
                answer((machine.fsctl(file_id, code::SRV_COPYCHUNK_WRITE, &input)).await)
            }
            Request::List(pattern, flags) => {
                let request = QueryDirectoryRequest {
                    information_class: DirectoryClass::Names.to_wire(),
                    flags: flags | QueryDirectoryFlags::RETURN_SINGLE_ENTRY,
                    file_index: 0,
                    file_id,
                    pattern: pattern.to_owned(),
                    output_buffer_length: 1024,
                };
                (self.ask(Command::QueryDirectory, |out| request.encode(out))).await
            }
        }
    }

    /// Closes all handles, and adds each file's data, sizes and times to the answers.
    async fn finish(mut self) -> Vec<Answer> {
        for handle in 0..HANDLES {
            self.send(handle, &Request::Close).await;
        }
        for name in NAMES {
            let open = self.open(0, existing(name)).await;
            self.answers.push(answer(open.map(|()| Vec::new())));
            let [basic, standard, ..] = QUERIES.map(Request::Query);
            for request in [basic, standard, Request::Read(0), Request::Close] {
                self.send(0, &request).await;
            }
        }
        self.answers
    }
}

fn answer(result: Result<Vec<u8>, NtStatus>) -> Answer {
    result.map_or_else(|status| (status, Vec::new()), |it| (NtStatus::SUCCESS, it))
}

fn query(file_id: FileId, class: FileClass) -> QueryInfoRequest {
    QueryInfoRequest::new(InfoType::File, class.to_wire(), 1024, file_id)
}

fn lock(file_id: FileId, offset: u64, flags: LockFlags) -> LockRequest {
    LockRequest {
        file_id,
        locks: vec![LockElement {
            offset,
            length: 1,
            flags,
        }],
        ..LockRequest::default()
    }
}

fn copy(source_key: [u8; 24], target_offset: u64) -> CopychunkRequest {
    let chunks = vec![CopychunkChunk {
        source_offset: 0,
        target_offset,
        length: 4,
    }];
    CopychunkRequest { source_key, chunks }
}

const HANDLES: u8 = 3;

/// A handle, its request, and whether a failover comes before it.
type Step = (u8, Request, bool);

#[tokio::main(flavor = "current_thread")]
async fn answers(start: FileTime, steps: &[Step], with_failovers: bool) -> Vec<Answer> {
    let mut run = Run::new(start).await;
    for (handle, request, fails_over) in steps {
        if *fails_over && with_failovers {
            run.fail_over().await;
        }
        run.send(*handle, request).await;
    }
    let mut answers = run.finish().await;
    // The write to a stream gives its file the server's time, which is behind the storage's.
    let words = (answers.iter_mut()).flat_map(|(_, bytes)| bytes.as_chunks_mut::<8>().0);
    for word in words.filter(|it| (start.0 - 2 * DAY..start.0).contains(&u64::from_le_bytes(**it)))
    {
        *word = [1; 8];
    }
    answers
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn failovers_change_no_answer_and_no_file(
        opens in [open(), open(), open()],
        steps in prop::collection::vec((0..HANDLES, request(), prop::bool::weighted(0.2)), 1..40)
    ) {
        let opens = (0..).zip(opens).map(|(handle, open)| (handle, open, false));
        let (steps, start) = (Vec::from_iter(opens.chain(steps)), FileTime(SystemClock.now().0 + DAY));
        let (without, with) = (answers(start, &steps, false), answers(start, &steps, true));
        for (at, (without, with)) in without.iter().zip(&with).enumerate() {
            prop_assert_eq!(without, with, "answer {} to {:?}", at, steps.get(at));
        }
    }
}
