//! The certificate of SMB over QUIC.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::certificates::FactsView;

/// Turns SMB over QUIC on, or renews its certificate. All texts are PEM.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QuicSet {
    /// The server's certificate, followed by its intermediate certificates.
    pub certificate: String,
    /// Its private key, without a password.
    pub key: String,
    /// The authorities of client certificates. Empty: clients need none; left out: as before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<String>,
    /// The DNS name that clients use. Left out: that of the previous certificate, or the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// SMB over QUIC, while it is on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuicView {
    /// The server's certificate.
    pub certificate: FactsView,
    /// The DNS names under which clients accept it.
    pub names: Vec<String>,
    /// The UDP port; 0: the number of each node's SMB port.
    pub port: u16,
    /// The subjects of the authorities of client certificates; empty: clients need none.
    pub client_ca: Vec<String>,
}
