//! Where each command may be decided, and which holders have to consent before the log decides it.
//! The table is exhaustive: a new command does not compile without its row.

use crate::command::{Command, OpenRequest, ReclaimRequest, RequestedOplock};
use crate::id::{FileKey, Incarnation, NameClaim};

/// The conditions under which the holder of a delegation decides a command without the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocalRule {
    /// The open of an existing file that disturbs no other client.
    Open,
    /// A step in creating or overwriting a file that is not open.
    Create,
    /// A byte-range lock of a file that is open at no other node.
    Lock,
    /// A rename or a mark for deletion through the only open of a file.
    Name,
    /// The end of a local open, or of its replay.
    Release,
}

/// The file for which a command needs the holder's consent.
#[derive(Clone, Copy, Debug)]
pub(super) enum FileConsent<'a> {
    None,
    /// The command opens or replaces this file for this incarnation.
    Enters(FileKey, Incarnation),
    /// The file of the disconnected open that the command reclaims.
    Reclaims(&'a ReclaimRequest),
    /// The command breaks caches of this file, which local opens may have if it has no record.
    Breaks(FileKey),
}

/// A command's row in the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    /// None: only the log decides it.
    local: Option<LocalRule>,
    pub(super) file: FileConsent<'a>,
    /// It gives this name for this incarnation: the holder of its folder has to consent.
    pub(super) gives: Option<(NameClaim, Incarnation)>,
    /// It waits while another open holds this name.
    pub(super) awaits: Option<NameClaim>,
    /// The local locks of its files are flushed first: it compares them, or they decide whether
    /// their open outlives its connection.
    weighs_locks: bool,
}

const LOG: Row<'static> = Row {
    local: None,
    file: FileConsent::None,
    gives: None,
    awaits: None,
    weighs_locks: true,
};

const fn local(rule: LocalRule) -> Row<'static> {
    Row {
        local: Some(rule),
        ..LOG
    }
}

fn create(rule: LocalRule, r: &OpenRequest) -> Row<'static> {
    let is_new = rule == LocalRule::Create && r.file.is_none();
    Row {
        file: enters(r.file, r.incarnation),
        gives: r.claim.filter(|_| is_new).map(|name| (name, r.incarnation)),
        awaits: r.claim,
        weighs_locks: caches(r),
        ..local(rule)
    }
}

fn enters(file: Option<FileKey>, by: Incarnation) -> FileConsent<'static> {
    file.map_or(FileConsent::None, |file| FileConsent::Enters(file, by))
}

/// Whether a request asks for an oplock or a lease.
pub(super) fn caches(r: &OpenRequest) -> bool {
    !matches!(
        r.oplock,
        RequestedOplock::None | RequestedOplock::Level(smb_types::OplockLevel::None)
    )
}

