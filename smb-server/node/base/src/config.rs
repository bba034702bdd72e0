//! The configuration file of one node (TOML). Shares and users are not in it: they are records of
//! the cluster.

pub mod addresses;
mod error;
mod forms;
mod machine;
mod settings;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use persistence::Fence;
use serde::{Deserialize, Serialize};
use smb_server::{Limits, state::MemoryBudget, transport::direct::MEMORY_BYTES_MIN};

use self::error::ConfigError;
use crate::{
    exit::{CONFIG, Failure},
    text_file,
};

pub use machine::{InterfaceConfig, Programs};
pub use settings::Setting;

/// Shortest lease that ordinary delays of a machine do not break.
const LEASE_MS_MIN: u64 = 500;
/// Shortest silence that ends a connection: a lost packet is sent again within a second or two.
const SILENCE_MS_MIN: u32 = 3000;
/// Longest one: so long a host without power would keep its locks.
const SILENCE_MS_MAX: u32 = 600_000;
/// Shortest silence after which a break goes out again: kernels hold acknowledgements back for 200
/// ms.
const BREAK_MS_MIN: u32 = 500;
/// Longest timeout for a hook: later events wait for it.
const HOOK_MS_MAX: u64 = 600_000;
/// Longest lease: a longer wait for a dead host is of no use.
const LEASE_MS_MAX: u64 = 60_000;

/// About 600 connections, and 256 transfers of 1 MiB.
const DIRECT_MEMORY_MIB: u16 = 512;

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's name, 1 to 63 characters, unique in the cluster.
    pub name: String,
    /// The directory for the node's database and keys. Use a local disk.
    pub data_dir: PathBuf,
    /// The log level, or a filter like `info,smb_server=debug`. A reload applies it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// The node only votes: it mounts no share, and has no clients and no floating IPs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub voter_only: bool,
    /// Where to listen.
    pub listen: Listen,
    /// The SMB service.
    #[serde(default)]
    pub smb: Smb,
    /// When another node may take over.
    #[serde(default)]
    pub takeover: Takeover,
    /// When a client that says nothing is gone.
    #[serde(default)]
    pub silence: Silence,
    /// Event hooks.
    #[serde(default, skip_serializing_if = "HooksConfig::is_default")]
    pub hooks: HooksConfig,
    /// Programs for snapshots and quotas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub programs: Programs,
    /// Kerberos for RPC; only in a build that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kerberos: Option<Kerberos>,
    /// The operator's certificate for the admin API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminConfig>,
}

/// See docs/operations/shares.md.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HooksConfig {
    /// The directory of event hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// A hook is killed after this many milliseconds, at most 600000.
    pub timeout_ms: u64,
}

impl Default for HooksConfig {
    fn default() -> Self {
        Self {
            directory: None,
            timeout_ms: 30_000,
        }
    }
}

impl HooksConfig {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Timeout for one program.
    #[must_use]
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// A certificate for browsers and Prometheus instead of the node's. See docs/operations/admin.md.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminConfig {
    /// A certificate chain (PEM) for the dashboard and the admin API.
    pub certificate: PathBuf,
    /// Its private key (PEM).
    pub key: PathBuf,
}

/// See docs/operations/domain.md.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kerberos {
    /// A keytab for `cifs/NAME`, used while the cluster is in no domain.
    pub keytab: PathBuf,
}

/// Addresses and ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// The SMB addresses. Windows needs port 445.
    #[serde(deserialize_with = "forms::addresses")]
    pub smb: Vec<SocketAddr>,
    /// The RPC endpoint mapper. Windows needs port 135.
    #[serde(deserialize_with = "forms::address::<135, _>")]
    pub mapper: SocketAddr,
    /// The witness service. Clients find its port through the endpoint mapper.
    #[serde(deserialize_with = "forms::address::<13501, _>")]
    pub witness: SocketAddr,
    /// The dashboard and the admin API (HTTPS). Prefer a management network.
    #[serde(deserialize_with = "forms::address::<8450, _>")]
    pub admin: SocketAddr,
    /// Raft replication between the nodes (mutual TLS).
    #[serde(deserialize_with = "forms::address::<7450, _>")]
    pub raft: SocketAddr,
}

