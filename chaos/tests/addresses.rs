//! A client that knows one address of a cluster, and nodes on machines of their own that die,
//! stand still and lose their network: the address answers again, nothing is lost, and no two
//! machines ever have it.
#![allow(clippy::unwrap_used, reason = "tests")]

mod faults;
mod keeper;
mod names;
mod quic;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chaos::client::{
    ClientIdentity, Endpoint, Mount, MountOptions, OpenPlan, PersistentFile, Timeline,
};
use chaos::cluster::{CA_SHARE, PASSWORD, USER, program_beside_us};
use chaos::switch::{NET_NAME, Switch};
use lab::{Namespaces, Need};
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use names::NameServer;

/// More rounds with a silent holder than one. From the second on, a silent leader is waited for
/// longer: the nodes remember the silences of the rounds before.
const SILENT_ROUNDS: &str = "HOLDFAST_SILENT_ROUNDS";
/// Beyond what anything here takes on a machine that is busy with something else.
const PATIENCE: Duration = Duration::from_secs(120);
/// Pause between two looks at a state that no event tells.
const POLL: Duration = Duration::from_millis(10);
const SIX: &str = "fd99::100";
const FOUR: &str = "10.99.0.101";
const NODES: usize = 3;
const ROUNDS: usize = 20;
/// Bytes of a record in the client's file, and how many there are.
const RECORD: u64 = 64;
const RECORDS: u64 = 4096;

/// Which machines have which address: told by the kernel, in the order of its changes.
struct Monitor {
    program: Child,
    held: Arc<Mutex<Held>>,
}

#[derive(Default)]
struct Held {
    machines: BTreeMap<String, BTreeSet<String>>,
    changes: usize,
    broken: Vec<String>,
}

impl Monitor {
    fn start(watched: &[&str]) -> Self {
        let mut program = Command::new("ip")
            .args(["-o", "monitor", "address", "all-nsid"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(program.stdout.take().unwrap()).lines();
        let held = Arc::new(Mutex::new(Held::default()));
        let (seen, watched) = (held.clone(), watched.iter().map(|a| format!(" {a}/")));
        let watched: Vec<String> = watched.collect();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let Some(address) = watched.iter().find(|a| line.contains(*a)) else {
                    continue;
                };
                seen.lock().unwrap().note(address, &line);
            }
        });
        Self { program, held }
    }

    fn changes(&self) -> usize {
        self.held.lock().unwrap().changes
    }

    /// The machines that have one of the addresses.
    fn machines(&self) -> BTreeSet<String> {
        let held = self.held.lock().unwrap();
        held.machines.values().flatten().cloned().collect()
    }
}

impl Held {
    /// `[nsid 1]2: eth0    inet 10.99.0.100/24 …`, or `[nsid 1]Deleted 2: …`.
    fn note(&mut self, address: &str, line: &str) {
        let machine = line.split(']').next().unwrap().to_owned();
        assert!(machine.starts_with("[nsid"), "{line}");
        let machines = self.machines.entry(address.to_owned()).or_default();
        if line.contains("]Deleted") {
            machines.remove(&machine);
            self.changes += 1;
        } else if machines.insert(machine) {
            self.changes += 1;
        }
        if machines.len() > 1 {
            self.broken
                .push(format!("{address}: {machines:?} after {line}"));
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        _ = self.program.kill();
        _ = self.program.wait();
    }
}

/// An operator's command at any node that runs.
fn operator(switch: &Switch, at: usize, arguments: &str) -> serde_json::Value {
    let all: Vec<&str> = arguments.split(' ').chain(["--json"]).collect();
    let end = Instant::now() + PATIENCE;
    loop {
        match switch.command(at, &all, "") {
            // On a busy machine a node may lose its lease at any time.
            Err(error)
                if arguments.starts_with("ip move")
                    && error.to_string().contains("the lease has expired")
                    && Instant::now() < end => {}
            // Warnings may follow the JSON.
            said => return serde_json::from_str(said.unwrap().lines().next().unwrap()).unwrap(),
        }
    }
}

/// The index of the node that has an address.
fn holder(switch: &Switch, at: usize, address: &str) -> usize {
    let list = operator(switch, at, "ip list");
    let of = |entry: &&serde_json::Value| entry["address"] == address;
    let node = list.as_array().unwrap().iter().find(of).unwrap()["node"].as_u64();
    usize::try_from(node.unwrap()).unwrap() - 1
}

/// Waits until something is so.
async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < end, "waited in vain: {what}");
        tokio::time::sleep(POLL).await;
    }
}

