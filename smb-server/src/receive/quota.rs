//! Quotas of users (MS-SMB2 3.3.5.20.4, 3.3.5.21.4): administrators see and set all, users see
//! their own. The file system keeps and enforces them.

use std::sync::atomic::Ordering;

use smb_backend::{Quota, VolumeInfo};
use smb_proto::info::{
    EntryWriter, Pushed,
    fs::FileFsControlInformation,
    quota::{QuotaEntry, QuotaQuery},
};
use smb_proto::message::{create::CreateRequest, query_info::QueryInfoRequest};
use smb_types::{AccessMask, CreateDisposition, NtStatus, ShareAccess, Sid};

use super::RequestContext;
use crate::{
    access::Identities as _,
    blocking::blocking,
    error::Refusal,
    fs::quota::{DENIED, NO_QUOTAS, quotas_of},
    state::Open,
};

/// The file of NTFS through which clients ask.
const INDEX: &str = r"$Extend\$Quota:$Q:$INDEX_ALLOCATION";
/// FILE_VC_QUOTA_ENFORCE.
const ENFORCED: u32 = 2;

/// A CREATE of that file opens the root of the share, for its attributes only.
pub(super) fn open_index(request: CreateRequest) -> CreateRequest {
    if !request.name.eq_ignore_ascii_case(INDEX) {
        return request;
    }
    CreateRequest {
        desired_access: AccessMask::READ_ATTRIBUTES,
        share_access: ShareAccess::ALL,
        create_disposition: CreateDisposition::Open,
        ..CreateRequest::default()
    }
}

pub(super) fn query(
    ctx: &RequestContext,
    open: &Open,
    request: &QueryInfoRequest,
) -> Result<Vec<u8>, Refusal> {
    let quotas = quotas_of(open).ok_or(NO_QUOTAS)?;
    let input = QuotaQuery::decode(&request.input)?;
    let (token, accounts) = (ctx.server.token(ctx.session()?)?, ctx.server.accounts());
    if !token.is_administrator() && input.sids != [token.user().clone()] {
        return Err(DENIED);
    }
    if let Some(start) = &input.start {
        let uid = accounts
            .uid(start)
            .ok_or(Refusal::invalid("StartSid has no quota"))?;
        open.next_quota.store(u64::from(uid) + 1, Ordering::Relaxed);
    } else if input.restart_scan {
        open.next_quota.store(0, Ordering::Relaxed);
    }
    let mut named = input.sids.iter().filter_map(|sid| accounts.uid(sid));
    let mut list = EntryWriter::new(request.output_buffer_length, 8);
    while list.is_empty() || !input.return_single {
        let next = if input.sids.is_empty() {
            u32::try_from(open.next_quota.load(Ordering::Relaxed))
                .map_or(Ok(None), |uid| blocking(|| quotas.next(uid)))
        } else {
            named
                .next()
                .map(|uid| blocking(|| quotas.of(uid)))
                .transpose()
        };
        let Some(quota) = next? else { break };
        let bytes = entry(accounts.of_uid(quota.uid), quota).to_bytes();
        match list.push(&bytes, bytes.len()) {
            Pushed::Fits if input.sids.is_empty() => open
                .next_quota
                .store(u64::from(quota.uid) + 1, Ordering::Relaxed),
            Pushed::Fits => {}
            Pushed::Full => break,
            Pushed::Cut | Pushed::TooSmall => {
                return Err(Refusal::new(
                    NtStatus::BUFFER_TOO_SMALL,
                    "no room for one quota",
                ));
            }
        }
    }
    if list.is_empty() {
        Err(Refusal::new(NtStatus::NO_MORE_ENTRIES, "no further quota"))
    } else {
        Ok(list.finish())
    }
}

fn entry(sid: Sid, quota: Quota) -> QuotaEntry {
    let limit = |bytes: Option<u64>| bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(-1);
    QuotaEntry {
        used: quota.used,
        threshold: limit(quota.soft),
        limit: limit(quota.hard),
        sid,
    }
}

/// Quotas are switched on at the file system, and have no default.
pub(super) fn control(open: &Open) -> FileFsControlInformation {
    let off = FileFsControlInformation::default();
    quotas_of(open).map_or(off, |_| FileFsControlInformation {
        default_quota_threshold: u64::MAX,
        default_quota_limit: u64::MAX,
        file_system_control_flags: ENFORCED,
        ..off
    })
}

/// The volume within the quota of the directory's project, and of the user that new files get.
pub(super) fn as_user_has_it(
    ctx: &RequestContext,
    open: &Open,
    mut volume: VolumeInfo,
) -> Result<VolumeInfo, Refusal> {
    let (file, token) = (open.view()?, ctx.server.token(ctx.session()?)?);
    if let Some(room) =
        blocking(|| file.room()).filter(|(total, _)| (1..volume.total_bytes).contains(total))
    {
        (volume.total_bytes, volume.available_bytes) = room;
    }
    let owner = open
        .tree
        .share
        .rules()
        .and_then(|rules| token.unix().filter(|_| rules.map).or(rules.force_user));
    // Free space is told even when the quotas cannot be read.
    let quota = owner.and_then(|owner| {
        quotas_of(open).and_then(|quotas| blocking(|| quotas.of(owner.uid)).ok())
    });
    if let Some((limit, used)) =
        quota.and_then(|quota| Some((quota.hard.or(quota.soft)?, quota.used)))
    {
        volume.total_bytes = volume.total_bytes.min(limit);
        volume.available_bytes = volume.available_bytes.min(limit.saturating_sub(used));
    }
    volume.free_bytes = volume.free_bytes.min(volume.total_bytes);
    Ok(volume)
}
