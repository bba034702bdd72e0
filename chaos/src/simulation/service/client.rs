//! Clients on machines of their own. An owner has persistent handles and leases, as Hyper-V does;
//! an intruder has neither, disturbs the owners, and loses its connection now and then.

mod appender;
mod counter;
mod watcher;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftstore::environment::Random;
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_types::{
    AccessMask, CreateOptions, FileId, Guid, LeaseKey, LeaseState, NtStatus, ShareAccess,
};
use turmoil::net::TcpStream;

use super::super::network::host_name;
use super::super::world::{End, digest};
use super::node::{SHARE, SMB_PORT, USER};
use super::{Call, INTRUDERS, OWNERS, Service};
use crate::checker::linear::file::{Input, Output, Rights};
use crate::checker::rights::{Access, Holding};
use crate::client::connection::{Incoming, Outgoing};
use crate::client::file::HeldLock;
use crate::client::{
    ClientError, ClientIdentity, Dialer, Endpoint, Mount, MountOptions, OpenPlan, PersistentFile,
    Session, Timeline, Tree, Try,
};

/// Number of the first client in the simulation's tables of links.
const FIRST: u64 = 1000;
/// How long a client waits for a silent node.
const REQUEST_LIMIT: Duration = Duration::from_millis(1000);
/// Timeout of an owner's handles.
const HANDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The value of a file: its first bytes.
const VALUE_BYTES: u32 = 8;
const LOCK: HeldLock = HeldLock {
    offset: 0,
    length: VALUE_BYTES as u64,
    exclusive: true,
};

/// Runs a client until the simulation has seen enough.
pub(super) async fn run(service: Service, number: u64) -> turmoil::Result {
    service.founded().await;
    let client = Client::new(service.clone(), number);
    if let Some(workload) = &service.workload {
        let nodes = client.nodes.iter().map(|node| node.smb).collect();
        super::workload::run(&service, workload, number, client.identity, nodes).await;
    } else if number <= OWNERS {
        client.own().await;
    } else if number > OWNERS + INTRUDERS && service.has_appender() {
        client.append().await;
    } else if number > OWNERS + INTRUDERS && service.has_rewrites() {
        client.count().await;
    } else if number > OWNERS + INTRUDERS {
        client.watch().await;
    } else {
        client.intrude().await;
    }
    service.with(|state| state.ended += 1);
    std::future::pending().await
}

struct Client {
    service: Service,
    number: u64,
    random: Random,
    identity: ClientIdentity,
    nodes: Vec<Endpoint>,
}

/// One open of a file.
#[derive(Clone, Copy)]
struct Plan {
    open: u32,
    file: u8,
    access: Rights,
    share: Rights,
}

impl Plan {
    /// The CREATE, for the history.
    fn input(&self) -> Input {
        Input::Open {
            open: self.open,
            access: self.access,
            share: self.share,
        }
    }

    fn request(&self, lease: Option<(LeaseKey, LeaseState)>) -> OpenPlan {
        let mut guid = [0; 16];
        guid[..4].copy_from_slice(&self.open.to_le_bytes());
        let plan = OpenPlan::read_write(&format!("file{}", self.file));
        let when = |on, right| if on { right } else { AccessMask::default() };
        let option = |on, option| if on { option } else { CreateOptions::NONE };
        let share = |on, right| if on { right } else { ShareAccess::default() };
        OpenPlan {
            desired_access: when(self.access.read, AccessMask::READ_DATA)
                | when(self.access.write, AccessMask::WRITE_DATA)
                | when(self.access.delete, AccessMask::DELETE)
                | AccessMask::READ_ATTRIBUTES
                | AccessMask::SYNCHRONIZE,
            share_access: share(self.share.read, ShareAccess::READ)
                | share(self.share.write, ShareAccess::WRITE)
                | share(self.share.delete, ShareAccess::DELETE),
            options: plan.options
                | option(self.access.delete, CreateOptions::DELETE_ON_CLOSE)
                | option(
                    guid[0].is_multiple_of(2),
                    CreateOptions::NO_INTERMEDIATE_BUFFERING,
                ),
            lease,
            create_guid: Guid(guid),
            timeout: HANDLE_TIMEOUT,
            ..plan
        }
    }
}

