//! The cluster's settings, read from the records.

use admin_api::policy::{CIPHERS, DIALECTS, Policy};
use persistence_model::{ClusterOption, Network, State as Records};
use smb_types::Dialect;

/// The settings that the records have.
pub fn of_records(records: &Records) -> Policy {
    let mut all = Policy::default();
    for option in records.cluster_options() {
        match option {
            ClusterOption::MinDialect(number) => {
                let known = Dialect::ALL
                    .into_iter()
                    .find(|dialect| dialect.to_wire() == *number);
                all.min_dialect = known.map(dialect_word).unwrap_or_default().to_owned();
            }
            ClusterOption::Ciphers(numbers) => {
                all.ciphers = numbers
                    .iter()
                    .map(|number| cipher_word(*number).to_owned())
                    .collect()
            }
            ClusterOption::ReadinessIgnored(checks) => all.readiness_ignore.clone_from(checks),
            ClusterOption::NtlmOff => all.ntlm = false,
            ClusterOption::NtlmUsers(users) => all.ntlm_exceptions.extend(users.iter().cloned()),
            ClusterOption::NtlmNetworks(networks) => all
                .ntlm_exceptions
                .extend(networks.iter().map(Network::to_string)),
            ClusterOption::MapToGuest => all.map_to_guest = true,
            ClusterOption::DirectoryIds => "rfc2307".clone_into(&mut all.id_mapping),
            ClusterOption::AuditRequired => "refuse".clone_into(&mut all.audit_overflow),
            ClusterOption::AuditSyslog => all.audit_syslog = true,
            ClusterOption::AuditSize(bytes) => all.audit_size = *bytes,
            ClusterOption::AppleNfsAces => all.apple_nfs_aces = true,
            ClusterOption::CompressionOff => all.compression = false,
            ClusterOption::QuicPort(port) => all.quic_port = *port,
            ClusterOption::QuicAllow(entries) => all.quic_allow.clone_from(entries),
            ClusterOption::QuicDeny(entries) => all.quic_deny.clone_from(entries),
            // The keys are secret, and have routes of their own.
            ClusterOption::Quic(_) => all.quic_pipes = records.quic_pipes().unwrap_or(true),
            ClusterOption::QuicPipes(are_open) => all.quic_pipes = *are_open,
            ClusterOption::EncryptionDesired | ClusterOption::Storages(_) => {}
        }
    }
    all
}

/// A dialect as `min-dialect` writes it.
pub fn dialect_word(dialect: Dialect) -> &'static str {
    let mut all = Dialect::ALL.into_iter().zip(DIALECTS);
    all.find(|(known, _)| *known == dialect)
        .map_or("", |(_, word)| word)
}

/// A cipher as `ciphers` writes it.
pub fn cipher_word(number: u16) -> &'static str {
    (1..)
        .zip(CIPHERS)
        .find(|(known, _)| *known == number)
        .map_or("", |(_, word)| word)
}