/// The SMB service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Smb {
    /// The workgroup or domain name that NTLM announces.
    pub workgroup: String,
    /// More names under which clients connect, in addition to the cluster name.
    pub aliases: Vec<String>,
    /// Announce the cluster to Explorer and Finder (WS-Discovery, mDNS).
    #[serde(skip_serializing_if = "Clone::clone")]
    pub announce: bool,
    /// Send change notifications to clients.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub change_notify: bool,
    /// Serve SMB Direct at the SMB addresses and floating IPs that belong to an RDMA device.
    #[serde(skip_serializing_if = "is_default")]
    pub direct: bool,
    /// The most memory that SMB Direct locks, in MiB; at least 16.
    #[serde(skip_serializing_if = "is_usual_direct_memory")]
    pub direct_memory_mib: u16,
    /// The most memory for requests and responses in progress, in MiB; at least 128.
    #[serde(skip_serializing_if = "is_usual_buffer_memory")]
    pub buffer_memory_mib: u16,
    /// By name, for multichannel.
    #[serde(skip_serializing_if = "is_default")]
    pub interfaces: BTreeMap<String, InterfaceConfig>,
    /// How many of everything there may be at this node: docs/operations/limits.md.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limits,
}

impl Default for Smb {
    fn default() -> Self {
        Self {
            workgroup: "WORKGROUP".to_owned(),
            aliases: Vec::new(),
            announce: true,
            change_notify: true,
            direct: false,
            direct_memory_mib: DIRECT_MEMORY_MIB,
            buffer_memory_mib: MemoryBudget::DEFAULT_MIB,
            interfaces: BTreeMap::new(),
            limits: Limits::default(),
        }
    }
}

const fn is_usual_direct_memory(mib: &u16) -> bool {
    *mib == DIRECT_MEMORY_MIB
}

const fn is_usual_buffer_memory(mib: &u16) -> bool {
    *mib == MemoryBudget::DEFAULT_MIB
}

/// A table that says nothing is not written.
fn is_default<T: Default + PartialEq>(table: &T) -> bool {
    *table == T::default()
}

/// When a client that says nothing is gone. See docs/operations/failure-semantics.md.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Silence {
    /// Close a connection whose peer acknowledges neither data nor keepalives for this many
    /// milliseconds, 3000 to 600000.
    pub connection_ms: u32,
    /// Send an unacknowledged lease or oplock break on the client's other channels after this
    /// many milliseconds, at least 500.
    pub break_ms: u32,
}

impl Default for Silence {
    fn default() -> Self {
        Self {
            connection_ms: 20_000,
            break_ms: 3000,
        }
    }
}

impl Silence {
    fn check(&self) -> Result<(), ConfigError> {
        let Self {
            connection_ms,
            break_ms,
        } = self;
        if !(SILENCE_MS_MIN..=SILENCE_MS_MAX).contains(connection_ms) {
            return Err(ConfigError::Silence(*connection_ms));
        }
        if !(BREAK_MS_MIN..=*connection_ms).contains(break_ms) {
            return Err(ConfigError::BreakSilence {
                connection_ms: *connection_ms,
                break_ms: *break_ms,
            });
        }
        Ok(())
    }

    /// After which a connection ends.
    #[must_use]
    pub fn of_connection(&self) -> Duration {
        Duration::from_millis(self.connection_ms.into())
    }

    /// After which a break goes out on another channel.
    #[must_use]
    pub fn of_break(&self) -> Duration {
        Duration::from_millis(self.break_ms.into())
    }
}

/// When another node may take over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Takeover {
    /// The node lease in milliseconds, 500 to 60000: how long a node may answer clients after
    /// its last renewal.
    pub lease_ms: u64,
    /// The last fence level: `{ kind = "command", program, args, timeout_ms }`, `{ kind =
    /// "watchdog", device, timeout_ms }` or `{ kind = "none" }`. `{ kind = "unsafe-assume-dead" }`
    /// lets the files of a silent node fail over without a fence, which can corrupt them.
    pub fence: FenceConfig,
    /// A node that fails three times within this many seconds takes no clients for as long, unless
    /// it is the last file server. 0: never.
    pub quarantine_s: u64,
}

impl Default for Takeover {
    fn default() -> Self {
        Self {
            lease_ms: 1000,
            quarantine_s: 600,
            fence: FenceConfig::None,
        }
    }
}

/// See docs/operations/fencing.md.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, tag = "kind", rename_all = "lowercase")]
pub enum FenceConfig {
    /// The files that a silent node could write are blocked.
    #[default]
    None,
    /// A command that must succeed.
    Command {
        /// The program.
        program: PathBuf,
        /// Its arguments.
        #[serde(default)]
        args: Vec<String>,
        /// Killed after this time, ms.
        timeout_ms: u64,
    },
    /// A hardware watchdog on every node.
    Watchdog {
        /// The device.
        device: PathBuf,
        /// After which it resets the machine, ms.
        timeout_ms: u64,
    },
    /// The lease alone: a late write of a silent node can overwrite newer data.
    #[serde(rename = "unsafe-assume-dead")]
    UnsafeAssumeDead,
}

