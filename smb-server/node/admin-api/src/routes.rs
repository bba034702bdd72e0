//! Every route, declared once for the router, the OpenAPI document, the commands and the dashboard.

use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::{
    acl_conversion::{AclConversionRequest, AclConversionView},
    addresses::{AddressAdd, AddressMove, AddressWord, PublicAddressView},
    answer::{Done, Named},
    apple_double::{AppleDoubleRequest, AppleDoubleView},
    audit::{CommandNote, Entries},
    call::{Access, Call, SchemaOf, request, routes, target},
    certificates::{Authorities, CertificateView, RenewalView, Retired},
    changes::{Change, ChangePlan, Planned, RefusedStep, ShareRename},
    doctor::Examined,
    domain::{DomainView, JoinBody, LeaveBody},
    events::{EventLine, RecentEvent},
    failovers::{Acknowledged, Acknowledgement, FailoverView},
    faults::Links,
    file_acl::{AccessQuery, AccessView, FileAclChange, FileAclProgress, FileAclView, OfFile},
    file_audit::{FileAccesses, FileSearch},
    groups::{GroupRequest, GroupView, MemberRequest},
    home_folders::{HomeAssign, HomeAssignView, HomeFolder},
    hooks::HooksView,
    in_use::{
        Activity, BlockRequest, BlockView, Ended, Ending, Filter, HandleView, LockView, SessionView,
    },
    journals::{EndedJournal, JournalOfShare},
    large_values::{CheckRequest, CheckView},
    load::{LoadView, OfLoad},
    nodes::{
        Addresses, AddressesChange, CreateTokenRequest, Drain, Drained, Moved, NodeCondition,
        NodeWord, Remove, Replace, Token,
    },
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
    storage::{DeviceAdd, StorageAdd, StorageMonitors, StorageMove, StorageView},
    support::{NodeFiles, TraceLine, TraceRequest},
    tokens::{AdminTokenView, CallerView, CreateAdminToken, CreatedAdminToken, PasswordLogon},
    top::{OfTop, TopView},
    users::{UserChange, UserEnable, UserMapping, UserView},
    witness::{ClientMove, Found, Notify, NotifyResult, ShareMove, Unregister},
};

pub use crate::call::{Form, Route};

/// Query of /healthz.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OfShare {
    /// Only this share.
    pub share: Option<String>,
}

/// Query of /api/v1/audit.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OfAudit {
    /// At most this many entries.
    pub limit: Option<usize>,
    /// The entries of all nodes.
    pub all_nodes: Option<bool>,
}

/// Query of /api/v1/events.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OfEvents {
    /// Start after this position, or at `now`.
    pub from: Option<String>,
    /// Only these kinds, separated by commas.
    pub kinds: Option<String>,
    /// Only events about this node.
    pub node: Option<u64>,
    /// End the response after this time.
    pub seconds: Option<u64>,
}

