//! Findings about shares and their clients.

use std::{collections::BTreeSet, path::Path};

use admin_api::{
    health::{Code, Finding, RefusedMount, ShareSpace, SlowFile, UntrustedFile},
    nodes::NodeCondition,
    printable::shell_word,
    size::bytes,
};
use persistence_model::{
    Node, NodeId, SNAPSHOTS_MAX, Share, ShareId, ShareSnapshots, ShareTrouble, VolumeRefusal,
};
use smb_server::access::share_acl::ShareAcl;

use super::{Facts, SHARE_FULL_PERCENT, STALLED_AFTER, WAIT_LONG_S};

/// Shares whose size a node reports.
pub(super) const FULLEST_MAX: usize = 20;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    let servers = facts
        .records
        .nodes()
        .filter(|node| node.is_live() && !node.is_voter_only());
    for node in servers {
        // The findings of their storage say what is wrong with these.
        let troubles = (node.troubles.iter()).filter(|(_, it)| **it != ShareTrouble::NotOwner);
        found.extend(troubles.filter_map(|(share, what)| trouble(facts, node, *share, *what)));
    }
    found.extend(incoherent(facts));
    found.extend(facts.records.shares().filter_map(corrupt_permissions));
    found.extend(fullest(facts.nodes).iter().filter_map(nearly_full));
    found.extend(
        facts
            .records
            .all_snapshots()
            .filter_map(|all| snapshots(facts, all)),
    );
    found.extend(facts.nodes.iter().flat_map(waits));
    for (node, machine) in facts.machines() {
        found.extend(machine.slow_files.iter().map(|file| slow(file).at(node)));
        found.extend(
            machine
                .refused_mounts
                .iter()
                .map(|mount| refused(facts, node, mount)),
        );
        let files = machine.untrusted_files.iter();
        found.extend(files.map(|file| untrusted(facts, node, file)));
        found.extend(machine.stalled_shares.iter().filter_map(|share| {
            stalled(facts, node, share, machine.storage.stalled_files.get(share))
        }));
    }
    found
}

/// The fullest shares, each by the node at which it is fullest.
pub fn fullest(nodes: &[NodeCondition]) -> Vec<ShareSpace> {
    let machines = nodes.iter().filter_map(|node| node.machine.as_ref());
    let mut all: Vec<&ShareSpace> = machines
        .flat_map(|machine| &machine.fullest_shares)
        .collect();
    all.sort_by_key(|space| (std::cmp::Reverse(space.used_percent()), &space.share));
    let mut seen = BTreeSet::new();
    all.retain(|space| seen.insert(&space.share));
    all.into_iter().take(FULLEST_MAX).cloned().collect()
}