impl Config {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// Names the file, the line and what to do.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let read = Self::parse(&Self::text(path)?).and_then(|mut config| {
            config.complete_paths(path)?;
            Ok(config)
        });
        read.map_err(|because| Failure::new(CONFIG, format!("{}: {because}", path.display())))
    }

    fn text(path: &Path) -> Result<String, Failure> {
        let failed = |e| Failure::file("read the configuration", path, &e);
        let file = std::fs::File::open(path).map_err(failed)?;
        text_file::read(file, &path.display().to_string())
    }

    fn parse(text: &str) -> Result<Self, ConfigError> {
        let config: Self = toml::from_str(text).map_err(|e| {
            let hint = if let Some(hint) = text_file::no_break_hint(text) {
 hint
            } else if text.parse::<toml::Table>().is_err() {
                "put strings, addresses and paths in straight quotes, like name = \"fs1\" and raft = \"192.0.2.11:7450\""
            } else {
                ""
            };
            let error = e.to_string();
            let meant = settings::meant(&error)
                .map_or_else(String::new, |key| format!("did you mean {key}?"));
            ConfigError::Syntax { source: e.into(), hint: format!("{hint}{meant}") }
        })?;
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<(), ConfigError> {
        if self.name.is_empty() || self.name.len() > 63 {
            return Err(ConfigError::Name);
        }
        if self.listen.smb.is_empty() {
            return Err(ConfigError::NoSmbAddress);
        }
        let all = self.listen.smb.iter().chain([
            &self.listen.mapper,
            &self.listen.witness,
            &self.listen.admin,
            &self.listen.raft,
        ]);
        let mut seen = Vec::new();
        for address in all {
            if address.port() == 0 {
                return Err(ConfigError::NoPort(*address));
            }
            if seen.contains(&address) {
                return Err(ConfigError::AddressTwice(*address));
            }
            seen.push(address);
        }
        for address in self.listen.smb.iter().chain([&self.listen.raft]) {
            if address.ip().is_unspecified() {
                return Err(ConfigError::UnspecifiedAddress(*address));
            }
        }
        if self.hooks.timeout_ms == 0 || self.hooks.timeout_ms > HOOK_MS_MAX {
            return Err(ConfigError::HookTimeout);
        }
        if self.takeover.quarantine_s > 86_400 {
            return Err(ConfigError::Quarantine);
        }
        if !(LEASE_MS_MIN..=LEASE_MS_MAX).contains(&self.takeover.lease_ms) {
            return Err(ConfigError::Lease);
        }
        if usize::from(self.smb.direct_memory_mib) << 20 < MEMORY_BYTES_MIN {
            return Err(ConfigError::DirectMemory);
        }
        if self.smb.buffer_memory_mib < MemoryBudget::MIN_MIB {
            return Err(ConfigError::BufferMemory);
        }
        self.silence.check()?;
        self.smb.limits.check().map_err(ConfigError::Limits)
    }

    /// Writes the file, for the demo.
    ///
    /// # Errors
    /// The disk.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        let text = toml::to_string_pretty(self).map_err(|e| Failure::new(CONFIG, e.to_string()))?;
        std::fs::write(path, text).map_err(|e| Failure::file("write", path, &e))
    }

    /// The addresses at which clients reach this node.
    #[must_use]
    pub fn smb_addresses(&self) -> &[SocketAddr] {
        if self.voter_only {
            &[]
        } else {
            &self.listen.smb
        }
    }

    /// Directory of the event hooks.
    #[must_use]
    pub fn hooks_dir(&self) -> PathBuf {
        self.hooks
            .directory
            .clone()
            .unwrap_or_else(|| self.data_dir.join("hooks"))
    }

    /// The lease.
    #[must_use]
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.takeover.lease_ms)
    }

    /// The fence as the store wants it.
    #[must_use]
    pub fn fence(&self) -> Fence {
        match &self.takeover.fence {
            FenceConfig::None => Fence::None,
            FenceConfig::UnsafeAssumeDead => Fence::UnsafeAssumeDead,
            FenceConfig::Command {
                program,
                args,
                timeout_ms,
            } => Fence::Command {
                program: program.clone(),
                args: args.clone(),
                timeout: Duration::from_millis(*timeout_ms),
            },
            FenceConfig::Watchdog { device, timeout_ms } => Fence::Watchdog {
                device: device.clone(),
                timeout: Duration::from_millis(*timeout_ms),
            },
        }
    }

    /// A node with every service on one address.
    #[must_use]
    pub fn on_address(name: String, data_dir: PathBuf, ip: IpAddr, ports: Ports) -> Self {
        let at = |port| SocketAddr::new(ip, port);
        let listen = Listen {
            smb: vec![at(ports.smb)],
            mapper: at(ports.mapper),
            witness: at(ports.witness),
            admin: at(ports.admin),
            raft: at(ports.raft),
        };
        Self {
            name,
            data_dir,
            log: None,
            voter_only: false,
            listen,
            smb: Smb::default(),
            takeover: Takeover::default(),
            silence: Silence::default(),
            hooks: HooksConfig::default(),
            programs: Programs::default(),
            kerberos: None,
            admin: None,
        }
    }
}

