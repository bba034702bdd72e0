//! FSCTL_QUERY_FILE_REGIONS (MS-FSA 2.1.5.10): all data of a file are valid, up to its end.

use smb_proto::fsctl::file_regions::{
    FileRegion, FileRegionsHead, VALID_CACHED_DATA, VALID_NONCACHED_DATA,
};
use smb_proto::message::ioctl::IoctlRequest;
use smb_types::NtStatus;

use super::output::{Output, whole};
use crate::{error::Refusal, fs::metadata, state::Open};

pub(super) fn query(open: &Open, request: &IoctlRequest) -> Result<Output, Refusal> {
    let asked = if request.input.is_empty() {
        FileRegion {
            file_offset: 0,
            length: i64::MAX.cast_unsigned(),
            usage: VALID_CACHED_DATA,
        }
    } else {
        FileRegion::decode(&request.input)
            .map_err(|_| Refusal::new(NtStatus::BUFFER_TOO_SMALL, "a short region"))?
    };
    let usage = asked.usage & (VALID_CACHED_DATA | VALID_NONCACHED_DATA);
    let is_range =
        asked.length > 0 && i64::try_from(asked.file_offset.saturating_add(asked.length)).is_ok();
    if open.is_directory || usage == 0 || !is_range {
        return Err(Refusal::invalid("no region of a file"));
    }
    let length = metadata::of(open)?
        .size
        .saturating_sub(asked.file_offset)
        .min(asked.length);
    if length == 0 && asked.file_offset > 0 {
        return Ok((Vec::new(), NtStatus::SUCCESS));
    }
    let mut output = FileRegionsHead {
        flags: 0,
        total: 1,
        count: 1,
    }
    .to_bytes();
    FileRegion {
        length,
        usage: if length == 0 { 0 } else { usage },
        ..asked
    }
    .encode(&mut output);
    whole(output, request)
}
