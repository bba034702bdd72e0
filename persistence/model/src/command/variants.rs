//! The commands, one variant each. The position of a variant is part of the format. `by` is the
//! incarnation that proposes. A command about an open that it does not own gets FILE_CLOSED.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use smb_types::{ClientGuid, CreateAction, Guid, LeaseKey, LeaseState, OplockLevel, Sid};

use super::{AddressCommand, FenceCommand, ShadowCommand, SnapshotCommand};
use super::{BreakTarget, DisconnectReason, Flush, IoKind, OpenRequest, ReclaimRequest};
use super::{cached_writes, configure, incident, share_definition, storage, volume};
use crate::class::Class;
use crate::id::{FileKey, Incarnation, LeaseId, NameClaim, NodeId, OpenId, SessionId, ShareId};
use crate::record::{
    AdminToken, ByteRangeLock, ClusterSettings, DateMark, DeleteId, Domain, FileState, Grip,
    LockSequence, Network, NodeAddresses, Open, ShareOption, SharePlacement, ShareSettings,
    ShareTrouble, UnixUser,
};

/// A change of the shared state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// First command of all. → Done | Rejected
    ClusterInit {
        /// Name of the server all nodes form.
        net_name: String,
        /// ServerGuid.
        server_guid: Guid,
    },
    /// A node's process starts serving; its former incarnation is dead by that. → Joined
    NodeJoin {
        /// Which node.
        node: NodeId,
        /// For people.
        name: String,
        /// Where to reach it.
        addresses: NodeAddresses,
        /// Differs after a reboot.
        boot_id: String,
    },
    /// An incarnation of a node has ended: fenced, its lease run out, or its port refused. At most
    /// `at_most` of its opens are detached or closed; said again, it goes on with the next ones
    /// until no session of that incarnation is left. A command about one of the rest finds it as if
    /// it had been processed. → Done | Rejected
    NodeEnd {
        /// Which node.
        node: NodeId,
        /// Which incarnation; another one is not touched.
        incarnation: Incarnation,
        /// Opens, and sessions without opens; at least one of each.
        at_most: u32,
    },
    /// Starts or ends the draining of a node. → Done | Rejected
    NodeDrain {
        /// Which node.
        node: NodeId,
        /// Drain, or serve again.
        on: bool,
    },
    /// Removes a node that is down. → Done | Rejected
    NodeRemove {
        /// Which node.
        node: NodeId,
    },
    /// A user has authenticated. → SessionOpened
    SessionOpen {
        /// The session's id, chosen by its node.
        session: SessionId,
        /// The node.
        node: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
        /// The client machine.
        client_guid: ClientGuid,
        /// The user.
        user: Sid,
        /// For the operator.
        user_name: String,
        /// For the operator.
        client_address: String,
        /// PreviousSessionId: ended as by LOGOFF if it is the same user's.
        previous_session: Option<SessionId>,
    },
    /// Opens what exists and does not change it. → Opened | Replayed | Reserved{resumed} | MustWait
    /// | OwnerAlive | Refused
    OpenFile(Box<OpenRequest>),
    /// Takes the place of an open before the backend is changed (create, overwrite, supersede). →
    /// Reserved | Replayed | MustWait | OwnerAlive | Refused
    ReserveOpen(Box<OpenRequest>),
    /// The backend has done it. → Opened | MustWait (only if the file was unknown at the
    /// reservation) | Refused (the reservation is gone then)
    ConfirmOpen {
        /// The reservation.
        open: OpenId,
        /// The file as it is now.
        file: FileKey,
        /// The action taken.
        create_action: CreateAction,
        /// It is a directory.
        is_directory: bool,
        /// Proposer.
        by: Incarnation,
    },
    /// The backend refused, or the CREATE cannot keep its open. Deletes nothing. → Done | Refused
    AbortOpen {
        /// The reservation, or an open with delete-on-close that its client has not received.
        open: OpenId,
        /// Proposer.
        by: Incarnation,
    },
    /// CLOSE. → Closed | Refused
    CloseOpen {
        /// Which open.
        open: OpenId,
        /// Proposer.
        by: Incarnation,
    },
    /// The backend no longer has the name. → Done | Rejected
    DeleteDone {
        /// Which name of which file.
        delete: DeleteId,
    },
    /// Sets or clears the delete disposition; breaks the H of others first. → Done | MustWait |
    /// Refused
    SetDeletePending {
        /// Through which open.
        open: OpenId,
        /// Delete, or not.
        on: bool,
        /// Proposer.
        by: Incarnation,
    },
    /// LOCK with lock elements, all or none. → LockGranted | LockAlreadyDone | LockConflict |
    /// Refused
    Lock {
        /// For which open.
        open: OpenId,
        /// The wanted locks.
        elements: Vec<ByteRangeLock>,
        /// Conflict is LOCK_NOT_GRANTED rather than LockConflict.
        fail_immediately: bool,
        /// Checked and stored if given.
        sequence: Option<LockSequence>,
        /// Proposer.
        by: Incarnation,
    },
    /// LOCK with unlock elements, in order, up to the first that fails. → Done | LockAlreadyDone |
    /// Refused
    Unlock {
        /// For which open.
        open: OpenId,
        /// (offset, length), exactly as locked.
        ranges: Vec<(u64, u64)>,
        /// Checked and stored if given.
        sequence: Option<LockSequence>,
        /// Proposer.
        by: Incarnation,
    },
    /// Breaks what an operation of `by_open` makes untrue for other holders. → Done | MustWait
    BreakForIo {
        /// Which file.
        file: FileKey,
        /// The open that is about to do it; its own lease is not broken. None: the server itself.
        by_open: Option<OpenId>,
        /// What.
        kind: IoKind,
    },
    /// Acknowledgement of a lease break. → LeaseAcked | Refused
    LeaseAck {
        /// The client machine.
        client_guid: ClientGuid,
        /// Its lease.
        key: LeaseKey,
        /// What the client keeps.
        state: LeaseState,
    },
    /// Acknowledgement of an oplock break. → OplockAcked | Refused
    OplockAck {
        /// Which open.
        open: OpenId,
        /// What the client keeps.
        level: OplockLevel,
        /// Proposer.
        by: Incarnation,
    },
    /// No connection is left over which a break could be announced. → Done | Rejected
    BreakUndeliverable {
        /// Lease or open.
        target: BreakTarget,
    },
    /// A rename is about to happen in the backend. → Done | MustWait | Refused
    RenameIntent {
        /// Through which open.
        open: OpenId,
        /// Where to, in the same share.
        new_path: String,
        /// ReplaceIfExists.
        replace: bool,
        /// The file that is there already.
        target: Option<FileKey>,
        /// The new name in its directory; None for a stream's.
        claim: Option<NameClaim>,
        /// Proposer.
        by: Incarnation,
    },
    /// A hard link is about to be made, or has been (None); or the stream of a reservation is.
    /// → Done | MustWait | Refused
    ClaimName {
        /// Through which open.
        open: OpenId,
        /// The new name in its directory.
        claim: Option<NameClaim>,
        /// Proposer.
        by: Incarnation,
    },
    /// The rename has happened, or has not. → Done | Refused
    RenameDone {
        /// Through which open.
        open: OpenId,
        /// It has.
        done: bool,
        /// Proposer.
        by: Incarnation,
    },
    /// A directory's entry was added, removed, renamed or changed: breaks its leases. → Done
    DirectoryChanged {
        /// The directory.
        parent: FileKey,
        /// The client and the ParentLeaseKey of the open that did it; that lease stays.
        by: Option<LeaseId>,
    },
    /// DHnC or DH2C. → Reclaimed | OwnerAlive | Refused
    ReclaimOpen(Box<ReclaimRequest>),
    /// A session, or one of its trees, lost its opens. → Disconnected | Rejected
    DisconnectOpens {
        /// Which session.
        session: SessionId,
        /// Why.
        why: DisconnectReason,
    },
    /// The scavenger's round: ends everything that has expired by the stamp of this entry, earliest
    /// deadline first. → Expired
    Expire {
        /// Opens, oplocks and leases; at least one of each.
        at_most: u32,
    },
    /// FSCTL_LMR_REQUEST_RESILIENCY. → Done | Refused
    SetResilient {
        /// Which open.
        open: OpenId,
        /// 0 means 120 s.
        timeout_ms: u32,
        /// Proposer.
        by: Incarnation,
    },
    /// Withdrawn: no release proposed it. The variant keeps its place, because the stored number of
    /// each command is its position in this enum. → Refused
    SetOpenClass {
        /// Which open.
        open: OpenId,
        /// From now on.
        class: Class,
        /// Proposer.
        by: Incarnation,
    },
    /// The handle was used: a replay of its CREATE is no longer answered from it. → Done | Refused
    EndReplay {
        /// Which open.
        open: OpenId,
        /// Proposer.
        by: Incarnation,
    },
    /// → ShareAdded | Rejected
    ShareAdd {
        /// Name, free without regard to case.
        name: String,
        /// The rest.
        settings: ShareSettings,
        /// Where its clients should be.
        placement: SharePlacement,
    },
    /// → Done | Rejected
    ShareChange {
        /// Which share.
        share: ShareId,
        /// New settings.
        settings: ShareSettings,
        /// What they are made from: settings that are others by now stay as they are. The directory
        /// is never another.
        instead_of: Box<ShareSettings>,
    },
    /// Removes a share and closes its opens. → Done | Rejected
    ShareRemove {
        /// Which share.
        share: ShareId,
    },
    /// → UserAdded | Rejected
    UserAdd {
        /// Name, free without regard to case.
        name: String,
        /// MD4 of the password.
        nt_hash: [u8; 16],
        /// A given SID (import), else the cluster allots one.
        sid: Option<Sid>,
        /// The user on disk.
        unix: Option<UnixUser>,
    },
    /// Says which user on disk a user is. → Done | Rejected
    UserMap {
        /// Which user.
        name: String,
        /// The user on disk; None: no one.
        unix: Option<UnixUser>,
    },
    /// → GroupAdded | Rejected
    GroupAdd {
        /// Name, free among users and groups without regard to case.
        name: String,
        /// For people.
        comment: String,
        /// The group on disk.
        gid: Option<u32>,
    },
    /// → Done | Rejected
    GroupChange {
        /// Which group.
        name: String,
        /// For people; None: as it is.
        comment: Option<String>,
        /// The group on disk, or that there is none any more; None: as it is.
        gid: Option<Option<u32>>,
    },
    /// Removes a group that is not built in, also from other groups. → Done | Rejected
    GroupRemove {
        /// Which group.
        name: String,
    },
    /// Takes an account into a group or out of it. → Done | Rejected
    GroupMember {
        /// Which group.
        group: String,
        /// User or group.
        member: Sid,
        /// In, or out.
        on: bool,
    },
    /// Another password; the user's sessions end as by LOGOFF. → Done | Rejected
    UserSetPassword {
        /// Which user.
        name: String,
        /// MD4 of the password.
        nt_hash: [u8; 16],
    },
    /// Lets a user in (also one that is locked out), or shuts him out: his sessions end, and what
    /// he has open is closed. → Done | Rejected
    UserEnable {
        /// Which user.
        name: String,
        /// May log on.
        enabled: bool,
    },
    /// Removes a user; his sessions end, and what he has open is closed. → Done | Rejected
    UserRemove {
        /// Which user.
        name: String,
    },
    /// → Done | Rejected
    TokenAdd {
        /// SHA-256 of the token.
        hash: [u8; 32],
        /// Good for this long.
        ttl_ms: u64,
    },
    /// Spends a token. → Done | Rejected
    TokenUse {
        /// SHA-256 of the token.
        hash: [u8; 32],
    },
    /// Gives an asymmetric share to another node. → Done | Rejected
    ShareMove {
        /// Which share.
        share: ShareId,
        /// A node that serves; None: another one than the present, with the fewest shares.
        to: Option<NodeId>,
        /// Only if this node still owns it.
        instead_of: Option<NodeId>,
    },
    /// Clients reach a node at other addresses from now on, until it begins its next incarnation. →
    /// Done | Rejected
    NodeListen {
        /// Which node.
        node: NodeId,
        /// Its present incarnation, which has opened the new ones already.
        by: Incarnation,
        /// SMB addresses that it has gained.
        add: Vec<SocketAddr>,
        /// SMB addresses that it loses.
        remove: Vec<SocketAddr>,
    },
    /// A node reports how it sees a share: trouble, or none any more. → Done | Rejected
    ShareReport {
        /// Which node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// Which share.
        share: ShareId,
        /// The share's trouble on that node.
        trouble: Option<ShareTrouble>,
    },
    /// Adds a token of the admin API. → Done | Rejected
    AdminTokenAdd(AdminToken),
    /// → Done | Rejected
    AdminTokenRemove {
        /// The token's name, without regard to case.
        name: String,
    },
    /// An operator ends a session: its opens are closed, whatever they were promised. →
    /// Disconnected | Rejected
    SessionClose {
        /// Which session.
        session: SessionId,
    },
    /// An operator closes an open, wherever its client is. → Done | Rejected
    OpenClose {
        /// Which open.
        open: OpenId,
    },
    /// Clients are not served from these addresses any more: sessions from there are not opened. →
    /// Done | Rejected
    ClientBlock {
        /// The addresses.
        network: Network,
        /// Why, for people.
        reason: String,
    },
    /// Ends a block. → Done | Rejected
    ClientUnblock {
        /// The addresses, as they were blocked.
        network: Network,
    },
    /// Changes the cluster's settings. → Done | Rejected
    ClusterSet {
        /// New settings.
        settings: ClusterSettings,
        /// What they are made from: settings that are others by now stay as they are.
        instead_of: Box<ClusterSettings>,
    },
    /// A logon failed; too many in a row may lock the account out. → Done | Rejected
    LogonFailed {
        /// The user's name.
        name: String,
    },
    /// A logon succeeded: failures are forgotten, but a lockout stays. → Done | Rejected
    LogonSucceeded {
        /// The user's name.
        name: String,
    },
    /// Lets an account in again that is locked out. → Done | Rejected
    UserUnlock {
        /// Which user.
        name: String,
    },
    /// The cluster joins a domain, has other keys there, or leaves it. → Done | Rejected
    DomainSet {
        /// From now on.
        domain: Option<Box<Domain>>,
        /// What it is made from: a record that is another one by now stays as it is.
        instead_of: Option<Box<Domain>>,
    },
    /// The leader records the date, after a time without a leader or a change of its clock. → Done
    DateNote(DateMark),
    /// A node asks to decide alone about unopened files, and gets the free ones. → Done | Rejected
    Delegate {
        /// Which node.
        node: NodeId,
        /// Its present incarnation.
        incarnation: Incarnation,
        /// Which files, folder contents and inode ranges; None stands for all files.
        files: Vec<Option<FileKey>>,
    },
    /// A node gives delegations back; 0.2.0 also sends its local opens with it. → Done | Rejected
    BringOpens {
        /// Which node.
        node: NodeId,
        /// Its present incarnation.
        incarnation: Incarnation,
        /// The opens.
        opens: Vec<Open>,
        /// Of which files: with all their opens and leases.
        files: Vec<FileState>,
        /// Delegations that the node has no use for.
        back: Vec<Grip>,
    },
    /// A command with the consent of the node whose delegation was in its way. → as the command
    Consented {
        /// The delegation, which ends.
        grip: Grip,
        /// For so long the log decides about its files.
        shared_ms: u64,
        /// The command.
        command: Box<Command>,
    },
    /// A change of the public addresses. → Done | Rejected
    Address(AddressCommand),
    /// A change of a share's snapshots. → Done | Rejected
    Snapshot(ShareId, SnapshotCommand),
    /// A step of a shadow copy set. → Done | Rejected
    Shadow(Guid, ShadowCommand),
    /// A change that concerns fencing. → Done | Rejected
    Fence(FenceCommand),
    /// A client waits for a share's storage: its disconnected handles there, and the one that it
    /// asks for, do not time out yet. → Done | Rejected
    ReclaimWaits(SessionId, ShareId, Option<OpenId>),
    /// Switches an option of a share on or off. → Done | Rejected
    ShareOptionSet(ShareId, ShareOption, bool),
    /// A node records the opens and locks that it has granted locally. → Done | Rejected
    Flush(Box<Flush>),
    /// Sets the cluster key, unless there is one. → Done
    ClusterKeyCreate(crate::record::ClusterKey),
    /// `RenameDone` for the only open of a stream, which has this key from now on. → Done | Refused
    StreamRenamed {
        /// Through which open.
        open: OpenId,
        /// The key of the stream's new name.
        file: FileKey,
        /// Proposer.
        by: Incarnation,
    },
    /// Switches an option of the cluster on or off. → Done
    ClusterOptionSet(crate::record::ClusterOption, bool),
    /// Records whether the writes of durable opens are on stable storage. → Done | Refused
    ReportWrites(Vec<cached_writes::WritesReport>),
    /// A change that concerns the ownership of a share's volume. → Done | Rejected
    Volume(ShareId, volume::VolumeCommand),
    /// Adds or changes a share with all its options. → ShareAdded | Done | Rejected
    ShareDefine(Box<share_definition::ShareDefinition>),
    /// Records how the files of opens are found without their names. → Done
    RecordKernelHandles(Vec<crate::record::KernelHandle>),
    /// Changes the configuration. → Done | GroupAdded | Rejected
    Configure(configure::ConfigCommand),
    /// Records what requests have set on an open. → Done | Refused
    RecordHandle(Box<crate::HandleState>),
    /// A node reports whether it has a Kerberos keytab of its own. → Done
    Keytab(NodeId, bool),
    /// Changes the record of incidents. → Done | Rejected
    Incident(incident::IncidentCommand),
    /// Changes the managed storage or its history. → Done | Rejected
    Storage(Box<storage::StorageCommand>),
    /// Changes a failover journal. → Done | Rejected
    Journal(Box<storage::journal::JournalCommand>),
    /// Records a change of a file that other clients may miss. → Done | Refused
    Freshness(crate::FreshnessCommand),
    /// A command with the directory of the name that it gives, or of the only name of the file that
    /// it opens. A consent goes around it. → as the command
    InFolder(FileKey, Box<Command>),
    /// `Flush`, with the whole LockSequenceArray of some opens in its list of locks. → as `Flush`
    FlushWithSequences(Box<Flush>, Vec<(OpenId, crate::record::LockSequences)>),
}
