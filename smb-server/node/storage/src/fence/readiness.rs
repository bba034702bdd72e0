//! Tests the fence periodically, without fencing.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use admin_api::readiness::FenceTest;
use futures::future::join_all;
use holdfast_base::may_hang;
use holdfast_ceph::{Ceph, recovery};
use persistence_model::{Device, Event, Node, ShareId};
use smb_backend::CephMount;
use tokio::time::timeout;

use super::{Fencer, Level};

/// Pause after a test that has passed, and after one that has failed.
const PAUSE: Duration = Duration::from_mins(5);
const FAILED_PAUSE: Duration = Duration::from_secs(15);
/// Pause between two reads of the cluster's fence setting.
const LEVELS_PAUSE: Duration = Duration::from_secs(2);
/// A test that takes longer leaves the result unknown.
const TEST_MAX: Duration = Duration::from_secs(30);
const CEPH_MAX: Duration = Duration::from_secs(12);
/// The default of CephFS's `session_timeout`, and a typical eviction.
const SESSION_TIMEOUT_S: u64 = 60;
const EVICTION_S: u64 = 1;

/// What a test depends on.
#[derive(PartialEq)]
struct Subject {
    levels: Vec<String>,
    /// The names of the other file servers.
    others: Vec<String>,
    /// For each volume, the name and path of one continuously available share that is served here.
    shares: BTreeMap<u64, (String, String)>,
    /// The shares that may use failover journals.
    journals: Vec<ShareId>,
    /// The number of failover storages.
    devices: usize,
}

/// Runs for the life of the process.
pub async fn keep_tested(fencer: Arc<Fencer>) {
    let changed = Arc::new(tokio::sync::Notify::new());
    let observed = Arc::clone(&changed);
    fencer.store.observe(move |event| {
        if matches!(
            event,
            Event::SettingsChanged
                | Event::NodeUp { .. }
                | Event::StorageChanged { .. }
                | Event::ShareChanged { .. }
                | Event::ShareTrouble { .. }
        ) {
            observed.notify_one();
        }
    });
    loop {
        let subject = fencer.subject();
        let mut test = std::pin::pin!(fencer.test(&subject));
        let result = match timeout(TEST_MAX, &mut test).await {
            Ok(result) => result,
            Err(_) => {
                *fencer.last_test.lock() = None;
                test.await
            }
        };
        let has_passed = result
            .as_ref()
            .is_some_and(|test| test.failure.is_none() && test.journal_failure.is_none());
        *fencer.last_test.lock() = result;
        let outdated = async {
            while fencer.subject() == subject {
                changed.notified().await;
            }
        };
        tokio::select! {
            () = fencer.other_levels(&subject.levels) => *fencer.last_test.lock() = None,
            _ = timeout(if has_passed { PAUSE } else { FAILED_PAUSE }, outdated) => {}
            () = fencer.test_again.notified() => {}
            () = fencer.ceph.access_changed() => {}
        }
    }
}

impl Fencer {
    /// The result of the last test. None: it has not finished.
    pub fn last_test(&self) -> Option<FenceTest> {
        self.last_test.lock().clone()
    }

    /// Returns when the fence has other levels. No event announces that.
    async fn other_levels(&self, levels: &[String]) {
        while self.settings().levels == levels {
            tokio::time::sleep(LEVELS_PAUSE).await;
        }
    }

    fn subject(&self) -> Subject {
        let (own, levels) = (self.store.node(), self.settings().levels);
        self.store.with_state(|records| {
            let others = records
                .nodes()
                .filter(|node| node.id != own && !node.is_voter_only());
            let serves = |share| {
                records
                    .node(own)
                    .is_some_and(|node: &Node| !node.is_voter_only() && node.serves(share))
            };
            let shares = records
                .shares()
                .filter(|it| it.settings.ca && serves(it.id) && records.device_of(it.id).is_none());
            Subject {
                levels,
                devices: records.devices().count(),
                journals: records
                    .shares()
                    .filter(|it| it.settings.ca && records.share_uses_journals(it.id))
                    .map(|it| it.id)
                    .collect(),
                others: others.map(|node| node.name.clone()).collect(),
                shares: shares
                    .map(|it| {
                        (
                            it.settings.volume.id,
                            (it.name.clone(), it.settings.path.clone()),
                        )
                    })
                    .collect(),
            }
        })
    }

    async fn test(&self, subject: &Subject) -> Option<FenceTest> {
        let mut test = FenceTest::default();
        if subject.others.is_empty() {
            return Some(test);
        }
        let shares = subject.shares.clone();
        let shared = may_hang::start(move || on_shared_storage(shares))
            .await
            .ok()??;
        let (levels, evicts) = (self.levels(), self.ceph.evicts());
        let on_ceph: Vec<&CephMount> = shared
            .iter()
            .filter_map(|(_, mount)| mount.as_ref())
            .collect();
        let beyond_eviction = shared.iter().find(|(_, mount)| mount.is_none() || !evicts);
        match levels.iter().find(|level| !matches!(level, Level::Ceph)) {
            _ if beyond_eviction.is_none() && !on_ceph.is_empty() => {}
            None => test.unprotected_share = beyond_eviction.map(|(name, _)| name.clone()),
            Some(Level::Watchdog(timeout)) => test.delay_s = timeout.as_secs(),
            Some(_) => test.runs_program = true,
        }
        if !on_ceph.is_empty() && evicts {
            test.delay_s += EVICTION_S;
            let fsids: Vec<&str> = on_ceph
                .iter()
                .filter_map(|mount| Some(mount.session.as_ref()?.0.as_str()))
                .collect();
            let checked = Ceph::check_permission(&fsids, CEPH_MAX).await;
            test.failure = checked.err().map(|error| format!("ceph: {error}"));
            test.journal_failure = recovery::test(&self.ceph)
                .await
                .err()
                .map(|error| error.to_string());
        } else if !on_ceph.is_empty() {
            test.delay_s = test.delay_s.max(SESSION_TIMEOUT_S);
        }
        let needs_power_off = |it: &&Device| it.ownership.fence == device_owner::Fence::PowerOff;
        let unfenced =
            (self.store).with_state(|it| Some(it.devices().find(needs_power_off)?.name.clone()));
        match unfenced {
            Some(_) if self.has_program() => test.runs_program = true,
            Some(name) => {
                test.failure = Some(format!(
                    "storage {name} needs a fence that powers machines off"
                ))
            }
            None => {}
        }
        for level in &levels {
            let Level::Program(program) = level else {
                continue;
            };
            for checked in join_all(subject.others.iter().map(|node| program.check(node))).await {
                match checked {
                    Ok(true) => {}
                    Ok(false) => test.untested_program = Some(program.path.display().to_string()),
                    Err(error) => test.failure = Some(error.to_string()),
                }
            }
        }
        Some(test)
    }
}

/// The shares that other machines can write to, each with its CephFS mount. None: one has failed.
fn on_shared_storage(
    shares: BTreeMap<u64, (String, String)>,
) -> Option<Vec<(String, Option<CephMount>)>> {
    let mut found = Vec::new();
    for (name, path) in shares.into_values() {
        let path = Path::new(&path);
        if smb_backend::inspect_root(path).ok()?.is_shared {
            found.push((name.clone(), CephMount::at(path)));
        }
        found.extend(
            CephMount::inside(path)
                .into_iter()
                .map(|mount| (name.clone(), Some(mount))),
        );
    }
    Some(found)
}
