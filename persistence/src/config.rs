//! What a store is opened with. Knows nothing of files or arguments: the program fills this in.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use persistence_model::upgrade;
use raftstore::pki::{ClusterCa, NodeIdentity};
use raftstore::{Environment, Faults, Limits, Timing, Versions};

/// The format levels that this version speaks. A node of an older release is refused.
pub const VERSIONS: Versions = Versions {
    oldest: upgrade::LAST_RELEASE,
    newest: upgrade::NEWEST,
};

/// How long a node may answer clients after it last heard that it may.
const LEASE_DEFAULT: Duration = Duration::from_millis(2000);

/// What closes the window that lease checks cannot close: a process that was stopped in the middle
/// of an I/O and goes on later.
///
/// It runs for a node whose lease has expired, unless there is other [`crate::Evidence`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Fence {
    /// Nothing. The files that a silent node could write stay blocked until it returns, or an
    /// operator confirms its death.
    #[default]
    None,
    /// A command must succeed before a silent node is declared dead. It finds the node in
    /// `HOLDFAST_NODE_ID`, `HOLDFAST_NODE_NAME` and `HOLDFAST_NODE_ADDRESS`.
    Command {
        /// The program.
        program: PathBuf,
        /// Its arguments.
        args: Vec<String>,
        /// It is killed and counted as failed after this time.
        timeout: Duration,
    },
    /// Each node feeds a hardware watchdog while it holds its lease; a silent node counts as reset
    /// after the device's timeout.
    Watchdog {
        /// The device, as `/dev/watchdog`.
        device: PathBuf,
        /// After this time without food the device resets the machine. A longer timeout that the
        /// device reports counts instead.
        timeout: Duration,
    },
    /// Nothing, and no file is blocked: an I/O that was under way when its host froze may overwrite
    /// what another node has written since.
    UnsafeAssumeDead,
}

impl Fence {
    /// Tells whether a silent node's files are blocked, unless the cluster's fence covers them.
    pub(crate) fn blocks_files(&self) -> bool {
        *self == Self::None
    }

    /// Tells whether it stops a machine.
    pub(crate) const fn stops_machine(&self) -> bool {
        matches!(self, Self::Command { .. } | Self::Watchdog { .. })
    }
}

/// Keeps what must survive the process before it counts: this node's identity, and the authority on
/// nodes that hold it.
pub trait Keeper: Send + Sync + 'static {
    /// Keeps the identity. It is used only after this.
    fn save_identity(&self, identity: &NodeIdentity) -> Result<(), String>;
    /// The authority, if this node holds one.
    fn authority(&self) -> Result<Option<ClusterCa>, String>;
    /// The authority that shall take its place.
    fn next_authority(&self) -> Result<Option<ClusterCa>, String>;
    /// Keeps the authority that shall take the other's place.
    fn save_next_authority(&self, next: &ClusterCa) -> Result<(), String>;
    /// The next one is the authority from now on.
    fn promote_next_authority(&self) -> Result<(), String>;
}

/// Everything that a store is opened with.
#[derive(Clone)]
pub struct StoreConfig {
    /// This node's identity.
    pub identity: NodeIdentity,
    /// The cluster's authority, where no keeper keeps one.
    pub ca: Option<ClusterCa>,
    /// Keeps certificates and the authority where they survive this process.
    pub keeper: Option<Arc<dyn Keeper>>,
    /// Name of the node, for people.
    pub name: String,
    /// Where log and records are kept.
    pub data_dir: PathBuf,
    /// If parts of `data_dir` are lost or damaged, the node gets everything from the others, and
    /// does not vote before it has it.
    pub refill: bool,
    /// Where other nodes are, when they got other addresses while no majority ran: it counts until
    /// the membership says something new.
    pub moved: BTreeMap<u64, String>,
    /// Where other nodes connect to.
    pub listen: SocketAddr,
    /// What other nodes are told to connect to; the bound address when `None`.
    pub advertise: Option<String>,
    /// How long a node may answer clients after it asked for the renewal that it got.
    pub lease: Duration,
    /// How much longer than the lease a silent node is waited for, against clocks that run at
    /// different speeds.
    pub margin: Duration,
    /// What must have happened to a silent node before its handles may be taken.
    pub fence: Fence,
    /// Differs after a reboot; the kernel's boot id when `None`.
    pub boot_id: Option<String>,
    /// A proposal that has no outcome after this time is given up as unknown.
    pub proposal_timeout: Duration,
    /// For so long no node decides by itself about a file that two nodes wanted.
    pub shared_for: Duration,
    /// A node gives the delegation of a single file back after this time.
    pub delegated_for: Duration,
    /// How fast nodes notice each other's silence.
    pub timing: Timing,
    /// Limits of the replication.
    pub limits: Limits,
    /// The versions that this node says it knows: those of this program, unless a test plays an
    /// older or a newer one.
    pub versions: Versions,
    /// Broken links, for tests and chaos runs.
    pub faults: Faults,
    /// Disk, network and clock; those of the operating system unless a simulation brings its own.
    pub environment: Environment,
}

impl StoreConfig {
    /// Makes a configuration with defaults.
    pub fn new(identity: NodeIdentity, data_dir: impl Into<PathBuf>, listen: SocketAddr) -> Self {
        Self {
            name: format!("node-{}", identity.node_id),
            identity,
            ca: None,
            keeper: None,
            data_dir: data_dir.into(),
            refill: false,
            moved: BTreeMap::new(),
            listen,
            advertise: None,
            lease: LEASE_DEFAULT,
            margin: LEASE_DEFAULT / 10,
            fence: Fence::None,
            boot_id: None,
            proposal_timeout: Duration::from_secs(20),
            shared_for: Duration::from_secs(600),
            delegated_for: Duration::from_secs(60),
            timing: Timing::default(),
            limits: Limits::default(),
            versions: VERSIONS,
            faults: Faults::default(),
            environment: Environment::default(),
        }
    }
}
