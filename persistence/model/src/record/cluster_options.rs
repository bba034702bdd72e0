//! The options of the cluster that an operator sets, beside the settings in its own record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Network;
use crate::numbered::numbered_enum;

numbered_enum! {
    /// An option that is on. Its number is part of the format. The next free number is 27.
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum ClusterOption {
        /// The oldest dialect that is accepted, by its number on the wire.
        MinDialect(u16) = 0,
        /// The ciphers that are accepted, by their numbers on the wire, the preferred one first.
        Ciphers(Vec<u16>) = 1,
        /// NTLM logons are refused.
        NtlmOff = 2,
        /// These users may log on with NTLM all the same.
        NtlmUsers(Vec<String>) = 3,
        /// Clients in these networks may log on with NTLM all the same.
        NtlmNetworks(Vec<Network>) = 4,
        /// A logon with an unknown user name becomes a guest session.
        MapToGuest = 5,
        /// Domain accounts have the uidNumber and gidNumber of the directory (RFC 2307).
        DirectoryIds = 6,
        /// Audited access is refused while the audit log cannot be written.
        AuditRequired = 7,
        /// File audit events go to syslog, too.
        AuditSyslog = 8,
        /// Disk space of the file audit log on each node, in bytes.
        AuditSize(u64) = 9,
        /// Macs may read and change Unix permission bits through NFS entries in ACLs.
        AppleNfsAces = 10,
        /// SMB compression is not negotiated.
        CompressionOff = 11,
        /// SMB over QUIC is served with these keys.
        Quic(Box<QuicKeys>) = 12,
        /// The UDP port of QUIC, if it is not 443; 0: the number of each node's TCP port.
        QuicPort(u16) = 13,
        /// Only client certificates that match one of these entries are accepted.
        QuicAllow(Vec<String>) = 14,
        /// Client certificates that match one of these entries are refused.
        QuicDeny(Vec<String>) = 15,
        /// Whether QUIC clients may open named pipes. Without this option they may.
        QuicPipes(bool) = 16,
        /// Sessions that can use AES-GCM are encrypted.
        EncryptionDesired = 21,
        /// The failover readiness checks that this cluster need not pass.
        ReadinessIgnored(Vec<String>) = 23,
        /// The file systems that the nodes mount themselves, by name.
        Storages(BTreeMap<String, crate::ManagedStorage>) = 24,
    }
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