const fn without_locks(row: Row<'_>) -> Row<'_> {
    Row {
        weighs_locks: false,
        ..row
    }
}

const fn on_file(file: FileConsent<'_>) -> Row<'_> {
    Row { file, ..LOG }
}

impl Command {
    /// The rule by which a holder may decide the command; None: only the log decides it.
    #[must_use]
    pub fn local_rule(&self) -> Option<LocalRule> {
        self.delegation_row().local
    }

    /// Whether the local locks of its files must be in the records before the log decides it.
    #[must_use]
    pub fn weighs_locks(&self) -> bool {
        self.delegation_row().weighs_locks
    }

    /// The name that the command opens or claims. No other open may be changing it.
    #[must_use]
    pub fn awaited_name(&self) -> Option<NameClaim> {
        self.delegation_row().awaits
    }

    pub(super) fn delegation_row(&self) -> Row<'_> {
        let naming = |claim: &Option<NameClaim>, by: &Incarnation, row| Row {
            gives: claim.map(|name| (name, *by)),
            awaits: *claim,
            ..row
        };
        match self {
            Self::OpenFile(r) => create(LocalRule::Open, r),
            Self::ReserveOpen(r) => create(LocalRule::Create, r),
            Self::ConfirmOpen { file, by, .. } => Row {
                file: FileConsent::Enters(*file, *by),
                ..local(LocalRule::Create)
            },
            Self::AbortOpen { .. } => local(LocalRule::Create),
            Self::CloseOpen { .. } | Self::EndReplay { .. } => {
                without_locks(local(LocalRule::Release))
            }
            Self::Lock { .. } | Self::Unlock { .. } => local(LocalRule::Lock),
            Self::RenameIntent {
                target, claim, by, ..
            } => Row {
                file: enters(*target, *by),
                ..naming(claim, by, local(LocalRule::Name))
            },
            Self::RenameDone { .. } | Self::SetDeletePending { .. } => local(LocalRule::Name),
            Self::StreamRenamed { file, by, .. } => on_file(FileConsent::Enters(*file, *by)),
            Self::ClaimName { claim, by, .. } => naming(claim, by, LOG),
            Self::Journal(command) => match **command {
                crate::JournalCommand::Begin(file, by) => {
                    on_file(FileConsent::Enters(file, by.incarnation))
                }
                _ => LOG,
            },
            Self::ReclaimOpen(r) => on_file(FileConsent::Reclaims(r)),
            Self::BreakForIo { file, .. } => without_locks(on_file(FileConsent::Breaks(*file))),
            Self::DirectoryChanged { parent, .. } => on_file(FileConsent::Breaks(*parent)),
            Self::LeaseAck { .. } | Self::OplockAck { .. } | Self::RecordHandle(_) => {
                without_locks(LOG)
            }
            Self::Freshness(_) => LOG,
            Self::Consented { command, .. } | Self::InFolder(_, command) => Row {
                local: None,
                ..command.delegation_row()
            },
            Self::ClusterInit { .. }
            | Self::NodeJoin { .. }
            | Self::NodeEnd { .. }
            | Self::NodeDrain { .. }
            | Self::NodeRemove { .. }
            | Self::SessionOpen { .. }
            | Self::DeleteDone { .. }
            | Self::BreakUndeliverable { .. }
            | Self::DisconnectOpens { .. }
            | Self::Expire { .. }
            | Self::SetResilient { .. }
            | Self::ReportWrites(_)
            | Self::RecordKernelHandles(_)
            | Self::SetOpenClass { .. }
            | Self::ShareAdd { .. }
            | Self::ShareChange { .. }
            | Self::ShareDefine(_)
            | Self::Configure(_)
            | Self::Keytab(..)
            | Self::Incident(_)
            | Self::Storage(_)
            | Self::ShareRemove { .. }
            | Self::UserAdd { .. }
            | Self::UserMap { .. }
            | Self::GroupAdd { .. }
            | Self::GroupChange { .. }
            | Self::GroupRemove { .. }
            | Self::GroupMember { .. }
            | Self::UserSetPassword { .. }
            | Self::UserEnable { .. }
            | Self::UserRemove { .. }
            | Self::TokenAdd { .. }
            | Self::TokenUse { .. }
            | Self::ShareMove { .. }
            | Self::NodeListen { .. }
            | Self::ShareReport { .. }
            | Self::Volume(..)
            | Self::AdminTokenAdd(..)
            | Self::AdminTokenRemove { .. }
            | Self::SessionClose { .. }
            | Self::OpenClose { .. }
            | Self::ClientBlock { .. }
            | Self::ClientUnblock { .. }
            | Self::ClusterSet { .. }
            | Self::LogonFailed { .. }
            | Self::LogonSucceeded { .. }
            | Self::UserUnlock { .. }
            | Self::DomainSet { .. }
            | Self::DateNote(..)
            | Self::Delegate { .. }
            | Self::BringOpens { .. }
            | Self::Address(..)
            | Self::Snapshot(..)
            | Self::Shadow(..)
            | Self::Fence(..)
            | Self::ReclaimWaits(..)
            | Self::ShareOptionSet(..)
            | Self::ClusterOptionSet(..)
            | Self::ClusterKeyCreate(_)
            | Self::Flush(..)
            | Self::FlushWithSequences(..) => LOG,
        }
    }
}
