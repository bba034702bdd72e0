//! The interfaces of this machine. A process beside this one changes them: see `keep.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use admin_api::addresses::AddressAdd;
use holdfast_base::{
    config::Config,
    peers::PeerCall,
    programs::{Child, Lifetime, OWN_PROGRAM, Streams},
};
use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::InterfaceFlags,
    sys::socket::SockaddrStorage,
};
use persistence_model::{Network, PublicAddress};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::unix::pipe,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Interfaces, Refusal, Service, beside,
    keep::{Reply, Request, named},
};
use crate::smb_listeners::SmbListeners;

/// The file in the data directory that names the addresses that this node may have.
const FILE: &str = "public-addresses";
/// Longest wait for the process beside this one.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Longest wait for its start. A busy machine would never get an address if each start began anew.
const START_MAX: Duration = Duration::from_secs(30);
/// Pause before a process that did not start is started again.
const START_PAUSE: Duration = Duration::from_secs(1);
/// How old a list of the interfaces may be.
const SEEN_MAX: Duration = Duration::from_millis(200);
/// To change addresses, and to tell neighbours.
const CAPABILITIES: [(u32, &str); 2] = [(12, "CAP_NET_ADMIN"), (13, "CAP_NET_RAW")];

/// Why no interface of this machine can take a floating IP.
#[derive(Debug, thiserror::Error)]
enum PlaceError {
    #[error("cannot list the network interfaces: {0}")]
    List(#[source] nix::Error),
    #[error("there is no interface {0}")]
    NoSuchInterface(String),
    #[error(
        "no interface has an address in the subnet of {address}/{prefix}: specify one with --interface"
    )]
    NoSubnet { address: IpAddr, prefix: u8 },
    #[error("{0} is down")]
    Down(String),
    #[error("{0} has no link")]
    NoLink(String),
    #[error("it is configured on {0} outside the cluster: remove it from that interface")]
    InUse(String),
    #[error("it is the network or broadcast address of {0}")]
    Reserved(String),
}

/// The interfaces, and the SMB listeners at public addresses.
pub struct System {
    listeners: Arc<SmbListeners>,
    /// The other services, their listeners by address, and the silence that ends a connection.
    beside: Vec<Service>,
    opened: BTreeMap<IpAddr, JoinSet<()>>,
    silence: Duration,
    file: PathBuf,
    /// Started with the first address.
    keeper: Option<Keeper>,
    lacks: Option<String>,
    /// Those that were added here.
    present: BTreeSet<IpAddr>,
    /// The interfaces as they were lately.
    seen: Option<(Instant, Vec<InterfaceAddress>)>,
}

/// The process that has the addresses in its hands.
struct Keeper {
    /// Ends when its standard input does.
    child: Child,
    input: pipe::Sender,
    output: BufReader<pipe::Receiver>,
    /// When its clock showed 0, or later.
    began: Instant,
}

/// Removes the addresses that a former process of this node has left, if there are any. No new
/// incarnation may begin before: it gives them to other nodes.
///
/// # Errors
/// The process that does it does not work.
pub async fn remove_former(data_dir: &Path) -> io::Result<()> {
    let file = data_dir.join(FILE);
    // A file that cannot be read may name addresses.
    if let Err(error) = std::fs::File::options().read(true).write(true).open(&file)
        && error.kind() != io::ErrorKind::NotFound
    {
        let because = format!(
            "{}: {error}: check its owner and permissions",
            file.display()
        );
        return Err(io::Error::new(error.kind(), because));
    }
    if !named(&file).is_empty() {
        Keeper::start(&file).await?;
    }
    Ok(())
}

impl Keeper {
    /// Starts it; former addresses are gone when this returns.
    async fn start(file: &Path) -> io::Result<Self> {
        let (mut streams, input, output) = Streams::piped()?;
        streams.errors = io::stderr().as_fd().try_clone_to_owned().ok();
        let child = Child::start(
            Command::new(OWN_PROGRAM).arg("keep-addresses").arg(file),
            streams,
            Lifetime::Detached,
        )
        .await?;
        let mut keeper = Self {
            child,
            input,
            output: BufReader::new(output),
            began: Instant::now(),
        };
        let Reply::Done { now_ms, .. } = keeper.ask(&Request::Time, START_MAX).await? else {
            return Err(io::Error::other("it does not report its clock"));
        };
        // A moment later than it was, so that no address stays longer than the lease.
        keeper.began = Instant::now() - Duration::from_millis(now_ms);
        Ok(keeper)
    }

