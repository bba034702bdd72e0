//! The format level that each command needs. No table here has a `_` arm, so a new command or option
//! does not compile without its level.

use super::configure::ConfigCommand;
use super::incident::IncidentCommand;
use super::share_definition::ShareDefinition;
use super::storage::{StorageCommand, journal::JournalCommand};
use super::volume::VolumeCommand;
use super::{AddressCommand, Command, FenceCommand, ReclaimKind, ShadowCommand, SnapshotCommand};
use crate::record::{ClusterOption, ShareOption, ShareTrouble};
use crate::upgrade::level;

impl Command {
    /// The format in which it is written. Versions that know only lower ones do not understand it,
    /// so it must not be written before all members do.
    #[must_use]
    pub fn format(&self) -> u16 {
        match self {
            Self::DateNote(_) => level::DATES,
            Self::Delegate { files, .. } if files.iter().flatten().any(|it| it.is_group()) => {
                level::FOLDER_DELEGATIONS
            }
            Self::Delegate { .. } | Self::BringOpens { .. } => level::DELEGATIONS,
            Self::Consented { command, .. } => command.format().max(level::DELEGATIONS),
            Self::InFolder(_, command) => command.format().max(level::BLOCKED_FILES),
            Self::FlushWithSequences(..) => level::LOCAL_LOCK_SEQUENCES,
            Self::Address(change) => of_address(change),
            Self::Snapshot(_, change) => of_snapshot(change),
            Self::Shadow(_, step) => of_shadow_copy(step),
            Self::Fence(change) => of_fence(change),
            Self::ShareOptionSet(_, option, _) => of_share_option(option),
            Self::ClusterOptionSet(option, _) => of_cluster_option(option),
            Self::ReclaimWaits(..)
            | Self::Flush(_)
            | Self::ClusterKeyCreate(_)
            | Self::StreamRenamed { .. } => level::OPTIONS_AND_FENCES,
            Self::ReportWrites(_) => level::CACHED_WRITES,
            Self::RecordKernelHandles(_) => level::KERNEL_HANDLE,
            Self::Volume(_, change) => of_volume(change),
            Self::ShareDefine(definition) => of_share_definition(definition),
            Self::Configure(change) => of_configuration(change),
            Self::RecordHandle(_) => level::HANDLE_STATE,
            Self::Freshness(_) => level::FRESHNESS,
            Self::Keytab(..) => level::OWN_RECORDS,
            Self::Incident(change) => of_incident(change),
            Self::Storage(change) => of_storage(change),
            Self::Journal(change) => of_journal(change),
            Self::ShareReport {
                trouble: Some(ShareTrouble::Standby),
                ..
            } => level::SHARE_SERVERS,
            Self::ShareReport {
                trouble: Some(ShareTrouble::NotOwner),
                ..
            } => level::DEVICES,
            Self::ReclaimOpen(request) if request.kind == ReclaimKind::OldFileId => {
                level::OLD_FILE_IDS
            }
            of_first_release!() => level::FIRST,
        }
    }
}

