//! FSCTL_GET_INTEGRITY_INFORMATION, FSCTL_SET_INTEGRITY_INFORMATION and _EX (MS-FSCC 2.3).

use crate::wire::record;

/// CHECKSUM_TYPE_NONE.
pub const NONE: u16 = 0;
/// CHECKSUM_TYPE_CRC32.
pub const CRC32: u16 = 1;
/// CHECKSUM_TYPE_UNCHANGED.
pub const UNCHANGED: u16 = 0xFFFF;

record! {
    /// The checksums of a file.
    Integrity [16] {
        /// ChecksumAlgorithm.
        algorithm: u16, pad 2;
        /// Flags.
        flags: u32;
        /// ChecksumChunkSizeInBytes.
        chunk_bytes: u32;
        /// ClusterSizeInBytes.
        cluster_bytes: u32;
    }
}

record! {
    /// Changes them.
    SetIntegrity [8] {
        /// ChecksumAlgorithm.
        algorithm: u16, pad 2;
        /// Flags.
        flags: u32;
    }
}

record! {
    /// The same without an algorithm.
    SetIntegrityEx [16] {
        /// EnableIntegrity.
        enable: bool;
        /// KeepIntegrityStateUnchanged.
        keep: bool, pad 2;
        /// Flags.
        flags: u32;
        /// Version.
        version: u8, pad 7;
    }
}
