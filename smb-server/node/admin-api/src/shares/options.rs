//! What an operator may choose for a share: its options, its access list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ShareOptions;
use crate::{
    option_table::{Kind, Shown},
    options::{OptionValue, ValueError},
};

/// What becomes of handles whose client does not answer a break in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BreakTimeoutChoice {
    /// What suits the share.
    #[default]
    Default,
    /// They stay, without a cache.
    Downgrade,
    /// They are closed.
    Revoke,
}

impl BreakTimeoutChoice {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Downgrade => "downgrade",
            Self::Revoke => "revoke",
        }
    }
}

impl Shown for BreakTimeoutChoice {
    fn shown(&self) -> OptionValue {
        OptionValue::Text(self.word().to_owned())
    }
}

/// One entry of a share's access list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EntryView {
    /// For whom, by name where there is one.
    pub who: String,
    /// full, change, read, write (to deny all changes), or a mask.
    pub rights: String,
    /// It denies them; else it allows them.
    #[serde(default)]
    pub denies: bool,
}

impl EntryView {
    /// The list of a new share.
    #[must_use]
    pub fn everyone() -> Self {
        Self {
            who: "Everyone".to_owned(),
            rights: "full".to_owned(),
            denies: false,
        }
    }
}

/// Reads the permission bits of files; an empty text is none.
///
/// # Errors
/// It is no octal number up to 0777.
pub fn mode_of(text: &str) -> Result<Option<u16>, ValueError> {
    bits_of(text, |mode| mode <= 0o777, "up to 0777, like 0660")
}

/// Reads the permission bits of directories, which may be setgid and sticky; an empty text is none.
///
/// # Errors
/// It is no octal number up to 3777, or it is sticky and closed to its owner.
pub fn directory_mode_of(text: &str) -> Result<Option<u16>, ValueError> {
    // On disk, 1600 marks a directory that is being created.
    let is_valid = |mode| mode <= 0o3777 && mode & 0o1777 != 0o1600;
    bits_of(
        text,
        is_valid,
        "up to 3777 except 1600 and 3600, like 0770 or 2770",
    )
}

fn bits_of(
    text: &str,
    is_valid: fn(u16) -> bool,
    hint: &'static str,
) -> Result<Option<u16>, ValueError> {
    if text.is_empty() {
        return Ok(None);
    }
    let mode = u16::from_str_radix(text, 8)
        .ok()
        .filter(|mode| is_valid(*mode));
    let bad = || ValueError::Mode {
        text: text.to_owned(),
        hint,
    };
    mode.map(Some).ok_or_else(bad)
}

fn mode_text(mode: Option<u16>) -> String {
    mode.map_or_else(String::new, |mode| format!("{mode:04o}"))
}

/// Longest time that a handle waits for its client, s.
pub const CA_TIMEOUT_S_MAX: u32 = 300;

pub(super) const FILE_MODE: Kind<String> =
    Kind::form("OCTAL", |text| mode_of(text.trim()).map(mode_text));
pub(super) const DIRECTORY_MODE: Kind<String> = Kind::form("OCTAL", |text| {
    directory_mode_of(text.trim()).map(mode_text)
});
pub(super) const CA_TIMEOUT: Kind<u32> = Kind::form("SECONDS", |text| {
    let seconds = text.trim().trim_end_matches('s').trim_end().parse();
    let seconds = seconds.ok().filter(|s| *s <= CA_TIMEOUT_S_MAX);
    seconds.ok_or(ValueError::Seconds(CA_TIMEOUT_S_MAX))
});
pub(super) const BREAK_TIMEOUT: Kind<BreakTimeoutChoice> =
    Kind::words(&["default", "downgrade", "revoke"], |text| {
        match text.trim() {
            "default" => Ok(BreakTimeoutChoice::Default),
            "downgrade" => Ok(BreakTimeoutChoice::Downgrade),
            "revoke" => Ok(BreakTimeoutChoice::Revoke),
            _ => Err(ValueError::BreakTimeout),
        }
    });

/// Other options of a share.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShareSet {
    /// The share.
    pub name: String,
    /// The options.
    pub options: ShareOptions,
}

/// Other options of a share, and perhaps other share permissions, which take effect together.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ShareSet")]
#[non_exhaustive]
pub struct ShareUpdate {
    /// The share.
    pub name: String,
    /// The options.
    pub options: ShareOptions,
    /// These entries replace the share permissions; left out: they stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<Vec<EntryView>>,
}

impl ShareUpdate {
    /// Changes options, and replaces the share permissions unless `acl` is None.
    #[must_use]
    pub const fn new(name: String, options: ShareOptions, acl: Option<Vec<EntryView>>) -> Self {
        Self { name, options, acl }
    }
}

/// A change of a share's access list.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AclChange {
    /// The share.
    pub name: String,
    /// What happens to the list.
    pub change: AclStep,
}

/// What happens to an access list.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AclStep {
    /// An entry, in the place of one of the same kind for the same account.
    Put(EntryView),
    /// The entries of an account go.
    Remove(AclAccount),
    /// Everybody may do what the files allow.
    Reset,
    /// These entries in the place of all others.
    Replace(Vec<EntryView>),
}

/// An account of an access list. Generators of clients need a name for it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AclAccount {
    /// A user or group.
    pub who: String,
}

#[cfg(test)]
mod tests {
    use super::{super::OPTION_NAMES, *};

    #[test]
    fn options_by_name() {
        let mut options = ShareOptions::default();
        for name in OPTION_NAMES {
            let value = match name {
                "hosts-allow" => "192.0.2.0/24, 2001:db8::/32",
                "path" => "/srv/a, b",
                "valid-users" | "force-user" | "comment" => "ann",
                "on-break-timeout" => "revoke",
                "ca-timeout" => "120 s",
                "file-mode" | "directory-mode" => "660",
                "recycle-days" | "max-bandwidth" | "max-iops" | "time-machine-size" => "7",
                "offline-caching" => "off",
                "dfs-links" => "a=//b/c",
                "audit" => "all",
                "provisioning" => "thick",
                _ => "on",
            };
            options.set(name, value).unwrap();
        }
        assert_eq!(
            options.hosts_allow,
            Some(vec!["192.0.2.0/24".to_owned(), "2001:db8::/32".to_owned()])
        );
        assert_eq!((options.map, options.read_only), (Some(true), Some(true)));
        assert_eq!(options.ca_timeout, Some(120));
        options.set("directory-mode", "2770").unwrap();
        assert_eq!(options.directory_mode.as_deref(), Some("2770"));
        options.set("valid-users", "").unwrap();
        assert_eq!(
            options.valid_users,
            Some(Vec::new()),
            "an empty list lets everybody in"
        );
        for (name, value, hint) in [
            ("map", "maybe", "on or off"),
            ("file-mode", "2660", "up to 0777"),
            ("directory-mode", "4770", "2770"),
            ("directory-mode", "3600", "except"),
            ("colour", "red", "read-only"),
            ("ca-timeout", "301", "up to 300"),
        ] {
            let error = options.set(name, value).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
        // Every option has a field and every field an option.
        let fields = serde_json::to_value(&options).unwrap();
        let names: Vec<String> = OPTION_NAMES
            .iter()
            .map(|name| name.replace('-', "_"))
            .collect();
        let mut fields: Vec<&String> = fields.as_object().unwrap().keys().collect();
        let mut sorted: Vec<&String> = names.iter().collect();
        fields.sort();
        sorted.sort();
        assert_eq!(fields, sorted);
    }
}
