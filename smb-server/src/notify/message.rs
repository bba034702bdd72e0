//! Watched directories and changes as they travel between nodes. Pure.

use persistence_model::ShareId;
use serde::{Deserialize, Serialize};
use smb_backend::RelPath;
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};

/// A message is closed when it has this many bytes.
pub(super) const MESSAGE_BYTES: usize = 24 << 10;
/// More than an element of a message takes beside its names.
pub(super) const FIXED_BYTES: usize = 40;

/// One change: where, what, and which filters want to hear of it.
#[derive(Debug, Clone)]
pub struct NamedChange<'a> {
    /// The file or directory that changed.
    pub path: &'a RelPath,
    /// Its stream, if the stream changed.
    pub stream: Option<&'a str>,
    /// What happened.
    pub action: NotifyAction,
    /// Any of these in a watcher's filter is enough.
    pub filter: CompletionFilter,
}

/// A watched directory: all that other nodes learn of a watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(crate) share: ShareId,
    pub(crate) recursive: bool,
    /// Without regard to case, with `/`.
    pub(crate) path: String,
}

/// The beginning of a subscription, or a change of it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscription {
    /// The subscriber's incarnation and a rising number.
    pub(crate) id: (u64, u64),
    /// It takes the place of the subscriber's earlier one.
    pub(crate) is_new: bool,
    /// Each with whether it is watched from now on.
    pub(crate) directories: Vec<(Directory, bool)>,
}

/// The answer to one fetch.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// Batches with news that the subscription had before. A fetch that arrives twice takes one
    /// that no one waits for: the next answer shows the gap.
    pub(crate) before: u64,
    /// Time of the first news, from the arrival of the fetch: no clocks are compared.
    pub(crate) oldest_us: i64,
    pub(crate) news: Vec<News>,
    pub(crate) has_more: bool,
}

/// One element of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum News {
    /// Changes that belong together, as the two names of a rename do.
    Changed {
        share: ShareId,
        /// The mount through which a program made them beside SMB.
        mount: Option<u64>,
        changes: Vec<SentChange>,
    },
    /// Changes there may have gone unseen.
    Lost(Directory),
}

/// A [`NamedChange`] that owns its names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SentChange {
    /// With backslashes.
    pub(crate) path: String,
    pub(crate) stream: Option<String>,
    pub(crate) action: u32,
    pub(crate) filter: u32,
}

impl SentChange {
    pub(super) fn of(change: &NamedChange<'_>) -> Self {
        Self {
            path: change.path.to_smb(),
            stream: change.stream.map(str::to_owned),
            action: change.action.to_wire(),
            filter: change.filter.0,
        }
    }

    /// `path` is this change's, parsed.
    pub(super) fn at<'a>(&'a self, path: &'a RelPath) -> Option<NamedChange<'a>> {
        Some(NamedChange {
            path,
            stream: self.stream.as_deref(),
            action: NotifyAction::from_wire(self.action)?,
            filter: CompletionFilter(self.filter),
        })
    }
}

impl News {
    /// An upper bound of its length in a message.
    pub(super) fn bytes(&self) -> usize {
        let of_change = |change: &SentChange| {
            FIXED_BYTES + change.path.len() + change.stream.as_ref().map_or(0, String::len)
        };
        match self {
            Self::Changed { changes, .. } => changes.iter().map(of_change).sum(),
            Self::Lost(directory) => FIXED_BYTES + directory.path.len(),
        }
    }

    /// Whether saying it twice in a row adds nothing.
    pub(super) fn is_idempotent(&self) -> bool {
        match self {
            Self::Changed { changes, .. } => changes
                .iter()
                .all(|c| c.action == NotifyAction::Modified.to_wire()),
            Self::Lost(_) => true,
        }
    }
}