/// A pattern for the commands of level 1.
macro_rules! of_first_release {
    () => {
        Command::ClusterInit { .. }
            | Command::NodeJoin { .. }
            | Command::NodeEnd { .. }
            | Command::NodeDrain { .. }
            | Command::NodeRemove { .. }
            | Command::SessionOpen { .. }
            | Command::OpenFile(..)
            | Command::ReserveOpen(..)
            | Command::ConfirmOpen { .. }
            | Command::AbortOpen { .. }
            | Command::CloseOpen { .. }
            | Command::DeleteDone { .. }
            | Command::SetDeletePending { .. }
            | Command::Lock { .. }
            | Command::Unlock { .. }
            | Command::BreakForIo { .. }
            | Command::LeaseAck { .. }
            | Command::OplockAck { .. }
            | Command::BreakUndeliverable { .. }
            | Command::RenameIntent { .. }
            | Command::ClaimName { .. }
            | Command::RenameDone { .. }
            | Command::DirectoryChanged { .. }
            | Command::ReclaimOpen(..)
            | Command::DisconnectOpens { .. }
            | Command::Expire { .. }
            | Command::SetResilient { .. }
            | Command::SetOpenClass { .. }
            | Command::EndReplay { .. }
            | Command::ShareAdd { .. }
            | Command::ShareChange { .. }
            | Command::ShareRemove { .. }
            | Command::UserAdd { .. }
            | Command::UserMap { .. }
            | Command::GroupAdd { .. }
            | Command::GroupChange { .. }
            | Command::GroupRemove { .. }
            | Command::GroupMember { .. }
            | Command::UserSetPassword { .. }
            | Command::UserEnable { .. }
            | Command::UserRemove { .. }
            | Command::TokenAdd { .. }
            | Command::TokenUse { .. }
            | Command::ShareMove { .. }
            | Command::NodeListen { .. }
            | Command::ShareReport { .. }
            | Command::AdminTokenAdd(..)
            | Command::AdminTokenRemove { .. }
            | Command::SessionClose { .. }
            | Command::OpenClose { .. }
            | Command::ClientBlock { .. }
            | Command::ClientUnblock { .. }
            | Command::ClusterSet { .. }
            | Command::LogonFailed { .. }
            | Command::LogonSucceeded { .. }
            | Command::UserUnlock { .. }
            | Command::DomainSet { .. }
    };
}
use of_first_release;

const fn of_address(change: &AddressCommand) -> u16 {
    use AddressCommand::{Add, Move, Remove, Report};
    match change {
        Add { .. } | Move { .. } | Remove { .. } | Report { .. } => level::FLOATING_IPS,
    }
}

const fn of_snapshot(change: &SnapshotCommand) -> u16 {
    use SnapshotCommand::{Add, Configure, Finish, Forget, Remove};
    match change {
        Configure(..) | Add(..) | Finish(..) | Remove(_) | Forget(_) => level::SNAPSHOTS,
    }
}

const fn of_shadow_copy(step: &ShadowCommand) -> u16 {
    match step {
        ShadowCommand::SetContext { .. }
        | ShadowCommand::Start
        | ShadowCommand::Add(..)
        | ShadowCommand::Renew
        | ShadowCommand::Commit
        | ShadowCommand::Expose
        | ShadowCommand::Recover
        | ShadowCommand::Delete(_)
        | ShadowCommand::Abort
        | ShadowCommand::Expire => level::SNAPSHOTS,
    }
}

const fn of_fence(change: &FenceCommand) -> u16 {
    use FenceCommand::{
        Addresses, EndUnfenced, Failure, LockLost, Locked, MayChange, Release, Set, Settled,
        Storage, Watchdog,
    };
    match change {
        Set { .. } | Storage { .. } | Failure { .. } => level::OPTIONS_AND_FENCES,
        Addresses { .. } => level::MOUNT_ADDRESSES,
        EndUnfenced { .. }
        | Release { .. }
        | MayChange { .. }
        | Settled { .. }
        | Watchdog(_)
        | Locked(_)
        | LockLost(_) => level::BLOCKED_FILES,
    }
}

const fn of_volume(change: &VolumeCommand) -> u16 {
    use VolumeCommand::{Acls, Confirm, Report, Serve, TakeOver, TakenOver, Unify};
    match change {
        Report {
            refusal: Some(refusal),
            ..
        } if refusal.is_about_id() => level::VOLUME_IDS,
        Report {
            refusal: Some(refusal),
            ..
        } if refusal.is_about_acls() => level::ACL_STORES,
        Report {
            refusal: Some(refusal),
            ..
        } if refusal.is_about_mount() => level::SHARE_SERVERS,
        Acls(_) => level::ACL_STORES,
        Serve(_) => level::SHARE_SERVERS,
        Unify { .. } => level::VOLUME_IDS,
        TakeOver | TakenOver | Confirm { .. } | Report { .. } => level::VOLUME_OWNER,
    }
}

fn of_share_definition(definition: &ShareDefinition) -> u16 {
    let (ShareDefinition::Add { config, .. } | ShareDefinition::Change { config, .. }) = definition;
    let options = config.options.iter().map(of_share_option);
    options.fold(level::SHARE_DEFINITION, u16::max)
}