fn trouble(facts: &Facts<'_>, node: &Node, id: ShareId, trouble: ShareTrouble) -> Option<Finding> {
    let (share, at) = (&facts.records.share(id)?.name, facts.name(node.id.0));
    let (code, state) = if trouble.is_served() {
        (Code::ShareDegraded, "is degraded")
    } else {
        (Code::ShareUnavailable, "is not served")
    };
    // A node records this refusal only when it has no local opens in the share.
    let unrecorded = facts
        .machines()
        .any(|(at, machine)| at == node.id.0 && machine.volume_id_conflicts.contains(share))
        .then_some(VolumeRefusal::TwoIds {
            found_by: node.id,
            shares: [id; 2],
        });
    let refusal = facts.records.volume_refusal(node.id, id);
    if let Some(refusal) = refusal.or(unrecorded.as_ref()) {
        let message = format!("share {share} {state} at {at}: {refusal}");
        let hint = remedy(refusal, share);
        let code = match refusal {
            VolumeRefusal::Incoherent { .. } => Code::ShareIncoherent,
            _ => code,
        };
        return Some(Finding::new(code, message, hint).at(node.id.0).of(share));
    }
    let mut own = facts.machines().filter(|(at, _)| *at == node.id.0);
    if let Some(because) = own.find_map(|(_, machine)| machine.acl_refusals.get(share)) {
        let message = format!("share {share} {state} at {at}: {because}");
        let hint = "run the node with the capabilities of the nodes that wrote the ACLs, or finish the upgrade and use `holdfast share convert-acls`";
        return Some(Finding::new(code, message, hint).at(node.id.0).of(share));
    }
    let storage = facts.records.last_node_storage(node.id);
    let mut sessions = storage.into_iter().flat_map(|storage| &storage.ceph);
    let lost = sessions.find(|session| session.share == id && trouble == ShareTrouble::Failing);
    let is_managed = facts
        .records
        .storage_at(&facts.records.share(id)?.settings.path)
        .is_some();
    let hint = match lost.map(|session| shell_word(&session.mount_point)) { _ if is_managed => "check that node's way to Ceph, `holdfast storage list` and its log; it mounts again by itself".to_owned(),
        Some(quoted) => format!(
            "node {} has lost its CephFS session, probably by eviction, and has not mounted it again yet; its log has the reason. On {}, run: umount -l {quoted} && mount {quoted}",
            node.id, node.name
        ),
        None => "check its mount there; docs/operations/shares.md explains each problem".to_owned(),
    };
    let message = format!("share {share} {state} at {at}: {trouble}");
    Some(Finding::new(code, message, hint).at(node.id.0).of(share))
}

fn remedy(refusal: &VolumeRefusal, share: &str) -> String {
    let adopt = format!("`holdfast share adopt {share}`");
    let convert = format!("holdfast share convert-acls {}", shell_word(share));
    match refusal {
        VolumeRefusal::AclsNotWritable => format!(
            "give the node CAP_SYS_ADMIN, or run `{convert} --to unprotected`"
        ),
        VolumeRefusal::AclsNotReadable => {
            "mount the file system with extended attributes, as on the other nodes".to_owned()
        }
        VolumeRefusal::AclsUntrusted => format!(
            "run `{convert} --to protected`, or `--to unprotected` without CAP_SYS_ADMIN, which lists the files; add `--untrusted adopt` if a server wrote these ACLs, and otherwise `--untrusted discard`"
        ),
        VolumeRefusal::AclsDiffer(_) => format!(
            "run `{convert} --to protected` or `--to unprotected`, which converts the nested shares too"
        ),
        VolumeRefusal::AclsConverting => format!(
            "wait for the conversion, or run `{convert} --cancel` on the node that started it"
        ),
        VolumeRefusal::OtherCluster(_) => format!(
            "if that cluster has replaced this one, stop this node; otherwise {adopt} takes the volume from that cluster"
        ),
        VolumeRefusal::NotAdopted => format!(
            "mount a copy of the files at the share's path, then run {adopt}; on the original volume, that command stops the original cluster's share"
        ),
        VolumeRefusal::TakingOver => {
            "wait a few seconds, while the nodes of that cluster stop serving it".to_owned()
        }
        VolumeRefusal::TakeoverFailed(_) => {
            "let the node's user create files in the share's directory, and check the disk space"
                .to_owned()
        }
        VolumeRefusal::NotCompared(_) => {
            "check that the file system responds and is writable on both nodes".to_owned()
        }
        VolumeRefusal::Incoherent { kind, .. } => {
            format!("{}; all nodes then serve the share again", coherent_options(kind))
        }
        VolumeRefusal::NotVerified => {
            "check that the file system responds, is writable and has free space on this node and on those that serve the share".to_owned()
        }
        VolumeRefusal::SoftMount => "mount it with `hard`".to_owned(),
        VolumeRefusal::HandingOver => "wait a few seconds for another node".to_owned(),
        VolumeRefusal::CachesExpiring => {
            "wait a minute; a node with CAP_SYS_ADMIN drops its caches instead".to_owned()
        }
        VolumeRefusal::TwoIds { .. } => {
            "fix any other problem of these shares: the cluster then repairs the ids by itself, and keeps the handles".to_owned()
        }
        VolumeRefusal::IdNotChecked => {
            "wait a few seconds; if this lasts, check the other shares on that file system".to_owned()
        }
        _ => format!(
            "mount the shared file system on that node; if its directory is the right one, stop the nodes that have another and run {adopt} there"
        ),
    }
}

