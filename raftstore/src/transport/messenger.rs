//! Calls the members in a node's name, from a process that has no store and listens nowhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::admission::PeerAdmission;
use super::moved::MovedPeers;
use super::peers::Peers;
use super::tls::{self, Credentials};
use crate::config::{Limits, Versions};
use crate::environment::SystemNetwork;
use crate::error::CallError;
use crate::faults::Faults;
use crate::pki::{NodeIdentity, PkiError};

/// The calling side of a node's transport.
pub struct Messenger(Arc<Peers>);

impl Messenger {
    /// Prepares calls to the members at these addresses. Opens no connection yet.
    pub fn new(identity: NodeIdentity, members: &BTreeMap<u64, String>) -> Result<Self, PkiError> {
        Self::with_versions(identity, members, Versions::default())
    }

    /// As [`Self::new`], for members that have set [`crate::Config::versions`].
    pub fn with_versions(
        identity: NodeIdentity,
        members: &BTreeMap<u64, String>,
        versions: Versions,
    ) -> Result<Self, PkiError> {
        tls::seed_random();
        let admission = Arc::new(PeerAdmission::new(versions));
        let peers = Peers::new(
            (identity.node_id, identity.cluster),
            Arc::new(SystemNetwork),
            (Credentials::new(identity, false)?, admission),
            Faults::default(),
            MovedPeers::new(&BTreeMap::new()),
            Limits::default().frame_bytes_max,
            CancellationToken::new(),
        );
        for (node, address) in members {
            peers.set_address(*node, address);
        }
        Ok(Self(peers))
    }

    /// Calls the application on a member, as [`crate::RaftStore::call`] does.
    pub async fn call(
        &self,
        node: u64,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        self.0.call(node, payload, timeout).await
    }
}

impl Drop for Messenger {
    fn drop(&mut self) {
        self.0.close();
    }
}
