//! Every route, with what it takes and answers. A test compares them with those of the server.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;

use crate::{
    addresses::{AddressAdd, AddressMove, AddressWord, PublicAddressView},
    answer::{Done, Named},
    apple_double::{AppleDoubleRequest, AppleDoubleView},
    audit::{CommandNote, Entries},
    certificates::{Authorities, CertificateView, RenewalView, Retired},
    changes::{Change, ChangePlan, Planned, RefusedStep, ShareRename},
    doctor::Examined,
    domain::{DomainView, JoinBody, LeaveBody},
    events::{EventLine, RecentEvent},
    failovers::FailoverView,
    faults::Links,
    file_audit::{FileAccesses, FileSearch},
    groups::{GroupRequest, GroupView, MemberRequest},
    home_folders::{HomeAssign, HomeAssignView, HomeFolder},
    hooks::HooksView,
    in_use::SessionView,
    in_use::{Activity, BlockRequest, BlockView, Ended, Ending, Filter, HandleView, LockView},
    large_values::{CheckRequest, CheckView},
    load::{LoadView, OfLoad},
    nodes::{Addresses, AddressesChange, CreateTokenRequest, Drain, Drained, Moved},
    nodes::{NodeCondition, NodeWord, Remove, Replace, Token},
    quic::{QuicSet, QuicView},
    quotas::{QuotaSet, QuotasView},
    restripe::{RestripeRequest, RestripeView},
    settings::{SettingsChange, SettingsView},
    shares::{AclChange, Added, CoherenceView, EntryView, ShareUpdate, ShareView},
    snapshots::{
        OfSnapshots, ShareSnapshotsView, SnapshotAdd, SnapshotCreate, SnapshotRemove,
        SnapshotSchedule, SnapshotView,
    },
    status::Status,
    support::{NodeFiles, TraceLine, TraceRequest},
    tokens::{
        AdminTokenView, CallerView, CreateAdminToken, CreatedAdminToken, PasswordLogon, Role,
    },
    top::{OfTop, TopView},
    users::{UserChange, UserEnable, UserMapping, UserView},
    witness::{ClientMove, Found, Notify, NotifyResult, ShareMove, Unregister},
};

/// How an answer is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// One JSON value.
    Json,
    /// A JSON value in each line, as they come.
    Lines,
    /// Plain text.
    Text,
    /// A file.
    Bytes,
}

/// Finds the schema of a type.
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// One route.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// `get` or `post`.
    pub method: &'static str,
    /// Its path.
    pub path: &'static str,
    /// The least role of its callers; None: everyone may ask.
    pub role: Option<Role>,
    /// What it is for.
    pub about: &'static str,
    pub(crate) query: Option<SchemaOf>,
    pub(crate) body: Option<SchemaOf>,
    pub(crate) form: Form,
    pub(crate) answer: Option<SchemaOf>,
}

macro_rules! role {
    (anyone) => {
        None
    };
    (viewer) => {
        Some(Role::Viewer)
    };
    (operator) => {
        Some(Role::Operator)
    };
}

macro_rules! answer {
    (json $($of:tt)*) => { (Form::Json, Some(SchemaGenerator::subschema_for::<$($of)*>)) };
    (lines $($of:tt)*) => { (Form::Lines, Some(SchemaGenerator::subschema_for::<$($of)*>)) };
    (text) => { (Form::Text, None) };
    (bytes) => { (Form::Bytes, None) };
}

macro_rules! optional {
    () => {
        None
    };
    ($of:ty) => {
        Some(SchemaGenerator::subschema_for::<$of>)
    };
}

macro_rules! routes {
    ($($role:ident $method:ident $path:literal $about:literal
       $([query $query:ty])? $([body $body:ty])? => ($($answer:tt)*);)*) => {
        &[$({
            const ANSWER: (Form, Option<SchemaOf>) = answer!($($answer)*);
            Route {
                method: stringify!($method),
                path: $path,
                role: role!($role),
                about: $about,
                query: optional!($($query)?),
                body: optional!($($body)?),
                form: ANSWER.0,
                answer: ANSWER.1,
            }
        }),*]
    };
}

