//! The further options of a share, between their form in the admin API and in the records.

use std::collections::BTreeMap;

use admin_api::shares::{AUDITED, OFFLINE_CACHING, ShareFeatures};
use persistence_model::{Audited, OfflineCaching, ShareOption, ShareSettings};
use smb_backend::RelPath;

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

/// The options that are on in the records.
pub(super) fn of_records<'a>(options: impl Iterator<Item = &'a ShareOption>) -> ShareFeatures {
    let mut all = ShareFeatures::default();
    for option in options.cloned() {
        match option {
            ShareOption::Guest => all.guest = true,
            ShareOption::Hidden => all.hidden = true,
            ShareOption::HomeFolders => all.home_folders = true,
            ShareOption::HideFiles(patterns) => all.hide_files = patterns,
            ShareOption::VetoFiles(patterns) => all.veto_files = patterns,
            ShareOption::Recycle => all.recycle = true,
            ShareOption::RecycleDays(days) => all.recycle_days = days,
            ShareOption::RecycleExclude(patterns) => all.recycle_exclude = patterns,
            ShareOption::OfflineCaching(mode) => {
                let words = OFFLINE_CACHING
                    .iter()
                    .zip(MODES)
                    .filter(|(_, known)| *known == Some(mode));
                all.offline_caching = words.map(|(word, _)| *word).collect();
            }
            ShareOption::BytesPerSecond(limit) => all.max_bandwidth = limit,
            ShareOption::OperationsPerSecond(limit) => all.max_iops = limit,
            ShareOption::DfsRoot => all.dfs_root = true,
            ShareOption::DfsLinks(links) => {
                for (path, targets) in links {
                    all.dfs_links
                        .extend(targets.iter().map(|target| format!(r"{path}=\\{target}")));
                }
            }
            ShareOption::Audit(kinds) => {
                let words = AUDITED
                    .iter()
                    .zip(KINDS)
                    .filter(|(_, kind)| kinds.contains(kind));
                all.audit = words.map(|(word, _)| (*word).to_owned()).collect();
            }
            ShareOption::Apple => all.apple = true,
            ShareOption::TimeMachine => all.time_machine = true,
            ShareOption::TimeMachineSize(bytes) => all.time_machine_size = bytes,
            ShareOption::Posix => all.posix = true,
            ShareOption::SharedUse => all.shared_use = true,
            ShareOption::Compress => all.compress = true,
            ShareOption::TrimAll
            | ShareOption::FileMode(_)
            | ShareOption::DirectoryMode(_)
            | ShareOption::ForceIdentity => {}
        }
    }
    all
}

/// The reverse of [`of_records`].
///
/// # Errors
/// A DFS link cannot be served.
pub(super) fn to_records(all: &ShareFeatures) -> Result<Vec<ShareOption>, String> {
    let list = |option: fn(Vec<String>) -> ShareOption, list: &Vec<String>| {
        (!list.is_empty()).then(|| option(list.clone()))
    };
    let mode = OFFLINE_CACHING
        .iter()
        .zip(MODES)
        .find(|(word, _)| **word == all.offline_caching);
    let kinds = AUDITED
        .iter()
        .zip(KINDS)
        .filter(|(word, _)| all.audit.iter().any(|chosen| chosen == *word));
    let options = [
        all.guest.then_some(ShareOption::Guest),
        all.hidden.then_some(ShareOption::Hidden),
        all.home_folders.then_some(ShareOption::HomeFolders),
        list(ShareOption::HideFiles, &all.hide_files),
        list(ShareOption::VetoFiles, &all.veto_files),
        all.recycle.then_some(ShareOption::Recycle),
        (all.recycle_days > 0).then_some(ShareOption::RecycleDays(all.recycle_days)),
        list(ShareOption::RecycleExclude, &all.recycle_exclude),
        mode.and_then(|(_, mode)| mode)
            .map(ShareOption::OfflineCaching),
        (all.max_bandwidth > 0).then_some(ShareOption::BytesPerSecond(all.max_bandwidth)),
        (all.max_iops > 0).then_some(ShareOption::OperationsPerSecond(all.max_iops)),
        all.dfs_root.then_some(ShareOption::DfsRoot),
        (!all.dfs_links.is_empty()).then_some(ShareOption::DfsLinks(links(&all.dfs_links)?)),
        (!all.audit.is_empty()).then(|| ShareOption::Audit(kinds.map(|(_, kind)| kind).collect())),
        all.apple.then_some(ShareOption::Apple),
        all.time_machine.then_some(ShareOption::TimeMachine),
        (all.time_machine_size > 0).then_some(ShareOption::TimeMachineSize(all.time_machine_size)),
        all.posix.then_some(ShareOption::Posix),
        all.shared_use.then_some(ShareOption::SharedUse),
        all.compress.then_some(ShareOption::Compress),
    ];
    Ok(options.into_iter().flatten().collect())
}

fn links(texts: &[String]) -> Result<BTreeMap<String, Vec<String>>, String> {
    /// A referral has 16-bit offsets.
    const TARGETS_MAX: usize = 16;
    let mut all: Vec<(RelPath, Vec<String>)> = Vec::new();
    for (path, target) in texts.iter().filter_map(|text| text.split_once(r"=\\")) {
        let link = RelPath::parse_smb(path).map_err(|error| format!("DFS link {path}: {error}"))?;
        let nested =
            |(other, _): &&mut (RelPath, _)| other.starts_with(&link) || link.starts_with(other);
        match all.iter_mut().find(nested) {
            None => all.push((link, vec![target.to_owned()])),
            Some((other, _)) if !other.eq_ignore_case(&link) => {
                return Err(format!(
                    "the DFS links {path} and {} lie within each other: remove one",
                    other.to_smb()
                ));
            }
            Some((_, targets)) if targets.len() == TARGETS_MAX => {
                return Err(format!(
                    "DFS link {path}: write at most {TARGETS_MAX} targets"
                ));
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
pub(super) fn warnings(
    before: &ShareFeatures,
    now: &ShareFeatures,
    settings: &ShareSettings,
) -> Vec<String> {
    let all = [
        (
            now.guest && !before.guest,
            "anyone who reaches the server can use this share without a password. Guest sessions are neither signed nor encrypted, and Windows refuses them by default",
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
    use admin_api::{options::OptionValue, shares::FeatureChange};

    use super::*;

    #[test]
    fn every_option_comes_back_from_the_records() {
        let mut change = FeatureChange::default();
        for (name, default) in ShareFeatures::default().options() {
            let other = match (name, default) {
                (_, OptionValue::Switch(_)) => "on",
                ("offline-caching", _) => "programs",
                ("dfs-links", _) => "a=//b/c,a=//d/e,f/g=//h/i",
                ("audit", _) => "all,sacl",
                _ => "7",
            };
            change.set(name, other).unwrap();
        }
        let all = ShareFeatures::default().with(change);
        let records = to_records(&all).unwrap();
        assert_eq!(records.len(), ShareFeatures::NAMES.len());
        assert_eq!(of_records(records.iter()), all);
        assert_eq!(to_records(&ShareFeatures::default()), Ok(Vec::new()));
    }

    #[test]
    fn a_link_below_another_is_refused() {
        let nested = [r"a=\\b\c", r"A\d=\\e\f"].map(str::to_owned);
        assert!(links(&nested).unwrap_err().contains("within each other"));
    }
}
