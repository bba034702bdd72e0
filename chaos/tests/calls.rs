//! System calls and allocations of everyday requests, counted on the connection threads of a node
//! that runs in this process. Limits may only fall. `costs.rs` counts wake-ups.
#![allow(clippy::unwrap_used, reason = "tests")]
#![recursion_limit = "256"]

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use lab::Need;
use rustix::process::{PTracer, Pid, Signal, kill_process, set_ptracer};
use smb_types::{CreateDisposition, FileId};

/// Requests of a round, one after the other.
const COUNT: u32 = 100;
/// A busy machine adds calls to a round and never takes any away: one within the limits decides.
const ROUNDS_MAX: usize = 20;

/// System calls and allocations of each.
const LIMITS: [(Request, f64, f64); 5] = [
    (Request::Write, 4.5, 16.5),
    (Request::Read, 4.5, 17.5),
    (Request::Echo, 3.5, 15.5),
    (Request::OpenClose, 21.5, 138.0),
    (Request::CreateDelete, 46.5, 250.5),
];

static ALLOCATIONS: AtomicU32 = AtomicU32::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "an allocator")]
// SAFETY: the system's allocator does all the work.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if smb_server::executor::is_here() {
            ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        }
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is from `alloc` above.
        unsafe { System.dealloc(block, layout) }
    }
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Read,
    Write,
    Echo,
    OpenClose,
    /// A new file that goes with its handle.
    CreateDelete,
}

impl Request {
    const fn messages(self) -> u32 {
        match self {
            Self::Read | Self::Write | Self::Echo => 1,
            Self::OpenClose | Self::CreateDelete => 2,
        }
    }
}

/// strace on the connection threads.
struct Tracer(Child, BufReader<ChildStderr>);

impl Tracer {
    fn attach() -> Self {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        let threads: Vec<String> = (tasks.map(Result::unwrap))
            .filter(|task| std::fs::read(task.path().join("comm")).is_ok_and(|n| n == b"smb-io\n"))
            .map(|task| task.file_name().into_string().unwrap())
            .collect();
        // Left out: waits and wake-ups, of which a traced thread has more; what the C library's
        // allocator and some machines' clocks need; the check of each closed descriptor that only
        // unoptimised builds make.
        let counted = "--trace=!futex,/^epoll_p?wait,write,sched_yield,restart_syscall,\
                       %memory,clock_gettime,fcntl";
        let mut strace = Command::new("strace")
            .args(["-c", "-U", "calls,name", counted, "-p", &threads.join(",")])
            .stderr(Stdio::piped())
            .spawn()
            .expect("strace");
        let mut said = BufReader::new(strace.stderr.take().unwrap());
        // A line for each thread: attached, or gone by now.
        (&mut said).lines().take(threads.len()).for_each(drop);
        Self(strace, said)
    }

    /// The number of calls, and their table.
    fn end(mut self) -> (u32, String) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        let table = std::io::read_to_string(self.1).unwrap();
        self.0.wait().unwrap();
        (calls_of(&table, "total"), table)
    }
}

fn calls_of(table: &str, name: &str) -> u32 {
    let line = table.lines().find_map(|line| line.strip_suffix(name));
    line.map_or(0, |calls| calls.trim().parse().unwrap())
}

async fn send(tree: &Tree, file: FileId, request: Request) {
    let again = Try::default();
    match request {
        Request::Write => {
            let data = Bytes::from_static(&[7; 4096]);
            tree.write(file, 0, data, again).await.unwrap();
        }
        Request::Read => drop(tree.read(file, 0, 4096, again).await.unwrap()),
        Request::Echo => tree.session.echo().await.unwrap(),
        Request::OpenClose => open_and_close(tree, OpenPlan::read_write("opened.bin")).await,
        Request::CreateDelete => {
            let plan = OpenPlan {
                disposition: CreateDisposition::Create,
                ..OpenPlan::deleting("new.bin")
            };
            open_and_close(tree, plan).await;
        }
    }
}

async fn open_and_close(tree: &Tree, plan: OpenPlan) {
    let opened = tree.create(&plan.request(), Try::default()).await.unwrap();
    tree.close(opened.file_id, Try::default()).await.unwrap();
}

/// The last round, if none is within the limits.
async fn excess(tree: &Tree, file: FileId, limits: (Request, f64, f64)) -> Option<String> {
    let (request, calls_max, allocations_max) = limits;
    let mut last = String::new();
    for _ in 0..ROUNDS_MAX {
        let tracer = Tracer::attach();
        ALLOCATIONS.store(0, Ordering::Relaxed);
        for _ in 0..COUNT {
            send(tree, file, request).await;
        }
        let each = |count| f64::from(count) / f64::from(COUNT);
        let allocations = each(ALLOCATIONS.load(Ordering::Relaxed));
        let (calls, table) = tracer.end();
        last = format!(
            "{request:?}: {} calls, {allocations} allocations\n{table}",
            each(calls)
        );
        // A thread that has begun meanwhile is not traced: then answers are missing.
        let is_whole = calls_of(&table, "writev") >= COUNT * request.messages();
        if is_whole && each(calls) <= calls_max && (1.0..=allocations_max).contains(&allocations) {
            println!("{last}");
            return None;
        }
    }
    Some(format!("at most {calls_max} and {allocations_max}; {last}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_make_few_calls_and_allocations() {
    lab::require!(Need::Program("strace"));
    // Only kernels with Yama know it, and only they need it.
    _ = set_ptracer(PTracer::Any);
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    cluster.signal(0, Signal::TERM).unwrap();
    cluster.wait_gone(0).await.unwrap();
    let args = holdfast_cli::command::args::ServeArgs {
        at: holdfast_cli::command::args::Local {
            config: cluster.config_file(0).unwrap(),
        },
        exit_with_stdin: false,
        refill: false,
        wait: false,
    };
    let node = tokio::spawn(async move { holdfast::service::daemon::serve(&args).await });
    cluster.wait_ready().await.unwrap();
    let (session, _breaks) = Session::connect(cluster.nodes[0].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
        .await
        .unwrap();
    let plan = OpenPlan::read_write("data.bin").request();
    let file = tree.create(&plan, Try::default()).await.unwrap().file_id;
    let mut failed = Vec::new();
    for limits in LIMITS {
        failed.extend(excess(&tree, file, limits).await);
    }
    kill_process(rustix::process::getpid(), Signal::TERM).unwrap();
    node.await.unwrap().unwrap();
    cluster.stop().await.unwrap();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
