//! Health findings: what `status`, `doctor`, the dashboard and the metrics show.

use std::{collections::BTreeMap, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much a finding matters; the worst sorts first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are not served as they should be, or would not be after the next fault.
    Critical,
    /// Needs attention.
    Warning,
}

impl Severity {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

macro_rules! codes {
    ($($name:ident $word:literal $severity:ident $about:literal;)*) => {
        /// The kind of a finding. Its word never changes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = $about] $name,)*
        }

        impl Code {
            /// All codes, the most urgent first.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// As it is written.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            /// The severity of its findings.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self { $(Self::$name => Severity::$severity,)* }
            }

            /// What it means, for the manual.
            #[must_use]
            pub const fn about(self) -> &'static str {
                match self { $(Self::$name => $about,)* }
            }
        }
    };
}

codes! {
    NoQuorum "no_quorum" Critical "The node does not reach a quorum of the voters.";
    NoLeader "no_leader" Critical "No leader is elected, or the node has not been admitted yet.";
    NoFileServer "no_file_server" Critical "The cluster has only voters, and no node that serves clients.";
    NoLogonMethod "no_logon_method" Critical "NTLM is off, and the cluster has no Kerberos keys.";
    NodeDown "node_down" Critical "A node is down.";
    FenceFailed "fence_failed" Critical "An unresponsive node cannot be fenced, so its handles, or the files that it could write, stay blocked.";
    NodeUnreachable "node_unreachable" Critical "A node is listed as up, but does not answer this node.";
    NodeNotServing "node_not_serving" Critical "A node runs, but serves no client.";
    StorageNotMounted "storage_not_mounted" Critical "A node cannot mount a CephFS, or no node owns a failover storage.";
    ShareUnavailable "share_unavailable" Critical "A node cannot serve a share.";
    ShareIncoherent "share_incoherent" Critical "The nodes' mounts of a share are not coherent, or have no locks between them. One node serves the share.";
    FloatingIpUnassigned "floating_ip_unassigned" Critical "No node has a floating IP.";
    FenceProgramMissing "fence_program_missing" Critical "A node lacks a configured fence program.";
    AuditFailing "audit_failing" Critical "A node cannot write its file audit log, or has dropped events in the last hour.";
    QuicCertificateExpired "quic_certificate_expired" Critical "The certificate of SMB over QUIC has expired.";
    HandlesLost "handles_lost" Warning "Persistent handles have expired, and no operator has acknowledged that.";
    BlocklistRestored "blocklist_restored" Warning "The blocklist entry of an evicted mount was missing, and no operator has acknowledged that.";
    NodeCrashed "node_crashed" Warning "A node has crashed or was declared dead, and no operator has acknowledged that.";
    NodeQuarantined "node_quarantined" Warning "A node takes no clients for a while, because it keeps failing.";
    FenceNotWorking "fence_not_working" Warning "A node's periodic test of the fence fails.";
    StorageOutdated "storage_outdated" Warning "A CephFS mount has an old key or old options.";
    StorageDegraded "storage_degraded" Warning "A node could not take a failover storage over, as during a resynchronization of DRBD, or the storage is changing its owner.";
    FenceMissing "fence_missing" Warning "No fence protects a continuously available share on shared storage.";
    NodeStatusUnknown "node_status_unknown" Warning "A node is reachable, but does not report its status, so its findings are missing.";
    NodeDrained "node_drained" Warning "A node is drained.";
    NodeNotStarted "node_not_started" Warning "A node has joined, but has never run.";
    NodeSlow "node_slow" Warning "A node is more than 10,000 log entries behind, or does not release a delegation.";
    NodeNameTaken "node_name_taken" Warning "A node's configured name belongs to another node.";
    ShareDegraded "share_degraded" Warning "A share's file system is full or read-only, a part of it hangs or is not served, or one of Holdfast's own files in it is refused.";
    ShareNearlyFull "share_nearly_full" Warning "Less than 5 % of a share's file system is free.";
    PoolOvercommitted "pool_overcommitted" Warning "The files of thick-provisioned shares are larger than their Ceph data pool.";
    FileSizeLimit "file_size_limit" Warning "A file has 90 % of the max_file_size of CephFS, or could not grow within the last ten minutes.";
    JournalActive "journal_active" Warning "Files are served from failover journals. Programs outside SMB see their old data.";
    JournalFailed "journal_failed" Critical "A failover journal cannot be merged, or waits for an operator. Its file cannot be opened.";
    JournalNotWorking "journal_not_working" Warning "A node could not use failover journals, so a failover to it would wait for Ceph.";
    SlowFailover "slow_failover" Warning "The CephFS layout of an open file would delay its failover by 5 s or more.";
    SnapshotsFailing "snapshots_failing" Warning "A snapshot schedule fails.";
    ClientWaiting "client_waiting" Warning "A client has waited 10 s or longer for another client.";
    DiskLow "disk_low" Warning "Less than 2 GiB is free for a node's data directory.";
    DescriptorsLow "descriptors_low" Warning "A node uses more than 80 % of its file descriptors.";
    CertificateExpiring "certificate_expiring" Warning "A node's certificate expires within 30 days.";
    CaKeyNotReplicated "ca_key_not_replicated" Warning "Fewer than two of the nodes hold the CA key.";
    UpgradeIncomplete "upgrade_incomplete" Warning "The nodes run different versions, or an old node holds the format level back.";
    SettingsDiffer "settings_differ" Warning "A setting that must be the same on all nodes differs.";
    DhcpAddress "dhcp_address" Warning "A node listens on an address that it has leased by DHCP.";
    ServiceDisabled "service_disabled" Warning "A node's systemd unit does not start at boot.";
    DataDirWritable "data_dir_writable" Warning "Every local user can write to a node's data directory.";
    IdMappingFailing "id_mapping_failing" Warning "A node cannot read the uids and gids of domain accounts from the directory.";
    AccountsUnmapped "accounts_unmapped" Warning "Domain accounts that use a node have no uid or gid in the directory.";
    QuicCertificateExpiring "quic_certificate_expiring" Warning "The certificate of SMB over QUIC expires within 30 days.";
    TransportUnavailable "transport_unavailable" Warning "A node cannot listen for SMB over QUIC or SMB Direct.";
    ShareOpen "share_open" Warning "A share has the options for Hyper-V or SQL Server, and its share permissions admit every user.";
    NoDashboardOperator "no_dashboard_operator" Warning "The group dashboard-operators exists, and has no member who can log on.";
    GmacSigning "gmac_signing" Warning "Clients offer only AES-GMAC signing, which can be forged, and need not encrypt.";
    QuicDenyUnmatched "quic_deny_unmatched" Warning "An entry of quic-deny may match no client certificate.";
    QuicPipesOpen "quic_pipes_open" Warning "QUIC clients can open management pipes, and no operator has chosen that.";
}

