//! The options of a share that have a record of their own, between their form in the admin API and
//! in the records.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::shares::{AUDITED, OFFLINE_CACHING, ShareView, directory_mode_of, mode_of};
use persistence_model::{Audited, OfflineCaching, ShareConfig, ShareOption};
use smb_backend::RelPath;

use super::error::ShareError;

/// In the order of [`AUDITED`].
const KINDS: [Audited; 8] = [
    Audited::Open,
    Audited::Read,
    Audited::Write,
    Audited::Rename,
    Audited::Delete,
    Audited::Permissions,
    Audited::Denied,
    Audited::Sacl,
];
/// In the order of [`OFFLINE_CACHING`].
const MODES: [Option<OfflineCaching>; 4] = [
    None,
    Some(OfflineCaching::Documents),
    Some(OfflineCaching::Programs),
    Some(OfflineCaching::Disabled),
];

/// Pairs each variant of [`ShareOption`] with its field of [`ShareView`]. A value is stored unless
/// it is the default; a converted one has a function for each direction.
macro_rules! stored_options {
    (switches { $($switch:ident: $($on:ident).+;)* }
     values { $($value:ident: $($field:ident).+;)* }
     converted { $($converted:ident: $($text:ident).+, $show:expr, $store:expr;)* }) => {
        /// A share with the options that are on in the records.
        pub(super) fn of_records<'a>(
            mut share: ShareView,
            options: impl IntoIterator<Item = &'a ShareOption>,
        ) -> ShareView {
            share.features.provisioning = "thin".to_owned();
            share.features.failover_journal = true;
            for option in options {
                match option {
                    ShareOption::NoFailoverJournal => share.features.failover_journal = false,
                    ShareOption::ThickProvisioning => share.features.provisioning = "thick".to_owned(),
                    $(ShareOption::$switch => share.$($on).+ = true,)*
                    $(ShareOption::$value(value) => share.$($field).+.clone_from(value),)*
                    $(ShareOption::$converted(value) => share.$($text).+ = $show(value),)*
                }
            }
            share
        }

        /// The reverse of [`of_records`].
        ///
        /// # Errors
        /// A mode is not valid, or a DFS link cannot be served.
        pub(super) fn to_records(share: &ShareView) -> Result<Vec<ShareOption>, ShareError> {
            let default = ShareView::default();
            let options = [
                (share.features.provisioning == "thick").then_some(ShareOption::ThickProvisioning),
                (!share.features.failover_journal).then_some(ShareOption::NoFailoverJournal),
                $(share.$($on).+.then_some(ShareOption::$switch),)*
                $((share.$($field).+ != default.$($field).+)
                    .then(|| ShareOption::$value(Clone::clone(&share.$($field).+))),)*
                $($store(&share.$($text).+)?.map(ShareOption::$converted),)*
            ];
            Ok(options.into_iter().flatten().collect())
        }
    };
}

stored_options! {
    switches {
        TrimAll: trim_all;
        ForceIdentity: force_identity;
        Guest: features.guest;
        Hidden: features.hidden;
        HomeFolders: features.home_folders;
        FollowFolderLinks: features.follow_folder_links;
        Recycle: features.recycle;
        DfsRoot: features.dfs_root;
        Apple: features.apple;
        TimeMachine: features.time_machine;
        Posix: features.posix;
        AdvisoryLocks: features.advisory_locks;
        SharedUse: features.shared_use;
        Compress: features.compress;
    }
    values {
        HideFiles: features.hide_files;
        VetoFiles: features.veto_files;
        RecycleDays: features.recycle_days;
        RecycleExclude: features.recycle_exclude;
        BytesPerSecond: features.max_bandwidth;
        OperationsPerSecond: features.max_iops;
        TimeMachineSize: features.time_machine_size;
    }
    converted {
        FileMode: file_mode, |mode| Some(format!("{mode:04o}")), |text| mode_of(or_empty(text));
        DirectoryMode: directory_mode, |mode| Some(format!("{mode:04o}")), |text| directory_mode_of(or_empty(text));
        OfflineCaching: features.offline_caching, |mode: &_| caching_word(*mode), |word| Ok::<_, ShareError>(caching_mode(word));
        DfsLinks: features.dfs_links, link_texts, |texts| links(texts).map(|all| (!all.is_empty()).then_some(all));
        Audit: features.audit, audit_words, |words| Ok::<_, ShareError>(audit_kinds(words));
    }
}

fn or_empty(text: &Option<String>) -> &str {
    text.as_deref().unwrap_or_default()
}

fn caching_word(mode: OfflineCaching) -> String {
    let all = OFFLINE_CACHING.iter().zip(MODES);
    let words = all.filter(|(_, known)| *known == Some(mode));
    words.map(|(word, _)| *word).collect()
}

fn caching_mode(word: &str) -> Option<OfflineCaching> {
    let mut all = OFFLINE_CACHING.iter().zip(MODES);
    all.find(|(known, _)| **known == word)?.1
}

fn audit_words(kinds: &BTreeSet<Audited>) -> Vec<String> {
    let all = AUDITED.iter().zip(KINDS);
    let words = all.filter(|(_, kind)| kinds.contains(kind));
    words.map(|(word, _)| (*word).to_owned()).collect()
}

