//! The operations of the agent, over the records. Errors are the statuses of MS-FSRVP.

use std::sync::Arc;
use std::time::Duration;

use dcerpc_rs::interface::fsrvp::{
    AddRequest, DeleteRequest, MappingRequest, ShareMapping, status,
};
use futures::future::try_join_all;
use persistence_model::{
    Command, Rejection, ShadowCommand, ShadowCopy, ShadowSet, ShadowStatus, ShareId,
    SnapshotMethod, SnapshotOrigin,
};
use smb_types::{FileTime, Guid};
use uuid::Uuid;

use crate::snapshots::{self, CACHE_WAIT, SnapshotError};
use crate::{state::Server, store::StoreExt as _};

// MS-FSRVP 2.2.2.1, 2.2.2.2
const CONTEXTS: [u32; 4] = [0, 0x10, 0x19, 0x09];
const NO_AUTO_RECOVERY: u32 = 0x02;
const NO_AUTO_RELEASE: u32 = 0x08;
const AUTO_RECOVERY: u32 = 0x40_0000;
/// Between two looks at a snapshot that is being made.
const PAUSE: Duration = Duration::from_millis(20);

fn guid(id: Uuid) -> Guid {
    Guid(id.to_bytes_le())
}

fn status_of(error: SnapshotError) -> u32 {
    match error {
        SnapshotError::Rejected(Rejection::NoSuchRecord) => status::SHADOWCOPYSET_ID_MISMATCH,
        SnapshotError::Rejected(Rejection::NoSuchShare) => status::OBJECT_NOT_FOUND,
        SnapshotError::Rejected(Rejection::Exists) => status::OBJECT_ALREADY_EXISTS,
        SnapshotError::Rejected(Rejection::Changed) => status::BAD_STATE,
        SnapshotError::Rejected(Rejection::InvalidName) => status::NOT_SUPPORTED,
        error => {
            tracing::warn!(%error, "backup step failed");
            status::WAIT_FAILED
        }
    }
}

pub(super) async fn take(server: &Server, set: Uuid, step: ShadowCommand) -> Result<(), u32> {
    snapshots::propose(server, Command::Shadow(guid(set), step))
        .await
        .map_err(status_of)
}

fn set_in(server: &Server, id: Uuid, statuses: &[ShadowStatus]) -> Result<ShadowSet, u32> {
    let set = server
        .store
        .with_state(|state| state.shadow_set(guid(id)).cloned())
        .ok_or(status::SHADOWCOPYSET_ID_MISMATCH)?;
    if statuses.contains(&set.status) {
        Ok(set)
    } else {
        Err(status::BAD_STATE)
    }
}

/// Host and share. The host is never contacted.
pub(super) fn split_unc(unc: &str) -> Option<(&str, &str)> {
    let mut parts = unc.strip_prefix(r"\\")?.split('\\');
    parts.next().zip(parts.next())
}

fn share_of(server: &Server, unc: &str) -> Result<ShareId, u32> {
    let (_, name) = split_unc(unc).ok_or(status::INVALIDARG)?;
    server
        .store
        .with_state(|state| state.share_by_name(name).map(|share| share.id))
        .ok_or(status::OBJECT_NOT_FOUND)
}

/// Copies may take hours and as much room as the share: an operator must have chosen them.
pub(super) async fn supported_share(
    server: &Server,
    unc: &str,
    is_written: bool,
) -> Result<ShareId, u32> {
    let share = share_of(server, unc)?;
    let (is_possible, is_chosen) = server.store.with_state(|state| {
        let is_possible = state.exposed_by(share).is_none();
        (
            is_possible,
            state
                .snapshots_of(share)
                .is_some_and(|all| all.method.is_some()),
        )
    });
    match snapshots::method_of(server, share).await {
        Ok(method) if is_possible && (is_chosen || method != SnapshotMethod::Copies) => {
            check_backup(server, unc, share, is_written)
                .await
                .map(|()| share)
        }
        _ => Err(status::NOT_SUPPORTED),
    }
}

// MS-FSRVP 3.1.4.4
async fn check_backup(
    server: &Server,
    unc: &str,
    share: ShareId,
    is_written: bool,
) -> Result<(), u32> {
    snapshots::check_backup(server, share, is_written)
        .await
        .map_err(|because| {
            tracing::warn!(share = unc, %because, "shadow copy refused");
            status::NOT_SUPPORTED
        })
}

pub(super) async fn set_context(server: &Server, client: String, context: u32) -> Result<(), u32> {
    let recovery = AUTO_RECOVERY | NO_AUTO_RECOVERY;
    if !CONTEXTS.contains(&(context & !recovery)) || context & recovery == recovery {
        return Err(status::UNSUPPORTED_CONTEXT);
    }
    let step = ShadowCommand::SetContext {
        client,
        is_writable: context & AUTO_RECOVERY != 0,
        is_kept: context & NO_AUTO_RELEASE != 0,
    };
    take(server, Uuid::new_v4(), step).await
}

