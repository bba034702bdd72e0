//! The options of shares and of the cluster by their names, for forms and configuration files.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    settings::SettingsView,
    shares::{BreakTimeoutChoice, ShareFeatures, ShareOptions, ShareView},
};

/// The value of an option. Its text is what `share set` and `cluster set` take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "write true, false, a number, a quoted string or a list of strings"
)]
pub enum OptionValue {
    /// On or off.
    Switch(bool),
    /// A number.
    Number(u32),
    /// A text; empty: none.
    Text(String),
    /// Names or addresses.
    List(Vec<String>),
}

impl fmt::Display for OptionValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switch(on) => f.write_str(if *on { "on" } else { "off" }),
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(text),
            Self::List(list) => f.write_str(&list.join(",")),
        }
    }
}

impl ShareView {
    /// Every option with its value.
    #[must_use]
    pub fn options(&self) -> Vec<(&'static str, OptionValue)> {
        use OptionValue::{List, Number, Switch, Text};
        let text = |value: &Option<String>| Text(value.clone().unwrap_or_default());
        let on_timeout = self.on_break_timeout.unwrap_or(BreakTimeoutChoice::Default);
        let basic = vec![
            ("path", Text(self.path.clone())),
            ("comment", Text(self.comment.clone())),
            ("ca", Switch(self.ca)),
            ("scaleout", Switch(self.scaleout)),
            ("encrypt", Switch(self.encrypt)),
            ("read-only", Switch(self.read_only)),
            ("valid-users", List(self.valid_users.clone())),
            ("hosts-allow", List(self.hosts_allow.clone())),
            (
                "access-based-enumeration",
                Switch(self.access_based_enumeration),
            ),
            ("map", Switch(self.map)),
            ("force-user", text(&self.force_user)),
            ("on-break-timeout", Text(on_timeout.word().to_owned())),
            ("ca-timeout", Number(self.ca_timeout.unwrap_or(0))),
            ("trim-all", Switch(self.trim_all)),
            ("force-identity", Switch(self.force_identity)),
            ("file-mode", text(&self.file_mode)),
            ("directory-mode", text(&self.directory_mode)),
        ];
        [basic, self.features.options()].concat()
    }

    /// A new share with these options, and the defaults of the others.
    #[must_use]
    pub fn new(name: &str, options: ShareOptions) -> Self {
        Self {
            name: name.to_owned(),
            path: options.path.unwrap_or_default(),
            comment: options.comment.unwrap_or_default(),
            ca: options.ca.unwrap_or_default(),
            scaleout: options.scaleout.unwrap_or_default(),
            encrypt: options.encrypt.unwrap_or_default(),
            read_only: options.read_only.unwrap_or_default(),
            valid_users: options.valid_users.unwrap_or_default(),
            hosts_allow: options.hosts_allow.unwrap_or_default(),
            access_based_enumeration: options.access_based_enumeration.unwrap_or_default(),
            map: options.map.unwrap_or_default(),
            force_user: options.force_user.filter(|user| !user.is_empty()),
            on_break_timeout: options.on_break_timeout,
            ca_timeout: options.ca_timeout,
            trim_all: options.trim_all.unwrap_or_default(),
            force_identity: options.force_identity.unwrap_or_default(),
            file_mode: options.file_mode.filter(|mode| !mode.is_empty()),
            directory_mode: options.directory_mode.filter(|mode| !mode.is_empty()),
            features: ShareFeatures::default().with(options.features),
            ..Self::default()
        }
    }
}

impl SettingsView {
    /// Every option with its value.
    #[must_use]
    pub fn options(&self) -> Vec<(&'static str, OptionValue)> {
        use OptionValue::{List, Number, Switch, Text};
        let basic = vec![
            ("signing", Text(self.signing.word().to_owned())),
            ("encryption", Text(self.encryption.word().to_owned())),
            ("lockout-threshold", Number(self.lockout_threshold)),
            ("lockout-minutes", Number(self.lockout_minutes)),
            ("list-anonymously", Switch(self.list_anonymously)),
            ("break-timeout-ms", Number(self.break_timeout_ms)),
            ("comment", Text(self.comment.clone())),
            ("fence", List(self.fence.clone())),
            ("fence-timeout-ms", Number(self.fence_timeout_ms)),
        ];
        [basic, self.policy.options()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shares::OPTION_NAMES;

    #[test]
    fn every_option_of_a_share_is_listed_and_read_back() {
        let mut options = ShareOptions::default();
        let defaults = ShareView::default().options();
        for (name, default) in &defaults {
            let other = match (*name, default) {
                (_, OptionValue::Switch(_)) => "on",
                ("on-break-timeout", _) => "revoke",
                ("file-mode" | "directory-mode", _) => "0640",
                ("offline-caching", _) => "off",
                ("dfs-links", _) => "a=//b/c",
                ("audit", _) => "all",
                _ => "7",
            };
            options.set(name, other).unwrap();
        }
        let changed = ShareView::new("a", options).options();
        assert!(
            changed
                .iter()
                .zip(&defaults)
                .all(|(new, old)| new.1 != old.1)
        );
        let names: Vec<&str> = changed.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, OPTION_NAMES);
    }
}