    async fn ask(&mut self, request: &Request, limit: Duration) -> io::Result<Reply> {
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        let asked = async {
            self.input.write_all(&line).await?;
            let mut answer = String::new();
            if self.output.read_line(&mut answer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(serde_json::from_str(&answer)?)
        };
        timeout(limit, asked).await?
    }

    fn ms(&self, until: Instant) -> u64 {
        let since = until.saturating_duration_since(self.began);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

impl System {
    /// For the node with this configuration.
    #[must_use]
    pub fn new(config: &Config, listeners: Arc<SmbListeners>, beside: Vec<Service>) -> Self {
        Self {
            listeners,
            beside,
            opened: BTreeMap::new(),
            silence: config.silence.of_connection(),
            file: config.data_dir.join(FILE),
            keeper: None,
            lacks: unable(config),
            present: BTreeSet::new(),
            seen: None,
        }
    }

    /// The interface that gets an address; an error says why there is none.
    fn place(&mut self, record: &PublicAddress) -> Result<String, PlaceError> {
        let is_fresh = |(at, _): &(Instant, _)| at.elapsed() < SEEN_MAX;
        if !self.seen.as_ref().is_some_and(is_fresh) {
            let all = getifaddrs().map_err(PlaceError::List)?;
            self.seen = Some((Instant::now(), all.collect()));
        }
        let (_, all) = self.seen.as_ref().expect("set above");
        let subnet = Network {
            address: record.address,
            prefix: record.prefix,
        };
        let interface = interface_of(subnet, record.interface.as_deref(), all)?;
        match in_use(record.address, all) {
            Some(because) if !self.present.contains(&record.address) => Err(because),
            _ => Ok(interface),
        }
    }

    /// Asks the process beside this one. After an error no address is left on the interfaces.
    async fn ask(&mut self, request: impl Fn(&Keeper) -> Request) -> io::Result<Reply> {
        let reply = self.ask_once(request).await;
        match &reply {
            Ok(Reply::Done { present, .. }) => self.set_present(present.iter().copied().collect()),
            Ok(Reply::Taken { .. } | Reply::Late { .. } | Reply::Failed { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "the floating IP helper process does not answer: restarting \
                    it");
                self.replace_keeper().await;
            }
        }
        reply
    }

    async fn ask_once(&mut self, request: impl Fn(&Keeper) -> Request) -> io::Result<Reply> {
        let keeper = match self.keeper.take() {
            Some(keeper) => keeper,
            None => Keeper::start(&self.file).await?,
        };
        let keeper = self.keeper.insert(keeper);
        let request = request(keeper);
        keeper.ask(&request, ANSWER_MAX).await
    }

    /// Ends the keeper, and returns when a new one has removed its addresses. Until then this node
    /// must report no release.
    async fn replace_keeper(&mut self) {
        if let Some(mut keeper) = self.keeper.take() {
            // One that stands still holds the lock. An error says that it has ended already.
            keeper.child.kill();
            drop(keeper.child.wait().await);
        }
        while self.keeper.is_none() && !named(&self.file).is_empty() {
            match Keeper::start(&self.file).await {
                Ok(keeper) => self.keeper = Some(keeper),
                Err(error) => {
                    tracing::error!(%error, "floating IPs cannot be removed: the helper process \
                        does not start");
                    tokio::time::sleep(START_PAUSE).await;
                }
            }
        }
        self.set_present(BTreeSet::new());
    }

    fn set_present(&mut self, present: BTreeSet<IpAddr>) {
        if self.present != present {
            // In the old list a removed address would look like another program's.
            self.seen = None;
            self.present = present;
        }
    }
}

impl Interfaces for System {
    fn hindrance(&mut self, record: &PublicAddress) -> Option<String> {
        self.lacks
            .clone()
            .or_else(|| Some(self.place(record).err()?.to_string()))
    }

    async fn add(&mut self, record: &PublicAddress, until: Instant) -> Result<(), Refusal> {
        self.seen = None;
        let interface = self
            .place(record)
            .map_err(|error| Refusal::Impossible(error.to_string()))?;
        // Before it can be reached, so that no client is refused.
        self.listeners
            .open_public(record.address)
            .await
            .map_err(|failure| Refusal::Impossible(failure.message))?;
        let open = || beside::open(&self.beside, record.address, self.silence);
        self.opened.entry(record.address).or_insert_with(open);
        let request = |keeper: &Keeper| Request::Add {
            address: record.address,
            prefix: record.prefix,
            interface: interface.clone(),
            until_ms: keeper.ms(until),
        };
        let refusal = match self.ask(request).await {
            Ok(Reply::Done { .. }) => return Ok(()),
            Ok(Reply::Taken { by }) => Refusal::Taken(by),
            Ok(Reply::Failed { because }) => Refusal::Impossible(because),
            Ok(Reply::Late { because }) => Refusal::Late(because),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                Refusal::Late(error.to_string())
            }
            Err(error) => Refusal::Impossible(error.to_string()),
        };
        self.listeners.close_public(record.address);
        // The ports are free before the next attempt.
        if let Some(mut opened) = self.opened.remove(&record.address) {
            opened.shutdown().await;
        }
        Err(refusal)
    }

    async fn remove(&mut self, address: IpAddr) {
        if let Ok(Reply::Failed { because }) = self.ask(|_| Request::Remove { address }).await {
            tracing::warn!(%address, because, "floating IP not removed yet");
            self.replace_keeper().await;
        }
    }

    fn disconnect(&mut self, address: IpAddr) {
        self.listeners.close_public(address);
        self.opened.remove(&address);
    }

    async fn extend(&mut self, until: Instant) -> BTreeSet<IpAddr> {
        let request = |keeper: &Keeper| Request::Extend {
            until_ms: keeper.ms(until),
        };
        // Whatever the answer, `present` is true afterwards.
        drop(self.ask(request).await);
        self.present.clone()
    }

    async fn reset(&mut self, address: IpAddr, clients: Vec<SocketAddr>) {
        let own = SocketAddr::new(address, self.listeners.port());
        let request = |_: &Keeper| Request::Reset {
            own,
            clients: clients.clone(),
        };
        if let Ok(Reply::Failed { because }) = self.ask(request).await {
            tracing::debug!(%address, because, "clients find out by themselves that their node is another");
        }
    }
}

/// Why a node objects to a new floating IP.
#[derive(Debug, Serialize, Deserialize)]
pub enum Objection {
    /// This node cannot have it; another one may.
    Unable(String),
    /// No node may have it.
    InUse(String),
}

/// Checks an address before it is recorded.
pub fn check(config: &Config, wanted: &AddressAdd) -> Option<Objection> {
    let all: Vec<InterfaceAddress> = getifaddrs().ok()?.collect();
    let subnet = Network {
        address: wanted.address,
        prefix: wanted.prefix,
    };
    let placed = || {
        interface_of(subnet, wanted.interface.as_deref(), &all)
            .err()
            .map(|it| it.to_string())
    };
    let in_use = in_use(wanted.address, &all)
        .map(|it| it.to_string())
        .or_else(|| too_wide(subnet, all.iter().filter_map(subnet_of)));
    let in_use = in_use.map(Objection::InUse);
    in_use.or_else(|| unable(config).or_else(placed).map(Objection::Unable))
}

/// A shorter prefix than that of the network would take the routes to the networks around it.
fn too_wide(wanted: Network, own: impl Iterator<Item = Network>) -> Option<String> {
    let widest = own
        .filter(|own| own.contains(wanted.address))
        .map(|own| own.prefix)
        .min()?;
    let Network { address, prefix } = wanted;
    (prefix < widest).then(|| format!("its network has the prefix /{widest}, and /{prefix} would replace routes: write {address}/{widest}"))
}

/// Why an address is not free: an interface has it, or it is the first or last of its subnet.
fn in_use(address: IpAddr, all: &[InterfaceAddress]) -> Option<PlaceError> {
    all.iter().find_map(|found| {
        let (own, name) = (subnet_of(found)?, &found.interface_name);
        if own.address == address {
            return Some(PlaceError::InUse(name.clone()));
        }
        (own.contains(address) && is_reserved(address, own.prefix))
            .then(|| PlaceError::Reserved(name.clone()))
    })
}

/// Tells whether an address is the network or broadcast address of an IPv4 subnet.
pub fn is_reserved(address: IpAddr, prefix: u8) -> bool {
    let (IpAddr::V4(address), 1..=30) = (address, prefix) else {
        return false;
    };
    let hosts = u32::MAX >> prefix;
    [0, hosts].contains(&(address.to_bits() & hosts))
}

fn subnet_of(found: &InterfaceAddress) -> Option<Network> {
    let prefix = match ip_of(found.netmask.as_ref())? {
        IpAddr::V4(mask) => mask.to_bits().leading_ones(),
        IpAddr::V6(mask) => mask.to_bits().leading_ones(),
    };
    Some(Network {
        address: ip_of(found.address.as_ref())?,
        prefix: u8::try_from(prefix).ok()?,
    })
}

/// Why this node can have no floating IP at all.
fn unable(config: &Config) -> Option<String> {
    let votes = config
        .voter_only
        .then(|| "it is a voter-only node".to_owned());
    votes.or_else(lacking)
}

/// The capabilities that this process lacks, and what to do.
fn lacking() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let effective = lines.find_map(|line| line.strip_prefix("CapEff:"))?;
    let effective = u64::from_str_radix(effective.trim(), 16).ok()?;
    let lacking: Vec<&str> = CAPABILITIES
        .iter()
        .filter(|(number, _)| effective & (1 << number) == 0)
        .map(|(_, name)| *name)
        .collect();
    (!lacking.is_empty()).then(|| {
        format!(
            "the node lacks {}: run it as root, or give it both capabilities (docs/operations/addresses.md)",
            lacking.join(" and ")
        )
    })
}

fn ip_of(address: Option<&SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

/// The interface that gets an address; an error says why there is none.
fn interface_of(
    subnet: Network,
    chosen: Option<&str>,
    all: &[InterfaceAddress],
) -> Result<String, PlaceError> {
    let fits = |found: &&InterfaceAddress| {
        subnet_of(found).is_some_and(|own| {
            own.address != subnet.address
                && (subnet.contains(own.address) || own.contains(subnet.address))
        })
    };
    let found = match chosen {
        Some(name) => all
            .iter()
            .find(|found| found.interface_name == name)
            .ok_or_else(|| PlaceError::NoSuchInterface(name.to_owned()))?,
        None => all.iter().find(fits).ok_or(PlaceError::NoSubnet {
            address: subnet.address,
            prefix: subnet.prefix,
        })?,
    };
    let (name, flags) = (&found.interface_name, found.flags);
    if !flags.contains(InterfaceFlags::IFF_UP) {
        return Err(PlaceError::Down(name.clone()));
    }
    if !flags.contains(InterfaceFlags::IFF_RUNNING) {
        return Err(PlaceError::NoLink(name.clone()));
    }
    Ok(name.clone())
}

/// Checks whether a node could have a floating IP.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckFloatingIp(pub admin_api::addresses::AddressAdd);

impl PeerCall for CheckFloatingIp {
    const NAME: &str = "floating_ip";
    type Reply = Option<Objection>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_may_not_be_shorter_than_that_of_the_network() {
        let network = |host, prefix| Network {
            address: [10, 1, 2, host].into(),
            prefix,
        };
        let is_refused =
            |prefix| too_wide(network(50, prefix), [network(11, 24)].into_iter()).is_some();
        assert_eq!([16, 24, 32].map(is_refused), [true, false, false]);
    }
}
