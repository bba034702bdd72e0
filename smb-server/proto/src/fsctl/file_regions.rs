//! FSCTL_QUERY_FILE_REGIONS (MS-FSCC 2.3.55, 2.3.56).

use crate::wire::record;

/// FILE_REGION_USAGE_VALID_CACHED_DATA.
pub const VALID_CACHED_DATA: u32 = 1;
/// FILE_REGION_USAGE_VALID_NONCACHED_DATA.
pub const VALID_NONCACHED_DATA: u32 = 2;

record! {
    /// The input, and each region of the output.
    FileRegion [24] {
        /// FileOffset.
        file_offset: u64;
        /// Length.
        length: u64;
        /// DesiredUsage.
        usage: u32, pad 4;
    }
}

record! {
    /// The output before its regions.
    FileRegionsHead [16] {
        /// Flags.
        flags: u32;
        /// TotalRegionEntryCount.
        total: u32;
        /// RegionEntryCount.
        count: u32, pad 4;
    }
}
