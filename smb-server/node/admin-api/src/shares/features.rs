//! The options of a share for offices, audits, Macs, Linux clients and local programs.

use crate::option_table::{list, number, option_table, size, switch, word};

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

option_table! {
    /// Further options of a share.
    ShareFeatures,
    /// A change of [`ShareFeatures`]; what is left out stays as it is.
    FeatureChange {
        /// Clients without a password may connect, as the user nobody.
        guest "guest": bool = false, switch;
        /// The share is left out of share listings.
        hidden "hidden": bool = false, switch;
        /// Each user connects to a folder of their own below the share's directory.
        home_folders "home-folders": bool = false, switch;
        /// Patterns of names that get the hidden attribute.
        hide_files "hide-files": Vec<String> = [], patterns;
        /// Patterns of names that clients neither see nor create.
        veto_files "veto-files": Vec<String> = [], patterns;
        /// Deleted files move to the recycle bin.
        recycle "recycle": bool = false, switch;
        /// Days after which files expire from the recycle bin; 0: never.
        recycle_days "recycle-days": u32 = 0_u32, number;
        /// Patterns of names that are deleted at once.
        recycle_exclude "recycle-exclude": Vec<String> = [], patterns;
        /// Windows' offline files: manual, documents, programs or off.
        offline_caching "offline-caching": String = "manual", |text| word(text, OFFLINE_CACHING);
        /// Bytes a second that all nodes together read and write; 0: no limit.
        max_bandwidth "max-bandwidth": u64 = 0_u64, size;
        /// Requests a second that all nodes together serve; 0: no limit.
        max_iops "max-iops": u32 = 0_u32, number;
        /// The share is a standalone DFS root.
        dfs_root "dfs-root": bool = false, switch;
        /// Its links, each `PATH=\\SERVER\SHARE`; a path with several targets is repeated.
        dfs_links "dfs-links": Vec<String> = [], |text| list(text, LINKS_MAX, link);
        /// The kinds of access that go to the file audit log.
        audit "audit": Vec<String> = [], audited;
        /// Apple's SMB extensions.
        apple "apple": bool = false, switch;
        /// The share is a Time Machine destination.
        time_machine "time-machine": bool = false, switch;
        /// The size in bytes that Time Machine sees; 0: that of the file system.
        time_machine_size "time-machine-size": u64 = 0_u64, size;
        /// SMB3 POSIX extensions.
        posix "posix": bool = false, switch;
        /// Local programs or an NFS server use the same files.
        shared_use "shared-use": bool = false, switch;
        /// Clients are asked to compress their reads and writes.
        compress "compress": bool = false, switch;
    }
}

fn patterns(text: &str) -> Result<Vec<String>, String> {
    list(text, PATTERNS_MAX, |pattern| {
        match pattern.contains(['/', '\\']) {
        true => Err("write patterns of names without slashes, separated by commas, like *.tmp,.DS_Store".to_owned()),
        false => Ok(pattern.to_owned()),
    }
    })
}

fn audited(text: &str) -> Result<Vec<String>, String> {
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
fn link(text: &str) -> Result<String, String> {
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
    let (path, target) =
        parts.ok_or_else(|| format!("{text:?} is no link: write PATH=//SERVER/SHARE"))?;
    Ok(format!(r"{path}=\\{target}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<String, String> {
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
            assert!(read(name, typed).unwrap_err().contains(hint), "{name}");
        }
    }
}