/// Something that is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The word of a [`Code`]; later versions add others.
    pub code: String,
    /// How much it matters.
    pub severity: Severity,
    /// The node that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The share that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub hint: String,
}

impl Finding {
    /// A finding about the whole cluster.
    pub fn new(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code: code.word().to_owned(),
            severity: code.severity(),
            node: None,
            share: None,
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// The same about a node.
    #[must_use]
    pub fn at(self, node: u64) -> Self {
        Self {
            node: Some(node),
            ..self
        }
    }

    /// The same about a share.
    #[must_use]
    pub fn of(self, share: &str) -> Self {
        Self {
            share: Some(share.to_owned()),
            ..self
        }
    }

    /// Tells whether it has this code.
    #[must_use]
    pub fn is(&self, code: Code) -> bool {
        self.code == code.word()
    }

    /// Message and hint in one line.
    #[must_use]
    pub fn line(&self) -> String {
        format!("{}: {}", self.message, self.hint)
    }
}

/// The size of a share's file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShareSpace {
    /// The share.
    pub share: String,
    /// Used and free bytes together; reserved blocks do not count.
    pub size_bytes: u64,
    /// Available to clients.
    pub free_bytes: u64,
}

impl ShareSpace {
    /// The part that is not available, rounded down.
    #[must_use]
    pub fn used_percent(&self) -> u64 {
        let used = u128::from(self.size_bytes.saturating_sub(self.free_bytes));
        u64::try_from(used * 100 / u128::from(self.size_bytes.max(1))).unwrap_or(100)
    }
}

