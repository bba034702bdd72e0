//! FSCTL_QUERY_ALLOCATED_RANGES (MS-FSA 2.1.5.10.22): where a file holds data.

use smb_backend::Range;
use smb_proto::{fsctl::AllocatedRange, message::ioctl::IoctlRequest};
use smb_types::{FileAttributes, NtStatus};

use super::output::Output;
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{self, FileOp},
    state::Open,
};

/// Most bytes of one answer, 65,536 ranges. The client hears that there are more, and asks on.
const OUTPUT_BYTES_MAX: u32 = 1 << 20;

/// Lists the ranges.
pub(super) fn query(open: &Open, request: &IoctlRequest) -> Result<Output, Refusal> {
    let input =
        AllocatedRange::decode(&request.input).map_err(|_| Refusal::invalid("a short range"))?;
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no data"));
    }
    let file = fs::file_for(open, FileOp::QueryRanges)?;
    let end = input
        .file_offset
        .checked_add(input.length)
        .filter(|end| i64::try_from(*end).is_ok());
    if end.is_none() {
        return Err(Refusal::invalid("not a range"));
    }
    if input.length == 0 {
        return Ok((Vec::new(), NtStatus::SUCCESS));
    }
    let room = request.max_output_response.min(OUTPUT_BYTES_MAX);
    let metadata = blocking(|| file.metadata())?;
    if !metadata.attributes.contains(FileAttributes::SPARSE_FILE) {
        // windows: a file that is not sparse is allocated throughout.
        let length = input
            .length
            .min(metadata.size.saturating_sub(input.file_offset));
        let all: Vec<AllocatedRange> = (length > 0)
            .then_some(AllocatedRange {
                file_offset: input.file_offset,
                length,
            })
            .into_iter()
            .collect();
        return AllocatedRange::encode_list(&all, room)
            .map_err(|status| Refusal::new(status, "no room for one range"));
    }
    // One more than fits tells that there are more.
    let range = Range {
        offset: input.file_offset,
        length: input.length,
    };
    let fit = usize::try_from(room).unwrap_or(usize::MAX) / AllocatedRange::SIZE;
    let found = blocking(|| file.allocated_ranges(range, fit + 1))?;
    let found: Vec<AllocatedRange> = found
        .into_iter()
        .map(|range| AllocatedRange {
            file_offset: range.offset,
            length: range.length,
        })
        .collect();
    AllocatedRange::encode_list(&found, room)
        .map_err(|status| Refusal::new(status, "no room for one range"))
}