routes! {
    GetHealthz: Anyone get "/healthz" "Whether the node serves, or a share there" [query OfShare] => (Text);
    GetMetrics: Anyone get "/metrics" "Metrics for Prometheus; those of shares with a token" => (Text);
    GetOpenapi: Anyone get "/api/v1/openapi.json" "This description" => (Json serde_json::Value);
    GetStatus: Anyone get "/api/v1/status" "The cluster as the node sees it; a summary without a token" => (Json Status);
    PostLogon: Anyone post "/api/v1/logon" "Exchanges a password for a token that this node accepts for 8 hours" [body PasswordLogon] => (Json CreatedAdminToken);
    GetCaller: Viewer get "/api/v1/caller" "Who the caller is" => (Json CallerView);
    GetNodes: Viewer get "/api/v1/nodes" "The status that each live node reports" => (Json Vec<NodeCondition>);
    GetActivity: Viewer get "/api/v1/activity" "Who uses the cluster, in numbers" => (Json Activity);
    GetLoad: Viewer get "/api/v1/load" "The curves of the last day" [query OfLoad] => (Json LoadView);
    GetTop: Viewer get "/api/v1/top" "The busiest or slowest files, clients and users" [query OfTop] => (Json TopView);
    GetFailovers: Viewer get "/api/v1/failovers" "Ends of nodes, and how clients came back" => (Json Vec<FailoverView>);
    GetEvents: Viewer get "/api/v1/events" "What happens, line by line" [query OfEvents] => (Lines EventLine);
    GetEventsRecent: Viewer get "/api/v1/events/recent" "The last events with their times" => (Json Vec<RecentEvent>);
    GetSessions: Viewer get "/api/v1/sessions" "Sessions" [query Filter] => (Json Vec<SessionView>);
    GetHandles: Viewer get "/api/v1/handles" "Open handles" [query Filter] => (Json Vec<HandleView>);
    GetLocks: Viewer get "/api/v1/locks" "Byte-range locks" [query Filter] => (Json Vec<LockView>);
    GetAddresses: Viewer get "/api/v1/addresses" "Public addresses that move between nodes" => (Json Vec<PublicAddressView>);
    GetClientsBlocked: Viewer get "/api/v1/clients/blocked" "Clients that are shut out" => (Json Vec<BlockView>);
    GetUsers: Viewer get "/api/v1/users" "Users" => (Json Vec<UserView>);
    GetGroups: Viewer get "/api/v1/groups" "Groups" => (Json Vec<GroupView>);
    GetSettings: Viewer get "/api/v1/settings" "What holds on every node" => (Json SettingsView);
    GetShares: Viewer get "/api/v1/shares" "Shares" => (Json Vec<ShareView>);
    GetSharesAcl: Viewer get "/api/v1/shares/acl" "The permissions of a share" [query Named] => (Json Vec<EntryView>);
    GetCertificates: Viewer get "/api/v1/certificates" "Certificates of all nodes" => (Json Vec<CertificateView>);
    GetStorage: Viewer get "/api/v1/storage" "The managed storage, and its state at each node" => (Json Vec<StorageView>);
    GetStorageNamespaces: Operator get "/api/v1/storage/namespaces" "The RADOS namespaces that a storage uses" [query Named] => (Json Vec<String>);
    GetQuic: Viewer get "/api/v1/quic" "The certificate of SMB over QUIC" => (Json Option<QuicView>);
    GetWitness: Viewer get "/api/v1/witness" "Witness registrations" => (Json Found);
    GetAuthorities: Viewer get "/api/v1/authorities" "The authorities of the cluster's certificates" => (Json Authorities);
    GetAdminTokens: Viewer get "/api/v1/admin/tokens" "Admin tokens, without their texts" => (Json Vec<AdminTokenView>);
    GetDomain: Viewer get "/api/v1/domain" "The membership in a domain" => (Json Option<DomainView>);
    GetAudit: Operator get "/api/v1/audit" "The audit log" [query OfAudit] => (Json Entries);
    GetAuditFiles: Operator get "/api/v1/audit/files" "Searches the file audit logs of all nodes" [query FileSearch] => (Json FileAccesses);
    GetHooks: Operator get "/api/v1/hooks" "The last runs of the node's hooks" => (Json HooksView);
    GetDoctor: Operator get "/api/v1/doctor" "What keeps nodes from serving well" => (Json Vec<Examined>);
    GetBackup: Audited get "/api/v1/backup" "A backup of the cluster database" => (Bytes);
    GetSupport: Audited get "/api/v1/support" "The version, configuration, events and log messages of each node" => (Lines NodeFiles);
    PostTrace: Audited post "/api/v1/trace" "Records a client's messages at all nodes" [body TraceRequest] => (Lines TraceLine);
    PostChangesPlan: Operator post "/api/v1/changes/plan" "Checks changes, and tells their consequences" [body Change] => (Json ChangePlan);
    PostChangesRefusals: Operator post "/api/v1/changes/refusals" "Lists the steps of a change that would be refused" [body Change] => (Json Vec<RefusedStep>);
    PostChanges: Decision post "/api/v1/changes" "Makes all of some changes, or none" [query Planned] [body Change] => (Json ChangePlan);
    PostUsers: Decision post "/api/v1/users" "Adds a user" [body UserChange] => (Json Done);
    PostUsersPassword: Decision post "/api/v1/users/password" "Changes a password" [body UserChange] => (Json Done);
    PostUsersEnable: Decision post "/api/v1/users/enable" "Lets a user log on, or not" [query Planned] [body UserEnable] => (Json Added);
    PostUsersUnlock: Decision post "/api/v1/users/unlock" "Ends a lockout" [body Named] => (Json Done);
    PostUsersRemove: Decision post "/api/v1/users/remove" "Removes a user" [query Planned] [body Named] => (Json Added);
    PostUsersMap: Decision post "/api/v1/users/map" "Says what a user is on disk" [query Planned] [body UserMapping] => (Json Added);
    PostSettings: Decision post "/api/v1/settings" "Changes settings" [query Planned] [body SettingsChange] => (Json Added);
    PostGroups: Decision post "/api/v1/groups" "Adds a group" [query Planned] [body GroupRequest] => (Json Added);
    PostGroupsSet: Decision post "/api/v1/groups/set" "Changes a group" [query Planned] [body GroupRequest] => (Json Added);
    PostGroupsRemove: Decision post "/api/v1/groups/remove" "Removes a group" [query Planned] [body Named] => (Json Added);
    PostGroupsMember: Decision post "/api/v1/groups/member" "Changes a membership" [query Planned] [body MemberRequest] => (Json Added);
    PostShares: Decision post "/api/v1/shares" "Adds a share" [query Planned] [body ShareView] => (Json Added);
    PostSharesValidate: Operator post "/api/v1/shares/validate" "Checks whether a share could be added" [body ShareView] => (Json Done);
    GetSharesQuotas: Viewer get "/api/v1/shares/quotas" "The quotas of a share's users" [query Named] => (Json QuotasView);
    PostSharesQuotas: Audited post "/api/v1/shares/quotas" "Sets a user's quota" [body QuotaSet] => (Json Done);
    PostSharesSet: Decision post "/api/v1/shares/set" "Changes a share" [query Planned] [body ShareUpdate] => (Json Added);
    PostSharesVerify: Decision post "/api/v1/shares/verify" "Checks whether nodes see each other's changes" [body Named] => (Json CoherenceView);
    PostSharesAcl: Decision post "/api/v1/shares/acl" "Changes the permissions of a share" [query Planned] [body AclChange] => (Json Added);
    PostSharesAdopt: Decision post "/api/v1/shares/adopt" "Makes the directory there the share's" [body Named] => (Json Added);
    PostSharesRename: Decision post "/api/v1/shares/rename" "Renames a share" [query Planned] [body ShareRename] => (Json Added);
    PostSharesRemove: Decision post "/api/v1/shares/remove" "Removes a share" [query Planned] [body Named] => (Json Added);
    PostSharesCheck: Decision post "/api/v1/shares/check" "Begins a check of large streams and attributes" [body CheckRequest] => (Json CheckView);
    GetSharesCheck: Operator get "/api/v1/shares/check" "The node's last check of them" [query Named] => (Json CheckView);
    PostSharesConvertAcls: Decision post "/api/v1/shares/convert-acls" "Starts to move a share's ACLs to the other extended attribute" [body AclConversionRequest] => (Json AclConversionView);
    GetSharesConvertAcls: Operator get "/api/v1/shares/convert-acls" "The progress or result of the node's last conversion of ACLs" [query Named] => (Json AclConversionView);
    PostSharesConvertAclsCancel: Decision post "/api/v1/shares/convert-acls/cancel" "Stops the node's conversion of ACLs" [body Named] => (Json AclConversionView);
    PostSharesConvertAppleDouble: Decision post "/api/v1/shares/convert-apple-double" "Starts to convert the Apple metadata that Samba has stored" [body AppleDoubleRequest] => (Json AppleDoubleView);
    GetSharesConvertAppleDouble: Operator get "/api/v1/shares/convert-apple-double" "The progress or result of that conversion" [query AppleDoubleRequest] => (Json AppleDoubleView);
    PostSharesRestripe: Decision post "/api/v1/shares/restripe" "Begins to rewrite a closed file on CephFS" [body RestripeRequest] => (Json RestripeView);
    GetSharesRestripe: Operator get "/api/v1/shares/restripe" "The node's last rewrite of that file" [query RestripeRequest] => (Json RestripeView);
    PostSharesAssignHome: Decision post "/api/v1/shares/assign-home" "Begins to assign a home folder to another account" [body HomeAssign] => (Json HomeAssignView);
    GetSharesAssignHome: Operator get "/api/v1/shares/assign-home" "The node's last assignment of that folder" [query HomeFolder] => (Json HomeAssignView);
    GetAcl: Operator get "/api/v1/acl" "The ACL of a file or folder" [query OfFile] => (Json FileAclView);
    GetAclCheck: Operator get "/api/v1/acl/check" "What a user may do with a file or folder, and which rule decides" [query AccessQuery] => (Json AccessView);
    PostAclGrant: Decision post "/api/v1/acl/grant" "Begins to give an account access to a file or folder" [body FileAclChange] => (Json FileAclProgress);
    PostAclRevoke: Decision post "/api/v1/acl/revoke" "Begins to remove an account's access to a file or folder" [body FileAclChange] => (Json FileAclProgress);
    GetAclChange: Operator get "/api/v1/acl/change" "The node's last grant or revocation in a share" [query Named] => (Json FileAclProgress);
    GetSharesSnapshots: Viewer get "/api/v1/shares/snapshots" "Snapshots of shares" [query OfSnapshots] => (Json Vec<ShareSnapshotsView>);
    PostSharesSnapshots: Decision post "/api/v1/shares/snapshots" "Starts a snapshot; a slow one continues after the response" [body SnapshotCreate] => (Json SnapshotView);
    PostSharesSnapshotsAdd: Decision post "/api/v1/shares/snapshots/add" "Registers a snapshot that another tool has created" [body SnapshotAdd] => (Json SnapshotView);
    PostSharesSnapshotsRemove: Decision post "/api/v1/shares/snapshots/remove" "Removes a snapshot" [body SnapshotRemove] => (Json Done);
    PostSharesSnapshotsSchedule: Decision post "/api/v1/shares/snapshots/schedule" "Sets the snapshot method and schedule" [query Planned] [body SnapshotSchedule] => (Json ShareSnapshotsView);
    PostJournalsApply: Decision post "/api/v1/journals/apply" "Merges a failover journal that blocks its file" [body JournalOfShare] => (Json EndedJournal);
    PostJournalsDiscard: Decision post "/api/v1/journals/discard" "Deletes a failover journal that blocks its file" [body JournalOfShare] => (Json EndedJournal);
    PostSessionsClose: Decision post "/api/v1/sessions/close" "Ends sessions" [body Ending] => (Json Ended);
    PostHandlesClose: Decision post "/api/v1/handles/close" "Closes handles" [body Ending] => (Json Ended);
    PostAddresses: Decision post "/api/v1/addresses" "Adds a public address" [body AddressAdd] => (Json PublicAddressView);
    PostAddressesMove: Decision post "/api/v1/addresses/move" "Moves a public address" [body AddressMove] => (Json PublicAddressView);
    PostAddressesRemove: Decision post "/api/v1/addresses/remove" "Removes a public address" [body AddressWord] => (Json Done);
    PostClientsBlock: Decision post "/api/v1/clients/block" "Shuts clients out" [body BlockRequest] => (Json Ended);
    PostClientsUnblock: Decision post "/api/v1/clients/unblock" "Lets clients in again" [body BlockRequest] => (Json Done);
    PostTokens: Decision post "/api/v1/tokens" "Makes a token for a node that joins" [body CreateTokenRequest] => (Json Token);
    GetNodesDrain: Operator get "/api/v1/nodes/drain" "What the cluster would lose if a node stopped now" [query NodeWord] => (Json ChangePlan);
    PostNodesDrain: Decision post "/api/v1/nodes/drain" "Has a node's clients move" [body Drain] => (Json Drained);
    PostNodesKeepDrained: Decision post "/api/v1/nodes/keep-drained" "Keeps a node drained while it is down, and across restarts" [body NodeWord] => (Json Done);
    PostFailoversAcknowledge: Decision post "/api/v1/failovers/acknowledge" "Ends the findings about crashes and lost handles" [body Acknowledgement] => (Json Acknowledged);
    GetNodesRemove: Operator get "/api/v1/nodes/remove" "The consequences of removing a node" [query NodeWord] => (Json ChangePlan);
    PostNodesRemove: Decision post "/api/v1/nodes/remove" "Removes a node" [body Remove] => (Json Done);
    PostNodesConfirmDead: Decision post "/api/v1/nodes/confirm-dead" "Declares a silent node dead without its fence" [body NodeWord] => (Json Done);
    PostFenceDetect: Decision post "/api/v1/fence/detect" "Checks CephFS eviction, and makes it the fence if none is set" => (Json Added);
    PostNodesLead: Decision post "/api/v1/nodes/lead" "Has a node lead" [body NodeWord] => (Json Done);
    PostNodesPromote: Decision post "/api/v1/nodes/promote" "Lets a node vote" [body NodeWord] => (Json Done);
    PostNodesReplace: Decision post "/api/v1/nodes/replace" "Replaces a lost node" [body Replace] => (Json Token);
    PostNodesAddress: Decision post "/api/v1/nodes/address" "Says where other nodes reach one" [body Moved] => (Json Done);
    PostNodesAddresses: Decision post "/api/v1/nodes/addresses" "Changes where clients reach a node" [body AddressesChange] => (Json Addresses);
    PostStorage: Decision post "/api/v1/storage" "Adds a CephFS that the nodes mount, or replaces its keys" [body StorageAdd] => (Json Done);
    PostStorageMonitors: Decision post "/api/v1/storage/monitors" "Gives Ceph's monitors new addresses" [body StorageMonitors] => (Json Done);
    PostStorageRemove: Decision post "/api/v1/storage/remove" "Unmounts a storage that has no share" [body Named] => (Json Added);
    PostStorageDevice: Decision post "/api/v1/storage/device" "Adds, changes or checks a failover storage" [body DeviceAdd] => (Json Done);
    PostStorageMove: Decision post "/api/v1/storage/move" "Hands a failover storage to another node" [body StorageMove] => (Json Done);
    PostQuic: Decision post "/api/v1/quic" "Turns SMB over QUIC on, or renews its certificate" [body QuicSet] => (Json QuicView);
    PostQuicOff: Decision post "/api/v1/quic/off" "Turns SMB over QUIC off, and deletes its key" => (Json Done);
    PostAuthorityRenew: Decision post "/api/v1/authority/renew" "Renews the authority" => (Json RenewalView);
    PostAuthorityRetire: Decision post "/api/v1/authority/retire" "Ends the trust in former authorities" => (Json Retired);
    PostCertificatesRotate: Audited post "/api/v1/certificates/rotate" "Renews the node's certificate" => (Json CertificateView);
    PostSnapshot: Audited post "/api/v1/snapshot" "Has the node forget its old log" => (Json Done);
    PostFaultsLinks: Audited post "/api/v1/faults/links" "Cuts links between nodes, for tests" [body Links] => (Json Done);
    PostWitnessMove: Audited post "/api/v1/witness/move" "Tells a client to go to a node" [body ClientMove] => (Json NotifyResult);
    PostWitnessMoveShare: Decision post "/api/v1/witness/move-share" "Tells a share's clients to go to a node" [body ShareMove] => (Json NotifyResult);
    PostWitnessUnregister: Audited post "/api/v1/witness/unregister" "Ends registrations" [body Unregister] => (Json NotifyResult);
    PostWitnessNotify: Audited post "/api/v1/witness/notify" "Tells clients of addresses" [body Notify] => (Json NotifyResult);
    PostAuditCommands: Audited post "/api/v1/audit/commands" "Notes a local command" [body CommandNote] => (Json Done);
    PostAdminTokens: Decision post "/api/v1/admin/tokens" "Makes an admin token" [body CreateAdminToken] => (Json CreatedAdminToken);
    PostAdminTokensRemove: Decision post "/api/v1/admin/tokens/remove" "Removes an admin token" [body Named] => (Json Done);
    PostDomainJoin: Decision post "/api/v1/domain/join" "Joins a domain" [body JoinBody] => (Json DomainView);
    PostDomainLeave: Decision post "/api/v1/domain/leave" "Leaves the domain" [body LeaveBody] => (Json Done);
    PostDomainRotate: Decision post "/api/v1/domain/rotate" "Renews the account's password" => (Json Done);
}
