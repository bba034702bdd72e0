//! What can be wrong with the configuration file.

use std::{io, net::SocketAddr, path::PathBuf};

use smb_server::limits::LimitError;

use super::{
    BREAK_MS_MIN, HOOK_MS_MAX, LEASE_MS_MAX, LEASE_MS_MIN, SILENCE_MS_MAX, SILENCE_MS_MIN,
};

/// Why a configuration file is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("{}", format!("{source}{hint}").trim_end())]
    Syntax {
        source: Box<toml::de::Error>,
        hint: String,
    },
    #[error(
        "silence.connection_ms must be {SILENCE_MS_MIN} to {SILENCE_MS_MAX}, but is \
                 {0}"
    )]
    Silence(u32),
    #[error(
        "silence.break_ms must be {BREAK_MS_MIN} to silence.connection_ms \
                 ({connection_ms}), but is {break_ms}"
    )]
    BreakSilence { connection_ms: u32, break_ms: u32 },
    #[error("name must have 1 to 63 characters")]
    Name,
    #[error("listen.smb must name at least one address, like \"192.0.2.1:445\"")]
    NoSmbAddress,
    #[error(
        "{0} under [listen] has port 0; specify a fixed port, so that other \
                     nodes and clients can connect"
    )]
    NoPort(SocketAddr),
    #[error("{0} appears twice under [listen]; give each service its own port")]
    AddressTwice(SocketAddr),
    #[error(
        "{0} under [listen] is not an address that others can connect to; \
                     specify a concrete address"
    )]
    UnspecifiedAddress(SocketAddr),
    #[error("hooks.timeout_ms must be 1 to {HOOK_MS_MAX}")]
    HookTimeout,
    #[error("takeover.quarantine_s must be 0 to 86400")]
    Quarantine,
    #[error("takeover.lease_ms must be {LEASE_MS_MIN} to {LEASE_MS_MAX}")]
    Lease,
    #[error("smb.direct_memory_mib must be at least 16")]
    DirectMemory,
    #[error("smb.buffer_memory_mib must be at least 128")]
    BufferMemory,
    #[error(transparent)]
    Limits(LimitError),
    #[error("{setting}: {source}")]
    Path {
        setting: &'static str,
        source: PathError,
    },
    #[error(transparent)]
    WorkingDirectory(io::Error),
}

/// Why a path in the configuration is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum PathError {
    #[error("the path is empty: write one like /var/lib/holdfast")]
    Empty,
    #[error(
        "{0:?} needs a shell: the service expands neither ~ nor variables; write the absolute path, like /var/lib/holdfast"
    )]
    NeedsShell(PathBuf),
    #[error(transparent)]
    WorkingDirectory(io::Error),
}