fn smb(address: &str) -> SocketAddr {
    SocketAddr::new(address.parse::<IpAddr>().unwrap(), 445)
}

/// When a client gets an answer there.
fn answered(address: SocketAddr) -> Instant {
    let end = Instant::now() + PATIENCE;
    while TcpStream::connect_timeout(&address, Duration::from_millis(50)).is_err() {
        assert!(Instant::now() < end, "{address} does not answer any more");
    }
    Instant::now()
}

/// Writes one record after the other at the only address that it knows.
struct Client {
    address: SocketAddr,
    identity: ClientIdentity,
    stop: CancellationToken,
    writes: Arc<Writes>,
}

/// How many writes were acknowledged, and the longest time between two since that was last taken.
type Writes = watch::Sender<(u64, Duration)>;

/// What it has been told is written, by place.
type Written = BTreeMap<u64, u64>;

impl Client {
    async fn write(self) -> Written {
        let endpoint = Endpoint {
            id: 1,
            smb: self.address,
            mapper: None,
        };
        let mut options = MountOptions::new(vec![endpoint], NET_NAME, CA_SHARE, self.identity);
        options.patience = PATIENCE;
        let mount = Mount::connect(options, 0, Timeline::default())
            .await
            .unwrap();
        let file = PersistentFile::open(&mount, OpenPlan::read_write("records"))
            .await
            .unwrap();
        let (mut written, mut last) = (BTreeMap::new(), Instant::now());
        for number in 1_u64.. {
            let (place, data) = (number % RECORDS, number.to_le_bytes().repeat(8));
            let done = file.write(place * RECORD, Bytes::from(data)).await;
            done.expect("the application hears of no error");
            written.insert(place, number);
            self.writes.send_modify(|(count, longest)| {
                *count += 1;
                *longest = last.elapsed().max(*longest);
            });
            last = Instant::now();
            if self.stop.is_cancelled() {
                break;
            }
        }
        file.close().await.unwrap();
        written
    }
}

/// A [`Client`] at work.
struct Writer {
    stop: CancellationToken,
    writes: Arc<Writes>,
    task: JoinHandle<Written>,
}

impl Writer {
    fn start(address: SocketAddr) -> Self {
        Self::start_as(address, ClientIdentity::new(USER, PASSWORD))
    }

    fn start_as(address: SocketAddr, identity: ClientIdentity) -> Self {
        let (stop, writes) = (CancellationToken::new(), Arc::new(Writes::default()));
        let client = Client {
            address,
            identity,
            stop: stop.clone(),
            writes: writes.clone(),
        };
        let task = tokio::spawn(client.write());
        Self { stop, writes, task }
    }

    /// Waits until the client writes on; returns how long it was kept waiting.
    async fn pause(&self) -> Duration {
        let before = self.writes.borrow().0;
        let mut written = self.writes.subscribe();
        // The first of them may have been answered before.
        let goes_on = written.wait_for(|(count, _)| *count >= before + 2);
        let waited = tokio::time::timeout(PATIENCE, goes_on).await;
        drop(waited.expect("the client writes on").unwrap());
        let mut longest = Duration::ZERO;
        self.writes
            .send_modify(|(_, kept)| longest = std::mem::take(kept));
        longest
    }

    /// Stops it; each record that was acknowledged is in the file.
    async fn finish(self, switch: &Switch) {
        self.stop.cancel();
        let written = self.task.await.unwrap();
        let file = std::fs::read(switch.share(CA_SHARE).join("records")).unwrap();
        for (place, number) in &written {
            let at = usize::try_from(place * RECORD).unwrap();
            assert_eq!(file[at..at + 8], number.to_le_bytes(), "a record is lost");
        }
        let last = written.values().max().unwrap();
        eprintln!("{last} records written, none lost, no error");
    }
}

