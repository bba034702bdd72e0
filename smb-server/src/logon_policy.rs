//! The dialects, ciphers and logon methods that the operator accepts.

use std::net::IpAddr;

use persistence_model::{ClusterOption, State};
use smb_auth::CipherId;
use smb_types::{Dialect, upcase::eq_ignore_case};

/// Ciphers by preference. 128 bits come first: with 256-bit ones, clients disagree about the length
/// of signing keys.
const CIPHERS: [CipherId; 4] = [
    CipherId::Aes128Gcm,
    CipherId::Aes256Gcm,
    CipherId::Aes128Ccm,
    CipherId::Aes256Ccm,
];

/// Tells whether a dialect is not older than the minimum.
pub(crate) fn allows_dialect(state: &State, dialect: Dialect) -> bool {
    !state.cluster_options().any(
        |option| matches!(option, ClusterOption::MinDialect(least) if dialect.to_wire() < *least),
    )
}

/// The accepted ciphers, the preferred one first.
pub(crate) fn ciphers(state: &State) -> Vec<CipherId> {
    let known = |number: &u16| {
        CIPHERS
            .into_iter()
            .find(|cipher| cipher.to_wire() == *number)
    };
    let chosen = state.cluster_options().find_map(|option| match option {
        ClusterOption::Ciphers(numbers) => Some(numbers.iter().filter_map(known).collect()),
        _ => None,
    });
    chosen.unwrap_or_else(|| CIPHERS.to_vec())
}

/// Tells whether a user, named without a domain, may log on with NTLM from an address.
#[must_use]
pub fn allows_ntlm(state: &State, user: &str, address: IpAddr) -> bool {
    let user = user.split('@').next().unwrap_or(user);
    !state.cluster_has(&ClusterOption::NtlmOff)
        || state.cluster_options().any(|option| match option {
            ClusterOption::NtlmUsers(users) => users.iter().any(|name| eq_ignore_case(name, user)),
            ClusterOption::NtlmNetworks(all) => all.iter().any(|network| network.contains(address)),
            _ => false,
        })
}

/// The name for which an RPC client gets its Kerberos ticket.
// windows: its VSS provider and its witness client ask for this name before they bind.
#[must_use]
pub fn rpc_principal(state: &State, server_name: &str) -> String {
    match state.domain() {
        Some(domain) => format!("{}@{}", domain.account, domain.realm),
        None => format!("host/{server_name}"),
    }
}
