//! The variants of the command Freshness, and their classes. `freshness.rs` applies them.

use serde::{Deserialize, Serialize};
use smb_types::FileTime;

use crate::class::Class;
use crate::id::{FileKey, Incarnation, OpenId, SessionId};

/// A statement about the changes of a file. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FreshnessCommand {
    /// An open is about to change its file. → Done | Refused
    Change(OpenId, ChangeOf),
    /// This incarnation has seen a local program change a file. Breaks all leases. → Done
    ChangedLocally(FileKey, Incarnation),
    /// Begins to record the time of the last change of an open's file. → Done | Refused
    ProposeTime(OpenId, FileTime, Incarnation),
    /// The file still had that time after the proposal was answered. → Done | Refused
    ConfirmTime(OpenId, FileTime, Incarnation),
    /// Records those times for opens that cache writes, when their session has stopped. → Done
    FinalTimes(SessionId, Vec<(OpenId, FileTime)>),
}

/// What a request changes. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangeOf {
    /// Bytes or the size.
    Data,
    /// Only the times.
    Times,
}

impl FreshnessCommand {
    /// A forgotten time only hides a local change. The others, forgotten, would admit a stale write
    /// or refuse a reclaim.
    pub(crate) const fn class(&self) -> Class {
        match self {
            Self::Change(..) | Self::ChangedLocally(..) => Class::Persistent,
            Self::ProposeTime(..) | Self::ConfirmTime(..) | Self::FinalTimes(..) => Class::Volatile,
        }
    }
}