/// What makes the mounts of a kind of file system coherent.
fn coherent_options(kind: &str) -> &'static str {
    match kind {
        "fuse.glusterfs" => {
            "run `for o in quick-read stat-prefetch io-cache read-ahead readdir-ahead write-behind open-behind nl-cache; do gluster volume set VOLUME performance.$o off; done; gluster volume set VOLUME cluster.post-op-delay-secs 0`, and mount it on every node with `attribute-timeout=0,entry-timeout=0,direct-io-mode=enable`"
        }
        "nfs" | "nfs4" => {
            "mount it on every node with `vers=4.2,hard,actimeo=0,lookupcache=none`, without `nolock` or `local_lock`, and turn the NFS server's delegations off (Linux: `sysctl fs.leases-enable=0`)"
        }
        "gfs2" | "ocfs2" => {
            "mount it on every node without `localflocks` or `lockproto=lock_nolock`"
        }
        "lustre" => "mount it on every node with `flock`",
        "fuse.ceph-fuse" | "ceph" => {
            "mount the same CephFS on every node, with the same kind of client"
        }
        _ if kind.starts_with("fuse") => {
            "mount it on every node with `attr_timeout=0,entry_timeout=0,negative_timeout=0,direct_io`, and with the option that passes locks on to its server"
        }
        _ => {
            "mount one cluster file system on every node, as described in docs/operations/filesystems.md"
        }
    }
}

fn refused(facts: &Facts<'_>, node: u64, mount: &RefusedMount) -> Finding {
    let RefusedMount {
        share,
        mount_point,
        reason,
    } = mount;
    let message = format!(
        "the mount {mount_point} in share {share} is not served at {}: {reason}",
        facts.name(node)
    );
    let hint = "fix or unmount it; this finding clears ten minutes after the last denied request";
    Finding::new(Code::ShareDegraded, message, hint)
        .at(node)
        .of(share)
}

fn untrusted(facts: &Facts<'_>, node: u64, file: &UntrustedFile) -> Finding {
    let (path, at) = (&file.path, facts.name(node));
    let message = format!("{at} does not use {path}, because {}", file.cause);
    let finding = Finding::new(Code::ShareDegraded, message, &file.remedy).at(node);
    let shares = facts.records.shares();
    let around = shares.filter(|share| Path::new(path).starts_with(&share.settings.path));
    match around.max_by_key(|share| share.settings.path.len()) {
        Some(share) => finding.of(&share.name),
        None => finding,
    }
}

/// The share monitor checks a share's root, so it misses a single file or an inner mount that hangs.
fn stalled(facts: &Facts<'_>, node: u64, share: &str, file: Option<&String>) -> Option<Finding> {
    let id = facts.records.share_by_name(share)?.id;
    let trouble = facts.records.node(NodeId(node))?.troubles.get(&id);
    let message = format!(
        "requests{} in share {share} have waited over {} s for the storage at {}",
        file.map(|file| format!(" for {file}")).unwrap_or_default(),
        STALLED_AFTER.as_secs(),
        facts.name(node)
    );
    let hint = "check the health of the storage, and the mounts inside the share";
    (file.is_some() || trouble.is_none_or(|trouble| trouble.is_served())).then(|| {
        Finding::new(Code::ShareDegraded, message, hint)
            .at(node)
            .of(share)
    })
}

