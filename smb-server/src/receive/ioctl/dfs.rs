//! FSCTL_DFS_GET_REFERRALS (MS-SMB2 3.3.5.15.2): the root and the links of a share with `dfs-root`.

use persistence_model::ShareOption;
use smb_backend::RelPath;
use smb_proto::{
    fsctl::{DfsReferralRequest, DfsReferralResponse, code},
    message::ioctl::IoctlRequest,
};
use smb_types::NtStatus;

use super::output::Output;
use crate::{
    clock::random, error::Refusal, receive::RequestContext, state::features::Features,
    store::StoreExt as _,
};

/// Windows' default for standalone roots.
const TIME_TO_LIVE_S: u32 = 300;

/// Tells where a path leads. After a refusal the client goes on without DFS.
// MS-DFSC 3.2.5.5
pub(super) fn referral(ctx: &RequestContext, request: &IoctlRequest) -> Result<Output, Refusal> {
    if !ctx.server.has_share_with(&ShareOption::DfsRoot) {
        return Err(Refusal::new(NtStatus::FS_DRIVER_REQUIRED, "no DFS here"));
    }
    let asked = match request.ctl_code {
        code::DFS_GET_REFERRALS_EX => DfsReferralRequest::decode_ex(&request.input)?,
        _ => DfsReferralRequest::decode(&request.input)?,
    };
    let unknown = Refusal::new(NtStatus::NOT_FOUND, "no DFS root");
    let rest = asked.file_name.trim_start_matches('\\');
    let names: Vec<&str> = rest.split('\\').collect();
    let [server, share, below @ ..] = names.as_slice() else {
        return Err(unknown);
    };
    let is_anonymous = ctx.session()?.is_anonymous();
    let features = ctx
        .server
        .store
        .with_state(|state| Some(Features::of(state, state.share_by_name(share)?.id)));
    let features =
        features.filter(|features| features.is_dfs_root && (features.guest || !is_anonymous));
    let features = features.ok_or(unknown)?;
    // What follows a link may be no name of this server.
    let mut path = RelPath::root();
    for name in below {
        let Ok(longer) = path.join(name) else { break };
        path = longer;
    }
    let link = features.link_over(&path);
    let depth = 2 + link.map_or(0, |(link, _)| link.components().count());
    let leading = &asked.file_name[..asked.file_name.len() - rest.len()];
    let mut response = DfsReferralResponse {
        path: format!("{leading}{}", names[..depth].join("\\")),
        is_root: link.is_none(),
        time_to_live_s: TIME_TO_LIVE_S,
        targets: match link {
            Some((_, targets)) => targets.iter().map(|target| format!("\\{target}")).collect(),
            None => vec![format!("\\{server}\\{share}")],
        },
    };
    // Clients use the first target that answers, so the order spreads the load.
    response.targets.sort_by_cached_key(|_| random::<4>());
    // MS-DFSC 3.2.5.1
    // Only whole entries are sent.
    while !response.targets.is_empty() {
        let bytes = response.to_bytes(asked.max_referral_level);
        if bytes.len() <= request.max_output_response as usize {
            return Ok((bytes, NtStatus::SUCCESS));
        }
        response.targets.pop();
    }
    Ok((Vec::new(), NtStatus::BUFFER_OVERFLOW))
}
