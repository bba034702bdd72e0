//! The share options of a run on real nodes, as `holdfast share set` takes them.

use super::super::{DFS_LINK, Feature, Features, HOMES_SHARE, INNER_SHARE, SHARE};
use crate::cluster::USER;

/// Options that change no answer, each with two values. Every run begins with the second.
pub(super) const OF_OPERATOR: [(&str, &str, &str); 21] = [
    ("comment", "changed", ""),
    ("hosts-allow", "0.0.0.0/0", ""),
    ("access-based-enumeration", "on", "off"),
    ("hidden", "on", "off"),
    ("file-mode", "0777", ""),
    ("directory-mode", "0777", ""),
    ("hide-files", "*.exe", ""),
    ("veto-files", "*.exe", ""),
    ("recycle", "on", "off"),
    ("recycle-days", "1", "0"),
    ("recycle-exclude", "*.lock", ""),
    ("provisioning", "thin", "thick"),
    ("on-break-timeout", "downgrade", "default"),
    ("ca-timeout", "90", "0"),
    ("trim-all", "on", "off"),
    ("failover-journal", "off", "on"),
    ("offline-caching", "documents", "manual"),
    ("max-bandwidth", "10M", "0"),
    ("compress", "on", "off"),
    ("time-machine", "on", "off"),
    ("time-machine-size", "1T", "0"),
];

/// The options that the features of a run decide.
fn of_features(features: &Features, is_ca: bool) -> Vec<(&'static str, String)> {
    let has = |feature| features.has(feature);
    let many = has(Feature::ShareOptions);
    let switches = [
        ("ca", is_ca),
        ("scaleout", is_ca && has(Feature::ScaleOut)),
        ("encrypt", has(Feature::Encryption)),
        ("guest", features.has_guest()),
        ("posix", has(Feature::PosixOpens)),
        ("map", has(Feature::PosixOpens)),
        ("shared-use", has(Feature::SharedUse)),
        ("follow-folder-links", has(Feature::Symlinks)),
        ("force-identity", has(Feature::ForcedIdentity)),
        ("recycle", many),
        ("apple", many),
        ("dfs-root", many),
    ];
    // Only root can give files away.
    let own = rustix::process::geteuid();
    let forced = if own.is_root() { 1234 } else { own.as_raw() }.to_string();
    let link = format!("{}=//{}", DFS_LINK.0, DFS_LINK.1.replace('\\', "/"));
    let values = [
        ("force-user", has(Feature::ForcedIdentity), &*forced, ""),
        ("valid-users", many && !features.has_guest(), USER, ""),
        ("audit", many, "all", "off"),
        ("veto-files", many, "*.exe", ""),
        ("max-iops", many, "2000", "0"),
        ("dfs-links", many, &link, ""),
    ];
    let switches = switches.map(|(name, is_on)| (name, is_on, "on", "off"));
    let all = switches.into_iter().chain(values);
    all.map(|(name, is_on, on, off)| (name, if is_on { on } else { off }.to_owned()))
        .collect()
}

/// The commands that give the shares the options of a run.
pub(super) fn commands(features: &Features, is_ca: bool) -> [String; 3] {
    let mut options = of_features(features, is_ca);
    for (name, _, first) in OF_OPERATOR {
        if options.iter().all(|(other, _)| *other != name) {
            options.push((name, first.to_owned()));
        }
    }
    let options: String = (options
        .iter()
        .map(|(name, value)| format!(" {name}={value}")))
    .collect();
    [(SHARE, "off"), (INNER_SHARE, "off"), (HOMES_SHARE, "on")]
        .map(|(share, homes)| format!("share set {share} home-folders={homes}{options}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Under the first two, a client can keep no handle, or make no change. The model's locks are
    /// mandatory: QEMU judges the advisory ones, in `make linux`.
    const NOT_DRAWN: [&str; 3] = ["path", "read-only", "advisory-locks"];

    #[test]
    fn every_share_option_is_drawn() {
        let page = include_str!("../../../../docs/reference/options.md");
        let lines = page.lines().take_while(|it| *it != "## Cluster settings");
        let names: Vec<&str> = lines
            .filter_map(|line| Some(line.strip_prefix("  ")?.split_once('=')?.0))
            .filter(|name| !name.starts_with(' ') && !NOT_DRAWN.contains(name))
            .collect();
        assert!(names.contains(&"shared-use"), "{names:?}");
        let [command, ..] = commands(&Features(Vec::new()), true);
        for name in names {
            assert!(command.contains(&format!(" {name}=")), "{name}");
        }
    }
}