async fn start(nodes: usize) -> Switch {
    let program = program_beside_us().unwrap();
    let users = format!("{USER}:{PASSWORD}");
    let nodes_count = u8::try_from(nodes).unwrap();
    let shares = [&*format!("{CA_SHARE},ca")];
    let switch = Switch::start(program, nodes_count, &users, &shares)
        .await
        .unwrap();
    for node in 0..nodes {
        switch.wait_up(node, nodes).await.unwrap();
    }
    switch
}

async fn inside() {
    let mut switch = start(NODES).await;
    let monitor = Monitor::start(&[FOUR]);
    operator(&switch, 0, &format!("ip add {FOUR}/24"));
    answered(smb(FOUR));
    let writer = Writer::start(smb(FOUR));

    let (mut times, mut pauses) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let victim = holder(&switch, round % NODES, FOUR);
        let began = Instant::now();
        switch.kill(victim).unwrap();
        times.push(answered(smb(FOUR)) - began);
        pauses.push(writer.pause().await);
        switch.serve(victim).unwrap();
        switch.wait_up(victim, NODES).await.unwrap();
    }
    times.sort();
    pauses.sort();
    eprintln!("kill -9, until the address answers: {times:?}");
    eprintln!("longest pause of the client in each round: {pauses:?}");

    let rounds = std::env::var(SILENT_ROUNDS).map_or(1, |rounds| rounds.parse().unwrap());
    for round in 0..rounds {
        for is_cable in [true, false] {
            // One round has a leader and a follower; two have each with each fault.
            let leads = is_cable == (round % 2 == 0);
            silence(&switch, &monitor, &writer, is_cable, leads).await;
        }
    }

    writer.finish(&switch).await;
    let held = monitor.held.lock().unwrap();
    assert!(held.changes > 2 * ROUNDS, "{} changes", held.changes);
    assert_eq!(held.broken, Vec::<String>::new());
}

/// The holder's cable is pulled, or its process stands still: the lease, and no two holders.
async fn silence(switch: &Switch, monitor: &Monitor, writer: &Writer, is_cable: bool, leads: bool) {
    let victim = holder(switch, 0, FOUR);
    let other = (victim + 1) % NODES;
    let leader = (1 + if leads { victim } else { other }).to_string();
    // On a busy machine another one may win: the line below says which it was.
    drop(switch.command(other, &["node", "lead", &leader], ""));
    let has_led = switch.status(other).await.unwrap()["leader"] == victim + 1;
    let disturb = |on: bool| {
        if is_cable {
            switch.connect_port(victim, !on).unwrap();
        } else {
            let signal = if on { Signal::STOP } else { Signal::CONT };
            switch.signal(victim, signal).unwrap();
        }
    };
    writer.pause().await;
    let before = monitor.machines();
    disturb(true);
    let began = Instant::now();
    // The kernel of a process that stands still accepts connections while it has the address.
    until("another machine has the address", || {
        !monitor.machines().is_subset(&before)
    })
    .await;
    let (added, answers) = (began.elapsed(), answered(smb(FOUR)) - began);
    let pause = writer.pause().await;
    assert_ne!(holder(switch, other, FOUR), victim);
    disturb(false);
    switch.wait_up(victim, NODES).await.unwrap();
    eprintln!(
        "{} of a {}: added after {added:.2?}, answers after {answers:.2?}, longest pause of the client {pause:.2?}",
        if is_cable {
            "pulled cable"
        } else {
            "stopped process"
        },
        if has_led { "leader" } else { "follower" },
    );
}

