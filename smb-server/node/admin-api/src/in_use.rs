//! Who uses the cluster: sessions, handles, locks, and how an operator ends them.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::escaped;

/// One session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionView {
    /// Its id.
    pub id: String,
    /// The node that serves it.
    pub node: u64,
    /// The user's name.
    pub user: String,
    /// The user's SID.
    pub sid: String,
    /// The client's address and port.
    pub client: String,
    /// ClientGuid: the client machine's name for itself.
    pub client_guid: String,
    /// Handles.
    pub handles: usize,
    /// Time of the logon: UTC, RFC 3339.
    pub since: String,
    /// Since the logon, s, without the time in which the cluster had no leader.
    pub age_s: u64,
    /// How it is connected; left out when its node does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<SessionProtocol>,
    /// Why its node did not report the protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What a session's client has negotiated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionProtocol {
    /// Like `3.1.1`.
    pub dialect: String,
    /// `kerberos`, `ntlm`, `guest` or `anonymous`.
    pub logon: String,
    /// The signing algorithm, if every request has to be signed.
    pub signing: Option<String>,
    /// The cipher that was negotiated; null: the client cannot encrypt.
    pub cipher: Option<String>,
    /// The session, or one of its shares, requires encryption.
    pub encrypted: bool,
    /// The number of its connections.
    pub channels: usize,
    /// Their transports: `tcp`, `quic` or `rdma`.
    #[serde(default)]
    pub transports: Vec<String>,
}

/// One open handle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HandleView {
    /// Persistent file id.
    pub id: String,
    /// Share.
    pub share: String,
    /// Path in it.
    pub path: String,
    /// The node that serves it; none while its client is away.
    pub node: Option<u64>,
    /// Its session; none while its client is away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// volatile, durable or persistent.
    pub class: String,
    /// The user's name.
    pub user: String,
    /// The user's SID.
    pub sid: String,
    /// The client's address and port, also of one that is away.
    pub client: String,
    /// ClientGuid: the client machine's name for itself.
    pub client_guid: String,
    /// Granted access mask.
    pub access: String,
    /// Share access mask.
    pub share_access: String,
    /// Byte-range locks held.
    pub locks: usize,
    /// Time of the CREATE: UTC, RFC 3339.
    pub since: String,
    /// Since the CREATE, s, without the time in which the cluster had no leader.
    pub age_s: u64,
    /// Since when its client is away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_since: Option<String>,
    /// When it is closed if its client does not come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_until: Option<String>,
}

/// One byte-range lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockView {
    /// Its handle.
    pub handle: String,
    /// Share.
    pub share: String,
    /// Path in it.
    pub path: String,
    /// The node that serves it; none while its client is away.
    pub node: Option<u64>,
    /// The user's name.
    pub user: String,
    /// The client's address and port.
    pub client: String,
    /// First byte.
    pub offset: u64,
    /// Bytes.
    pub length: u64,
    /// No other client may read either.
    pub exclusive: bool,
    /// Since when its handle is open; the lock is not older.
    #[serde(default)]
    pub since: String,
    /// Since when its client is away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_since: Option<String>,
    /// When it is given back if its client does not come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_until: Option<String>,
}

/// Which sessions, handles or locks. What is not given is not looked at.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Args, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Filter {
    /// Only of this user: a name or a SID
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Only of the client at this address, or of the clients of this network
    #[arg(long, value_name = "ADDRESS[/BITS]")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Only at this node
    #[arg(id = "at-node", long = "at", value_name = "NODE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Only on this share
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// Only this file, or what is in this directory; also as a UNC path
    #[arg(long, value_name = "PATH")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Match a part of --user, --share or --path. The default for lists without --json
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Only those whose client is away
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub away: bool,
    /// No more than so many
    #[arg(long, value_name = "COUNT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

impl Filter {
    /// The filter as the query of a route.
    #[must_use]
    pub fn applied_to(&self, route: &str) -> String {
        let texts = [
            ("user", &self.user),
            ("client", &self.client),
            ("share", &self.share),
            ("path", &self.path),
        ];
        let texts = texts.into_iter();
        let mut parts: Vec<String> = texts
            .filter_map(|(name, value)| Some(format!("{name}={}", escaped(value.as_deref()?))))
            .collect();
        parts.extend(self.node.map(|node| format!("node={node}")));
        parts.extend(self.away.then(|| "away=true".to_owned()));
        parts.extend(self.partial.then(|| "partial=true".to_owned()));
        parts.extend(self.limit.map(|limit| format!("limit={limit}")));
        if parts.is_empty() {
            return route.to_owned();
        }
        format!("{route}?{}", parts.join("&"))
    }

    /// Whether it lets everything through, at most a number of them.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let any = Self {
            limit: self.limit,
            partial: self.partial,
            ..Self::default()
        };
        *self == any
    }

    /// The same filter for a person who searches: a part of a name is enough.
    #[must_use]
    pub fn for_search(&self) -> Self {
        Self {
            partial: self.user.is_some() || self.share.is_some() || self.path.is_some(),
            ..self.clone()
        }
    }
}

