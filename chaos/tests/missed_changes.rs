//! With default settings, a client overwrites no change that it has missed: that of another client
//! while it hung, or that of a local program.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use chaos::client::file::HeldLock;
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Session, Timeline, Tree, Try};
use chaos::cluster::Cluster;
use lab::Need;
use rustix::process::Signal;
use smb_types::{Guid, LeaseState, NtStatus};

use crate::office::{at, lacks, share, start};
use crate::samba_tools::{operator, until};

/// What SQLite locks while it writes, from its PENDING byte on.
const SQLITE_LOCK: HeldLock = HeldLock {
    offset: 0x4000_0000,
    length: 512,
    exclusive: true,
};

/// A connection of SQLite on the nodes' machine.
struct Sqlite(Child);

impl Sqlite {
    fn open(path: &Path) -> Self {
        let script = "import sqlite3, sys\n\
            db = sqlite3.connect(sys.argv[1], timeout=0, isolation_level=None)\n\
            for line in sys.stdin:\n \
             try: db.execute(line); print('ok', flush=True)\n \
             except sqlite3.Error as error: print(error, flush=True)";
        let mut python = Command::new("python3");
        python.args(["-c", script]).arg(path);
        python.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(python.spawn().unwrap())
    }

    fn run(&mut self, statement: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{statement}").unwrap();
        let mut answer = String::new();
        let mut output = BufReader::new(self.0.stdout.as_mut().unwrap());
        output.read_line(&mut answer).unwrap();
        answer.trim().to_owned()
    }
}

impl Drop for Sqlite {
    fn drop(&mut self) {
        _ = self.0.wait();
    }
}

/// A persistent handle at the first node.
async fn open(cluster: &Cluster, plan: OpenPlan) -> PersistentFile {
    let (nodes, name) = (cluster.endpoints(), &cluster.net_name);
    let options = MountOptions::new(nodes, name, "both", cluster.identity());
    let mount = Mount::connect(options, 0, Timeline::default()).await;
    PersistentFile::open(&mount.unwrap(), plan).await.unwrap()
}

async fn database(cluster: &Cluster, root: &Path, name: &str) -> (PersistentFile, Sqlite) {
    let file = open(cluster, OpenPlan::read_write(name)).await;
    let mut sqlite = Sqlite::open(&root.join(name));
    assert_eq!(sqlite.run("create table t (a)"), "ok");
    (file, sqlite)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_client_does_not_overwrite_a_save_at_another_node() {
    lab::require!(Need::Program("smbclient"));
    let cluster = start("127.0.145").await;
    let root = share(&cluster, "office", "").await;
    operator(&cluster, 0, "cluster set break-timeout-ms=1000").await;
    let identity = cluster.identity();
    let (session, _unanswered) = Session::connect(cluster.nodes[0].smb, &identity, 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", "office").await.unwrap();
    let plan = OpenPlan {
        lease: Some((Guid([1; 16]), LeaseState::RWH)),
        share_access: smb_types::ShareAccess::ALL,
        ..OpenPlan::read_write("report")
    };
    let hung = tree.create(&plan.request(), Try::default()).await.unwrap();
    let late = || tree.write(hung.file_id, 0, Bytes::from("late"), Try::default());
    lacks(&at(&cluster, "ann", "office", "get report -").await, "NT_S");
    late().await.unwrap();
    lacks(
        &at(&cluster, "ann", "office", "put text report").await,
        "NT_S",
    );
    assert_eq!(
        late().await.unwrap_err().status(),
        Some(NtStatus::FILE_INVALID)
    );
    assert_eq!(std::fs::read(root.join("report")).unwrap(), b"a letter");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_and_a_client_exclude_each_other_also_after_a_failover() {
    lab::require!(Need::Program("python3"));
    let cluster = start("127.0.145").await;
    let root = share(&cluster, "both", "ca=on").await;
    let (file, mut sqlite) = database(&cluster, &root, "db").await;
    assert_eq!(sqlite.run("begin exclusive"), "ok");
    let refusal = file.lock(SQLITE_LOCK).await.unwrap_err();
    assert_eq!(refusal.status(), Some(NtStatus::LOCK_NOT_GRANTED));
    assert_eq!(sqlite.run("commit"), "ok");
    file.lock(SQLITE_LOCK).await.unwrap();
    assert_eq!(sqlite.run("insert into t values (1)"), "database is locked");

    cluster.kill(0).unwrap();
    file.read(0, 1).await.unwrap();
    assert_eq!(sqlite.run("insert into t values (1)"), "database is locked");
    file.unlock(SQLITE_LOCK).await.unwrap();
    assert_eq!(sqlite.run("insert into t values (1)"), "ok");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_learns_that_sqlite_took_its_lock_during_the_failover() {
    lab::require!(Need::Program("python3"));
    let cluster = start("127.0.145").await;
    let root = share(&cluster, "both", "ca=on").await;
    let (file, sqlite) = database(&cluster, &root, "db").await;
    file.lock(SQLITE_LOCK).await.unwrap();

    // The client cannot fail over before the program has had its turn.
    for node in [1, 2] {
        cluster.signal(node, Signal::STOP).unwrap();
    }
    cluster.kill(0).unwrap();
    let sqlite = std::sync::Mutex::new(sqlite);
    until(async || sqlite.lock().unwrap().run("begin exclusive") == "ok").await;
    for node in [1, 2] {
        cluster.signal(node, Signal::CONT).unwrap();
    }
    file.write(0, Bytes::from("stale")).await.unwrap_err();
    assert!(
        std::fs::read(root.join("db"))
            .unwrap()
            .starts_with(b"SQLite")
    );
    cluster.stop().await.unwrap();
}