/// One port for each service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// SMB.
    pub smb: u16,
    /// Endpoint mapper.
    pub mapper: u16,
    /// Witness.
    pub witness: u16,
    /// The admin API.
    pub admin: u16,
    /// The other nodes.
    pub raft: u16,
}

/// The configuration that the service of the package reads.
pub const CONFIG_FILE: &str = "/etc/holdfast/holdfast.toml";

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn good() -> Config {
        let ports = Ports {
            smb: 4450,
            mapper: 13500,
            witness: 13501,
            admin: 8450,
            raft: 7450,
        };
        Config::on_address(
            "node-1".to_owned(),
            "data".into(),
            [127, 0, 0, 11].into(),
            ports,
        )
    }

    #[test]
    fn what_is_written_is_read_again() {
        let text = toml::to_string_pretty(&good()).unwrap();
        assert_eq!(Config::parse(&text).unwrap(), good());
    }

    #[test]
    fn a_certificate_of_the_operators_own_has_a_key() {
        let text = toml::to_string_pretty(&good()).unwrap();
        let config = Config::parse(&format!(
            "{text}\n[admin]\ncertificate = \"/c\"\nkey = \"/k\"\n"
        ))
        .unwrap();
        assert_eq!(
            config.admin,
            Some(AdminConfig {
                certificate: "/c".into(),
                key: "/k".into()
            })
        );
        let error = Config::parse(&format!("{text}\n[admin]\ncertificate = \"/c\"\n"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("key"), "{error}");
    }

    #[test]
    fn limits_are_read_and_checked() {
        let text = toml::to_string_pretty(&good()).unwrap();
        assert!(!text.contains("limits"), "{text}");
        let config =
            Config::parse(&format!("{text}\n[smb.limits]\nconnections = 20000\n")).unwrap();
        assert_eq!(
            config.smb.limits,
            Limits {
                connections: 20_000,
                ..Limits::default()
            }
        );
        assert_eq!(
            Config::parse(&toml::to_string_pretty(&config).unwrap()).unwrap(),
            config
        );
        let error = Config::parse(&format!("{text}\n[smb.limits]\nconnections = 3\n"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("smb.limits.connections must be 16 to"),
            "{error}"
        );
        let error = Config::parse(&format!("{text}\n[smb.limits]\nconections = 300\n"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("conections"), "{error}");
    }

    #[test]
    fn silence_has_bounds() {
        let text = toml::to_string_pretty(&good())
            .unwrap()
            .replace("connection_ms = 20000", "connection_ms = 5000");
        assert_eq!(
            Config::parse(&text).unwrap().silence,
            Silence {
                connection_ms: 5000,
                break_ms: 3000
            }
        );
        let error = Config::parse(&text.replace("= 5000", "= 2999"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("silence.connection_ms must be 3000 to 600000, but is 2999"),
            "{error}"
        );
        let error = Config::parse(&text.replace("break_ms = 3000", "break_ms = 5001"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("silence.break_ms must be 500 to silence.connection_ms (5000)"),
            "{error}"
        );
    }

    #[test]
    fn a_bad_line_is_named() {
        let text = toml::to_string_pretty(&good())
            .unwrap()
            .replace("lease_ms", "lease_msec");
        let error = Config::parse(&text).unwrap_err().to_string();
        assert!(
            error.contains("lease_msec") && error.contains("line"),
            "{error}"
        );
    }

    #[test]
    fn nonsense_is_refused() {
        let mut config = good();
        config.listen.witness = config.listen.mapper;
        assert!(
            config
                .check()
                .unwrap_err()
                .to_string()
                .to_string()
                .contains("twice")
        );
        let mut config = good();
        config.takeover.lease_ms = 5;
        assert!(
            config
                .check()
                .unwrap_err()
                .to_string()
                .to_string()
                .contains("lease_ms")
        );
        let mut config = good();
        config.smb.buffer_memory_mib = 127;
        assert!(
            config
                .check()
                .unwrap_err()
                .to_string()
                .to_string()
                .contains("at least 128")
        );
        let mut config = good();
        config.listen.smb.clear();
        assert!(
            config
                .check()
                .unwrap_err()
                .to_string()
                .to_string()
                .contains("listen.smb")
        );
        let mut config = good();
        config.listen.raft.set_ip([0, 0, 0, 0].into());
        assert!(
            config
                .check()
                .unwrap_err()
                .to_string()
                .to_string()
                .contains("concrete")
        );
    }
}