/// All nodes serve such a share until an upgrade has finished.
fn incoherent(facts: &Facts<'_>) -> Vec<Finding> {
    let shares = facts.records.shares().filter(|share| {
        let checked = share.settings.coherence.as_ref();
        !facts.records.is_upgrade_finished() && checked.is_some_and(|found| !found.is_good())
    });
    let finding = |name: &String| {
        let message = format!("the nodes do not see each other's changes in share {name} in time");
        let hint = format!(
            "mount it as described in docs/operations/filesystems.md, then run `holdfast share \
             verify {name}`"
        );
        Finding::new(Code::ShareIncoherent, message, hint).of(name)
    };
    shares.map(|share| finding(&share.name)).collect()
}

/// The file service admits only administrators to such a share.
fn corrupt_permissions(share: &Share) -> Option<Finding> {
    let error = ShareAcl::decode(Some(share.settings.security.as_deref()?)).err()?;
    let message = format!(
        "share {} admits only administrators, because its permissions are corrupt: {error}",
        share.name
    );
    let hint = "set them again with `holdfast share acl`";
    Some(Finding::new(Code::ShareUnavailable, message, hint).of(&share.name))
}

fn nearly_full(space: &ShareSpace) -> Option<Finding> {
    let (share, used) = (&space.share, space.used_percent());
    let message = format!(
        "share {share} is {used} % full, {} is free",
        bytes(space.free_bytes)
    );
    let hint = "delete files or snapshots, or enlarge its file system";
    (used >= SHARE_FULL_PERCENT)
        .then(|| Finding::new(Code::ShareNearlyFull, message, hint).of(share))
}

fn slow(file: &SlowFile) -> Finding {
    let SlowFile { share, path, .. } = file;
    let message = format!(
        "a failover of {path} ({}) on share {share} would take about {} s longer because of its CephFS layout",
        bytes(file.size_bytes),
        file.estimate_s
    );
    let command = format!(
        "holdfast share restripe -- {} {}",
        shell_word(share),
        shell_word(path)
    );
    let hint = if file.restriped_s < file.estimate_s {
        format!("close the file, then run: {command}")
    } else {
        "divide its data among several smaller virtual disks or database files".to_owned()
    };
    Finding::new(Code::SlowFailover, message, hint).of(share)
}

fn snapshots(facts: &Facts<'_>, all: &ShareSnapshots) -> Option<Finding> {
    let full = (all.snapshots.len() >= SNAPSHOTS_MAX)
        .then_some("the share has the maximum number of snapshots");
    let failure = all.failure.as_ref().map(|(_, because)| because.as_str());
    let because = full.or(failure).filter(|_| all.keep.total() > 0)?;
    let share = &facts.records.share(all.share)?.name;
    let message = format!("snapshots of {share} fail: {because}");
    let hint = format!("fix the cause, then try `holdfast snapshot create {share}`");
    Some(Finding::new(Code::SnapshotsFailing, message, hint).of(share))
}

fn waits(node: &NodeCondition) -> impl Iterator<Item = Finding> {
    let long = node.waits.iter().filter(|wait| wait.waits_s >= WAIT_LONG_S);
    long.map(|wait| {
        let holders: Vec<&str> = wait
            .holders
            .iter()
            .map(|holder| holder.client.as_str())
            .collect();
        let message = format!(
            "{} at {} has waited {} s for {} on {}, which {} holds",
            wait.user,
            wait.client,
            wait.waits_s,
            wait.path,
            wait.share,
            holders.join(", ")
        );
        let hint = "if that client is gone, close its handle: `holdfast handles`";
        Finding::new(Code::ClientWaiting, message, hint)
            .at(wait.node)
            .of(&wait.share)
    })
}

#[cfg(test)]
mod tests {
    use admin_api::health::Severity;

    use super::*;

    #[test]
    fn corrupt_permissions_are_critical() {
        let mut share = Share {
            id: ShareId(1),
            name: "files".to_owned(),
            settings: Default::default(),
            owner: None,
        };
        share.settings.security = Some(ShareAcl::of(&[]).to_bytes());
        assert_eq!(corrupt_permissions(&share), None);
        share.settings.security = Some(vec![1, 2, 3]);
        assert_eq!(
            corrupt_permissions(&share).unwrap().severity,
            Severity::Critical
        );
    }
}
