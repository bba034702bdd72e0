//! Findings about mounts and the limits of CephFS.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::{
    health::{Code, Finding},
    size::bytes,
    storage::{LargeFile, PoolUse},
};
use persistence_model::JournalRecord;

use super::Facts;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (mut found, mut pools, mut files) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
    for (node, machine) in facts.machines() {
        for (point, reason) in &machine.storage.mount_failures {
            let message = format!("{} cannot mount {point}: {reason}", facts.name(node));
            found.push(
                Finding::new(
                    Code::StorageNotMounted,
                    message,
                    "fix the cause; the node keeps trying",
                )
                .at(node),
            );
        }
        for (point, reason) in &machine.storage.outdated_mounts {
            let message = format!(
                "{} must replace its mount of {point}: {reason}",
                facts.name(node)
            );
            let hint = "the node does that by itself; keep the old key in Ceph until then";
            found.push(Finding::new(Code::StorageOutdated, message, hint).at(node));
        }
        pools.extend(
            machine
                .storage
                .pools
                .iter()
                .filter(|(_, it)| it.promised_bytes > it.size_bytes),
        );
        files.extend(&machine.storage.large_files);
    }
    found.extend(
        pools
            .into_iter()
            .map(|(name, pool)| overcommitted(name, pool)),
    );
    found.extend(files.into_iter().map(large));
    found.extend(journals(facts));
    found
}

fn journals(facts: &Facts<'_>) -> Vec<Finding> {
    const FAILURES_MAX: usize = 10;
    const ACTIVE_HINT: &str = "wait until Ceph has recovered these files; do not read or back them up outside SMB meanwhile";
    let recorded = || facts.records.journals();
    let share = |it: &JournalRecord| facts.records.name_of_share(it.share).unwrap_or_default();
    let failed =
        recorded().filter_map(|it| Some(failed_journal(it, share(it), it.problem.as_ref()?)));
    let all = Vec::from_iter(recorded().filter(|it| !it.is_block()));
    let active = all.first().map(|first| {
        let nodes = || facts.machines().map(|(_, machine)| &machine.storage);
        let message = format!(
            "failover journals: {} ({} merging, {} full), with {} to merge; the first is for {} on share {}",
            all.len(),
            nodes().map(|it| it.journals_merging).sum::<usize>(),
            nodes().map(|it| it.journals_full).sum::<usize>(),
            bytes(nodes().map(|it| it.journal_bytes).sum()),
            first.path,
            share(first)
        );
        Finding::new(Code::JournalActive, message, ACTIVE_HINT)
    });
    failed.take(FAILURES_MAX).chain(active).collect()
}

fn failed_journal(record: &JournalRecord, share: &str, cause: &str) -> Finding {
    const PAGE: &str = "See docs/operations/cephfs.md, A journal blocks a file";
    let path = Some(record.path.as_str()).filter(|it| !it.is_empty());
    let (id, path) = (record.id, path.unwrap_or("a file"));
    let (message, hint) = if record.is_block() {
        (
            format!("{path} on share {share} is blocked by an unknown failover journal ({cause})"),
            format!(
                "if the file was restored with the journal and has not been used since, run \
                `holdfast journal apply --share {share} --id ID`; otherwise run \
                `holdfast journal discard --share {share} --id ID`. {PAGE}"
            ),
        )
    } else {
        (
            format!(
                "the failover journal {id:016x} of {path} on share {share} cannot be merged: {cause}"
            ),
            format!(
                "fix the cause; the nodes keep trying. After a restore, run `holdfast journal apply \
                --share {share} --id {id:016x}`, or `discard`. {PAGE}"
            ),
        )
    };
    Finding::new(Code::JournalFailed, message, hint).of(share)
}

fn overcommitted(name: &str, pool: &PoolUse) -> Finding {
    let message = format!(
        "thick-provisioned shares have {} of files in Ceph pool {name}, which can hold {}",
        bytes(pool.promised_bytes),
        bytes(pool.size_bytes)
    );
    let hint = "CephFS reserves no space, so writes can fail: enlarge the pool, or accept that with `holdfast share set NAME provisioning=thin`";
    Finding::new(Code::PoolOvercommitted, message, hint)
}

fn large(file: &LargeFile) -> Finding {
    let state = if file.is_refused {
        "could not grow beyond"
    } else {
        "is near"
    };
    let message = format!(
        "{} on share {} {state} the largest file size of its CephFS, {}",
        file.path,
        file.share,
        bytes(file.limit_bytes)
    );
    Finding::new(
        Code::FileSizeLimit,
        message,
        "run `ceph fs set FS max_file_size BYTES`",
    )
    .of(&file.share)
}
