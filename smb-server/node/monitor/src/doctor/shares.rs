//! What is known of the shares and could cost something.

use admin_api::shares::ShareView;

use super::Finding;

/// `is_troubled`: a health finding is about one.
pub(super) fn examine(shares: &[ShareView], is_troubled: bool) -> Vec<Finding> {
    let found: Vec<Finding> = shares.iter().flat_map(of_one).collect();
    if found.is_empty() && !shares.is_empty() && !is_troubled {
        return vec![Finding::good("shares", "no problem was found")];
    }
    found
}

fn of_one(share: &ShareView) -> Vec<Finding> {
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
    }
    found
}
