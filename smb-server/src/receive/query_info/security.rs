//! Security descriptors (MS-SMB2 3.3.5.20.3).

use smb_proto::{
    apple::AppleCapabilities, message::query_info::QueryInfoRequest, security::SecurityInformation,
};
use smb_types::NtStatus;

use super::Reply;
use crate::{
    access::{add_nfs_entries, needed_to_read},
    blocking::blocking,
    error::Refusal,
    fs::location,
    receive::RequestContext,
    state::Open,
};

/// Answers with the parts that were asked for.
// MS-SMB2 3.3.5.20.3
// A buffer that is too small is told how large it must be.
pub(super) fn query(
    ctx: &RequestContext,
    open: &Open,
    request: &QueryInfoRequest,
) -> Result<Reply, Refusal> {
    let which = SecurityInformation(request.additional_information);
    if !open.access().contains(needed_to_read(which)) {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the open lacks the right to read this part of the descriptor",
        ));
    }
    let file = open.view()?;
    let security = blocking(|| file.security())?;
    let path = location::current_path(&ctx.server, open);
    let mut descriptor = ctx.asker()?.shown_descriptor(&path, &security);
    if ctx.session()?.has_apple(AppleCapabilities::NFS_ACES) {
        add_nfs_entries(&mut descriptor, &security);
    }
    let bytes = descriptor.select(which).to_bytes();
    if bytes.len() > usize::try_from(request.output_buffer_length).unwrap_or(usize::MAX) {
        let needed = u32::try_from(bytes.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes()
            .to_vec();
        return Err(Refusal::with_data(
            NtStatus::BUFFER_TOO_SMALL,
            "the descriptor is longer than the buffer",
            needed,
        ));
    }
    Ok((bytes, NtStatus::SUCCESS))
}