/// Query of /healthz.
#[derive(Deserialize, JsonSchema)]
#[expect(dead_code, reason = "read for its fields")]
struct OfShare {
    share: Option<String>,
}

/// Query of /api/v1/audit.
#[derive(Deserialize, JsonSchema)]
#[expect(dead_code, reason = "read for its fields")]
struct OfAudit {
    limit: Option<usize>,
    all_nodes: Option<bool>,
}

/// Query of /api/v1/events.
#[derive(Deserialize, JsonSchema)]
#[expect(dead_code, reason = "read for its fields")]
struct OfEvents {
    from: Option<String>,
    kinds: Option<String>,
    node: Option<u64>,
    seconds: Option<u64>,
}

/// All routes.
pub const ROUTES: &[Route] = routes! {
    anyone get "/healthz" "Whether the node serves, or a share there" [query OfShare] => (text);
    anyone get "/metrics" "Metrics for Prometheus; those of shares with a token" => (text);
    anyone get "/api/v1/openapi.json" "This description" => (json serde_json::Value);
    anyone get "/api/v1/status" "The cluster as the node sees it; a summary without a token" => (json Status);
    anyone post "/api/v1/logon" "Exchanges a password for a token that this node accepts for 8 hours" [body PasswordLogon] => (json CreatedAdminToken);
    viewer get "/api/v1/caller" "Who the caller is" => (json CallerView);
    viewer get "/api/v1/nodes" "The status that each live node reports" => (json Vec<NodeCondition>);
    viewer get "/api/v1/activity" "Who uses the cluster, in numbers" => (json Activity);
    viewer get "/api/v1/load" "The curves of the last day" [query OfLoad] => (json LoadView);
    viewer get "/api/v1/top" "The busiest or slowest files, clients and users" [query OfTop] => (json TopView);
    viewer get "/api/v1/failovers" "Ends of nodes, and how clients came back" => (json Vec<FailoverView>);
    viewer get "/api/v1/events" "What happens, line by line" [query OfEvents] => (lines EventLine);
    viewer get "/api/v1/events/recent" "The last events with their times" => (json Vec<RecentEvent>);
    viewer get "/api/v1/sessions" "Sessions" [query Filter] => (json Vec<SessionView>);
    viewer get "/api/v1/handles" "Open handles" [query Filter] => (json Vec<HandleView>);
    viewer get "/api/v1/locks" "Byte-range locks" [query Filter] => (json Vec<LockView>);
    viewer get "/api/v1/addresses" "Public addresses that move between nodes" => (json Vec<PublicAddressView>);
    viewer get "/api/v1/clients/blocked" "Clients that are shut out" => (json Vec<BlockView>);
    viewer get "/api/v1/users" "Users" => (json Vec<UserView>);
    viewer get "/api/v1/groups" "Groups" => (json Vec<GroupView>);
    viewer get "/api/v1/settings" "What holds on every node" => (json SettingsView);
    viewer get "/api/v1/shares" "Shares" => (json Vec<ShareView>);
    viewer get "/api/v1/shares/acl" "The permissions of a share" [query Named] => (json Vec<EntryView>);
    viewer get "/api/v1/certificates" "Certificates of all nodes" => (json Vec<CertificateView>);
    viewer get "/api/v1/quic" "The certificate of SMB over QUIC" => (json Option<QuicView>);
    viewer get "/api/v1/witness" "Witness registrations" => (json Found);
    viewer get "/api/v1/authorities" "The authorities of the cluster's certificates" => (json Authorities);
    viewer get "/api/v1/admin/tokens" "Admin tokens, without their texts" => (json Vec<AdminTokenView>);
    viewer get "/api/v1/domain" "The membership in a domain" => (json Option<DomainView>);
    operator get "/api/v1/audit" "The audit log" [query OfAudit] => (json Entries);
    operator get "/api/v1/audit/files" "Searches the file audit logs of all nodes" [query FileSearch] => (json FileAccesses);
    operator get "/api/v1/hooks" "The last runs of the node's hooks" => (json HooksView);
    operator get "/api/v1/doctor" "What keeps nodes from serving well" => (json Vec<Examined>);
    operator get "/api/v1/backup" "A backup of the cluster database" => (bytes);
    operator get "/api/v1/support" "The version, configuration, events and log messages of each node" => (lines NodeFiles);
    operator post "/api/v1/trace" "Records a client's messages at all nodes" [body TraceRequest] => (lines TraceLine);
    operator post "/api/v1/changes/plan" "Checks changes, and tells their consequences" [body Change] => (json ChangePlan);
    operator post "/api/v1/changes/refusals" "Lists the steps of a change that would be refused" [body Change] => (json Vec<RefusedStep>);
    operator post "/api/v1/changes" "Makes all of some changes, or none" [query Planned] [body Change] => (json ChangePlan);
    operator post "/api/v1/users" "Adds a user" [body UserChange] => (json Done);
    operator post "/api/v1/users/password" "Changes a password" [body UserChange] => (json Done);
    operator post "/api/v1/users/enable" "Lets a user log on, or not" [query Planned] [body UserEnable] => (json Added);
    operator post "/api/v1/users/unlock" "Ends a lockout" [body Named] => (json Done);
    operator post "/api/v1/users/remove" "Removes a user" [query Planned] [body Named] => (json Added);
    operator post "/api/v1/users/map" "Says what a user is on disk" [query Planned] [body UserMapping] => (json Added);
    operator post "/api/v1/settings" "Changes settings" [query Planned] [body SettingsChange] => (json Added);
    operator post "/api/v1/groups" "Adds a group" [query Planned] [body GroupRequest] => (json Added);
    operator post "/api/v1/groups/set" "Changes a group" [query Planned] [body GroupRequest] => (json Added);
    operator post "/api/v1/groups/remove" "Removes a group" [query Planned] [body Named] => (json Added);
    operator post "/api/v1/groups/member" "Changes a membership" [query Planned] [body MemberRequest] => (json Added);
    operator post "/api/v1/shares" "Adds a share" [query Planned] [body ShareView] => (json Added);
    operator post "/api/v1/shares/validate" "Checks whether a share could be added" [body ShareView] => (json Done);
    viewer get "/api/v1/shares/quotas" "The quotas of a share's users" [query Named] => (json QuotasView);
    operator post "/api/v1/shares/quotas" "Sets a user's quota" [body QuotaSet] => (json Done);
    operator post "/api/v1/shares/set" "Changes a share" [query Planned] [body ShareUpdate] => (json Added);
    operator post "/api/v1/shares/verify" "Checks whether nodes see each other's changes" [body Named] => (json CoherenceView);
    operator post "/api/v1/shares/acl" "Changes the permissions of a share" [query Planned] [body AclChange] => (json Added);
    operator post "/api/v1/shares/adopt" "Makes the directory there the share's" [body Named] => (json Added);
    operator post "/api/v1/shares/rename" "Renames a share" [query Planned] [body ShareRename] => (json Added);
    operator post "/api/v1/shares/remove" "Removes a share" [query Planned] [body Named] => (json Added);
    operator post "/api/v1/shares/check" "Begins a check of large streams and attributes" [body CheckRequest] => (json CheckView);
    operator get "/api/v1/shares/check" "The node's last check of them" [query Named] => (json CheckView);
    operator post "/api/v1/shares/convert-apple-double" "Starts to convert the Apple metadata that Samba has stored" [body AppleDoubleRequest] => (json AppleDoubleView);
    operator get "/api/v1/shares/convert-apple-double" "The progress or result of that conversion" [query AppleDoubleRequest] => (json AppleDoubleView);
    operator post "/api/v1/shares/restripe" "Begins to rewrite a closed file on CephFS" [body RestripeRequest] => (json RestripeView);
    operator get "/api/v1/shares/restripe" "The node's last rewrite of that file" [query RestripeRequest] => (json RestripeView);
    operator post "/api/v1/shares/assign-home" "Begins to assign a home folder to another account" [body HomeAssign] => (json HomeAssignView);
    operator get "/api/v1/shares/assign-home" "The node's last assignment of that folder" [query HomeFolder] => (json HomeAssignView);
    viewer get "/api/v1/shares/snapshots" "Snapshots of shares" [query OfSnapshots] => (json Vec<ShareSnapshotsView>);
    operator post "/api/v1/shares/snapshots" "Starts a snapshot; a slow one continues after the response" [body SnapshotCreate] => (json SnapshotView);
    operator post "/api/v1/shares/snapshots/add" "Registers a snapshot that another tool has created" [body SnapshotAdd] => (json SnapshotView);
    operator post "/api/v1/shares/snapshots/remove" "Removes a snapshot" [body SnapshotRemove] => (json Done);
    operator post "/api/v1/shares/snapshots/schedule" "Sets the snapshot method and schedule" [query Planned] [body SnapshotSchedule] => (json ShareSnapshotsView);
    operator post "/api/v1/sessions/close" "Ends sessions" [body Ending] => (json Ended);
    operator post "/api/v1/handles/close" "Closes handles" [body Ending] => (json Ended);
    operator post "/api/v1/addresses" "Adds a public address" [body AddressAdd] => (json PublicAddressView);
    operator post "/api/v1/addresses/move" "Moves a public address" [body AddressMove] => (json PublicAddressView);
    operator post "/api/v1/addresses/remove" "Removes a public address" [body AddressWord] => (json Done);
    operator post "/api/v1/clients/block" "Shuts clients out" [body BlockRequest] => (json Ended);
    operator post "/api/v1/clients/unblock" "Lets clients in again" [body BlockRequest] => (json Done);
    operator post "/api/v1/tokens" "Makes a token for a node that joins" [body CreateTokenRequest] => (json Token);
    operator post "/api/v1/nodes/drain" "Has a node's clients move" [body Drain] => (json Drained);
    operator post "/api/v1/nodes/remove" "Removes a node" [body Remove] => (json Done);
    operator post "/api/v1/nodes/confirm-dead" "Declares a silent node dead without its fence" [body NodeWord] => (json Done);
    operator post "/api/v1/fence/detect" "Checks CephFS eviction, and makes it the fence if none is set" => (json Added);
    operator post "/api/v1/nodes/lead" "Has a node lead" [body NodeWord] => (json Done);
    operator post "/api/v1/nodes/promote" "Lets a node vote" [body NodeWord] => (json Done);
    operator post "/api/v1/nodes/replace" "Replaces a lost node" [body Replace] => (json Token);
    operator post "/api/v1/nodes/address" "Says where other nodes reach one" [body Moved] => (json Done);
    operator post "/api/v1/nodes/addresses" "Changes where clients reach a node" [body AddressesChange] => (json Addresses);
    operator post "/api/v1/quic" "Turns SMB over QUIC on, or renews its certificate" [body QuicSet] => (json QuicView);
    operator post "/api/v1/quic/off" "Turns SMB over QUIC off, and deletes its key" => (json Done);
    operator post "/api/v1/authority/renew" "Renews the authority" => (json RenewalView);
    operator post "/api/v1/authority/retire" "Ends the trust in former authorities" => (json Retired);
    operator post "/api/v1/certificates/rotate" "Renews the node's certificate" => (json CertificateView);
    operator post "/api/v1/snapshot" "Has the node forget its old log" => (json Done);
    operator post "/api/v1/faults/links" "Cuts links between nodes, for tests" [body Links] => (json Done);
    operator post "/api/v1/witness/move" "Tells a client to go to a node" [body ClientMove] => (json NotifyResult);
    operator post "/api/v1/witness/move-share" "Tells a share's clients to go to a node" [body ShareMove] => (json NotifyResult);
    operator post "/api/v1/witness/unregister" "Ends registrations" [body Unregister] => (json NotifyResult);
    operator post "/api/v1/witness/notify" "Tells clients of addresses" [body Notify] => (json NotifyResult);
    operator post "/api/v1/audit/commands" "Notes a local command" [body CommandNote] => (json Done);
    operator post "/api/v1/admin/tokens" "Makes an admin token" [body CreateAdminToken] => (json CreatedAdminToken);
    operator post "/api/v1/admin/tokens/remove" "Removes an admin token" [body Named] => (json Done);
    operator post "/api/v1/domain/join" "Joins a domain" [body JoinBody] => (json DomainView);
    operator post "/api/v1/domain/leave" "Leaves the domain" [body LeaveBody] => (json Done);
    operator post "/api/v1/domain/rotate" "Renews the account's password" => (json Done);
};
