//! Witness registrations, and what operators have the witness tell.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One witness registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistrationView {
    /// The node at which the client is registered.
    pub node: u64,
    /// Its number, unique in the cluster.
    pub id: String,
    /// Client computer.
    pub client: String,
    /// The name under which the client has mounted.
    pub net_name: String,
    /// The address it asks about.
    pub address: String,
    /// The share it asks about.
    pub share: Option<String>,
    /// 1 or 2.
    pub version: u32,
    /// It wants to know of changes of addresses.
    pub ip_notification: bool,
    /// `waiting`: an AsyncNotify is pending; `away`: it has to ask first; `moving`: it was told to
    /// move and has not gone yet.
    pub state: String,
    /// Notifications sent.
    pub sent: u64,
    /// Messages that are kept until it asks.
    pub queued: usize,
    /// The address from which the client has registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<std::net::IpAddr>,
}

/// A node that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Silent {
    /// The node.
    pub node: u64,
    /// Why, and what to do.
    pub because: String,
}

/// The registrations of all nodes that answered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Found {
    /// In the order of nodes.
    pub registrations: Vec<RegistrationView>,
    /// Live nodes that did not answer: their registrations are missing above.
    pub unanswered: Vec<Silent>,
}

/// A client and the node where it should go.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClientMove {
    /// The client computer, as `holdfast witness list` shows it; case does not matter.
    pub client: String,
    /// The node.
    pub to: u64,
}

/// A share and the node where its clients should go: an asymmetric one is owned by that node from
/// then on.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShareMove {
    /// The share.
    pub share: String,
    /// The node.
    pub to: u64,
    /// Only this client.
    #[serde(default)]
    pub client: Option<String>,
}

/// Registrations to end: a client's, or one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Unregister {
    /// Of this client.
    #[serde(default)]
    pub client: Option<String>,
    /// The one of this number.
    #[serde(default)]
    pub id: Option<String>,
}

/// Something to tell: the state of one address, or changes of addresses.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Notify {
    /// The address of which a state is told.
    #[serde(default)]
    pub address: Option<IpAddr>,
    /// That state.
    #[serde(default)]
    pub available: Option<bool>,
    /// Addresses that are told to be online.
    #[serde(default)]
    pub online: Vec<IpAddr>,
    /// Addresses that are told to be offline.
    #[serde(default)]
    pub offline: Vec<IpAddr>,
    /// Only to this client.
    #[serde(default)]
    pub client: Option<String>,
}

/// What a request came to at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ToldAt {
    /// The node.
    pub node: u64,
    /// Registrations there that it was for.
    pub registrations: usize,
}

/// What a request came to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotifyResult {
    /// Registrations that it was for.
    pub registrations: usize,
    /// Where they were.
    pub nodes: Vec<ToldAt>,
    /// Live nodes of which it is not known whether they did it: ask again.
    pub unanswered: Vec<Silent>,
    /// The node that owns the share now, if it is asymmetric: the witness of every node tells its
    /// clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<u64>,
}