fn audit_kinds(words: &[String]) -> Option<BTreeSet<Audited>> {
    let all = AUDITED.iter().zip(KINDS);
    let kinds = all.filter(|(known, _)| words.iter().any(|word| word == *known));
    (!words.is_empty()).then(|| kinds.map(|(_, kind)| kind).collect())
}

fn link_texts(links: &BTreeMap<String, Vec<String>>) -> Vec<String> {
    let texts = links.iter().flat_map(|(path, targets)| {
        (targets.iter()).map(move |target| format!(r"{path}=\\{target}"))
    });
    texts.collect()
}

fn links(texts: &[String]) -> Result<BTreeMap<String, Vec<String>>, ShareError> {
    /// A referral has 16-bit offsets.
    const TARGETS_MAX: usize = 16;
    let mut all: Vec<(RelPath, Vec<String>)> = Vec::new();
    for (path, target) in texts.iter().filter_map(|text| text.split_once(r"=\\")) {
        let link = RelPath::parse_smb(path).map_err(|error| ShareError::LinkPath {
            path: path.to_owned(),
            source: error,
        })?;
        let nested =
            |(other, _): &&mut (RelPath, _)| other.starts_with(&link) || link.starts_with(other);
        match all.iter_mut().find(nested) {
            None => all.push((link, vec![target.to_owned()])),
            Some((other, _)) if !other.eq_ignore_case(&link) => {
                return Err(ShareError::NestedLinks {
                    path: path.to_owned(),
                    other: other.to_smb(),
                });
            }
            Some((_, targets)) if targets.len() == TARGETS_MAX => {
                return Err(ShareError::TooManyTargets {
                    path: path.to_owned(),
                    most: TARGETS_MAX,
                });
            }
            Some((_, targets)) => targets.push(target.to_owned()),
        }
    }
    Ok(all
        .into_iter()
        .map(|(link, targets)| (link.to_smb(), targets))
        .collect())
}

/// What an operator has to know about the options that were switched on, or have no effect.
pub(super) fn warnings(before: &BTreeSet<ShareOption>, now: &ShareConfig) -> Vec<String> {
    let features = |options| of_records(ShareView::default(), options).features;
    let (before, settings, now) = (features(before), &now.settings, features(&now.options));
    let mut patterns = [&now.veto_files, &now.hide_files, &now.recycle_exclude]
        .into_iter()
        .flatten();
    let all = [
        (
            patterns.any(|pattern| pattern.contains(';')),
            "a pattern has a semicolon, which only matches a semicolon: separate patterns with commas",
        ),
        (
            (1..10 << 10).contains(&now.max_bandwidth),
            "max-bandwidth is below 10 KiB a second, because a number without a unit means bytes: write 100M for 100 MiB",
        ),
        (
            now.guest && !before.guest,
            "anyone who reaches the server can use this share without a password. Guest sessions are neither signed nor encrypted, and Windows refuses them by default. While the cluster has signing=required, Linux must mount with -o guest,signloosely; the alternative is `holdfast cluster set signing=offered`, for all users",
        ),
        (
            now.guest && (settings.encrypt || now.home_folders),
            "guest has no effect with encrypt or home-folders",
        ),
        (
            now.posix && !before.posix && !settings.map,
            "Linux clients see the Unix owner of each file: set map=on, and give users a uid with `holdfast user map`",
        ),
        (
            !now.dfs_links.is_empty() && !now.dfs_root,
            "dfs-links has no effect without dfs-root=on",
        ),
        (
            now.recycle_days > 0 && !now.recycle,
            "recycle-days has no effect without recycle=on",
        ),
        (
            now.shared_use && !before.shared_use,
            "shared-use applies to files that clients open from now on",
        ),
    ];
    let due = all
        .into_iter()
        .filter(|(is_due, _)| *is_due && before != now);
    due.map(|(_, text)| text.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use admin_api::{options::OptionValue, shares::ShareOptions};

    use super::*;

    #[test]
    fn every_option_comes_back_from_the_records() {
        let mut change = ShareOptions::default();
        let own = [
            ("trim-all", "on"),
            ("force-identity", "on"),
            ("file-mode", "660"),
            ("directory-mode", "2770"),
        ];
        own.iter()
            .for_each(|(name, value)| change.set(name, value).unwrap());
        for (name, default) in ShareView::default().features.options() {
            let other = match (name, default) {
                (_, OptionValue::Switch(_)) => "on",
                ("offline-caching", _) => "programs",
                ("dfs-links", _) => "a=//b/c,a=//d/e,f/g=//h/i",
                ("provisioning", _) => "thick",
                ("audit", _) => "all,sacl",
                _ => "7",
            };
            change.set(name, other).unwrap();
        }
        let all = ShareView::default().with(change);
        let records = to_records(&all).unwrap();
        assert_eq!(of_records(ShareView::default(), &records), all);
        assert_eq!(to_records(&ShareView::default()).unwrap(), []);
    }

    #[test]
    fn a_link_below_another_is_refused() {
        let nested = [r"a=\\b\c", r"A\d=\\e\f"].map(str::to_owned);
        assert!(
            links(&nested)
                .unwrap_err()
                .to_string()
                .contains("within each other")
        );
    }
}
