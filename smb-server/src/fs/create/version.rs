//! A CREATE of a previous version, by TWrp or by an @GMT component (MS-SMB2 3.3.5.9.4).

use persistence_model::OpenId;
use smb_backend::RelPath;
use smb_types::{AccessMask, CreateOptions, NtStatus};

use super::params::CreateParams;
use crate::{
    access::OF_SNAPSHOT,
    error::Refusal,
    fs::{Caller, target::Target},
    snapshots::time_of_token,
    store::StoreExt as _,
};

pub(super) const WRITE_PROTECTED: Refusal = Refusal::new(
    NtStatus::MEDIA_WRITE_PROTECTED,
    "a previous version is not changed",
);

/// Moves the target into the snapshot that the request names, if any.
///
/// # Errors
/// OBJECT_NAME_NOT_FOUND without such a snapshot; MEDIA_WRITE_PROTECTED.
pub(super) fn choose(caller: &dyn Caller, params: &mut CreateParams) -> Result<(), Refusal> {
    let (store, share) = (&caller.server().store, caller.tree()?.share.share_id);
    let exists = |time_s: &u64| {
        store.with_state(|state| {
            state
                .snapshot_at(share, *time_s)
                .is_some_and(|one| one.content().is_some())
        })
    };
    // Without such a snapshot it is the name of an ordinary directory.
    let named = |name: &str| time_of_token(name).filter(exists);
    let of_handle = || {
        let open = OpenId(params.reconnect?.persistent);
        store.with_state(|state| {
            Some(
                Target::of_record(&state.open(open)?.path)?
                    .path
                    .snapshot()?
                    .0,
            )
        })
    };
    let path = &params.target.path;
    let Some(time_s) = params
        .version
        .or_else(|| path.components().find_map(named))
        .or_else(of_handle)
    else {
        return Ok(());
    };
    let path =
        RelPath::from_components(path.components().filter(|name| named(name) != Some(time_s))).ok();
    let unknown = Refusal::new(NtStatus::OBJECT_NAME_NOT_FOUND, "no snapshot of that time");
    params.target.path = path
        .filter(|_| exists(&time_s))
        .ok_or(unknown)?
        .looked_up_like(&params.target.path)
        .in_snapshot(time_s);
    let harmless = OF_SNAPSHOT | AccessMask::MAXIMUM_ALLOWED | AccessMask::ACCESS_SYSTEM_SECURITY;
    let changes = params.overwrites() || params.options.contains(CreateOptions::DELETE_ON_CLOSE);
    if changes && params.reconnect.is_none() {
        return Err(WRITE_PROTECTED);
    }
    // windows: Restore opens a previous version for writing, and only reads it. The open gets no
    // such right, so each change is refused.
    if !harmless.contains(params.access) {
        params.access = (params.access & harmless) | AccessMask::READ_ATTRIBUTES;
    }
    Ok(())
}
