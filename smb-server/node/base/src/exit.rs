//! How a command of the program ends when it fails: one sentence that says what was wrong and what
//! to do, and an exit code (sysexits.h).

use std::fmt;

use admin_api::{
    InvalidSecret,
    client::{ClientError, ErrorKind},
};
use persistence::{OpenError, StartError};

/// Invalid command-line arguments.
pub const USAGE: u8 = 64;
/// Invalid input, a refused request, or corrupt data.
pub const DATA: u8 = 65;
/// A file or directory is missing.
pub const NO_INPUT: u8 = 66;
/// A node is unreachable or out of service, or an operation did not finish in time.
pub const UNAVAILABLE: u8 = 69;
/// A file or directory already exists, or cannot be created.
pub const CANNOT_CREATE: u8 = 73;
/// An I/O error, such as a full disk or a corrupt database.
pub const IO: u8 = 74;
/// The cluster has no quorum. Nothing was changed; try again later.
pub const NO_MAJORITY: u8 = 75;
/// Permission denied.
pub const NO_PERMISSION: u8 = 77;
/// The configuration is invalid or conflicts with the machine; `doctor` found a fault.
pub const CONFIG: u8 = 78;

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The process's exit code.
    pub code: u8,
    /// For the person at the terminal.
    pub message: String,
}

impl Failure {
    /// Makes one.
    pub fn new(code: u8, message: impl fmt::Display) -> Self {
        Self {
            code,
            message: message.to_string(),
        }
    }

    /// A failure with a path in it; the code follows from the error.
    #[must_use]
    pub fn file(what: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        use std::io::ErrorKind;
        let (code, hint) = match error.kind() {
            ErrorKind::NotFound => (NO_INPUT, "; create it or specify another one"),
            ErrorKind::PermissionDenied => (
                NO_PERMISSION,
                "; grant this user permission, or run as another user",
            ),
            ErrorKind::StorageFull => (IO, "; free space on that disk"),
            _ => (IO, ""),
        };
        Self::new(
            code,
            format!("cannot {what} {}: {error}{hint}", path.display()),
        )
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let code = match error.kind {
            ErrorKind::Unreachable => UNAVAILABLE,
            ErrorKind::NoMajority => NO_MAJORITY,
            ErrorKind::NotPermitted => NO_PERMISSION,
            ErrorKind::Refused => DATA,
        };
        Self::new(code, error.message)
    }
}

impl From<InvalidSecret> for Failure {
    fn from(error: InvalidSecret) -> Self {
        Self::new(DATA, error.to_string())
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let code = match &error {
            OpenError::Start(StartError::AddressInUse { .. }) => UNAVAILABLE,
            OpenError::Config(_) => CONFIG,
            _ => IO,
        };
        Self::new(code, error.to_string())
    }
}