pub(super) async fn start(server: &Server, client: &str) -> Result<Uuid, u32> {
    let is_waiting =
        |set: &&ShadowSet| set.client == client && set.status == ShadowStatus::ContextSet;
    let id = server
        .store
        .with_state(|state| state.shadow_sets().find(is_waiting).map(|set| set.id));
    let id = Uuid::from_bytes_le(id.ok_or(status::BAD_STATE)?.0);
    take(server, id, ShadowCommand::Start).await.map(|()| id)
}

pub(super) async fn add(server: &Server, request: &AddRequest) -> Result<Uuid, u32> {
    let is_written = (server.store).with_state(|state| {
        state
            .shadow_set(guid(request.set))
            .is_some_and(|set| set.is_writable)
    });
    let (id, share) = (
        Uuid::new_v4(),
        supported_share(server, &request.share, is_written).await?,
    );
    take(server, request.set, ShadowCommand::Add(guid(id), share))
        .await
        .map(|()| id)
}

pub(super) async fn prepare(server: &Server, set: Uuid) -> Result<(), u32> {
    set_in(server, set, &[ShadowStatus::Added])?;
    take(server, set, ShadowCommand::Renew).await
}

pub(super) async fn commit(server: &Arc<Server>, id: Uuid, limit: Duration) -> Result<(), u32> {
    let set = set_in(server, id, &[ShadowStatus::Added, ShadowStatus::Committed])?;
    let all = try_join_all(
        set.copies
            .iter()
            .map(|copy| snapshot(server, set.id, copy.share, CACHE_WAIT.min(limit / 4))),
    );
    tokio::time::timeout(limit, all)
        .await
        .map_err(|_| status::TIMEOUT)??;
    take(server, id, ShadowCommand::Commit).await
}

/// Waits for a set's snapshot of a share, and begins it unless a live node has.
async fn snapshot(
    server: &Arc<Server>,
    set: Guid,
    share: ShareId,
    cache_wait: Duration,
) -> Result<(), u32> {
    let mut has_begun = false;
    loop {
        match server
            .store
            .with_state(|state| Some(state.snapshot_for(set, share)?.1.content().is_some()))
        {
            Some(true) => return Ok(()),
            Some(false) => tokio::time::sleep(PAUSE).await,
            None if has_begun => return Err(status::WAIT_FAILED),
            None => {
                snapshots::begin(server, share, SnapshotOrigin::Backup(set), cache_wait)
                    .await
                    .map_err(status_of)?;
                has_begun = true;
            }
        }
    }
}

pub(super) fn is_copied(server: &Server, unc: &str) -> Result<bool, u32> {
    let share = share_of(server, unc)?;
    let has_it = |set: &ShadowSet| {
        set.status >= ShadowStatus::Committed && set.copies.iter().any(|copy| copy.share == share)
    };
    Ok(server
        .store
        .with_state(|state| state.shadow_sets().any(has_it)))
}

fn exposed_copy(server: &Server, set: Uuid, copy: Uuid, unc: &str) -> Result<ShadowCopy, u32> {
    let (set, share) = (
        set_in(
            server,
            set,
            &[ShadowStatus::Exposed, ShadowStatus::Recovered],
        )?,
        share_of(server, unc)?,
    );
    set.copies
        .into_iter()
        .find(|other| other.id == guid(copy) && other.share == share)
        .ok_or(status::INVALIDARG)
}

pub(super) async fn mapping(server: &Server, request: MappingRequest) -> Result<ShareMapping, u32> {
    let MappingRequest {
        set, copy, share, ..
    } = request;
    let record = exposed_copy(server, set, copy, &share)?;
    take(server, set, ShadowCommand::Renew).await?;
    let found = server.store.with_state(|state| {
        Some((
            state.share(record.exposed?)?.name.clone(),
            state.snapshot_for(guid(set), record.share)?.0,
        ))
    });
    let (name, time_s) = found.ok_or(status::BAD_STATE)?;
    Ok(ShareMapping {
        set,
        copy,
        share: Some(share),
        exposed: Some(name),
        created: FileTime::from_unix(time_s.cast_signed(), 0).0,
    })
}

// windows: an unknown copy of a known set is an invalid argument.
pub(super) async fn delete(server: &Server, request: &DeleteRequest) -> Result<(), u32> {
    match exposed_copy(server, request.set, request.copy, &request.share) {
        Err(status::SHADOWCOPYSET_ID_MISMATCH) => Err(status::OBJECT_NOT_FOUND),
        copy => take(server, request.set, ShadowCommand::Delete(copy?.id)).await,
    }
}
