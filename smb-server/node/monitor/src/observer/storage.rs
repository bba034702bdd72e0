//! What a node knows about its mounts, the requests that hang in them, and the limits of CephFS.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use admin_api::storage::{LargeFile, PoolUse, StorageFacts};
use holdfast_base::may_hang::cached::Cached;
use persistence_model::{ShareId, ShareOption, State};
use smb_server::{Server, state::Open};
use smb_types::AccessMask;

use super::{Observer, name_of, space::Sizes};
use crate::health::STALLED_AFTER;

const FILES_MAX: usize = 10;
/// How long a file is reported after it could not grow.
const REFUSAL_AGE_MAX: Duration = Duration::from_mins(10);

/// The largest size of a file, by share.
type Limits = BTreeMap<ShareId, u64>;
pub(super) type LargeFiles = Cached<Limits, BTreeSet<LargeFile>>;

impl Observer {
    pub(super) async fn storage_facts(
        &self,
        estimate: &super::slow_files::Estimate,
    ) -> StorageFacts {
        let (sizes, server) = (self.sizes().await, self.server());
        let limits: Limits = sizes
            .iter()
            .filter_map(|(id, (_, _, ceph))| {
                Some((*id, ceph.as_ref()?.pool.as_ref()?.1.file_bytes_max))
            })
            .collect();
        let name = |share| self.store.with_state(|state| name_of(state, share));
        let mut large_files = Vec::from_iter(limits.iter().filter_map(|(share, limit)| {
            let (path, _) = self
                .share_ios
                .last_oversized_file(*share)
                .filter(|(_, age)| *age < REFUSAL_AGE_MAX)?;
            Some(LargeFile {
                share: name(*share),
                path,
                limit_bytes: *limit,
                is_refused: true,
            })
        }));
        if let Some(server) = server.clone().filter(|_| !limits.is_empty()) {
            let find = move |limits: &Limits| {
                server
                    .opens()
                    .iter()
                    .filter_map(|open| near_limit(open, limits))
                    .collect()
            };
            large_files.extend(self.large_files.get(limits, find).await);
        }
        large_files.truncate(FILES_MAX);
        let stalled = server.iter().flat_map(|server| stalled_files(server));
        let journals = server
            .as_deref()
            .map(smb_server::journal::progress)
            .unwrap_or_default();
        StorageFacts {
            journals_merging: journals.iter().filter(|it| it.is_merging).count(),
            journals_full: journals.iter().filter(|it| it.is_full).count(),
            journal_bytes: journals.iter().map(|it| it.unmerged_bytes).sum(),
            recovery_s: Some(estimate.recovery_s),
            recovery_without_journals_s: Some(estimate.recovery_without_journals_s),
            devices: self.devices.states(),
            mount_failures: self.ceph.mount_failures(),
            outdated_mounts: self.ceph.outdated_mounts(),
            stalled_files: stalled.map(|(share, path)| (name(share), path)).collect(),
            large_files,
            pools: self.store.with_state(|state| pools(state, &sizes)),
        }
    }
}

fn stalled_files(server: &Server) -> BTreeMap<ShareId, String> {
    let path = |id| Some(server.open(id)?.path.read().as_str().to_owned());
    // The oldest call comes last, and so stays.
    let calls = server
        .config
        .share_ios
        .stalled_calls(STALLED_AFTER)
        .into_iter()
        .rev();
    let named =
        calls.filter_map(|call| Some((call.share, call.open.and_then(path).or(call.name)?)));
    named
        .filter(|(_, path)| !path.is_empty())
        .map(|(share, path)| (share, format!("{path:.300}")))
        .collect()
}

fn near_limit(open: &Open, limits: &Limits) -> Option<LargeFile> {
    let share = Some(&open.tree.share).filter(|share| share.is_ca && !open.is_directory)?;
    let limit_bytes = *limits.get(&share.share_id)?;
    let file = open
        .file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
        .ok()?;
    (file.metadata().ok()?.size >= limit_bytes / 10 * 9).then(|| LargeFile {
        share: share.name.clone(),
        path: open.path.read().as_str().to_owned(),
        limit_bytes,
        is_refused: false,
    })
}

fn pools(state: &State, sizes: &Sizes) -> BTreeMap<String, PoolUse> {
    let thick = state.shares_with(&ShareOption::ThickProvisioning);
    let by_path: BTreeMap<_, _> = thick
        .filter_map(|id| {
            Some((
                Path::new(&state.share(id)?.settings.path),
                sizes.get(&id)?.2.as_ref()?,
            ))
        })
        .collect();
    let mut pools = BTreeMap::<String, PoolUse>::new();
    for (path, space) in &by_path {
        // An outer share's size includes this one's.
        let is_inner = path
            .ancestors()
            .skip(1)
            .any(|above| by_path.contains_key(above));
        if let Some((name, pool)) = space.pool.as_ref().filter(|_| !is_inner) {
            let sum = pools.entry(name.clone()).or_default();
            sum.size_bytes = pool.used_bytes.saturating_add(pool.available_bytes);
            sum.promised_bytes = sum.promised_bytes.saturating_add(space.file_bytes);
        }
    }
    pools
}
