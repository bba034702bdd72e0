//! QUERY_INFO of a file system (MS-SMB2 3.3.5.20.2, MS-FSCC 2.5).

use std::sync::atomic::Ordering;

use smb_backend::{Capabilities, VolumeInfo};
use smb_proto::{
    info::fs::{
        self, FileFsAttributeInformation, FileFsDeviceInformation, FileFsFullSizeInformation,
        FileFsObjectIdInformation, FileFsSectorSizeInformation, FileFsSizeInformation,
        FileFsVolumeInformation, FsAttributes,
    },
    message::query_info::QueryInfoRequest,
    posix::{self, PosixFsInformation},
};
use smb_types::{Guid, NtStatus};

use super::{Reply, fit, whole};
use crate::{
    apple,
    blocking::blocking,
    error::Refusal,
    receive::{RequestContext, quota},
    state::Open,
};

/// Least buffer for FileFsVolumeInformation: the structure with one character and its padding.
const VOLUME_BYTES_MIN: usize = 24;
/// Least buffer for FileFsAttributeInformation.
const ATTRIBUTE_BYTES_MIN: usize = 16;
/// FILE_DEVICE_DISK.
const DEVICE_DISK: u32 = 7;
/// FILE_DEVICE_NAMED_PIPE.
const DEVICE_PIPE: u32 = 0x11;
/// FILE_DEVICE_IS_MOUNTED.
const MOUNTED: u32 = 0x20;
/// FILE_READ_ONLY_DEVICE.
const READ_ONLY: u32 = 0x2;
/// Aligned device and partition; FSCTL_FILE_LEVEL_TRIM is taken.
const SECTOR_FLAGS: u32 = 0x1 | 0x2 | 0x8;

/// Answers one class.
pub(super) fn query(
    ctx: &RequestContext,
    open: &Open,
    request: &QueryInfoRequest,
) -> Result<Reply, Refusal> {
    let Some(names) = open.tree.share.names() else {
        if request.information_class == fs::FS_DEVICE {
            return whole(
                FileFsDeviceInformation {
                    device_type: DEVICE_PIPE,
                    characteristics: MOUNTED,
                }
                .to_bytes(),
                request,
            );
        }
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "pipes have no file system",
        ));
    };
    // A short name does not make the least buffer shorter.
    let least = match request.information_class {
        fs::FS_VOLUME => VOLUME_BYTES_MIN,
        fs::FS_ATTRIBUTE => ATTRIBUTE_BYTES_MIN,
        _ => 0,
    };
    if usize::try_from(request.output_buffer_length).is_ok_and(|room| room < least) {
        return Err(Refusal::new(
            NtStatus::INFO_LENGTH_MISMATCH,
            "the buffer is too small",
        ));
    }
    let volume = blocking(|| names.volume())?;
    let for_user = || room_of_user(ctx, open, volume.clone());
    match request.information_class {
        fs::FS_VOLUME => {
            let mut bytes = Vec::new();
            let reply = FileFsVolumeInformation {
                volume_creation_time: volume.creation,
                volume_serial_number: volume.serial,
                supports_objects: false,
                volume_label: open.tree.share.name.clone(),
            };
            reply.encode(&mut bytes);
            fit(bytes, VOLUME_BYTES_MIN, request)
        }
        fs::FS_SIZE => whole(size(&for_user()?).to_bytes(), request),
        fs::FS_DEVICE => {
            let characteristics = MOUNTED | if volume.read_only { READ_ONLY } else { 0 };
            whole(
                FileFsDeviceInformation {
                    device_type: DEVICE_DISK,
                    characteristics,
                }
                .to_bytes(),
                request,
            )
        }
        fs::FS_ATTRIBUTE => {
            let mut bytes = Vec::new();
            attributes(open, &volume, names.capabilities()).encode(&mut bytes);
            fit(bytes, ATTRIBUTE_BYTES_MIN, request)
        }
        fs::FS_CONTROL => whole(quota::control(open).to_bytes(), request),
        fs::FS_FULL_SIZE => whole(full_size(&for_user()?).to_bytes(), request),
        fs::FS_OBJECT_ID => {
            let mut id = [0; 16];
            id[..8].copy_from_slice(&volume.id.to_le_bytes());
            whole(
                FileFsObjectIdInformation {
                    object_id: Guid(id),
                }
                .to_bytes(),
                request,
            )
        }
        fs::FS_SECTOR_SIZE => whole(sectors(&volume).to_bytes(), request),
        posix::CLASS if ctx.connection.has_posix.load(Ordering::Acquire) => {
            whole(statvfs(&for_user()?).to_bytes(), request)
        }
        fs::FS_LABEL => Err(Refusal::new(NtStatus::NOT_SUPPORTED, "a class to set only")),
        _ => Err(ctx.unknown_class("file system", request.information_class)),
    }
}