/// An address that was there before stays as it was.
fn foreign_address_stays(switch: &Switch) {
    const FOREIGN: &str = "10.99.0.200";
    switch
        .ip(1, &format!("address add {FOREIGN}/24 dev eth0"))
        .unwrap();
    let foreign = || {
        switch
            .ip(1, &format!("-o address show to {FOREIGN}"))
            .unwrap()
    };
    let before = foreign();
    let refused = switch.command(0, &["ip", "add", &format!("{FOREIGN}/24")], "");
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.contains("configured on eth0 outside the cluster"),
        "{refused}"
    );
    assert!(
        switch
            .command(0, &["ip", "add", "10.99.0.255/24"], "")
            .is_err()
    );
    assert_eq!(operator(switch, 0, "ip list"), serde_json::json!([]));
    assert_eq!(foreign(), before);
}

/// IPv6 beside IPv4, an operator's commands, each fault once, and the names in DNS.
async fn moved() {
    let mut switch = start(NODES - 1).await;
    let names = NameServer::install(&switch);
    names.follows_a_new_node(&mut switch).await;
    chaos::switch::ip("address add fd99::fe/64 dev switch nodad").unwrap();
    for node in 0..NODES {
        let own = format!("address add fd99::{}/64 dev eth0 nodad", node + 1);
        switch.ip(node, &own).unwrap();
    }
    let monitor = Monitor::start(&[SIX, FOUR]);
    foreign_address_stays(&switch);
    for (address, prefix) in [(SIX, 64), (FOUR, 24)] {
        operator(&switch, 0, &format!("ip add {address}/{prefix}"));
        answered(smb(address));
    }
    let record = format!("update add holdfast.example.com. 60 A {FOUR}");
    let update = names.hears(&record).await;
    assert!(update.contains(&format!("AAAA {SIX}")), "{update}");

    faults::no_client_is_left_waiting(&mut switch, &monitor).await;

    for address in [SIX, FOUR] {
        let moved = operator(&switch, 0, &format!("ip move {address} 3"));
        assert_eq!(moved["node"], 3);
        answered(smb(address));
        let free = operator(&switch, 0, &format!("ip move {address}"));
        assert!(free["pinned"].is_null(), "{free}");
        // No next holder resets this one: the FIN must leave without the address.
        let session = faults::idle(smb(address)).await;
        operator(&switch, 0, &format!("ip remove {address}"));
        let closed = tokio::time::timeout(PATIENCE, session.connection.closed()).await;
        assert!(closed.is_ok(), "a client of {address} waits");
        for node in 0..NODES {
            let left = switch.ip(node, &format!("-o address show to {address}"));
            assert_eq!(left.unwrap(), "", "node {}", node + 1);
        }
    }
    names.follows_a_removal(&switch).await;
    let held = monitor.held.lock().unwrap();
    assert!(held.changes >= 32, "{} changes", held.changes);
    assert_eq!(held.broken, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_knows_one_address_survives_every_node() {
    if lab::isolated(Namespaces::Network, "").is_some() {
        inside().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_and_names_follow_operators_and_faults() {
    if lab::isolated(Namespaces::Network, "").is_some() {
        moved().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn announcements_are_repeated_and_may_fail() {
    lab::require!(Need::Program("tc"));
    if lab::isolated(Namespaces::Network, "").is_some() {
        keeper::announcements_are_repeated_and_may_fail().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_witness_and_the_dashboard_answer_at_a_floating_ip() {
    lab::require!(
        Need::Program("curl"),
        Need::Program("rpcclient"),
        Need::Program("smbtorture")
    );
    if lab::isolated(Namespaces::Network, "").is_some() {
        services::answer_at_a_floating_ip().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_holder_resets_quic_connections() {
    if lab::isolated(Namespaces::Network, "").is_some() {
        quic::connections_follow_the_address().await;
    }
}

/// Gives a test a network of its own with 192.0.2.1/24 on the interface `lan`. False: this process
/// has run the test in another one.
pub(crate) fn has_own_lan() -> bool {
    let script = "ip link add lan type veth peer name switch; ip link set lan up; \
        ip link set switch up; ip address add 192.0.2.1/24 dev lan";
    let is_inside = lab::isolated(lab::Namespaces::Network, "").is_some();
    if is_inside {
        let made = std::process::Command::new("sh")
            .args(["-ec", script])
            .status();
        assert!(made.unwrap().success());
    }
    is_inside
}
