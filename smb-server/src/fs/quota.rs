//! Sets the quotas of users (MS-SMB2 3.3.5.21.4). The file system keeps and enforces them.

use std::sync::Arc;

use smb_backend::Quotas;
use smb_proto::info::quota::QuotaEntry;
use smb_types::{AccessMask, NtStatus};

use super::Caller;
use crate::{
    access::Identities as _,
    audit::{ChangeResult, RemoteChange},
    blocking::blocking,
    error::Refusal,
    state::Open,
};

const REMOVE: i64 = -2;
pub(crate) const NO_QUOTAS: Refusal =
    Refusal::new(NtStatus::NOT_SUPPORTED, "the file system keeps no quotas");
pub(crate) const DENIED: Refusal =
    Refusal::new(NtStatus::ACCESS_DENIED, "quotas are for administrators");

pub(crate) fn quotas_of(open: &Open) -> Option<Arc<dyn Quotas>> {
    blocking(|| open.tree.share.names()?.quotas())
}

/// Sets the quotas of a list.
pub(crate) async fn set(caller: &dyn Caller, open: &Open, buffer: &[u8]) -> Result<(), Refusal> {
    let quotas = quotas_of(open).ok_or(NO_QUOTAS)?;
    if !caller.server().token(caller.session()?)?.is_administrator()
        || !caller.asker()?.share_allows(AccessMask::WRITE_DATA)
    {
        return Err(DENIED);
    }
    let (entries, accounts) = (QuotaEntry::decode_list(buffer)?, caller.server().accounts());
    let uids: Option<Vec<u32>> = entries
        .iter()
        .map(|entry| accounts.uid(&entry.sid))
        .collect();
    let uids = uids.ok_or(Refusal::new(
        NtStatus::NONE_MAPPED,
        "a user has no number on disk",
    ))?;
    for (entry, uid) in entries.iter().zip(uids) {
        let limit = |bytes: i64| u64::try_from(bytes).ok().filter(|_| entry.limit != REMOVE);
        blocking(|| quotas.set(uid, limit(entry.threshold), limit(entry.limit)))?;
        if let (Some(log), Some(user)) = (caller.server().changes.get(), caller.session()?.user()) {
            let target = vec![
                ("share", open.tree.share.name.clone()),
                ("sid", entry.sid.to_string()),
                ("limit", entry.limit.to_string()),
            ];
            log.note(RemoteChange {
                user: user.name.clone(),
                address: caller.connection().peer,
                method: "SetQuota",
                target,
                result: ChangeResult::Done,
            })
            .await;
        }
    }
    Ok(())
}
