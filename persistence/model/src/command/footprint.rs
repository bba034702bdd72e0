//! What each command is about, what its proposer gives up with it, and who must have applied it
//! before it is answered.
//!
//! One exhaustive table: the barrier and the end of a node in parts read it, and a
//! command that is missing in it does not compile. Only the class of a command is said elsewhere
//! ([`Command::class`]), because it depends on what is open.

use crate::command::{
    BreakTarget, Command, DisconnectReason, OpenRequest, ReclaimRequest, volume::VolumeCommand,
};
use crate::id::{FileKey, LeaseId, OpenId, SessionId};

/// What a command is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject<'a> {
    /// The file that a CREATE names, and the opens that it may replace.
    Create(&'a OpenRequest),
    /// The open that a client asks back.
    Reclaim(&'a ReclaimRequest),
    /// A reservation and the file that the backend has made for it, or an open and the new key of
    /// its stream.
    Reservation(OpenId, FileKey),
    /// The file of an open, with its other opens.
    Open(OpenId),
    /// One open, and no other.
    OwnOpen(OpenId),
    /// A file with its opens.
    File(FileKey),
    /// A file that was removed.
    RemovedFile(FileKey),
    /// The files under a lease.
    Lease(LeaseId),
    /// A rename that is about to happen: its file, the file at the new path, and the opens beneath.
    Rename {
        /// The open through which it happens.
        open: OpenId,
        /// The new path.
        new_path: &'a str,
        /// The file that is there already.
        target: Option<FileKey>,
    },
    /// A rename that has happened, or not.
    Renamed(OpenId),
    /// A session with its opens.
    Session(SessionId),
    /// Whatever is open.
    AllOpens,
    /// Nodes, shares, accounts, settings: nothing that is open.
    Configuration,
}

/// The nodes that must apply a command before it is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Barrier {
    /// The nodes that have the affected files open.
    Holders,
    /// The same, and their I/O that was admitted before has ended: the answer may grant what others
    /// are still using.
    HoldersAndIo,
    /// The nodes that have the affected files open, and all I/O that they had admitted before has
    /// ended or hangs: an operator is told that the access has ended.
    HoldersAndLastIo,
    /// Every live node, with the I/O that it had admitted before: a client that is shut out, or
    /// sent elsewhere, is served by none.
    AllNodes,
}

/// Opens that the proposer gives up: its I/O through them ends before the command is proposed, for
/// no barrier asks this node later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Releases<'a> {
    /// None.
    Nothing,
    /// These.
    Opens(&'a [OpenId]),
    /// All of a session.
    Session(SessionId),
}

/// A command's line in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Footprint<'a> {
    /// What it is about.
    pub subject: Subject<'a>,
    /// The nodes that must apply a command before it is answered.
    pub barrier: Barrier,
    /// What its proposer gives up.
    pub releases: Releases<'a>,
}

const fn of_freshness(change: &crate::FreshnessCommand) -> (Subject<'static>, Barrier) {
    use crate::FreshnessCommand as F;
    match *change {
        F::Change(open, _) | F::ProposeTime(open, ..) => {
            (Subject::Open(open), Barrier::HoldersAndIo)
        }
        F::ChangedLocally(file, _) => (Subject::File(file), Barrier::Holders),
        F::ConfirmTime(open, ..) => (Subject::OwnOpen(open), Barrier::Holders),
        F::FinalTimes(session, _) => (Subject::Session(session), Barrier::Holders),
    }
}

