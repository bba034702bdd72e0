//! FSCTL_GET_REPARSE_POINT (MS-FSA 2.1.5.10).

use smb_proto::message::ioctl::IoctlRequest;
use smb_types::NtStatus;

use super::output::Output;
use crate::{error::Refusal, fs::reparse_point, state::Open};

const HEADER_BYTES: usize = 8;

pub(super) fn get(open: &Open, request: &IoctlRequest) -> Result<Output, Refusal> {
    let buffer = reparse_point::of(open)?.ok_or(reparse_point::NONE)?;
    smb_proto::info::fit(buffer, HEADER_BYTES, request.max_output_response)
        .map_err(|_| Refusal::new(NtStatus::BUFFER_TOO_SMALL, "no room for the header"))
}
