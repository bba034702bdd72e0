//! The audit of file access: who opened, read, changed, renamed or deleted what, and who was
//! refused. One typed event for each, made by `fs/audit.rs` on shares that ask for it.
//!
//! Knows no file format and no queue: the program's [`FileAuditLog`] has those.

use std::{fmt::Debug, net::SocketAddr, sync::Arc};

use futures::future::BoxFuture;
use persistence_model::Audited;
use smb_types::{AccessMask, FileTime, NtStatus};

use crate::state::User;

/// What a client did, or tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A tree connect; only refused ones are reported.
    Connect,
    /// An open of an existing file for more than its attributes.
    Open,
    /// A handle was taken up again, perhaps at another node.
    Reconnect,
    /// A new file, directory or stream.
    Create,
    /// An open that discards the data.
    Overwrite,
    /// The first read or listing through a handle.
    Read,
    /// The first change of data or size through a handle.
    Write,
    /// A change of times, attributes or extended attributes.
    SetAttributes,
    /// A rename.
    Rename,
    /// A new hard link.
    Link,
    /// The file was marked for deletion.
    Delete,
    /// That mark was taken back.
    CancelDelete,
    /// A change of owner, ACL or mode.
    Permissions,
}

impl Operation {
    /// All of them.
    pub const ALL: [Self; 13] = [
        Self::Connect,
        Self::Open,
        Self::Reconnect,
        Self::Create,
        Self::Overwrite,
        Self::Read,
        Self::Write,
        Self::SetAttributes,
        Self::Rename,
        Self::Link,
        Self::Delete,
        Self::CancelDelete,
        Self::Permissions,
    ];

    /// As the log writes it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Open => "open",
            Self::Reconnect => "reconnect",
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::Read => "read",
            Self::Write => "write",
            Self::SetAttributes => "set-attributes",
            Self::Rename => "rename",
            Self::Link => "link",
            Self::Delete => "delete",
            Self::CancelDelete => "cancel-delete",
            Self::Permissions => "permissions",
        }
    }

    /// The value of the share option that asks for it.
    pub(crate) const fn kind(self) -> Audited {
        match self {
            Self::Connect | Self::Open | Self::Reconnect => Audited::Open,
            Self::Read => Audited::Read,
            Self::Create | Self::Overwrite | Self::Write | Self::SetAttributes => Audited::Write,
            Self::Rename | Self::Link => Audited::Rename,
            Self::Delete | Self::CancelDelete => Audited::Delete,
            Self::Permissions => Audited::Permissions,
        }
    }
}

/// One access, or the attempt.
#[derive(Debug, Clone)]
pub struct FileEvent {
    /// When it ended.
    pub time: FileTime,
    /// Who asked.
    pub user: Arc<User>,
    /// From where.
    pub client: SocketAddr,
    /// Through which share.
    pub share: String,
    /// The path below the share's directory, with backslashes and perhaps `:stream`.
    pub path: String,
    /// What was asked.
    pub operation: Operation,
    /// The new name of a rename or link.
    pub new_path: Option<String>,
    /// The rights that an open got, or was refused.
    pub access: Option<AccessMask>,
    /// SUCCESS, or why it was refused.
    pub status: NtStatus,
}

/// Where events are recorded.
pub trait FileAuditLog: Send + Sync + Debug {
    /// Tells whether an event would be recorded now.
    fn is_accepting(&self) -> bool;

    /// Why events are being lost, or were lately; for the operator.
    fn problem(&self) -> Option<String>;

    /// Records an event, or drops and counts it. Never blocks.
    fn record(&self, event: FileEvent);

    /// Records an event whatever the queue holds. The result is ready when the event is on disk.
    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()>;
}
