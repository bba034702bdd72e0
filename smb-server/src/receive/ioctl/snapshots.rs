//! FSCTL_SRV_ENUMERATE_SNAPSHOTS (MS-SMB2 3.3.5.15.1): those of the share, the newest first.

use smb_proto::{
    fsctl::{Snapshots, snapshots::OUTPUT_MIN},
    message::ioctl::IoctlRequest,
};
use smb_types::NtStatus;

use super::output::Output;
use crate::{error::Refusal, receive::RequestContext, snapshots::token, store::StoreExt as _};

/// Lists them.
pub(super) fn list(ctx: &RequestContext, request: &IoctlRequest) -> Result<Output, Refusal> {
    if request.max_output_response < OUTPUT_MIN {
        return Err(Refusal::invalid("no room for the output"));
    }
    let share = ctx.tree()?.share.share_id;
    let times: Vec<u64> = ctx.server.store.with_state(|state| {
        let all = state
            .snapshots_of(share)
            .into_iter()
            .flat_map(|all| &all.snapshots);
        all.filter_map(|(time_s, snapshot)| snapshot.content().map(|_| *time_s))
            .collect()
    });
    let names = times.into_iter().rev().map(token).collect();
    Ok((
        Snapshots { names }.to_bytes(request.max_output_response),
        NtStatus::SUCCESS,
    ))
}
