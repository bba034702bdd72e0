//! The further settings of the cluster, between their form in the admin API and in the records.

use std::{mem::discriminant, str::FromStr};

use admin_api::{
    options::OptionError,
    policy::{CIPHERS, Policy, PolicyChange},
};
use holdfast_base::policy::{dialect_word, of_records};
use holdfast_network::quic::{access::Unmatched, keys};
use persistence_model::{ClusterOption, Command, Network, State as Records};
use smb_types::Dialect;

/// Why a change of the settings is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum PolicyError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("{0}")]
    Network(<Network as FromStr>::Err),
    #[error("ntlm-exceptions: write {0} without its domain")]
    UserWithDomain(String),
    #[error("quic-deny={entry} {cause}: {remedy}")]
    DeniesNothing {
        entry: String,
        cause: &'static str,
        remedy: &'static str,
    },
}

fn to_records(all: &Policy) -> Result<Vec<ClusterOption>, PolicyError> {
    let default = Policy::default();
    let mut newer = Dialect::ALL.into_iter().skip(1);
    let dialect = newer.find(|dialect| dialect_word(*dialect) == all.min_dialect);
    let number = |word: &String| {
        (1..)
            .zip(CIPHERS)
            .find(|(_, known)| *known == word)
            .map(|(number, _)| number)
    };
    let (mut users, mut networks) = (Vec::new(), Vec::new());
    for who in &all.ntlm_exceptions {
        match who.parse::<Network>() {
            Ok(network) => networks.push(network),
            Err(because) if who.contains(['/', ':']) => return Err(PolicyError::Network(because)),
            Err(_) if who.contains(['\\', '@']) => {
                return Err(PolicyError::UserWithDomain(who.clone()));
            }
            Err(_) => users.push(who.clone()),
        }
    }
    let options = [
        (!all.readiness_ignore.is_empty())
            .then(|| ClusterOption::ReadinessIgnored(all.readiness_ignore.clone())),
        dialect.map(|dialect| ClusterOption::MinDialect(dialect.to_wire())),
        (!all.ciphers.is_empty())
            .then(|| ClusterOption::Ciphers(all.ciphers.iter().filter_map(number).collect())),
        (!users.is_empty()).then_some(ClusterOption::NtlmUsers(users)),
        (!networks.is_empty()).then_some(ClusterOption::NtlmNetworks(networks)),
        (!all.ntlm).then_some(ClusterOption::NtlmOff),
        all.map_to_guest.then_some(ClusterOption::MapToGuest),
        (all.id_mapping != default.id_mapping).then_some(ClusterOption::DirectoryIds),
        (all.audit_overflow != default.audit_overflow).then_some(ClusterOption::AuditRequired),
        all.audit_syslog.then_some(ClusterOption::AuditSyslog),
        (all.audit_size != default.audit_size).then_some(ClusterOption::AuditSize(all.audit_size)),
        all.apple_nfs_aces.then_some(ClusterOption::AppleNfsAces),
        (!all.compression).then_some(ClusterOption::CompressionOff),
        (all.quic_port != default.quic_port).then_some(ClusterOption::QuicPort(all.quic_port)),
        (!all.quic_allow.is_empty()).then(|| ClusterOption::QuicAllow(all.quic_allow.clone())),
        (!all.quic_deny.is_empty()).then(|| ClusterOption::QuicDeny(all.quic_deny.clone())),
    ];
    Ok(options.into_iter().flatten().collect())
}

/// The switches that lead from some options to others. One with a new value is not switched off in
/// between.
pub(super) fn switches<T: Clone + PartialEq>(before: &[T], wanted: &[T]) -> Vec<(T, bool)> {
    let new = wanted.iter().filter(|option| !before.contains(option));
    let gone = before.iter().filter(|old| {
        wanted
            .iter()
            .all(|option| discriminant(option) != discriminant(*old))
    });
    new.map(|option| (option.clone(), true))
        .chain(gone.map(|option| (option.clone(), false)))
        .collect()
}

/// The commands that carry a change out.
///
/// # Errors
/// A value is wrong, or not all nodes know these settings yet.
pub(super) fn commands(
    change: &PolicyChange,
    records: &Records,
) -> Result<Vec<Command>, PolicyError> {
    let before = of_records(records);
    let wanted = before.clone().with(change.checked()?);
    let switches = switches(&to_records(&before)?, &to_records(&wanted)?).into_iter();
    let mut commands: Vec<_> = switches
        .map(|(option, on)| Command::ClusterOptionSet(option, on))
        .collect();
    check_new_denials(&before, &wanted, records)?;
    // The first choice is stored even if it changes nothing: it ends the finding `quic_pipes_open`.
    let pipes = change
        .quic_pipes
        .filter(|it| records.quic_pipes() != Some(*it));
    let pipes = pipes.map(|it| Command::ClusterOptionSet(ClusterOption::QuicPipes(it), true));
    commands.extend(pipes);
    Ok(commands)
}

/// Refuses a new entry of `quic-deny` that no client can match.
fn check_new_denials(
    before: &Policy,
    wanted: &Policy,
    records: &Records,
) -> Result<(), PolicyError> {
    let Some(keys) = keys::of_records(records) else {
        return Ok(());
    };
    for entry in wanted
        .quic_deny
        .iter()
        .filter(|it| !before.quic_deny.contains(it))
    {
        if let Some(certain @ (Unmatched::NoClientCa | Unmatched::NoSuchIssuer)) =
            Unmatched::of(entry, keys)
        {
            let (cause, remedy) = certain.explained();
            return Err(PolicyError::DeniesNothing {
                entry: entry.clone(),
                cause,
                remedy,
            });
        }
    }
    Ok(())
}
