//! What everyday requests cost in calls and wake-ups, which no busy machine changes: a limit that
//! is passed says that requests wait for threads again. Lower a limit when the cost has fallen.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use bytes::Bytes;
use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use smb_types::FileId;

/// Requests of a kind, one after the other.
const COUNT: u64 = 500;

/// What the threads that serve connections have done.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Cost {
    /// Calls that read, of sockets and files.
    reads: f64,
    /// Calls that write; each wake-up of another thread's runtime is one, too.
    writes: f64,
    /// Waits for anything but a processor.
    waits: f64,
}

impl Cost {
    /// Up to now.
    fn of(pid: i32) -> Self {
        let mut cost = Self::default();
        for task in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
            let task = task.unwrap().path();
            // A thread may end meanwhile.
            if std::fs::read_to_string(task.join("comm")).is_ok_and(|name| name.trim() == "smb-io")
            {
                cost.reads += number(&task.join("io"), "syscr:");
                cost.writes += number(&task.join("io"), "syscw:");
                cost.waits += number(&task.join("status"), "voluntary_ctxt_switches:");
            }
        }
        cost
    }

    fn each_since(self, before: Self) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "a small number")]
        let count = COUNT as f64;
        Self {
            reads: (self.reads - before.reads) / count,
            writes: (self.writes - before.writes) / count,
            waits: (self.waits - before.waits) / count,
        }
    }

    fn is_within(self, limit: Self) -> bool {
        self.reads <= limit.reads && self.writes <= limit.writes && self.waits <= limit.waits
    }
}

fn number(file: &Path, name: &str) -> f64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.map_or(0.0, |value| value.trim().parse().unwrap())
}

#[derive(Clone, Copy, Debug)]
enum What {
    Read,
    Write,
    Echo,
    OpenClose,
}

async fn open_file() -> (Cluster, Tree, FileId) {
    let cluster = Cluster::start(&ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let node = &cluster.nodes[0];
    let (session, _breaks) = Session::connect(node.smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
        .await
        .unwrap();
    let plan = OpenPlan::read_write("costs.bin").request();
    let file = tree.create(&plan, Try::default()).await.unwrap().file_id;
    (cluster, tree, file)
}

#[tokio::test]
async fn requests_wake_no_threads_and_make_few_calls() {
    let (cluster, tree, file) = open_file().await;
    let (node, session) = (&cluster.nodes[0], &tree.session);
    let plan = OpenPlan::read_write("costs.bin").request();
    let data = Bytes::from(vec![7; 4096]);
    let limits = [
        (What::Write, (1.2, 2.2, 1.3)),
        (What::Read, (2.2, 1.2, 1.3)),
        (What::Echo, (1.2, 1.2, 1.3)),
        // The first ones are decided by the log, which another thread keeps.
        (What::OpenClose, (2.2, 2.8, 3.0)),
    ];
    let mut failed = Vec::new();
    for (what, (reads, writes, waits)) in limits {
        let before = Cost::of(node.pid);
        for _ in 0..COUNT {
            match what {
                What::Write => tree
                    .write(file, 0, data.clone(), Try::default())
                    .await
                    .unwrap(),
                What::Read => {
                    drop(tree.read(file, 0, 4096, Try::default()).await.unwrap());
                }
                What::Echo => session.echo().await.unwrap(),
                What::OpenClose => {
                    let opened = tree.create(&plan, Try::default()).await.unwrap();
                    tree.close(opened.file_id, Try::default()).await.unwrap();
                }
            }
        }
        let cost = Cost::of(node.pid).each_since(before);
        println!("{what:?}: {cost:?}");
        let limit = Cost {
            reads,
            writes,
            waits,
        };
        // Each is answered: otherwise this kernel does not count.
        if !cost.is_within(limit) || cost.writes < 0.9 {
            failed.push(format!("{what:?}: {cost:?}, at most {limit:?}"));
        }
    }
    cluster.stop().await.unwrap();
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Pages that a process has got from the kernel, as proc_pid_stat(5) has them in `minflt`.
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
fn page_faults(pid: i32) -> usize {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let mut fields = stat.rsplit(") ").next().unwrap().split(' ');
    fields.nth(7).unwrap().parse().unwrap()
}

#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
#[tokio::test]
async fn the_longest_requests_use_their_memory_again() {
    const BYTES: usize = 8 << 20;
    const WRITES: usize = 32;
    if !holdfast_allocator::IS_JEMALLOC {
        return lab::lacks("a build with jemalloc");
    }
    let (cluster, tree, file) = open_file().await;
    let data = Bytes::from(vec![7; BYTES]);
    let before = page_faults(cluster.nodes[0].pid);
    for _ in 0..WRITES {
        (tree.write(file, 0, data.clone(), Try::default()).await).unwrap();
    }
    let faults = page_faults(cluster.nodes[0].pid) - before;
    cluster.stop().await.unwrap();
    assert!(faults < WRITES * (BYTES / 4096) / 2, "{faults} page faults");
}