impl Command {
    /// The command's line in the table.
    #[must_use]
    pub fn footprint(&self) -> Footprint<'_> {
        let of = |subject, barrier| Footprint {
            subject,
            barrier,
            releases: Releases::Nothing,
        };
        let grants = |subject| of(subject, Barrier::HoldersAndIo);
        let plain = |subject| of(subject, Barrier::Holders);
        let everywhere = |subject| of(subject, Barrier::AllNodes);
        match self {
            Self::OpenFile(request) | Self::ReserveOpen(request) => {
                grants(Subject::Create(request))
            }
            Self::ConfirmOpen { open, file, .. } | Self::StreamRenamed { open, file, .. } => {
                grants(Subject::Reservation(*open, *file))
            }
            Self::ReclaimOpen(request) => grants(Subject::Reclaim(request)),
            Self::Lock { open, .. } | Self::SetDeletePending { open, .. } => {
                grants(Subject::Open(*open))
            }
            Self::RenameIntent {
                open,
                new_path,
                target,
                ..
            } => {
                let subject = Subject::Rename {
                    open: *open,
                    new_path,
                    target: *target,
                };
                grants(subject)
            }
            Self::RenameDone { open, .. } => grants(Subject::Renamed(*open)),
            // Only the node that has an open closes it, or gives its session up. What an operator
            // or a timer ends is waited for by the barrier.
            Self::CloseOpen { open, .. } => Footprint {
                releases: Releases::Opens(std::slice::from_ref(open)),
                ..plain(Subject::Open(*open))
            },
            Self::DisconnectOpens {
                session,
                why: DisconnectReason::TreeDisconnect(opens),
            } => Footprint {
                releases: Releases::Opens(opens),
                ..plain(Subject::Session(*session))
            },
            // An open kept for its client no longer belongs to this node either.
            Self::DisconnectOpens {
                session,
                why:
                    DisconnectReason::ConnectionLost
                    | DisconnectReason::Unreachable(_)
                    | DisconnectReason::Logoff,
            }
            | Self::SessionOpen {
                previous_session: Some(session),
                ..
            } => Footprint {
                releases: Releases::Session(*session),
                ..plain(Subject::Session(*session))
            },
            Self::OpenClose { open } => of(Subject::Open(*open), Barrier::HoldersAndLastIo),
            Self::SessionClose { session } => {
                of(Subject::Session(*session), Barrier::HoldersAndLastIo)
            }
            Self::AbortOpen { open, .. }
            | Self::Unlock { open, .. }
            | Self::OplockAck { open, .. }
            | Self::BreakUndeliverable {
                target: BreakTarget::Open(open),
            } => plain(Subject::Open(*open)),
            Self::ClaimName {
                open,
                claim: Some(_),
                ..
            } => grants(Subject::OwnOpen(*open)),
            Self::SetResilient { open, .. }
            | Self::SetOpenClass { open, .. }
            | Self::EndReplay { open, .. }
            | Self::ClaimName { open, .. } => plain(Subject::OwnOpen(*open)),
            Self::RecordHandle(handle) => plain(Subject::OwnOpen(handle.open)),
            Self::Fence(crate::FenceCommand::Locked(lock)) => plain(Subject::OwnOpen(lock.open)),
            Self::Freshness(change) => {
                let (subject, barrier) = of_freshness(change);
                of(subject, barrier)
            }
            Self::BreakForIo { file, .. } | Self::DirectoryChanged { parent: file, .. } => {
                plain(Subject::File(*file))
            }
            Self::DeleteDone { delete } => plain(Subject::RemovedFile(delete.file)),
            Self::LeaseAck {
                client_guid, key, ..
            } => {
                let lease = LeaseId {
                    client_guid: *client_guid,
                    key: *key,
                };
                plain(Subject::Lease(lease))
            }
            Self::BreakUndeliverable {
                target: BreakTarget::Lease(lease),
            } => plain(Subject::Lease(*lease)),
            Self::NodeJoin { .. }
            | Self::NodeEnd { .. }
            | Self::Fence(crate::FenceCommand::EndUnfenced { .. })
            | Self::Expire { .. }
            | Self::ReclaimWaits(..) => plain(Subject::AllOpens),
            Self::Incident(_) => everywhere(Subject::Configuration),
            // Writes in progress may wait for the merge whose failure it reports.
            Self::Journal(command) if matches!(**command, crate::JournalCommand::Failed(..)) => {
                plain(Subject::File(command.file()))
            }
            Self::Journal(command) => Footprint {
                releases: Releases::Opens(command.released()),
                ..grants(Subject::File(command.file()))
            },
            // A node that takes a share must not wait for one that is silent.
            Self::Volume(_, VolumeCommand::Serve(_)) => plain(Subject::Configuration),
            Self::Storage(change) if change.closes_opens() => everywhere(Subject::AllOpens),
            // A fence proposes it, and must not wait for the node that it fences.
            Self::Storage(_) => plain(Subject::Configuration),
            // They end sessions, and close what is open.
            Self::ShareRemove { .. }
            | Self::ShareDefine(_)
            | Self::Configure(_)
            | Self::Keytab(..)
            | Self::Snapshot(..)
            | Self::Shadow(..)
            | Self::Volume(_, VolumeCommand::Unify { .. })
            | Self::UserSetPassword { .. }
            | Self::UserEnable { .. }
            | Self::UserRemove { .. } => everywhere(Subject::AllOpens),
            Self::ShareAdd { .. }
            | Self::ShareChange { .. }
            | Self::ShareOptionSet(..)
            | Self::ClusterOptionSet(..)
            | Self::ClusterKeyCreate(_)
            | Self::Volume(..)
            | Self::ShareMove { .. }
            | Self::UserAdd { .. }
            | Self::UserMap { .. }
            | Self::UserUnlock { .. }
            | Self::GroupAdd { .. }
            | Self::GroupChange { .. }
            | Self::GroupRemove { .. }
            | Self::GroupMember { .. }
            | Self::ClusterSet { .. }
            | Self::DomainSet { .. }
            | Self::NodeDrain { .. }
            | Self::NodeListen { .. }
            | Self::AdminTokenAdd(_)
            | Self::AdminTokenRemove { .. }
            | Self::ClientBlock { .. }
            | Self::ClientUnblock { .. } => everywhere(Subject::Configuration),
            // It changes no open and no file, and is ignored for an open that is local.
            Self::ReportWrites(_) | Self::RecordKernelHandles(_) => plain(Subject::Configuration),
            Self::Consented { command, .. } | Self::InFolder(_, command) => command.footprint(),
            Self::ClusterInit { .. }
            | Self::Address(_)
            | Self::Fence(_)
            | Self::Delegate { .. }
            | Self::BringOpens { .. }
            | Self::Flush(_)
            | Self::FlushWithSequences(..)
            | Self::NodeRemove { .. }
            | Self::SessionOpen {
                previous_session: None,
                ..
            }
            | Self::ShareReport { .. }
            | Self::TokenAdd { .. }
            | Self::TokenUse { .. }
            | Self::DateNote(_)
            | Self::LogonFailed { .. }
            | Self::LogonSucceeded { .. } => plain(Subject::Configuration),
        }
    }
}
