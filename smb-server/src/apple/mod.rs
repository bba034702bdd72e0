//! Apple's SMB extensions: the streams that hold Finder info and resource forks, and the size that
//! Time Machine sees.

use smb_backend::VolumeInfo;

use crate::state::TreeConnect;

/// The stream with the Finder info.
pub(crate) const AFP_INFO: &str = "AFP_AfpInfo";
/// The stream with the resource fork.
pub(crate) const AFP_RESOURCE: &str = "AFP_Resource";
/// The size of [`AFP_INFO`].
pub(crate) const AFP_INFO_BYTES: usize = 60;
/// Its signature and version.
pub(crate) const AFP_INFO_START: &[u8] = b"AFP\0\0\0\x01\0";
/// The place of the Finder info in it.
pub(crate) const FINDER_INFO: std::ops::Range<usize> = 16..48;

/// The contents of [`AFP_INFO`] with this Finder info.
pub(crate) fn afp_info_of(finder_info: &[u8; 32]) -> [u8; AFP_INFO_BYTES] {
    let mut info = [0; AFP_INFO_BYTES];
    info[..AFP_INFO_START.len()].copy_from_slice(AFP_INFO_START);
    // The backup time "never".
    info[12] = 0x80;
    info[FINDER_INFO].copy_from_slice(finder_info);
    info
}

/// The volume as a share with `time-machine-size` shows it: Time Machine fills whatever size it is
/// told. Blocks.
pub(crate) fn within_time_machine_size(tree: &TreeConnect, mut volume: VolumeInfo) -> VolumeInfo {
    let (Some(limit), Some(names)) = (tree.share.features().time_machine_size, tree.share.names())
    else {
        return volume;
    };
    let left = limit.saturating_sub(names.bytes_of_sparse_bundles(&tree.root));
    volume.total_bytes = volume.total_bytes.min(limit);
    volume.available_bytes = volume.available_bytes.min(left);
    volume.free_bytes = volume.free_bytes.min(left);
    (volume.cluster_bytes, volume.sector_bytes) = (1024, 512);
    volume
}
