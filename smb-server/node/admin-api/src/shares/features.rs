//! The options of a share for offices, audits, Macs, Linux clients and local programs.

use crate::{
    option_table::{Kind, NUMBER, SIZE, SWITCH, list, option_table, word},
    options::ValueError,
};

/// The values of `offline-caching`.
pub const OFFLINE_CACHING: &[&str] = &["manual", "documents", "programs", "off"];
/// The values of `audit`.
pub const AUDITED: &[&str] = &[
    "open",
    "read",
    "write",
    "rename",
    "delete",
    "permissions",
    "denied",
    "sacl",
];
const PATTERNS_MAX: usize = 256;
const LINKS_MAX: usize = 1000;

const PATTERNS: Kind<Vec<String>> = Kind::form(crate::options::PATTERN_LIST, patterns);
const CACHING: Kind<String> = Kind::words(OFFLINE_CACHING, |text| word(text, OFFLINE_CACHING));
const PROVISIONING_WORDS: &[&str] = &["default", "thick", "thin"];
const PROVISIONING: Kind<String> =
    Kind::words(PROVISIONING_WORDS, |text| word(text, PROVISIONING_WORDS));
const LINKS: Kind<Vec<String>> = Kind::form("PATH=//SERVER/SHARE,...", |text| {
    list(text, LINKS_MAX, link)
});
const ACCESS_KINDS: Kind<Vec<String>> = Kind::form("KIND,...", audited);

option_table! {
    /// Further options of a share.
    ShareFeatures,
    /// A change of [`ShareFeatures`]; what is left out stays as it is.
    FeatureChange {
        /// Admit clients without a password, as the user nobody. They cannot sign or encrypt.
        guest "guest": bool = false, SWITCH, Access, "Guest access";
        /// Leave the share out of share listings.
        hidden "hidden": bool = false, SWITCH, Access, "Hidden share";
        /// Each user sees only a folder of their own, which is created at the first use.
        home_folders "home-folders": bool = false, SWITCH, Access, "Home folders";
        /// Names that get the hidden attribute, like .*,desktop.ini.
        hide_files "hide-files": Vec<String> = [], PATTERNS, Files, "Hidden files";
        /// Names that clients neither see nor create, like *.exe,.DS_Store.
        veto_files "veto-files": Vec<String> = [], PATTERNS, Files, "Vetoed files";
        /// Follow Unix links and junctions to folders. A client that deletes a folder with such a
        /// link can then delete the files in the link's target.
        follow_folder_links "follow-folder-links": bool = false, SWITCH, Files, "Follow links to folders";
        /// Move deleted files to the recycle bin, .recycle.
        recycle "recycle": bool = false, SWITCH, Files, "Recycle bin";
        /// Days after which files expire from the recycle bin. 0: never.
        recycle_days "recycle-days": u32 = 0_u32, NUMBER, Files, "Days in the recycle bin";
        /// Delete these files, and those in such folders, at once, like *.tmp,cache.
        recycle_exclude "recycle-exclude": Vec<String> = [], PATTERNS, Files, "Not recycled";
        /// thick: a file that is not sparse gets its disk space when it grows. thin: when it is
        /// written. default: thick for a new share; an existing share keeps what it has.
        provisioning "provisioning": String = "default", PROVISIONING, Files, "Provisioning";
        /// The files that Windows keeps for offline use.
        offline_caching "offline-caching": String = "manual", CACHING, Performance, "Offline files";
        /// Bytes per second that all nodes together read and write, like 100M. 0: no limit.
        max_bandwidth "max-bandwidth": u64 = 0_u64, SIZE, Performance, "Bandwidth limit (bytes per second)";
        /// Requests per second that all nodes together serve. 0: no limit.
        max_iops "max-iops": u32 = 0_u32, NUMBER, Performance, "Request limit (per second)";
        /// The share is a standalone DFS root.
        dfs_root "dfs-root": bool = false, SWITCH, Dfs, "DFS root";
        /// The links of the root, like plans=//server/share, separated by commas. Repeat a path to
        /// give it several targets.
        dfs_links "dfs-links": Vec<String> = [], LINKS, Dfs, "DFS links";
        /// Log file access: open, read, write, rename, delete, permissions, denied, or all of
        /// these, separated by commas. sacl: what each file's SACL asks for.
        audit "audit": Vec<String> = [], ACCESS_KINDS, Audit, "Audit file access";
        /// Byte-range locks stop no read or write, as QEMU and other Linux programs expect. Linux
        /// cannot reopen a file whose handle has timed out. Not for Windows applications.
        advisory_locks "advisory-locks": bool = false, SWITCH, Clients, "Advisory locks";
        /// Apple's SMB extensions, for Macs.
        apple "apple": bool = false, SWITCH, Clients, "Apple extensions";
        /// Offer the share for Time Machine backups. Includes apple.
        time_machine "time-machine": bool = false, SWITCH, Clients, "Time Machine";
        /// The size in bytes that Time Machine sees, like 2T. 0: that of the file system.
        time_machine_size "time-machine-size": u64 = 0_u64, SIZE, Clients, "Size for Time Machine";
        /// SMB3 POSIX extensions, for Linux clients that mount with posix.
        posix "posix": bool = false, SWITCH, Clients, "POSIX extensions";
        /// Local programs or an NFS server use the same files. They wait for the caches of clients.
        shared_use "shared-use": bool = false, SWITCH, Clients, "Shared with local programs or NFS";
        /// Ask clients to compress reads and writes, for slow links.
        compress "compress": bool = false, SWITCH, Performance, "SMB compression";
        /// After a failover, serve files from a journal while CephFS recovers them. Needs managed storage.
        failover_journal "failover-journal": bool = true, SWITCH, Performance, "Failover journal";
    }
}

