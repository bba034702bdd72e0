//! Share: the local side of a share record, with the file system below it (MS-SMB2 3.3.1.6).

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{FileKey, NameClaim, ShareId};
use smb_backend::{Capabilities, DescriptorStore, StorageProbe};

use super::{
    features::{Features, LiveShare},
    share_io::ShareIo,
};
use crate::access::{Names, Reached, ShareRules};

/// What kind of thing a share gives.
#[derive(Debug, Clone)]
pub(crate) enum ShareKind {
    /// Files, and what the share itself allows.
    Disk(Arc<Names>, Arc<ShareRules>),
    /// IPC$: named pipes.
    Pipe,
}

/// A share as this node serves it. Replaced, not changed, when its record changes.
#[derive(Debug, Clone)]
pub struct Share {
    /// The record's id. 0 for IPC$.
    pub share_id: ShareId,
    /// Names the file system's root: shares of one directory arbitrate against each other, and
    /// every node says the same.
    pub volume: u64,
    /// The name as configured.
    pub name: String,
    /// The directory below it, as its record had it; empty for IPC$.
    pub(crate) directory: String,
    /// Files or pipes.
    pub(crate) kind: ShareKind,
    /// Share.IsCA.
    pub is_ca: bool,
    /// Announced as SCALEOUT: no more than R leases.
    pub is_scaleout: bool,
    /// Its calls into the file system; None for IPC$.
    pub(crate) io: Option<Arc<ShareIo>>,
    pub(crate) log_writers: super::queue_depth::SharedLogWriters,
    /// One node owns it: clients on others are told to go there.
    pub is_asymmetric: bool,
    /// What follows the record at once: all that stand for the share have the same.
    pub(crate) live: Arc<LiveShare>,
}

impl Share {
    /// IPC$.
    pub(super) fn ipc() -> Self {
        Self {
            share_id: ShareId(0),
            volume: 0,
            name: "IPC$".to_owned(),
            directory: String::new(),
            kind: ShareKind::Pipe,
            io: None,
            log_writers: Default::default(),
            is_ca: false,
            is_scaleout: false,
            is_asymmetric: false,
            live: Arc::default(),
        }
    }

    /// The file system below it, as far as its names go.
    #[must_use]
    pub(crate) fn names(&self) -> Option<&Arc<Names>> {
        match &self.kind {
            ShareKind::Disk(names, _) => Some(names),
            ShareKind::Pipe => None,
        }
    }

    /// Where it keeps security descriptors; None for IPC$.
    #[must_use]
    pub fn descriptor_store(&self) -> Option<DescriptorStore> {
        self.names().map(|names| names.descriptor_store())
    }

    /// What the file system below it can do; None for IPC$.
    #[must_use]
    pub fn capabilities(&self) -> Option<Capabilities> {
        self.names().map(|names| names.capabilities().clone())
    }

    /// Repeats a probe of its capabilities that was incomplete. May block.
    pub fn probe_again(&self) {
        self.names().inspect(|names| names.probe_again());
    }

    /// The quotas of its file system, if it keeps any. May block.
    #[must_use]
    pub fn quotas(&self) -> Option<Arc<dyn smb_backend::Quotas>> {
        self.names()?.quotas()
    }

    /// Tells whether its file system is one that other machines use, too.
    pub(crate) fn is_on_shared_storage(&self) -> bool {
        self.names()
            .is_some_and(|names| names.capabilities().shared)
    }

    /// Finds out whether its storage answers; does not return while that hangs.
    #[must_use]
    pub fn probe_storage(&self) -> StorageProbe {
        self.names()
            .map_or(StorageProbe::Unknown, |names| names.probe_storage())
    }

    /// What the share itself allows.
    #[must_use]
    pub(crate) fn rules(&self) -> Option<&Arc<ShareRules>> {
        match &self.kind {
            ShareKind::Disk(_, rules) => Some(rules),
            ShareKind::Pipe => None,
        }
    }

    /// The name under which the records know a file of this share.
    #[must_use]
    pub fn file_key(&self, key: smb_backend::FileKey) -> FileKey {
        FileKey {
            volume: key.volume,
            inode: key.inode,
            generation: key.generation,
            stream: key.stream,
        }
    }

    /// What the records call a name that is about to be given; None for the root.
    pub(crate) fn claim(&self, at: &Reached) -> Option<NameClaim> {
        Some(NameClaim::new(self.folder(at)?, at.path().file_name()?))
    }

    /// The directory that holds a name.
    pub(crate) fn folder(&self, at: &Reached) -> Option<persistence_model::FileKey> {
        Some(self.file_key(at.directory()?))
    }

    /// Share.EncryptData: requests in clear are refused, also on trees that were connected before.
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.live.encrypts.load(Ordering::Acquire)
    }

    /// Its options as they are now.
    pub(crate) fn features(&self) -> Arc<Features> {
        self.live.features()
    }

    /// Tells whether this is IPC$.
    #[must_use]
    pub fn is_ipc(&self) -> bool {
        matches!(self.kind, ShareKind::Pipe)
    }
}
