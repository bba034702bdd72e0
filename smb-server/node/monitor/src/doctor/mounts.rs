//! Whether this node's FUSE mounts let a virtual disk have many requests in flight.

use holdfast_base::may_hang;
use persistence::Store;
use smb_backend::FuseLimits;

use super::Finding;

/// A host sends 32 requests to each of its disks.
const REQUESTS_MIN: u32 = 64;

/// Examines each mount that has a continuously available share. One that hangs has a health finding.
pub(super) async fn examine(store: &Store) -> Vec<Finding> {
    let paths: Vec<_> = store.with_state(|state| {
        let ca = state.shares().filter(|share| share.settings.ca);
        ca.map(|share| share.settings.path.clone()).collect()
    });
    let look = move || {
        let all = paths
            .iter()
            .filter_map(|path| FuseLimits::at(path.as_ref()));
        let mut mounts: Vec<_> = all.collect();
        mounts.sort_by(|a, b| a.mount_point.cmp(&b.mount_point));
        mounts.dedup_by(|a, b| a.mount_point == b.mount_point);
        mounts.iter().filter_map(judge).collect()
    };
    let unknown = || {
        Finding::doubtful(
            "shares",
            "the mounts were not checked: a file system does not answer",
            "`holdfast status` names the share",
        )
    };
    may_hang::briefly(look)
        .await
        .unwrap_or_else(|| vec![unknown()])
}

fn judge(mount: &FuseLimits) -> Option<Finding> {
    let point = mount.mount_point.display();
    if !mount.is_asynchronous {
        let text = format!(
            "{point} takes no asynchronous I/O, so virtual disks and databases are slower than the storage allows"
        );
        let cure = if mount.is_ceph {
            "use the kernel's CephFS client, or a ceph-fuse that is built with libfuse 3"
        } else {
            "use a newer GlusterFS client"
        };
        return Some(Finding::doubtful("mounts", text, cure));
    }
    let background = if mount.is_ceph {
        "max_background=256"
    } else {
        "background-qlen=256"
    };
    let limits = [
        (mount.max_background, background),
        (mount.max_threads, "max_threads=256"),
    ];
    let least = limits.iter().filter_map(|(limit, _)| *limit).min()?;
    let low = limits
        .iter()
        .filter(|(limit, _)| limit.is_some_and(|limit| limit < REQUESTS_MIN));
    let options: Vec<&str> = low.map(|(_, option)| *option).collect();
    if options.is_empty() {
        let text = format!("{point} takes {least} requests at once");
        return mount.max_background.map(|_| Finding::good("mounts", text));
    }
    Some(Finding::doubtful(
        "mounts",
        format!(
            "{point} takes only {least} requests at once, for all virtual disks and databases together"
        ),
        format!(
            "add {} to its options in /etc/fstab, drain the node, and mount it again",
            options.join(",")
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use admin_api::doctor::Verdict;

    #[test]
    fn the_remedy_names_the_options_that_are_too_low() {
        let judged = |is_asynchronous, max_background, max_threads| {
            judge(&FuseLimits {
                mount_point: "/srv/shared".into(),
                is_ceph: true,
                is_asynchronous,
                max_background,
                max_threads,
            })
        };
        let default = judged(true, Some(12), Some(10)).unwrap();
        assert!(default.text.contains("only 10 requests"));
        assert!(
            default
                .cure
                .contains(" max_background=256,max_threads=256 ")
        );
        // libfuse before 3.12 refuses the other option.
        let unlimited = judged(true, Some(12), None).unwrap();
        assert!(unlimited.cure.contains(" max_background=256 "));
        let raised = judged(true, Some(256), Some(256)).unwrap();
        assert_eq!(raised.verdict, Verdict::Good);
        assert!(judged(true, None, Some(256)).is_none(), "nothing is known");
        let old = judged(false, Some(12), None).unwrap();
        assert!(old.cure.contains("libfuse 3"));
    }
}
