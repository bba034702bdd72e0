//! A request has failed on shared storage: was it the file, or only this node's way to it?
//!
//! File descriptors die while their mount lives when a CephFS client is evicted and reconnects, or
//! an NFS server forgets its file handles. The client is then disconnected instead of being given
//! the error: it reclaims its handles, which opens the files again, and repeats the request. The
//! same holds when the device of a failover storage fails.

use std::sync::Arc;

use smb_backend::{ShareMount, StorageProbe};
use smb_types::NtStatus;

use super::RequestContext;
use crate::{
    blocking::waiting, connection_loss, error::Refusal, fs::create::is_still_there, state::Share,
};

const RECONNECT: Refusal = Refusal::new(
    NtStatus::CONNECTION_DISCONNECTED,
    "the file descriptors of the client's handles are stale: it must reclaim the handles",
);

/// What the client gets for a request that was refused.
pub(super) fn judge(ctx: &RequestContext, refusal: Refusal) -> Refusal {
    let may_be_lost = [
        NtStatus::IO_DEVICE_ERROR,
        NtStatus::FILE_INVALID,
        NtStatus::VOLUME_DISMOUNTED,
    ];
    let (Some(tree), Some(session)) = (&ctx.tree, &ctx.session) else {
        return refusal;
    };
    let share = &tree.share;
    // ext4 becomes read-only when its device fails.
    let is_read_only = refusal.status == NtStatus::MEDIA_WRITE_PROTECTED;
    if !may_be_lost.contains(&refusal.status) && !is_read_only {
        return refusal;
    }
    let file_id = *ctx.request.file_id.lock();
    let open = file_id.and_then(|id| session.open(id));
    let inner = open.as_ref().and_then(|open| open.inner_mount());
    // Lost data must be reported, whatever becomes of the handle.
    let is_lossless = open
        .as_ref()
        .is_none_or(|open| open.unsynced.lock().is_empty());
    let can_reclaim = is_lossless && connection_loss::keeps_handles(session, share.share_id);
    if inner.is_none() && ctx.server.is_on_device(share.share_id) {
        let has_failed = || ctx.server.backends().has_lost_device(share.share_id);
        let is_dead = !ctx.server.is_in_use(share) || waiting(has_failed);
        return if is_dead && can_reclaim {
            RECONNECT
        } else {
            refusal
        };
    }
    if is_read_only || inner.map_or(!share.is_on_shared_storage(), ShareMount::is_local) {
        return refusal;
    }
    let is_dead = is_mount_lost(ctx, share, inner)
        || (can_reclaim
            && refusal.status == NtStatus::FILE_INVALID
            && open.is_some_and(|open| is_still_there(&ctx.server, &open)));
    if is_dead && can_reclaim {
        RECONNECT
    } else {
        refusal
    }
}

/// Tells whether all descriptors of a share are dead, and closes the share then.
fn is_mount_lost(ctx: &RequestContext, share: &Arc<Share>, inner: Option<&ShareMount>) -> bool {
    let server = &ctx.server;
    if !server.is_in_use(share) {
        return true;
    }
    let is_lost = || match inner {
        Some(mount) => mount.has_lost_descriptors(),
        None => share.probe_storage() == StorageProbe::DescriptorsLost,
    };
    if !waiting(is_lost) {
        return false;
    }
    // The share's monitor disconnects the other clients; this request is answered first.
    server.share_health.request_probe_of(share.share_id);
    true
}
