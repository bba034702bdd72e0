//! What an operator may choose for a share: its options, its access list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FeatureChange, ShareFeatures};
use crate::option_table::joined;

/// What becomes of handles whose client does not answer a break in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BreakTimeoutChoice {
    /// What suits the share.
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

/// Other options of a share; what is left out stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ShareOptions {
    /// Another directory, for a share in which nothing is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Comment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Continuously available.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<bool>,
    /// Scale-out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaleout: Option<bool>,
    /// Encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypt: Option<bool>,
    /// Nothing is changed through it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// Users and groups that may connect; empty: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_users: Option<Vec<String>>,
    /// Networks from which clients may connect; empty: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts_allow: Option<Vec<String>>,
    /// Listings leave out what the client may not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_based_enumeration: Option<bool>,
    /// Files belong on disk to the user who makes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub map: Option<bool>,
    /// To whom the other files belong on disk: UID, UID:GID, or the name of a user that has a UID;
    /// empty: to the daemon's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_user: Option<String>,
    /// What becomes of handles whose client does not answer a break in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_break_timeout: Option<BreakTimeoutChoice>,
    /// How long a persistent handle waits for its client, s, where that one does not say; 0: the
    /// usual 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_timeout: Option<u32>,
    /// TRIM frees disk space in files that are not sparse, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trim_all: Option<bool>,
    /// Access to files is checked as `force_user` instead of the client's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_identity: Option<bool>,
    /// Permission bits of new files, in octal; empty: they inherit permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_mode: Option<String>,
    /// The same for new directories.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory_mode: Option<String>,
    /// The further options.
    #[serde(flatten)]
    pub features: FeatureChange,
}

/// Reads permission bits; an empty text is none.
///
/// # Errors
/// It is no octal number up to 0777.
pub fn mode_of(text: &str) -> Result<Option<u16>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let mode = u16::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o777);
    let bad = || format!("{text:?} is not a valid mode: write octal digits up to 0777, like 0660");
    mode.map(Some).ok_or_else(bad)
}

/// Longest time that a handle waits for its client, s.
pub const CA_TIMEOUT_S_MAX: u32 = 300;

/// Names of the options, as `share set` knows them.
pub const OPTION_NAMES: [&str; 37] = joined(&BASIC_NAMES, ShareFeatures::NAMES);
const BASIC_NAMES: [&str; 17] = [
    "path",
    "comment",
    "ca",
    "scaleout",
    "encrypt",
    "read-only",
    "valid-users",
    "hosts-allow",
    "access-based-enumeration",
    "map",
    "force-user",
    "on-break-timeout",
    "ca-timeout",
    "trim-all",
    "force-identity",
    "file-mode",
    "directory-mode",
];

fn mode_text(text: &str) -> Result<String, String> {
    Ok(mode_of(text.trim())?.map_or_else(String::new, |mode| format!("{mode:04o}")))
}

fn break_timeout(name: &str, value: &str) -> Result<BreakTimeoutChoice, String> {
    match value.trim() {
        "downgrade" => Ok(BreakTimeoutChoice::Downgrade),
        "revoke" => Ok(BreakTimeoutChoice::Revoke),
        "default" => Ok(BreakTimeoutChoice::Default),
        _ => Err(format!(
            "{name}={value}: write {name}=downgrade, {name}=revoke or {name}=default"
        )),
    }
}

impl ShareOptions {
    /// Sets one option by its name. Lists are separated by commas.
    ///
    /// # Errors
    /// There is no such option, or it is not said like that.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let switch = || match value.to_ascii_lowercase().as_str() {
            "on" | "yes" | "true" => Ok(Some(true)),
            "off" | "no" | "false" => Ok(Some(false)),
            _ => Err(format!("{name}={value}: write {name}=on or {name}=off")),
        };
        let list = || {
            Some(
                value
                    .split(',')
                    .map(str::trim)
                    .filter(|part| !part.is_empty())
                    .map(str::to_owned)
                    .collect(),
            )
        };
        match name {
            "path" => self.path = Some(value.to_owned()),
            "comment" => self.comment = Some(value.to_owned()),
            "ca-timeout" => {
                let seconds = value.trim().trim_end_matches('s').trim_end().parse();
                let seconds = seconds.ok().filter(|s| *s <= CA_TIMEOUT_S_MAX);
                let bad = || {
                    format!(
                        "{name}={value}: write seconds, up to {CA_TIMEOUT_S_MAX}, like {name}=120; \
                         0 is the default"
                    )
                };
                self.ca_timeout = Some(seconds.ok_or_else(bad)?);
            }
            "ca" => self.ca = switch()?,
            "scaleout" => self.scaleout = switch()?,
            "encrypt" => self.encrypt = switch()?,
            "read-only" => self.read_only = switch()?,
            "valid-users" => self.valid_users = list(),
            "hosts-allow" => self.hosts_allow = list(),
            "access-based-enumeration" => self.access_based_enumeration = switch()?,
            "map" => self.map = switch()?,
            "trim-all" => self.trim_all = switch()?,
            "force-user" => self.force_user = Some(value.trim().to_owned()),
            "force-identity" => self.force_identity = switch()?,
            "file-mode" => self.file_mode = Some(mode_text(value)?),
            "directory-mode" => self.directory_mode = Some(mode_text(value)?),
            "on-break-timeout" => self.on_break_timeout = Some(break_timeout(name, value)?),
            _ if self.features.set(name, value)? => {}
            _ => {
                return Err(format!(
                    "unknown option {name:?}; valid options: {}",
                    OPTION_NAMES.join(", ")
                ));
            }
        }
        Ok(())
    }
}

/// Other options of a share.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShareSet {
    /// The share.
    pub name: String,
    /// The options.
    pub options: ShareOptions,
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
    Remove {
        /// The owner.
        who: String,
    },
    /// Everybody may do what the files allow.
    Reset,
    /// These entries in the place of all others.
    Replace(Vec<EntryView>),
}

#[cfg(test)]
mod tests {
    use super::*;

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
        options.set("valid-users", "").unwrap();
        assert_eq!(
            options.valid_users,
            Some(Vec::new()),
            "an empty list lets everybody in"
        );
        for (name, value, hint) in [
            ("map", "maybe", "map=on"),
            ("colour", "red", "read-only"),
            ("ca-timeout", "301", "up to 300"),
        ] {
            let error = options.set(name, value).unwrap_err();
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
