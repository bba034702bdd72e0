//! What is known of the shares and could cost something.

use admin_api::shares::ShareView;

use super::Finding;

/// `nodes`: how many nodes serve shares. `is_troubled`: a health finding is about one.
pub(super) fn examine(shares: &[ShareView], nodes: usize, is_troubled: bool) -> Vec<Finding> {
    let found: Vec<Finding> = shares
        .iter()
        .flat_map(|share| of_one(share, nodes))
        .collect();
    if found.is_empty() && !shares.is_empty() && !is_troubled {
        return vec![Finding::good("shares", "no problem was found")];
    }
    found
}

fn of_one(share: &ShareView, nodes: usize) -> Vec<Finding> {
    let name = &share.name;
    let mut found = Vec::new();
    // Nothing can be probed on a full or read-only file system.
    if let Some(file_system) = share.file_system.as_ref().filter(|it| it.writable) {
        let kind = &file_system.kind;
        if file_system.attribute_bytes_max == 0 {
            found.push(Finding::doubtful(
                "shares",
                format!("{name} is on {kind} without extended attributes: no streams, no DOS attributes, and only Unix permissions"),
                "mount it with extended attributes (NFS: version 4.2), or use another file system",
            ));
        }
        if !file_system.file_locks && nodes > 1 {
            found.push(Finding::doubtful(
                "shares",
                format!(
                    "{name} is on {kind} without locks between nodes: one of two concurrent \
                    changes to a file's attributes can be lost"
                ),
                "mount it without nolock, local_lock or localflocks",
            ));
        }
    }
    if share.ca && nodes > 1 && share.coherence.is_none() {
        found.push(Finding::doubtful(
            "shares",
            format!("{name} is continuously available, but its cache coherence was never checked"),
            format!("run `holdfast share verify {name}`"),
        ));
    }
    found
}
