//! The public addresses that this node has: what the records say is done on its interfaces, and
//! what was done is reported.
//!
//! The records decide which node has which address (`persistence/model/src/arbiter/addresses.rs`).
//! A node adds an address when it is the holder, and removes it before it reports the release. Its
//! lease bounds what it has: [`Interfaces`] promises that an address is gone when the time is over
//! to which it was last extended, whatever has become of this process. So an address is nowhere
//! else when the end of an incarnation gives it to another node.

mod address_file;
pub mod beside;
mod card;
mod frames;
pub mod keep;
mod netlink;
mod refusal;
mod repeats;
mod system;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use persistence::{Exclusive, Store};
use persistence_model::{
    AddressCommand, AddressHolder, Command, Event, Incarnation, Outcome, PublicAddress,
};
use tokio::{sync::Notify, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

pub use beside::Service;
pub use beside::beside_smb;
pub use netlink::with_lifetime;
pub use refusal::Refusal;
pub use system::{CheckFloatingIp, Objection, check, is_reserved};
pub use system::{System, remove_former};

/// Longest pause between two extensions; never more than a part of what is left of the lease.
const EXTEND_PAUSE: Duration = Duration::from_millis(250);
const EXTEND_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Pause between two looks at the interfaces while this node has no address, though there are some.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
/// Pause before something that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Clients that lost their node longer ago have found out by themselves.
const LEFT_MAX: Duration = Duration::from_secs(10);
/// Longest time that connections outlast their address while no other node has it.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// Longest wait for a report to be in the log.
const REPORT_MAX: Duration = Duration::from_secs(2);

/// The interfaces of a machine.
pub trait Interfaces: Send {
    /// Why the machine cannot have an address, for people.
    fn hindrance(&mut self, record: &PublicAddress) -> Option<String>;

    /// Adds an address, which is gone by itself at the end of the given time.
    fn add(
        &mut self,
        record: &PublicAddress,
        until: Instant,
    ) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Removes an address; it is gone when this returns.
    fn remove(&mut self, address: IpAddr) -> impl Future<Output = ()> + Send;

    /// Ends the connections to an address that was removed.
    fn disconnect(&mut self, address: IpAddr);

    /// Lets all addresses stay until then; says which ones are there.
    fn extend(&mut self, until: Instant) -> impl Future<Output = BTreeSet<IpAddr>> + Send;

    /// Ends the connections that these clients had to an earlier holder of an address.
    fn reset(
        &mut self,
        address: IpAddr,
        clients: Vec<SocketAddr>,
    ) -> impl Future<Output = ()> + Send;
}

/// Clients whose node has lost an address, and when.
type Left = Arc<Mutex<Vec<(Instant, Vec<SocketAddr>)>>>;

/// Follows the records until cancelled; no address is left then.
pub async fn run<I: Interfaces>(store: Store, interfaces: I, stop: CancellationToken) {
    let (changed, left) = (Arc::new(Notify::new()), Left::default());
    let (waker, leaving) = (Arc::clone(&changed), Arc::clone(&left));
    store.observe(move |event| match event {
        Event::PublicAddress { .. } => waker.notify_one(),
        Event::ClientsLeft { clients, .. } => {
            let mut left = leaving.lock();
            left.retain(|(since, _)| since.elapsed() < LEFT_MAX);
            left.push((Instant::now(), clients.clone()));
        }
        _ => {}
    });
    let mut service = store.watch_service();
    let mut follower = Follower {
        store,
        interfaces,
        present: BTreeMap::new(),
        lingering: BTreeMap::new(),
        released: BTreeSet::new(),
        refused: BTreeMap::new(),
        left,
        report: None,
        changed: Arc::clone(&changed),
    };
    while !stop.is_cancelled() {
        service.mark_unchanged();
        let pause = follower.follow().await;
        let pause = async {
            match pause {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = changed.notified() => {}
            over = service.changed() => if over.is_err() { break },
            () = pause => {}
        }
    }
    follower.remove_all().await;
}

struct Follower<I> {
    store: Store,
    interfaces: I,
    /// On an interface, by this grant.
    present: BTreeMap<IpAddr, (u64, Exclusive)>,
    /// Removed at this time, with connections that are still open. Their sessions stay in the
    /// records until the release, which names them to the next holder; and a client that heard of
    /// the end earlier would connect to an address that no machine has.
    lingering: BTreeMap<IpAddr, Instant>,
    /// Grants that were given back, or are about to be: never used again, for the log may take the
    /// release at any time.
    released: BTreeSet<(IpAddr, u64)>,
    /// What an attempt has shown: since when, and why.
    refused: BTreeMap<IpAddr, (Instant, Refusal)>,
    left: Left,
    report: Option<JoinHandle<()>>,
    changed: Arc<Notify>,
}

/// What is to be reported.
#[derive(Default)]
struct Findings {
    findings: Vec<(IpAddr, Option<String>)>,
    taken: Vec<(IpAddr, u64)>,
    released: Vec<(IpAddr, u64)>,
}

impl<I: Interfaces> Follower<I> {
    /// Does what the records say. Returns after which time to look again; `None`: when told.
    async fn follow(&mut self) -> Option<Duration> {
        let records: Vec<PublicAddress> = self
            .store
            .with_state(|state| state.public_addresses().cloned().collect());
        if records.is_empty() && self.present.is_empty() && self.lingering.is_empty() {
            return None;
        }
        let Some((by, until)) = self.store.incarnation().zip(self.store.lease_end()) else {
            self.remove_all().await;
            // An attempt fails as the lease ends. That must not keep the address from the next one.
            self.refused.clear();
            return Some(RETRY_PAUSE);
        };
        if !self.present.is_empty() {
            let there = self.interfaces.extend(until).await;
            for (address, _) in self.present.extract_if(.., |own, _| !there.contains(own)) {
                self.lingering.insert(address, Instant::now());
            }
        }
        self.remove_gone(&records).await;
        let mut findings = Findings::default();
        let mut is_settled = true;
        for record in &records {
            is_settled &= self.follow_record(record, by, until, &mut findings).await;
        }
        is_settled &= self.report(by, findings);
        is_settled &= self.end_lingering(&records);
        Some(if !is_settled {
            RETRY_PAUSE
        } else if self.present.is_empty() {
            LOOK_PAUSE
        } else {
            (self.store.lease_left() / 4).clamp(EXTEND_PAUSE_MIN, EXTEND_PAUSE)
        })
    }

    /// Removes addresses whose record is gone.
    async fn remove_gone(&mut self, records: &[PublicAddress]) {
        let is_known = |address: &IpAddr| records.iter().any(|record| record.address == *address);
        let gone: Vec<IpAddr> = (self.present.keys().copied())
            .filter(|address| !is_known(address))
            .collect();
        for address in gone {
            self.remove(address).await;
        }
        self.released.retain(|(address, grant)| {
            records.iter().any(|record| {
                record.address == *address && record.holder.is_some_and(|h| h.grant == *grant)
            })
        });
    }

    async fn remove(&mut self, address: IpAddr) {
        if self.present.contains_key(&address) {
            self.interfaces.remove(address).await;
            // What is exclusive ends here, after the address is gone.
            self.present.remove(&address);
            self.lingering.insert(address, Instant::now());
            tracing::info!(%address, "floating IP released by this node");
        }
    }

    async fn remove_all(&mut self) {
        let all: Vec<IpAddr> = self.present.keys().copied().collect();
        for address in all {
            self.remove(address).await;
        }
        self.end_lingering(&[]);
    }

    /// Ends the connections to removed addresses that no other node is about to take. False: some
    /// are left.
    fn end_lingering(&mut self, records: &[PublicAddress]) -> bool {
        let own = self.store.node();
        let is_moving = |record: &PublicAddress| {
            !record.is_removed && record.holder.is_some_and(|h| h.node == own || !h.is_there)
        };
        self.lingering.retain(|address, since| {
            let record = records.iter().find(|record| record.address == *address);
            let stays = record.is_some_and(is_moving) && since.elapsed() < LINGER_MAX;
            if !stays {
                self.interfaces.disconnect(*address);
            }
            stays
        });
        self.lingering.is_empty()
    }

    /// Adds or removes one address. False: look again soon.
    async fn follow_record(
        &mut self,
        record: &PublicAddress,
        by: Incarnation,
        until: Instant,
        findings: &mut Findings,
    ) -> bool {
        let address = record.address;
        let mut hindrance = self.hindrance(record);
        let own = self.store.node();
        let is_ours = |holder: &AddressHolder| (holder.node, holder.incarnation) == (own, by);
        let grant = record.holder.filter(is_ours).map(|holder| holder.grant);
        let mut is_settled = true;
        if let Some(grant) = grant {
            let is_due = hindrance.is_some()
                || record.next.is_some()
                || record.is_removed
                || self.released.contains(&(address, grant));
            if !is_due && self.present.get(&address).map(|(grant, _)| *grant) != Some(grant) {
                is_settled = self.add(record, grant, until).await;
                hindrance = self.hindrance(record);
            }
            if is_due || hindrance.is_some() {
                self.remove(address).await;
                self.released.insert((address, grant));
                findings.released.push((address, grant));
            } else if self.present.contains_key(&address)
                && record.holder.is_some_and(|holder| !holder.is_there)
            {
                findings.taken.push((address, grant));
            }
        } else {
            self.remove(address).await;
            // A refusal that is no longer tried again says nothing about a later time.
            if hindrance.is_none() {
                self.refused.remove(&address);
            }
        }
        let known = record.findings.get(&own).filter(|f| f.incarnation == by);
        if known.is_none_or(|known| known.hindrance != hindrance) {
            findings.findings.push((address, hindrance));
        }
        is_settled
    }

    /// Why this node cannot have an address.
    fn hindrance(&mut self, record: &PublicAddress) -> Option<String> {
        let is_held = record.holder.is_some();
        self.refused.retain(|address, (since, refusal)| {
            *address != record.address || refusal.counts(since.elapsed(), is_held)
        });
        (self.refused.get(&record.address))
            .and_then(|(since, refusal)| refusal.hindrance(since.elapsed()))
            .or_else(|| self.interfaces.hindrance(record))
    }

    /// Adds an address. False: it is tried again.
    async fn add(&mut self, record: &PublicAddress, grant: u64, until: Instant) -> bool {
        let address = record.address;
        // One that is there by an earlier grant stays there.
        if let Some((present, _)) = self.present.get_mut(&address) {
            *present = grant;
            return true;
        }
        let exclusive = self.store.begin_exclusive();
        match self.interfaces.add(record, until).await {
            Ok(()) => {
                self.present.insert(address, (grant, exclusive));
                self.lingering.remove(&address);
                self.refused.remove(&address);
                tracing::info!(%address, "floating IP assigned to this node");
                self.reset_clients(address).await;
                true
            }
            Err(refusal) => {
                tracing::debug!(%address, ?refusal, "a public address is not added");
                let first = (Instant::now(), refusal.clone());
                self.refused.entry(address).or_insert(first).1 = refusal;
                false
            }
        }
    }

    async fn reset_clients(&mut self, address: IpAddr) {
        let clients: Vec<SocketAddr> = {
            let mut left = self.left.lock();
            left.retain(|(since, _)| since.elapsed() < LEFT_MAX);
            left.iter()
                .flat_map(|(_, clients)| clients)
                .copied()
                .collect()
        };
        if !clients.is_empty() {
            self.interfaces.reset(address, clients).await;
        }
    }

    /// Has the records say what was found. False: an earlier report is on its way.
    fn report(&mut self, by: Incarnation, findings: Findings) -> bool {
        let Findings {
            findings,
            taken,
            released,
        } = findings;
        if findings.is_empty() && taken.is_empty() && released.is_empty() {
            return true;
        }
        if self.report.as_ref().is_some_and(|task| !task.is_finished()) {
            return false;
        }
        let command = Command::Address(AddressCommand::Report {
            node: self.store.node(),
            by,
            findings,
            taken,
            released,
        });
        let (store, changed) = (self.store.clone(), Arc::clone(&self.changed));
        self.report = Some(tokio::spawn(async move {
            let outcome = store.propose_within(command, REPORT_MAX).await;
            if !matches!(outcome, Ok(Outcome::Done)) {
                tracing::debug!(
                    ?outcome,
                    "a report about public addresses is not in the log yet"
                );
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            changed.notify_one();
        }));
        true
    }
}