impl Client {
    fn new(service: Service, number: u64) -> Self {
        let seed = digest(service.shared.seed, &[b'm', number.to_le_bytes()[0]]);
        let (dialing, from) = (service.clone(), FIRST + number);
        let dialer = Dialer::new(move |address| dial(dialing.clone(), from, address));
        let identity = ClientIdentity {
            client_guid: Guid([number.to_le_bytes()[0]; 16]),
            request_limit: REQUEST_LIMIT,
            dialer,
            // LZ77 and Pattern_V1, or LZ4: long paths are compressed.
            compression: [vec![2, 4], vec![], vec![5]][usize::from(number.to_le_bytes()[0]) % 3]
                .clone(),
            ..ClientIdentity::new(USER.0, USER.1)
        };
        let nodes = service
            .shared
            .with(|world| world.hosts.keys().copied().collect::<Vec<_>>());
        let endpoint = |id: u64| Endpoint {
            id,
            smb: SocketAddr::new(turmoil::lookup(host_name(id)), SMB_PORT),
            mapper: None,
        };
        Self {
            random: Random::new(seed),
            identity,
            nodes: nodes.into_iter().map(endpoint).collect(),
            service,
            number,
        }
    }

    fn goes_on(&self) -> bool {
        self.service.shared.with(|world| world.clients_go_on)
    }

    /// In one run of four, all clients prefer the same node. It gets all files then, and makes
    /// them without the log until a client strays.
    fn favourite(&self) -> Option<usize> {
        let mut dice = Random::new(digest(self.service.shared.seed, b"favourite"));
        let node = dice.below(self.nodes.len() as u64);
        dice.one_in(4).then(|| usize::try_from(node).unwrap_or(0))
    }

    fn any_node(&mut self) -> SocketAddr {
        let node = self.random.below(self.nodes.len() as u64);
        let favourite = self.favourite().filter(|_| !self.random.one_in(8));
        self.nodes[favourite.unwrap_or(usize::try_from(node).unwrap_or(0))].smb
    }

    async fn pause(&mut self, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(1 + self.random.below(most_ms))).await;
    }

    fn plan(&mut self) -> Plan {
        let open = self.service.with(|state| {
            state.opens += 1;
            state.opens
        });
        let write = !self.random.one_in(5);
        let share = self.random.below(3);
        Plan {
            open,
            file: u8::try_from(self.random.below(u64::from(super::FILES))).unwrap_or(0),
            access: Rights {
                read: true,
                write,
                delete: self.random.one_in(5),
            },
            share: Rights {
                read: share > 0,
                write: share > 1,
                delete: self.random.one_in(2),
            },
        }
    }

    /// Values differ, so that each read names its write.
    fn value(&mut self, plan: &Plan) -> u64 {
        u64::from(plan.open) << 32 | self.random.below(1 << 32)
    }

    fn broke(&self, what: &str, error: &ClientError) {
        let text = format!("client {}: {what}: {error}", self.number);
        self.service.shared.with(|world| world.broke(text));
    }

    /// Records an answered READ or WRITE.
    fn accessed(&self, call: &Call) {
        self.service.with(|state| {
            let access = Access {
                client: self.number.to_le_bytes()[0],
                from: call.at,
                to: state.history.now(),
            };
            state.accesses.entry(call.file).or_default().push(access);
        });
    }
}

/// Connects to a node, as far as the simulation lets it.
async fn dial(
    service: Service,
    from: u64,
    address: SocketAddr,
) -> std::io::Result<(Incoming, Outgoing)> {
    let refusal = service.shared.with(|world| {
        let nodes: Vec<u64> = world.hosts.keys().copied().collect();
        let node = nodes
            .into_iter()
            .find(|node| turmoil::lookup(host_name(*node)) == address.ip());
        node.and_then(|node| world.refusal(from, node))
    });
    match refusal {
        Some(End::PowerLost) => return std::future::pending().await,
        Some(End::Killed) => return Err(std::io::ErrorKind::ConnectionRefused.into()),
        None => {}
    }
    let stream = service.wires.client(TcpStream::connect(address).await?)?;
    if service.uses_direct(from - FIRST) {
        return super::direct::connect(stream).await;
    }
    let (incoming, outgoing) = tokio::io::split(stream);
    Ok((Box::new(incoming), Box::new(outgoing)))
}

/// An owner's handle.
struct Owned {
    plan: Plan,
    handle: PersistentFile,
    key: Option<LeaseKey>,
    is_locked: bool,
    /// Since when the client has cached writes, on which channel, and until when that is certain.
    writes_cached: Option<(u64, u64, u64)>,
}

impl Client {
    async fn mount(&self) -> Option<Arc<Mount>> {
        let options = MountOptions {
            witness: false,
            ..MountOptions::new(self.nodes.clone(), "HOLDFAST", SHARE, self.identity.clone())
        };
        let spread = usize::try_from(self.number).unwrap_or(0) % self.nodes.len();
        let first = self.favourite().unwrap_or(spread);
        let mount = Mount::connect(options, first, Timeline::default()).await;
        mount.map_err(|error| self.broke("mount", &error)).ok()
    }

    async fn own(mut self) {
        let Some(mount) = self.mount().await else {
            return;
        };
        while self.goes_on() {
            self.use_file(&mount).await;
            self.pause(20).await;
        }
        // A lost answer changes nothing: nothing is open.
        let _ = mount.unmount().await;
    }

