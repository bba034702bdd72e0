//! The options of shares and of the cluster by their names, for forms and configuration files.

mod error;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::settings::SettingsView;

pub use error::{OptionError, ValueError};

/// The width of help texts.
const COLUMNS: usize = 100;
/// The column at which the help of an option begins.
const HELP_COLUMN: usize = 32;

/// How the value of an option is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Syntax {
    /// One of these words.
    Words(&'static [&'static str]),
    /// A placeholder, such as `PATTERN,...`.
    Form(&'static str),
}

/// A heading under which help and forms list options, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum OptionGroup {
    /// The options that most operators set.
    General,
    /// Who may connect, and how.
    Access,
    /// Unix owners and modes.
    Unix,
    /// Hidden files and the recycle bin.
    Files,
    /// The file audit log.
    Audit,
    /// Handles, leases and fencing.
    Availability,
    /// Limits, caching and transports.
    Performance,
    /// DFS.
    Dfs,
    /// Macs, Linux and local programs.
    Clients,
}

impl OptionGroup {
    /// The text of the heading.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::General => "General",
            Self::Access => "Access",
            Self::Unix => "Unix owners and modes",
            Self::Files => "Hidden files and recycle bin",
            Self::Audit => "File auditing",
            Self::Availability => "Availability",
            Self::Performance => "Performance and transports",
            Self::Dfs => "DFS",
            Self::Clients => "Macs, Linux and local programs",
        }
    }
}

/// The description of an option, for help, forms and the reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct OptionInfo {
    /// The name on the command line and in files.
    pub name: &'static str,
    /// How its value is written.
    pub syntax: Syntax,
    /// Its heading.
    pub group: OptionGroup,
    /// Its label in forms.
    pub label: &'static str,
    /// What it does, in sentences.
    pub help: &'static str,
}

impl OptionInfo {
    pub(crate) const fn new(
        name: &'static str,
        syntax: Syntax,
        group: OptionGroup,
        label: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            syntax,
            group,
            label,
            help: help.trim_ascii(),
        }
    }

    /// Its lines in `--help`. A default that says nothing is not shown.
    fn lines(&self, default: Option<&OptionValue>) -> String {
        let mut text = match self.syntax {
            Syntax::Words(words) => format!("  {}={} ", self.name, words.join("|")),
            Syntax::Form(form) => format!("  {}={form} ", self.name),
        };
        let default = default.map(ToString::to_string);
        let default = default.filter(|text| !["off", "0", "", "default"].contains(&text.as_str()));
        let default = default.map_or_else(String::new, |text| format!(" Default: {text}."));
        text = format!("{text:<0$}", HELP_COLUMN - 1);
        let mut column = text.len();
        for word in [self.help, &default].concat().split_whitespace() {
            if column + 1 + word.len() > COLUMNS {
                column = HELP_COLUMN - 1;
                text += &format!("\n{:column$}", "");
            }
            text += &format!(" {word}");
            column += 1 + word.len();
        }
        text
    }
}

/// The descriptions of two tables, by group.
pub(crate) fn by_group(first: &[OptionInfo], second: &[OptionInfo]) -> Vec<OptionInfo> {
    let mut all = [first, second].concat();
    all.sort_by_key(|info| info.group);
    all
}

/// The text of `--help` for options, with a heading before each group.
#[must_use]
pub fn help(options: &[OptionInfo], defaults: &[(&str, OptionValue)]) -> String {
    let lines = |info: &OptionInfo| {
        let default = defaults.iter().find(|(name, _)| *name == info.name);
        info.lines(default.map(|(_, value)| value))
    };
    let section = |group: &[OptionInfo]| {
        let lines: Vec<String> = group.iter().map(lines).collect();
        format!("{}:\n{}", group[0].group.title(), lines.join("\n"))
    };
    let groups = options.chunk_by(|one, next| one.group == next.group);
    groups.map(section).collect::<Vec<_>>().join("\n\n")
}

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

/// The form of the options whose entries may have commas.
pub(crate) const PATTERN_LIST: &str = "PATTERN,...";

impl OptionValue {
    /// The text that gives an option this value.
    #[must_use]
    pub fn text_for(&self, option: &str) -> String {
        let has_patterns =
            |info: &OptionInfo| info.name == option && info.syntax == Syntax::Form(PATTERN_LIST);
        match self {
            Self::List(list) if crate::shares::ShareFeatures::INFO.iter().any(has_patterns) => {
                Vec::from_iter(list.iter().map(|it| it.replace(',', "\\,"))).join(",")
            }
            value => value.to_string(),
        }
    }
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
    use crate::shares::{OPTION_NAMES, ShareOptions, ShareView};

    #[test]
    fn every_option_of_a_share_is_listed_and_read_back() {
        let mut options = ShareOptions::default();
        let defaults = ShareView::default().options();
        for (name, default) in &defaults {
            let other = match (*name, default) {
                (_, OptionValue::Switch(true)) => "off",
                (_, OptionValue::Switch(false)) => "on",
                ("on-break-timeout", _) => "revoke",
                ("file-mode" | "directory-mode", _) => "0640",
                ("offline-caching", _) => "off",
                ("dfs-links", _) => "a=//b/c",
                ("audit", _) => "all",
                ("provisioning", _) => "thick",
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
