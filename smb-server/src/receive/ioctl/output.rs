//! The answers that several control codes share.

use smb_proto::message::ioctl::IoctlRequest;
use smb_types::NtStatus;

use crate::error::Refusal;

/// What a code answers: the output buffer and SUCCESS or BUFFER_OVERFLOW.
pub(super) type Output = (Vec<u8>, NtStatus);

/// Clients take this for "the feature is absent".
pub(super) fn unknown() -> Refusal {
    Refusal::new(
        NtStatus::INVALID_DEVICE_REQUEST,
        "no such control code here",
    )
}

/// A reply of fixed length.
///
/// # Errors
/// BUFFER_TOO_SMALL when the client has no room for it.
pub(super) fn whole(output: Vec<u8>, request: &IoctlRequest) -> Result<Output, Refusal> {
    if output.len() > usize::try_from(request.max_output_response).unwrap_or(usize::MAX) {
        return Err(Refusal::new(
            NtStatus::BUFFER_TOO_SMALL,
            "no room for the output",
        ));
    }
    Ok((output, NtStatus::SUCCESS))
}