/// A comma within a pattern is written `\,`.
fn patterns(text: &str) -> Result<Vec<String>, ValueError> {
    let marked = text.replace("\\,", "/");
    if text.contains('/') || marked.contains('\\') {
        return Err(ValueError::Pattern);
    }
    list(&marked, PATTERNS_MAX, |pattern| {
        Ok(pattern.replace('/', ","))
    })
}

fn audited(text: &str) -> Result<Vec<String>, ValueError> {
    let words = [AUDITED, &["all", "off"]].concat();
    let chosen = list(text, words.len(), |kind| word(kind, &words))?;
    let is_chosen = |kind: &&&str| {
        chosen
            .iter()
            .any(|word| word == *kind || (word == "all" && **kind != "sacl"))
    };
    Ok(AUDITED
        .iter()
        .filter(is_chosen)
        .map(|kind| (*kind).to_owned())
        .collect())
}

/// A link with either kind of slash, in its one spelling.
fn link(text: &str) -> Result<String, ValueError> {
    let names = |path: &str, least: usize| {
        let names: Vec<&str> = path
            .trim()
            .split(['/', '\\'])
            .filter(|name| !name.is_empty())
            .collect();
        let is_bad = |name: &&str| {
            [".", ".."].contains(name) || name.contains(['*', '?', '"', '<', '>', '|', ':'])
        };
        (names.len() >= least && !names.iter().any(is_bad)).then(|| names.join("\\"))
    };
    let parts = text
        .split_once('=')
        .and_then(|(path, target)| names(path, 1).zip(names(target, 2)));
    let (path, target) = parts.ok_or_else(|| ValueError::Link(text.to_owned()))?;
    Ok(format!(r"{path}=\\{target}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<String, crate::options::OptionError> {
        let mut change = FeatureChange::default();
        assert!(change.set(name, text)?);
        assert_eq!(change.checked().as_ref(), Ok(&change));
        let options = ShareFeatures::default().with(change).options();
        Ok(options
            .iter()
            .find(|(known, _)| *known == name)
            .unwrap()
            .1
            .to_string())
    }

    #[test]
    fn other_spellings_give_the_same_value() {
        for (name, typed, shown) in [
            ("max-bandwidth", "102400 kib/s", "100M"),
            ("max-bandwidth", "1000", "1000"),
            ("time-machine-size", "", "0"),
            (
                "dfs-links",
                r"old/plans = //fs1/plans/, b=\\fs2\b",
                r"old\plans=\\fs1\plans,b=\\fs2\b",
            ),
            ("audit", "Denied, write,write", "write,denied"),
            (
                "audit",
                "ALL",
                "open,read,write,rename,delete,permissions,denied",
            ),
            ("audit", "off", ""),
            ("offline-caching", "Off", "off"),
        ] {
            assert_eq!(read(name, typed).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn a_wrong_value_is_refused_with_the_right_form() {
        let many: Vec<String> = (0..=PATTERNS_MAX).map(|n| n.to_string()).collect();
        for (name, typed, hint) in [
            ("veto-files", "/*.exe/", "*.tmp,.DS_Store"),
            ("hide-files", &many.join(","), "at most 256"),
            ("dfs-links", "a=//server", "PATH=//SERVER/SHARE"),
            ("dfs-links", "../a=//server/b", "PATH=//SERVER/SHARE"),
            ("audit", "everything", "denied"),
            ("max-iops", "-1", "whole number"),
        ] {
            assert!(
                read(name, typed).unwrap_err().to_string().contains(hint),
                "{name}"
            );
        }
    }
}
