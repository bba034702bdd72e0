//! The format level that each command needs.

use super::{Command, FenceCommand};
use crate::codec::FORMAT_VERSION;
use crate::record::{ClusterOption, ShareOption, THICK_PROVISIONING_LEVEL};
use crate::state::negotiate_offer::KEPT_OFFERS_LEVEL;

/// The format level from which nodes record the addresses of their CephFS mounts.
const MOUNT_ADDRESSES_LEVEL: u16 = 7;
/// The format level from which named pipes can be closed to QUIC clients.
const QUIC_PIPES_LEVEL: u16 = 7;

impl Command {
    /// The format in which it is written. Programs that know only lower ones do not understand it:
    /// it must not be written before all do.
    #[must_use]
    pub const fn format(&self) -> u16 {
        match self {
            Self::DateNote(_) => 2,
            Self::Delegate { .. } | Self::BringOpens { .. } | Self::Consented { .. } => 3,
            Self::Address(_) => 4,
            Self::Snapshot(..) | Self::Shadow(..) => 5,
            Self::Fence(FenceCommand::Addresses { .. }) => MOUNT_ADDRESSES_LEVEL,
            Self::ShareOptionSet(_, ShareOption::ThickProvisioning, _) => THICK_PROVISIONING_LEVEL,
            Self::ClusterOptionSet(ClusterOption::QuicPipes(_), _) => QUIC_PIPES_LEVEL,
            Self::ClusterOptionSet(option, _) if !option.is_setting() => KEPT_OFFERS_LEVEL,
            Self::Fence(_)
            | Self::ReclaimWaits(..)
            | Self::ShareOptionSet(..)
            | Self::ClusterOptionSet(..)
            | Self::Flush(_)
            | Self::ClusterKeyCreate(_)
            | Self::StreamRenamed { .. } => 6,
            Self::ReportWrites(_) => super::cached_writes::CACHED_WRITES_LEVEL,
            Self::RecordKernelHandles(_) => crate::record::KERNEL_HANDLE_LEVEL,
            Self::Volume(..) => crate::record::VOLUME_OWNER_LEVEL,
            Self::ShareDefine(_) => super::share_definition::SHARE_DEFINITION_LEVEL,
            Self::Configure(_) => super::configure::CONFIGURE_LEVEL,
            _ => FORMAT_VERSION,
        }
    }
}