    async fn use_file(&mut self, mount: &Arc<Mount>) {
        let plan = self.plan();
        let caching = match self.random.below(4) {
            0 => None,
            1 => Some(LeaseState::READ),
            2 => Some(LeaseState::RH),
            _ => Some(LeaseState::RWH),
        };
        let mut key: LeaseKey = Guid([1; 16]);
        key.0[..4].copy_from_slice(&plan.open.to_le_bytes());
        let lease = caching.map(|state| (key, state));
        let call = self.service.call(self.number, plan.file, plan.input());
        let handle = match PersistentFile::open(mount, plan.request(lease)).await {
            Ok(handle) => handle,
            Err(error) if is_refused(&error) => {
                return self.service.returned(&call, Output::Refused);
            }
            Err(error) => return self.broke("CREATE", &error),
        };
        self.service.returned(&call, Output::Done);
        let mut owned = Owned {
            plan,
            handle,
            key: lease.map(|(key, _)| key),
            is_locked: false,
            writes_cached: None,
        };
        self.note_cache(&mut owned, None);
        for _ in 0..1 + self.random.below(8) {
            if !self.operate(&mut owned).await {
                return;
            }
            self.pause(10).await;
        }
        let call = self
            .service
            .call(self.number, plan.file, Input::Close(plan.open));
        self.end_cache(&mut owned);
        match owned.handle.close().await {
            Ok(()) => self.service.returned(&call, Output::Done),
            Err(error) => self.broke("CLOSE", &error),
        }
    }

    /// One operation; false when the handle is of no use any more.
    async fn operate(&mut self, owned: &mut Owned) -> bool {
        let Plan {
            open,
            file,
            access,
            share,
        } = owned.plan;
        // A repeated WRITE is carried out again: that is right only while no other client writes.
        let is_alone = !share.write || owned.is_locked;
        let input = match self.random.below(10) {
            0..4 if access.write && is_alone => Input::Write(open, self.value(&owned.plan)),
            0..8 => Input::Read(open),
            _ if owned.is_locked => Input::Unlock(open),
            _ => Input::Lock(open),
        };
        let call = self.service.call(self.number, file, input);
        let done = match input {
            Input::Write(_, value) => {
                let data = Bytes::copy_from_slice(&value.to_le_bytes());
                owned.handle.write(0, data).await.map(|_| Output::Done)
            }
            Input::Lock(_) => owned.handle.lock(LOCK).await.map(|()| Output::Done),
            Input::Unlock(_) => owned.handle.unlock(LOCK).await.map(|()| Output::Done),
            _ => owned.handle.read(0, VALUE_BYTES).await.map(value_of),
        };
        let output = match done {
            Ok(output) => output,
            Err(error) if is_conflict(&error) => Output::Refused,
            Err(error) => {
                self.broke(&format!("{input:?}"), &error);
                return false;
            }
        };
        self.service.returned(&call, output);
        if output == Output::Done {
            match input {
                Input::Lock(_) => owned.is_locked = true,
                Input::Unlock(_) => owned.is_locked = false,
                _ => {}
            }
        }
        if matches!(input, Input::Read(_) | Input::Write(..)) && output != Output::Refused {
            self.accessed(&call);
        }
        self.note_cache(owned, Some(&call));
        true
    }

    /// Notes whether the client may still cache writes. An answer proves it for the time up to its
    /// request.
    fn note_cache(&self, owned: &mut Owned, answered: Option<&Call>) {
        let mount = owned.handle.mount();
        let held = owned.key.and_then(|key| mount.lease(key));
        let is_cached = held.is_some_and(|held| held.state.contains(LeaseState::WRITE));
        let channel = mount.current().map_or(0, |channel| channel.generation);
        if let (Some((_, on, until)), Some(call), true) =
            (&mut owned.writes_cached, answered, is_cached)
            && *on == channel
        {
            *until = call.at;
            return;
        }
        self.end_cache(owned);
        if is_cached && channel != 0 {
            let now = self.service.now();
            owned.writes_cached = Some((now, channel, now));
        }
    }

    fn end_cache(&self, owned: &mut Owned) {
        if let Some((from, _, until)) = owned.writes_cached.take() {
            let holding = Holding {
                client: self.number.to_le_bytes()[0],
                from,
                to: Some(until),
            };
            let file = owned.plan.file;
            self.service
                .with(|state| state.holdings.entry(file).or_default().push(holding));
        }
    }
}

fn value_of(data: Bytes) -> Output {
    let value = <[u8; 8]>::try_from(&*data).map_or(0, u64::from_le_bytes);
    Output::Value(value)
}

fn is_conflict(error: &ClientError) -> bool {
    matches!(
        error.status(),
        Some(NtStatus::FILE_LOCK_CONFLICT | NtStatus::LOCK_NOT_GRANTED)
    )
}

