//! Whose fault it is: a refusal goes to the client as an NTSTATUS, a disconnect ends the
//! connection.
//!
//! Knows nothing of the messages that carry them.

use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use persistence_model::Outcome;
use smb_types::NtStatus;

use crate::rate_limit::PerMinute;

/// A request is answered with an error response (MS-SMB2 2.2.2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The status the client gets.
    pub status: NtStatus,
    /// Why, for the log: short, with the section if a rule of the specification says so.
    pub because: &'static str,
    /// Error data (a needed size, a symbolic link, …); empty for most.
    pub data: Bytes,
    /// ErrorId of the error context that wraps `data` in 3.1.1 (0 is the default one).
    pub error_id: u32,
    /// The body of the command's normal response, for the few errors that carry one (copychunk
    /// limits, buffer overflow).
    pub body: Option<Vec<u8>>,
}

impl Refusal {
    /// Makes a refusal without data.
    #[must_use]
    pub const fn new(status: NtStatus, because: &'static str) -> Self {
        Self {
            status,
            because,
            data: Bytes::new(),
            error_id: 0,
            body: None,
        }
    }

    /// Makes a refusal with error data.
    #[must_use]
    pub fn with_data(status: NtStatus, because: &'static str, data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            ..Self::new(status, because)
        }
    }

    /// Makes a refusal whose reply has the command's normal body (encoded, without header).
    #[must_use]
    pub fn with_body(status: NtStatus, because: &'static str, body: Vec<u8>) -> Self {
        Self {
            body: Some(body),
            ..Self::new(status, because)
        }
    }

    /// The request's bytes make no sense.
    #[must_use]
    pub const fn invalid(because: &'static str) -> Self {
        Self::new(NtStatus::INVALID_PARAMETER, because)
    }
}

impl From<NtStatus> for Refusal {
    fn from(status: NtStatus) -> Self {
        Self::new(status, "")
    }
}

/// What the records say to a command that has no grant.
///
/// # Errors
/// The status of a refusal; FILE_NOT_AVAILABLE for a rejection, which only a stale node gets.
pub(crate) fn check_outcome(outcome: &Outcome) -> Result<(), Refusal> {
    match outcome {
        Outcome::Refused(status) => Err(Refusal::new(*status, "the records refuse")),
        Outcome::Rejected(_) => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the records reject this node's command",
        )),
        _ => Ok(()),
    }
}

/// The connection must go: what came over it cannot be trusted or understood.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{because}")]
pub struct Disconnect {
    /// Why, for the log.
    pub because: &'static str,
}

impl Disconnect {
    /// Names the reason.
    #[must_use]
    pub const fn because(because: &'static str) -> Self {
        Self { because }
    }
}

/// How a request can end other than well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The client gets an error response.
    Refused(Refusal),
    /// The client gets nothing any more.
    Disconnect(Disconnect),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Disconnect> for Failure {
    fn from(disconnect: Disconnect) -> Self {
        Self::Disconnect(disconnect)
    }
}

impl From<smb_proto::DecodeError> for Refusal {
    fn from(error: smb_proto::DecodeError) -> Self {
        // A body that would end the connection is found by the dispatcher; here only statuses are
        // left.
        Self::new(
            error.status().unwrap_or(NtStatus::INVALID_PARAMETER),
            "malformed request",
        )
    }
}

/// A status that no error of a file system stands for.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Status(NtStatus);

/// The error with which a wrapper of a file gives its client this status.
pub(crate) fn refused_by_file(status: NtStatus) -> smb_backend::BackendError {
    smb_backend::BackendError::Io {
        op: "a change",
        path: String::new(),
        source: std::io::Error::other(Status(status)),
    }
}

impl From<smb_backend::BackendError> for Refusal {
    fn from(error: smb_backend::BackendError) -> Self {
        if let smb_backend::BackendError::Io { source, .. } = &error
            && let Some(Status(status)) = source.get_ref().and_then(|inner| inner.downcast_ref())
        {
            return Self::new(*status, "the file does not take this");
        }
        if error.is_failure_of_storage() {
            tell_of_failure(&error);
        }
        Self::new(error.status(), "the file system refused")
    }
}

/// Log lines about failing storage per minute.
const FAILURES_PER_MINUTE: u32 = 20;

/// The client sees a status only; the operator needs the call and the error number.
fn tell_of_failure(error: &smb_backend::BackendError) {
    static LINES: Mutex<Option<PerMinute>> = Mutex::new(None);
    let left_out = LINES
        .lock()
        .get_or_insert_with(|| PerMinute::new(FAILURES_PER_MINUTE))
        .take(Instant::now());
    if let Some(left_out) = left_out {
        tracing::warn!(%error, left_out, "the file system of a share failed a request: check its server, its free space and its mount");
    }
}