fn of_configuration(change: &ConfigCommand) -> u16 {
    match change {
        ConfigCommand::Transaction { commands, .. } => {
            let parts = commands.iter().map(Command::format);
            parts.fold(level::CONFIGURE, u16::max)
        }
        ConfigCommand::GroupRestore { .. } => level::CONFIGURE,
    }
}

const fn of_incident(change: &IncidentCommand) -> u16 {
    use IncidentCommand::{Acknowledge, Crashed, EndQuarantine, KeepOutOfService};
    match change {
        Crashed { .. } | Acknowledge(_) | KeepOutOfService(_) | EndQuarantine(_) => {
            level::OWN_RECORDS
        }
    }
}

const fn of_storage(change: &StorageCommand) -> u16 {
    use StorageCommand::{Add, EntryRemoved, EntryRestored, Evicted, MountGone, Remove};
    match change {
        Add(..) | Remove(_) | Evicted(_) | MountGone(_) | EntryRemoved(_) | EntryRestored(_) => {
            level::OWN_RECORDS
        }
        StorageCommand::Monitors { .. } | StorageCommand::Replace(..) => level::STORAGE_MOVES,
        StorageCommand::Device(..) => level::DEVICES,
    }
}

const fn of_journal(change: &JournalCommand) -> u16 {
    use JournalCommand::{Begin, Claim, Failed, Finish, Found, Release};
    match change {
        Begin(..) | Found(_) | Claim(..) | Failed(..) | Release(..) | Finish(..) => {
            level::OWN_RECORDS
        }
    }
}

const fn of_share_option(option: &ShareOption) -> u16 {
    match option {
        ShareOption::TrimAll
        | ShareOption::FileMode(..)
        | ShareOption::DirectoryMode(..)
        | ShareOption::ForceIdentity
        | ShareOption::Guest
        | ShareOption::Hidden
        | ShareOption::HomeFolders
        | ShareOption::HideFiles(..)
        | ShareOption::VetoFiles(..)
        | ShareOption::Recycle
        | ShareOption::RecycleDays(..)
        | ShareOption::RecycleExclude(..)
        | ShareOption::OfflineCaching(..)
        | ShareOption::BytesPerSecond(..)
        | ShareOption::OperationsPerSecond(..)
        | ShareOption::DfsRoot
        | ShareOption::DfsLinks(..)
        | ShareOption::Audit(..)
        | ShareOption::Apple
        | ShareOption::TimeMachine
        | ShareOption::TimeMachineSize(..)
        | ShareOption::Posix
        | ShareOption::SharedUse
        | ShareOption::Compress => level::OPTIONS_AND_FENCES,
        ShareOption::ThickProvisioning => level::THICK_PROVISIONING,
        ShareOption::NoFailoverJournal => level::JOURNALS,
        ShareOption::FollowFolderLinks => level::FOLDER_LINKS,
        ShareOption::AdvisoryLocks => level::ADVISORY_LOCKS,
    }
}

const fn of_cluster_option(option: &ClusterOption) -> u16 {
    match option {
        ClusterOption::MinDialect(..)
        | ClusterOption::Ciphers(..)
        | ClusterOption::NtlmOff
        | ClusterOption::NtlmUsers(..)
        | ClusterOption::NtlmNetworks(..)
        | ClusterOption::MapToGuest
        | ClusterOption::DirectoryIds
        | ClusterOption::AuditRequired
        | ClusterOption::AuditSyslog
        | ClusterOption::AuditSize(..)
        | ClusterOption::AppleNfsAces
        | ClusterOption::CompressionOff
        | ClusterOption::Quic(..)
        | ClusterOption::QuicPort(..)
        | ClusterOption::QuicAllow(..)
        | ClusterOption::QuicDeny(..) => level::OPTIONS_AND_FENCES,
        ClusterOption::QuicPipes(_) => level::QUIC_PIPES,
        ClusterOption::EncryptionDesired => level::DESIRED_ENCRYPTION,
        ClusterOption::ReadinessIgnored(_) => level::INCIDENTS,
        ClusterOption::Storages(_) => level::STORAGE,
    }
}