/// The facts that only a node itself knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MachineFacts {
    /// The name in its configuration.
    pub configured_name: String,
    /// Why it serves no client, if it knows.
    pub hindrances: Vec<String>,
    /// Nodes that do not release a delegation for which its clients wait.
    pub unresponsive_holders: Vec<u64>,
    /// It has the key of the CA that issued its certificate.
    pub holds_ca_key: bool,
    /// Its addresses that expire.
    pub dhcp_addresses: Vec<IpAddr>,
    /// It runs as a systemd unit that is not enabled.
    pub is_service_disabled: bool,
    /// Every local user can write to its data directory.
    pub is_data_dir_writable: bool,
    /// Why a fence program cannot be run there.
    pub missing_fence: Option<String>,
    /// Why its file audit log is incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit_problem: Option<String>,
    /// Why it cannot read uids and gids from the directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_mapping_problem: Option<String>,
    /// Up to 20 domain accounts that have used it in the last day and lack a uid or gid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmapped_accounts: Vec<String>,
    /// Up to 20 users with their addresses, whose sessions there rely on AES-GMAC signing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gmac_clients: Vec<String>,
    /// Why it does not listen for SMB over QUIC or SMB Direct.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transport_problems: Vec<String>,
    /// Up to 20 shares that it has ceased to serve, each with up to 20 clients that lost it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped_clients: BTreeMap<String, Vec<IpAddr>>,
    /// Its open file descriptors.
    pub descriptors: u64,
    /// Their limit.
    pub descriptors_max: u64,
    /// The settings that must be the same on all nodes.
    pub settings: BTreeMap<String, String>,
    /// Its 20 fullest shares, the fullest first.
    pub fullest_shares: Vec<ShareSpace>,
    /// Up to 10 files that are open there and would fail over slowly, the slowest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_files: Vec<SlowFile>,
    /// Up to 20 shares that it does not serve because a file system has two volume ids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_id_conflicts: Vec<String>,
    /// During an upgrade: up to 20 shares that it does not serve because of their ACLs, and why.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub acl_refusals: std::collections::BTreeMap<String, String>,
    /// Up to 5 mounts inside shares to which it has denied access in the last ten minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_mounts: Vec<RefusedMount>,
    /// Up to 5 files in shares that have a name of Holdfast's, and that it does not use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untrusted_files: Vec<UntrustedFile>,
    /// Up to 20 shares in which a request has been waiting for the storage for 15 s.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled_shares: Vec<String>,
    /// Its mounts, and their limits.
    pub storage: crate::storage::StorageFacts,
}

/// A mount inside a share that a node does not serve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedMount {
    /// The name of the share.
    pub share: String,
    /// The directory on which it is mounted.
    pub mount_point: String,
    /// Why it is not served.
    pub reason: String,
}

/// A file named `.holdfast-volume…` that has the wrong type, owner or mode.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UntrustedFile {
    /// Its absolute path.
    pub path: String,
    /// What is wrong with it.
    pub cause: String,
    /// What the operator can do.
    pub remedy: String,
}

/// A file on CephFS that is open for writing, and that the MDS would take long to recover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SlowFile {
    /// The share.
    pub share: String,
    /// The path in the share.
    pub path: String,
    /// Its size, holes included.
    pub size_bytes: u64,
    /// The estimated time of the recovery.
    pub estimate_s: u64,
    /// The same with the layout that new continuously available shares get.
    pub restriped_s: u64,
}