/// The volume with the size that quotas and a Time Machine limit leave.
fn room_of_user(
    ctx: &RequestContext,
    open: &Open,
    volume: VolumeInfo,
) -> Result<VolumeInfo, Refusal> {
    let volume = quota::as_user_has_it(ctx, open, volume)?;
    Ok(blocking(|| {
        apple::within_time_machine_size(&open.tree, volume)
    }))
}

fn statvfs(volume: &VolumeInfo) -> PosixFsInformation {
    PosixFsInformation {
        block_bytes: volume.cluster_bytes,
        blocks: [
            volume.total_bytes,
            volume.free_bytes,
            volume.available_bytes,
        ]
        .map(|bytes| bytes / unit(volume)),
        id: volume.id,
    }
}

fn unit(volume: &VolumeInfo) -> u64 {
    u64::from(volume.cluster_bytes.max(1))
}

fn sectors_per_unit(volume: &VolumeInfo) -> u32 {
    (volume.cluster_bytes / volume.sector_bytes.max(1)).max(1)
}

fn size(volume: &VolumeInfo) -> FileFsSizeInformation {
    FileFsSizeInformation {
        total_allocation_units: volume.total_bytes / unit(volume),
        available_allocation_units: volume.available_bytes / unit(volume),
        sectors_per_allocation_unit: sectors_per_unit(volume),
        bytes_per_sector: volume.sector_bytes,
    }
}

fn full_size(volume: &VolumeInfo) -> FileFsFullSizeInformation {
    FileFsFullSizeInformation {
        total_allocation_units: volume.total_bytes / unit(volume),
        caller_available_allocation_units: volume.available_bytes / unit(volume),
        actual_available_allocation_units: volume.free_bytes / unit(volume),
        sectors_per_allocation_unit: sectors_per_unit(volume),
        bytes_per_sector: volume.sector_bytes,
    }
}

/// What the file system can do; nothing is claimed that does not work.
fn attributes(open: &Open, volume: &VolumeInfo, can: &Capabilities) -> FileFsAttributeInformation {
    let if_it = |can: bool, attribute| if can { attribute } else { FsAttributes::NONE };
    // Where nothing can be written nothing can be tried, and what is there is shown.
    let may = |can_write: bool| can_write || !can.writable;
    let has_attributes = may(can.attribute_bytes_max > 0);
    FileFsAttributeInformation {
        attributes: FsAttributes::CASE_SENSITIVE_SEARCH
            | FsAttributes::CASE_PRESERVED_NAMES
            | FsAttributes::UNICODE_ON_DISK
            | FsAttributes::PERSISTENT_ACLS
            | if_it(has_attributes, FsAttributes::SUPPORTS_SPARSE_FILES)
            | FsAttributes::SUPPORTS_POSIX_UNLINK_RENAME
            | if_it(
                crate::fs::quota::quotas_of(open).is_some(),
                FsAttributes::VOLUME_QUOTAS,
            )
            | if_it(
                has_attributes && open.view().is_ok_and(|file| file.has_extras()),
                FsAttributes::SUPPORTS_REPARSE_POINTS,
            )
            | FsAttributes::SUPPORTS_OBJECT_IDS
            | if_it(has_attributes, FsAttributes::NAMED_STREAMS)
            | if_it(may(can.hard_links), FsAttributes::SUPPORTS_HARD_LINKS)
            | if_it(has_attributes, FsAttributes::SUPPORTS_EXTENDED_ATTRIBUTES)
            | if_it(can.shared_blocks, FsAttributes::SUPPORTS_BLOCK_REFCOUNTING),
        maximum_component_name_length: volume.name_units_max,
        // windows: some tools want to see this name before they use streams or security.
        file_system_name: "NTFS".to_owned(),
    }
}

fn sectors(volume: &VolumeInfo) -> FileFsSectorSizeInformation {
    FileFsSectorSizeInformation {
        logical_bytes_per_sector: volume.sector_bytes,
        physical_bytes_per_sector_for_atomicity: volume.sector_bytes,
        physical_bytes_per_sector_for_performance: volume.sector_bytes,
        effective_physical_bytes_per_sector_for_atomicity: volume.sector_bytes,
        flags: SECTOR_FLAGS,
        byte_offset_for_sector_alignment: 0,
        byte_offset_for_partition_alignment: 0,
    }
}
