//! Applies a share's present options to handles that were opened before they changed.

use std::sync::Arc;

use persistence_model::ShareId;
use smb_backend::RelPath;
use smb_types::AccessMask;

use super::{
    super::{
        features::{Features, LiveShare},
        open::Open,
        session::Session,
    },
    Server,
};

impl Server {
    /// Limits the handles of a share if its access rules have changed since the last call. No
    /// request that begins afterwards has the old rights.
    pub(super) fn review_handles(&self, share: ShareId, live: &LiveShare) {
        let mut reviewed = live.reviewed.lock();
        let now = live.features();
        if reviewed.as_ref().is_some_and(|old| old.admits_as(&now)) {
            return;
        }
        for session in self.sessions() {
            let opens = session.opens().into_iter();
            for open in opens.filter(|open| open.tree.share.share_id == share) {
                self.limit_handle(&session, &open);
            }
        }
        *reviewed = Some(now);
    }

    /// Gives a new or reclaimed handle to its session, with the rights that its share allows now.
    pub(super) fn add_limited(&self, session: &Session, open: &Arc<Open>) {
        let checked = self.limit_handle(session, open);
        session.add_open(Arc::clone(open));
        // The review of a change in between has missed the handle.
        if !Arc::ptr_eq(&checked, &open.tree.share.features()) {
            self.limit_handle(session, open);
        }
    }

    /// Returns the options that the handle was checked against.
    fn limit_handle(&self, session: &Session, open: &Open) -> Arc<Features> {
        loop {
            let features = open.tree.share.features();
            if open.tree.is_outdated() {
                open.revoke();
            } else if let Some(allowed) = self.allowed(session, open, &features) {
                open.limit_access(allowed);
            }
            // Otherwise this result may have replaced that of a later change.
            if Arc::ptr_eq(&features, &open.tree.share.features()) {
                return features;
            }
        }
    }

    /// None: the session is ending.
    fn allowed(&self, session: &Session, open: &Open, features: &Features) -> Option<AccessMask> {
        if !is_visible(features, &open.tree.root, &open.path.read()) {
            return Some(AccessMask::NONE);
        }
        let share = (&*open.tree.share, &*features.rules);
        let at = |address| Some(self.token_at(session, share, address).ok()?.1);
        // `hosts-allow` may admit only some channels of a session.
        let first = open.connection.upgrade().and_then(|own| at(own.peer.ip()));
        first.filter(|rights| !rights.is_empty()).or_else(|| {
            let channels = session.channel_connections().into_iter();
            let rights = channels.filter_map(|id| at(self.connection(id)?.peer.ip()));
            rights.reduce(|all, more| all | more)
        })
    }
}

/// Tells whether a client with this root could open the path now.
fn is_visible(features: &Features, root: &RelPath, path: &RelPath) -> bool {
    let is_within = || path.clone().without_snapshot().starts_with(root);
    (root.is_root() || path.is_set_aside() || is_within()) && !features.vetoes(path)
}