/// Another open, or the end of the file, is in the way of a CREATE.
fn is_refused(error: &ClientError) -> bool {
    matches!(
        error.status(),
        Some(NtStatus::SHARING_VIOLATION | NtStatus::DELETE_PENDING)
    )
}

impl Client {
    async fn intrude(mut self) {
        let mut previous = 0;
        // Their effects end with the session.
        let mut unknown: Vec<Call> = Vec::new();
        while self.goes_on() || !unknown.is_empty() {
            let address = self.any_node();
            let Ok((session, _breaks)) = Session::connect(address, &self.identity, previous).await
            else {
                self.pause(50).await;
                continue;
            };
            previous = session.session_id;
            for call in unknown.drain(..) {
                self.service.returned(&call, Output::Unknown);
            }
            if let Ok(tree) = Tree::connect(&session, &address.ip().to_string(), SHARE).await {
                while self.goes_on() && unknown.is_empty() {
                    self.disturb(&tree, &mut unknown).await;
                    self.pause(30).await;
                }
            }
            if unknown.is_empty() {
                // Nothing is open: a lost answer changes nothing.
                let _ = session.log_off().await;
            } else {
                session.connection.sever();
            }
        }
    }

    /// Opens a file, uses it and closes it. What is lost with the connection goes to `unknown`.
    async fn disturb(&mut self, tree: &Tree, unknown: &mut Vec<Call>) {
        let plan = self.plan();
        let Plan {
            open, file, access, ..
        } = plan;
        let call = self.service.call(self.number, file, plan.input());
        let created = tree
            .create(&plan.request(None).request(), Try::default())
            .await;
        let file_id = match created {
            Ok(created) => created.file_id,
            Err(error) => {
                let since = call.at;
                return self.failed(call, &error, plan, since, unknown);
            }
        };
        self.service.returned(&call, Output::Done);
        for _ in 0..1 + self.random.below(4) {
            // The server may have closed it from here on.
            let since = self.service.now();
            if self.random.one_in(30) {
                return self.lose(plan, since, unknown);
            }
            let input = match self.random.below(8) {
                0..4 if access.write => Input::Write(open, self.value(&plan)),
                0..7 => Input::Read(open),
                _ => Input::Lock(open),
            };
            let call = self.service.call(self.number, file, input);
            match self.request(tree, file_id, input).await {
                Ok(output) => {
                    self.service.returned(&call, output);
                    if matches!(input, Input::Read(_) | Input::Write(..)) {
                        self.accessed(&call);
                    }
                }
                Err(error) => {
                    self.failed(call, &error, plan, since, unknown);
                    if !unknown.is_empty() {
                        return;
                    }
                }
            }
            self.pause(10).await;
        }
        let call = self.service.call(self.number, file, Input::Close(open));
        match tree.close(file_id, Try::default()).await {
            Ok(_) => self.service.returned(&call, Output::Done),
            Err(_) => {
                self.may_keep(&plan, call.at, unknown);
                unknown.push(call);
            }
        }
    }

    async fn request(
        &self,
        tree: &Tree,
        file: FileId,
        input: Input,
    ) -> Result<Output, ClientError> {
        let again = Try::default();
        match input {
            Input::Write(_, value) => {
                let data = Bytes::copy_from_slice(&value.to_le_bytes());
                tree.write(file, 0, data, again).await?;
            }
            Input::Lock(_) => {
                let lock = LockElement {
                    offset: LOCK.offset,
                    length: LOCK.length,
                    flags: LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
                };
                tree.lock(file, &[lock], (0, 0), again).await?;
            }
            _ => return Ok(value_of(tree.read(file, 0, VALUE_BYTES, again).await?)),
        }
        Ok(Output::Done)
    }

    /// A refusal has no effect. After anything else the connection is given up, and with it the
    /// open.
    fn failed(
        &self,
        call: Call,
        error: &ClientError,
        plan: Plan,
        since: u64,
        unknown: &mut Vec<Call>,
    ) {
        if is_conflict(error) || is_refused(error) {
            return self.service.returned(&call, Output::Refused);
        }
        unknown.push(call);
        self.lose(plan, since, unknown);
    }

    fn lose(&self, plan: Plan, since: u64, unknown: &mut Vec<Call>) {
        self.may_keep(&plan, since, unknown);
        let closed = Input::Close(plan.open);
        unknown.push(self.service.lost(self.number, plan.file, closed, since));
    }

    /// What a lost open was to delete may stay: its node may have died.
    fn may_keep(&self, plan: &Plan, since: u64, unknown: &mut Vec<Call>) {
        if plan.access.delete {
            let kept = Input::Keep(plan.open);
            unknown.push(self.service.lost(self.number, plan.file, kept, since));
        }
    }
}
