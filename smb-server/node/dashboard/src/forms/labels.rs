//! The options of shares and of the cluster in words.

use admin_api::{policy, shares};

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
    ("ca-timeout", "Timeout of persistent handles (s)", "0: the default, 60."),
    ("trim-all", "TRIM in all files", "Also in files that are not sparse."),
    ("force-identity", "Check access as the Unix owner", "Like Samba's force user."),
    ("file-mode", "Unix mode of new files", "Like 0660. Empty: they inherit permissions."),
    ("directory-mode", "Unix mode of new directories", "Like 0770. Empty: they inherit permissions."),
    ("guest", "Guest access", "Anyone can connect without a password. Guests cannot sign or encrypt."),
    ("hidden", "Hidden share", "Left out of share listings."),
    ("home-folders", "Home folders", "Each user sees only a folder of their own."),
    ("hide-files", "Hidden files", "Patterns like .*, separated by commas."),
    ("veto-files", "Vetoed files", "Clients neither see nor create them. Patterns, separated by commas."),
    ("recycle", "Recycle bin", "Deleted files move to .recycle."),
    ("recycle-days", "Days in the recycle bin", "0: files never expire."),
    ("recycle-exclude", "Not recycled", "Patterns like *.tmp, separated by commas."),
    ("offline-caching", "Offline files", ""),
    ("max-bandwidth", "Bandwidth limit (bytes per second)", "For all nodes together, like 100M. 0: no limit."),
    ("max-iops", "Request limit (per second)", "For all nodes together. 0: no limit."),
    ("dfs-root", "DFS root", ""),
    ("dfs-links", "DFS links", "Like plans=//server/share, separated by commas."),
    ("audit", "Audit file access", "open, read, write, rename, delete, permissions, denied, all or sacl, separated by commas."),
    ("apple", "Apple extensions", "For Macs."),
    ("time-machine", "Time Machine", "Offer the share for backups of Macs."),
    ("time-machine-size", "Size for Time Machine", "Like 2T. 0: that of the file system."),
    ("posix", "POSIX extensions", "For Linux clients that mount with posix."),
    ("shared-use", "Shared with local programs or NFS", "Locks and caches respect them."),
    ("compress", "SMB compression", "Ask clients to compress reads and writes."),
    ("signing", "SMB signing", ""),
    ("encryption", "SMB encryption", ""),
    ("lockout-threshold", "Account lockout threshold", "Failed logons in a row. 0: no lockout."),
    ("lockout-minutes", "Account lockout duration (min)", ""),
    ("list-anonymously", "List shares without a logon", ""),
    ("break-timeout-ms", "Lease break timeout (ms)", "0: the protocol's default."),
    ("fence", "Fence levels", "In the order in which they are tried, separated by commas."),
    ("fence-timeout-ms", "Fence timeout (ms)", ""),
    ("min-dialect", "Oldest SMB version", ""),
    ("ciphers", "Ciphers", "Like aes-256-gcm, separated by commas. Empty: all."),
    ("ntlm", "Accept NTLM", "Local users need it. Off: only Kerberos logons."),
    ("ntlm-exceptions", "NTLM exceptions", "Users and networks, separated by commas."),
    ("map-to-guest", "Unknown users become guests", ""),
    ("id-mapping", "Unix ids of domain accounts", "sssd: computed from the SID. rfc2307: from the directory."),
    ("audit-overflow", "When the file audit log is full", "Drop and count events, or refuse access."),
    ("audit-syslog", "File audit to syslog", ""),
    ("audit-size", "Size of the file audit log", "On each node, like 512M."),
    ("apple-nfs-aces", "Macs may change Unix modes", ""),
    ("compression", "Allow SMB compression", "For shares and requests that ask for it."),
    ("quic-port", "UDP port of SMB over QUIC", "0: the number of the SMB port."),
    ("quic-allow", "Allowed QUIC client certificates", "SHA-256 fingerprints or issuer:NAME. Empty: all."),
    ("quic-deny", "Denied QUIC client certificates", "SHA-256 fingerprints or issuer:NAME."),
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
        "offline-caching" => shares::OFFLINE_CACHING,
        "min-dialect" => policy::DIALECTS,
        "id-mapping" => policy::ID_MAPPINGS,
        "audit-overflow" => policy::OVERFLOWS,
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
