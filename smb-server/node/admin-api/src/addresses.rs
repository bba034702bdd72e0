//! Public addresses: clients know them, and the cluster moves them between its nodes.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A public address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicAddressView {
    /// The address.
    pub address: IpAddr,
    /// Length of its subnet's prefix.
    pub prefix: u8,
    /// The interface that gets it; none: one whose subnet it belongs to.
    pub interface: Option<String>,
    /// The node that has it.
    pub node: Option<u64>,
    /// That node has it on an interface; otherwise it is about to.
    pub answers: bool,
    /// The node that gets it as soon as the present one has released it.
    pub next: Option<u64>,
    /// The node that an operator has chosen.
    pub pinned: Option<u64>,
    /// It is removed as soon as its node has released it.
    pub removing: bool,
    /// Nodes that cannot have it.
    pub hindrances: Vec<AddressHindrance>,
}

/// Why a node cannot have a public address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddressHindrance {
    /// The node.
    pub node: u64,
    /// Why, and what to do.
    pub because: String,
}

/// A new public address.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AddressAdd {
    /// The address.
    pub address: IpAddr,
    /// Length of its subnet's prefix.
    pub prefix: u8,
    /// The interface that gets it; none: one whose subnet it belongs to.
    #[serde(default)]
    pub interface: Option<String>,
    /// The node that should have it; none: the cluster chooses.
    #[serde(default)]
    pub node: Option<u64>,
}

/// Where a public address should be.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AddressMove {
    /// The address.
    pub address: IpAddr,
    /// The node that should have it; none: the cluster chooses.
    #[serde(default)]
    pub node: Option<u64>,
}

/// A public address by itself.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AddressWord {
    /// The address.
    pub address: IpAddr,
}
