//! The options of shares and of the cluster in words.

/// Name, label and help.
#[rustfmt::skip]
const LABELS: &[(&str, &str, &str)] = &[
    ("path", "Directory", "The same path on every node, on storage that they share."),
    ("comment", "Comment", ""),
    ("ca", "Continuously available", "Open files survive the failure of a node. For Hyper-V and SQL Server."),
    ("scaleout", "Scale-out", "Clients may use all nodes at once."),
    ("encrypt", "Require encryption", ""),
    ("read-only", "Read-only", ""),
    ("valid-users", "Valid users", "Users and groups, separated by commas. Empty: all."),
    ("hosts-allow", "Allowed networks", "Like 192.0.2.0/24, separated by commas. Empty: all."),
    ("access-based-enumeration", "Access-based enumeration", "Users see only what they may read."),
    ("map", "Map users to Unix users", "New files belong on disk to their creator's uid."),
    ("force-user", "Unix owner of new files", "UID or UID:GID."),
    ("on-break-timeout", "When a client does not answer a lease break", ""),
    ("ca-timeout", "Timeout of persistent handles (s)", "0: the usual 60."),
    ("trim-all", "TRIM in all files", "Also in those that are not sparse."),
    ("force-identity", "Check access as the Unix owner", "Like Samba's force user."),
    ("file-mode", "Unix mode of new files", "Like 0660. Empty: they inherit permissions."),
    ("directory-mode", "Unix mode of new directories", "Like 0770. Empty: they inherit permissions."),
    ("signing", "SMB signing", ""),
    ("encryption", "SMB encryption", ""),
    ("lockout-threshold", "Account lockout threshold", "Failed logons in a row. 0: no lockout."),
    ("lockout-minutes", "Account lockout duration (min)", ""),
    ("list-anonymously", "List shares without a logon", ""),
    ("break-timeout-ms", "Lease break timeout (ms)", "0: the protocol's own."),
    ("fence", "Fence levels", "In the order in which they are tried, separated by commas."),
    ("fence-timeout-ms", "Fence timeout (ms)", ""),
];

/// Label and help.
pub(crate) fn of(name: &'static str) -> (&'static str, &'static str) {
    let found = LABELS.iter().find(|(known, ..)| *known == name);
    found.map_or((name, ""), |(_, label, help)| (label, help))
}

/// The values of an option that has only a few.
pub(super) fn choices(name: &str) -> &'static [&'static str] {
    match name {
        "signing" | "encryption" => &["required", "offered"],
        "on-break-timeout" => &["default", "downgrade", "revoke"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use admin_api::{settings, shares};

    #[test]
    fn every_option_has_a_label() {
        for name in shares::OPTION_NAMES
            .into_iter()
            .chain(settings::OPTION_NAMES)
        {
            assert_ne!(super::of(name).0, name);
        }
    }
}
