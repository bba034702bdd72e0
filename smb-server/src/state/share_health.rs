//! Health of the file systems under this node's shares, and whether the node serves each share.
//!
//! Running the checks and acting on the result is the caller's business.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use parking_lot::Mutex;
use persistence_model::{Share as ShareRecord, ShareId, ShareTrouble};
use smb_backend::{BackendError, RootStatus};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Health of one share.
#[derive(Debug, Default)]
struct Entry {
    /// Result of the last check.
    trouble: Option<ShareTrouble>,
    is_checked: bool,
    /// A deletion could not be carried out here: another node must be assigned.
    needs_handover: bool,
    /// A request has found its descriptors dead.
    needs_probe: bool,
    /// The clients that lost the share here when it ceased to be served.
    dropped_clients: BTreeSet<IpAddr>,
}

/// Health of all shares at this node. A share without an entry is healthy.
#[derive(Debug, Default)]
pub struct ShareHealth {
    shares: Mutex<BTreeMap<ShareId, Entry>>,
    check_requested: Notify,
    /// Shares of which a check was asked for.
    to_check: Mutex<BTreeSet<ShareId>>,
    has_to_check: Notify,
    /// Wakes all waiters when the owner of a failover storage, or its service, may have changed.
    pub(crate) owners: Notify,
    /// The node stops, so nothing wakes them any more.
    pub(crate) events_ended: CancellationToken,
}

impl ShareHealth {
    /// The present trouble of a share.
    #[must_use]
    pub fn trouble(&self, share: ShareId) -> Option<ShareTrouble> {
        self.shares
            .lock()
            .get(&share)
            .and_then(|entry| entry.trouble)
    }

    /// Whether this node serves the share.
    #[must_use]
    pub fn is_served(&self, share: ShareId) -> bool {
        self.trouble(share).is_none_or(ShareTrouble::is_served)
    }

    /// Records the result of a check; returns the trouble before it.
    pub fn record_check(
        &self,
        share: ShareId,
        trouble: Option<ShareTrouble>,
    ) -> Option<ShareTrouble> {
        let mut all = self.shares.lock();
        let entry = all.entry(share).or_default();
        entry.is_checked = true;
        if trouble.is_none_or(ShareTrouble::is_served) {
            entry.dropped_clients.clear();
        }
        std::mem::replace(&mut entry.trouble, trouble)
    }

    /// Remembers clients that were disconnected from a share, until it is served again.
    pub fn note_dropped(&self, share: ShareId, clients: &BTreeSet<IpAddr>) {
        self.shares
            .lock()
            .entry(share)
            .or_default()
            .dropped_clients
            .extend(clients);
    }

    /// Those clients, once: they are being sent to another node.
    pub fn take_dropped(&self, share: ShareId) -> BTreeSet<IpAddr> {
        let mut all = self.shares.lock();
        (all.get_mut(&share)).map_or_default(|it| std::mem::take(&mut it.dropped_clients))
    }

    /// Those clients, up to a number for each share.
    #[must_use]
    pub fn dropped_clients(&self, most: usize) -> Vec<(ShareId, Vec<IpAddr>)> {
        let all = self.shares.lock();
        let concerned = all.iter().filter(|(_, it)| !it.dropped_clients.is_empty());
        let first = |it: &Entry| it.dropped_clients.iter().copied().take(most).collect();
        concerned.map(|(id, it)| (*id, first(it))).collect()
    }

    /// Whether the share has had its first check.
    #[must_use]
    pub fn is_checked(&self, share: ShareId) -> bool {
        self.shares
            .lock()
            .get(&share)
            .is_some_and(|it| it.is_checked)
    }

    /// Requests another node for a deletion in a share that is not served here.
    pub(crate) fn request_handover(&self, share: ShareId) {
        self.shares.lock().entry(share).or_default().needs_handover = true;
        self.request_check_of(share);
        self.check_requested.notify_one();
    }

    /// Takes the request for another node, if there is one.
    pub fn take_handover(&self, share: ShareId) -> bool {
        self.shares
            .lock()
            .get_mut(&share)
            .is_some_and(|entry| std::mem::take(&mut entry.needs_handover))
    }

    /// Requests a check that also writes to the share's storage.
    pub(crate) fn request_probe_of(&self, share: ShareId) {
        self.shares.lock().entry(share).or_default().needs_probe = true;
        self.request_check_of(share);
    }

    /// Takes the request for such a check, if there is one.
    pub fn take_probe_request(&self, share: ShareId) -> bool {
        self.shares
            .lock()
            .get_mut(&share)
            .is_some_and(|entry| std::mem::take(&mut entry.needs_probe))
    }

    /// Removes a deleted share.
    pub(crate) fn remove(&self, share: ShareId) {
        self.shares.lock().remove(&share);
    }