/// The share and the path that two fields of a filter name. Either may be a UNC path, with the
/// quotes that Explorer puts around it.
#[must_use]
pub fn place_of(share: Option<&str>, path: Option<&str>) -> (Option<String>, Option<String>) {
    let typed = [share, path].map(|it| it.map(|it| it.trim_matches('"').replace('/', "\\")));
    let [mut share, mut path] = typed.clone();
    for (is_path, text) in [false, true].into_iter().zip(&typed) {
        let Some(unc) = text.as_deref().and_then(|it| it.strip_prefix(r"\\")) else {
            continue;
        };
        let mut parts = unc.splitn(3, '\\').skip(1).map(str::to_owned);
        if let Some(named) = parts.next() {
            share = Some(named);
            path = if is_path {
                parts.next()
            } else {
                path.or(parts.next())
            };
        }
    }
    (share, path)
}

/// What is to be ended: these, or all that fit the filter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Ending {
    /// Ids as the lists show them.
    pub ids: Vec<String>,
    /// If there are no ids.
    pub filter: Filter,
}

/// Numbers of ended sessions and handles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ended {
    /// Sessions.
    pub sessions: usize,
    /// Handles, those of the sessions among them.
    pub handles: usize,
}

/// A block that is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlockRequest {
    /// ADDRESS or ADDRESS/BITS.
    pub client: String,
    /// Why, for people.
    #[serde(default)]
    pub reason: String,
}

/// One block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockView {
    /// The addresses.
    pub client: String,
    /// Why.
    pub reason: String,
    /// Since when: UTC, RFC 3339.
    pub since: String,
}

/// Who uses the cluster, in numbers, and who is in the way of whom.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Activity {
    /// Handles that survive the death of a node.
    pub persistent: usize,
    /// Handles that survive the loss of a connection.
    pub durable: usize,
    /// Handles that end with their connection.
    pub volatile: usize,
    /// Those of all classes whose client is away.
    pub away: usize,
    /// Leases.
    pub leases: usize,
    /// Clients by address, those with the most handles first; no more than 500.
    pub clients: Vec<ClientView>,
    /// How many clients there are.
    pub clients_all: usize,
    /// All shares.
    pub shares: Vec<ShareUse>,
    /// Leases and oplocks that clients were told to give up and have not yet; no more than 100.
    pub breaks: Vec<BreakView>,
}

/// One client machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClientView {
    /// Its address.
    pub client: String,
    /// Its users.
    pub users: Vec<String>,
    /// The nodes that serve it.
    pub nodes: Vec<u64>,
    /// Its sessions.
    pub sessions: usize,
    /// Its handles.
    pub handles: usize,
    /// Those that wait for it to come back.
    pub away: usize,
}

/// The use of a share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShareUse {
    /// The share.
    pub share: String,
    /// Clients with handles there.
    pub clients: usize,
    /// Handles.
    pub handles: usize,
    /// The reason that was given.
    pub comment: String,
    /// Continuously available: its handles survive the death of a node.
    pub ca: bool,
    /// The node that owns it, if one does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<u64>,
}

/// A lease or an oplock that its client was told to give up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BreakView {
    /// The share.
    pub share: String,
    /// The file.
    pub path: String,
    /// The client that has it.
    pub client: String,
    /// Its user.
    pub user: String,
    /// The node that serves that client; none while it is away.
    pub node: Option<u64>,
    /// What the client may cache now: letters of R, W and H, or `oplock`.
    pub from: String,
    /// What is left when it has answered.
    pub to: String,
}

/// A request that waits until other clients give something up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WaitView {
    /// The node that serves its client.
    pub node: u64,
    /// The client.
    pub client: String,
    /// Its user.
    pub user: String,
    /// `Create`, `Lock`, …
    pub command: String,
    /// The share.
    pub share: String,
    /// The file.
    pub path: String,
    /// For so long, s.
    pub waits_s: u64,
    /// Those in its way.
    pub holders: Vec<HolderView>,
}

/// A client that is in the way of another one.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
pub struct HolderView {
    /// The client.
    pub client: String,
    /// Its user.
    pub user: String,
    /// Its handle, as `holdfast handles` names it.
    pub handle: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unc_path_names_the_share_and_the_path() {
        let wanted = (Some("data".to_owned()), Some(r"plans\Q1.xlsx".to_owned()));
        for (share, path) in [
            (Some("data"), Some("plans/Q1.xlsx")),
            (None, Some(r#""\\FILES\data\plans\Q1.xlsx""#)),
            (Some("//files/data"), Some(r"plans\Q1.xlsx")),
            (Some(r"\\FILES\data\plans\Q1.xlsx"), None),
        ] {
            assert_eq!(place_of(share, path), wanted);
        }
    }
}
