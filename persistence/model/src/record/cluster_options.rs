//! Options of the cluster that came after the format of its own record was released.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smb_types::{ClientGuid, Guid};

use super::Network;
use crate::id::{NodeId, ShareId};

/// An option that is on. New ones are added at the end: the position is part of the format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ClusterOption {
    /// The oldest dialect that is accepted, by its number on the wire.
    MinDialect(u16),
    /// The ciphers that are accepted, by their numbers on the wire, the preferred one first.
    Ciphers(Vec<u16>),
    /// NTLM logons are refused.
    NtlmOff,
    /// These users may log on with NTLM all the same.
    NtlmUsers(Vec<String>),
    /// Clients in these networks may log on with NTLM all the same.
    NtlmNetworks(Vec<Network>),
    /// A logon with an unknown user name becomes a guest session.
    MapToGuest,
    /// Domain accounts have the uidNumber and gidNumber of the directory (RFC 2307).
    DirectoryIds,
    /// Audited access is refused while the audit log cannot be written.
    AuditRequired,
    /// File audit events go to syslog, too.
    AuditSyslog,
    /// Disk space of the file audit log on each node, in bytes.
    AuditSize(u64),
    /// Macs may read and change Unix permission bits through NFS entries in ACLs.
    AppleNfsAces,
    /// SMB compression is not negotiated.
    CompressionOff,
    /// SMB over QUIC is served with these keys.
    Quic(Box<QuicKeys>),
    /// The UDP port of QUIC, if it is not 443; 0: the number of each node's TCP port.
    QuicPort(u16),
    /// Only client certificates that match one of these entries are accepted.
    QuicAllow(Vec<String>),
    /// Client certificates that match one of these entries are refused.
    QuicDeny(Vec<String>),
    /// Whether QUIC clients may open named pipes. Without this option they may. From level 7.
    QuicPipes(bool),
    /// The clients that were connected when the NEGOTIATE response changed, with the response that
    /// they keep. No command sets it. From level 7.
    KeptOffers(BTreeMap<ClientGuid, NegotiateOffer>),
    /// Whether each node has a Kerberos keytab of its own, as it has last reported. From level 7.
    Keytabs(BTreeMap<NodeId, bool>),
    /// Removed shares whose lists of snapshots are kept, the oldest first. From level 7.
    RemovedShares(Vec<RemovedShare>),
    /// The path and volume id of each removed share that was the last one with its id, the latest
    /// first. From level 8.
    FormerVolumes(Vec<(String, u64)>),
    /// Sessions that can use AES-GCM are encrypted. From level 8.
    EncryptionDesired,
    /// Crashes, lost handles and nodes out of service. From level 8.
    Incidents(Box<crate::Incidents>),
    /// The failover readiness checks that this cluster need not pass. From level 8.
    ReadinessIgnored(Vec<String>),
    /// The file systems that the nodes mount themselves, by name. From level 8.
    Storages(BTreeMap<String, crate::ManagedStorage>),
    /// Evicted mounts, and the times of share outages. From level 8.
    StorageHistory(Box<crate::StorageHistory>),
    /// The failover journals. From level 8.
    Journals(Box<crate::Journals>),
}

/// A removed share that had snapshots.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RemovedShare {
    pub(crate) id: ShareId,
    pub(crate) name: String,
    /// The marker of its directory, and the CRC-32 of the path.
    pub(crate) directory: (Guid, u32),
}

impl ClusterOption {
    /// False for what the cluster records by itself.
    #[must_use]
    pub const fn is_setting(&self) -> bool {
        !matches!(
            self,
            Self::KeptOffers(_)
                | Self::Keytabs(_)
                | Self::RemovedShares(_)
                | Self::FormerVolumes(_)
                | Self::Incidents(_)
                | Self::StorageHistory(_)
                | Self::Journals(_)
        )
    }
}

/// The part of a NEGOTIATE response that depends on the configuration, and that clients remember.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct NegotiateOffer {
    /// SMB2_GLOBAL_CAP_DFS.
    pub has_dfs: bool,
    /// SMB2_NEGOTIATE_SIGNING_REQUIRED.
    pub requires_signing: bool,
}

/// The certificates and secrets of SMB over QUIC.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuicKeys {
    /// The server's certificate chain, as PEM.
    pub chain: String,
    /// Its private key, as PEM.
    pub key: String,
    /// The authorities of client certificates, as PEM; empty: clients need no certificate.
    pub client_authorities: String,
    /// The source of the keys for stateless resets. It outlasts a renewal of the certificate.
    pub reset_secret: [u8; 32],
}

impl std::fmt::Debug for QuicKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuicKeys").finish_non_exhaustive()
    }
}

/// The options of the cluster; there is no record without any.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterOptions {
    /// The options that are on.
    pub on: BTreeSet<ClusterOption>,
}