    /// Requests a check of one share now.
    pub fn request_check_of(&self, share: ShareId) {
        self.to_check.lock().insert(share);
        self.has_to_check.notify_one();
    }

    /// Waits for [`Self::request_check_of`]; one caller at a time.
    pub async fn share_to_check(&self) -> ShareId {
        loop {
            let share = self.to_check.lock().pop_first();
            match share {
                Some(share) => return share,
                None => self.has_to_check.notified().await,
            }
        }
    }

    /// Requests a check of all shares now.
    pub fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Waits for [`Self::request_check`].
    pub async fn check_requested(&self) {
        self.check_requested.notified().await;
    }
}

/// The trouble of a share whose root has this status.
#[must_use]
pub fn diagnose(
    share: &ShareRecord,
    root: &Result<RootStatus, BackendError>,
) -> Option<ShareTrouble> {
    let root = match root {
        Ok(root) => root,
        Err(error) => return Some(trouble_of(error)),
    };
    match root.marker {
        None => Some(ShareTrouble::NoMarker),
        Some(marker) if marker != share.settings.volume.marker => Some(ShareTrouble::OtherVolume),
        // A share that is configured read-only may be mounted read-only.
        Some(_) if root.is_read_only && !share.settings.read_only => Some(ShareTrouble::ReadOnly),
        Some(_) if root.is_full => Some(ShareTrouble::Full),
        Some(_) => None,
    }
}

/// The trouble behind an error from opening a share's root.
#[must_use]
pub fn trouble_of(error: &BackendError) -> ShareTrouble {
    match error {
        BackendError::NotFound { .. }
        | BackendError::ParentNotFound { .. }
        | BackendError::NotADirectory { .. } => ShareTrouble::NoDirectory,
        BackendError::MarkerMissing { .. } | BackendError::Untrusted(_) => ShareTrouble::NoMarker,
        BackendError::MarkerMismatch { .. } => ShareTrouble::OtherVolume,
        _ => ShareTrouble::Failing,
    }
}

#[cfg(test)]
mod tests {
    use persistence_model::{ShareSettings, Volume};
    use smb_types::Guid;

    use super::*;

    const SHARE: ShareId = ShareId(4);

    #[test]
    fn the_last_check_decides_whether_a_share_is_served() {
        let health = ShareHealth::default();
        assert!(health.is_served(SHARE));
        assert_eq!(health.record_check(SHARE, Some(ShareTrouble::Hung)), None);
        assert!(!health.is_served(SHARE) && health.is_served(ShareId(5)));
        assert_eq!(health.record_check(SHARE, None), Some(ShareTrouble::Hung));
        assert_eq!(health.record_check(SHARE, Some(ShareTrouble::Full)), None);
        assert!(health.is_served(SHARE), "files on a full disk can be read");
        assert_eq!(
            health.record_check(SHARE, Some(ShareTrouble::NoMarker)),
            Some(ShareTrouble::Full)
        );
        assert!(!health.is_served(SHARE));
        health.request_handover(SHARE);
        assert!(health.take_handover(SHARE) && !health.take_handover(SHARE));
    }

    #[test]
    fn the_marker_decides_first() {
        let marker = Guid([3; 16]);
        let settings = ShareSettings {
            volume: Volume { marker, id: 1 },
            ..ShareSettings::default()
        };
        let share = ShareRecord {
            id: SHARE,
            name: "s".into(),
            settings,
            owner: None,
        };
        let dir = tempfile::tempdir().unwrap();
        let inspect = || smb_backend::inspect_root(dir.path());
        assert_eq!(diagnose(&share, &inspect()), Some(ShareTrouble::NoMarker));
        smb_backend::ensure_marker(dir.path(), marker).unwrap();
        assert_eq!(diagnose(&share, &inspect()), None);
        let with = |change: fn(&mut RootStatus)| {
            let mut root = inspect().unwrap();
            change(&mut root);
            Ok(root)
        };
        assert_eq!(
            diagnose(&share, &with(|root| root.is_full = true)),
            Some(ShareTrouble::Full)
        );
        let read_only = with(|root| root.is_read_only = true);
        assert_eq!(diagnose(&share, &read_only), Some(ShareTrouble::ReadOnly));
        let configured = ShareRecord {
            settings: ShareSettings {
                read_only: true,
                ..share.settings.clone()
            },
            ..share.clone()
        };
        assert_eq!(diagnose(&configured, &read_only), None);
        smb_backend::replace_marker(dir.path(), Guid([4; 16])).unwrap();
        assert_eq!(
            diagnose(&share, &inspect()),
            Some(ShareTrouble::OtherVolume)
        );
        assert_eq!(
            diagnose(&share, &smb_backend::inspect_root(&dir.path().join("none"))),
            Some(ShareTrouble::NoDirectory)
        );
    }
}
