//! The permissions of files and folders: `holdfast acl`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Splits `SHARE/PATH` into the share and the path. Backslashes separate names, too.
#[must_use]
pub fn split_path(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches(['/', '\\']);
    path.split_once(['/', '\\']).unwrap_or((path, ""))
}

/// A file or folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OfFile {
    /// `SHARE/PATH`, or `SHARE` for the share's root.
    pub path: String,
}

/// The permissions of a file or folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileAclView {
    /// `SHARE/PATH` behind symbolic links, as it is spelled on disk.
    pub path: String,
    /// It is a folder.
    pub is_directory: bool,
    /// What decides about access: `acl`, `unix` (owner, mode and POSIX ACL), `both` (these were
    /// changed after the ACL was set), or `corrupt`.
    pub decided_by: String,
    /// The same for people.
    pub summary: String,
    /// Its owner.
    pub owner: Option<String>,
    /// Its group.
    pub group: Option<String>,
    /// It inherits nothing from its folder.
    pub protected: bool,
    /// Its owner on disk.
    pub uid: u32,
    /// Its group on disk.
    pub gid: u32,
    /// Its Unix mode, in octal.
    pub mode: String,
    /// The entries as clients see them, in their order.
    pub entries: Vec<FileEntryView>,
}

/// An entry of a file's ACL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileEntryView {
    /// A user name, group name or SID.
    pub who: String,
    /// `allow`, `deny`, or `other` for an entry with a condition or an object type.
    pub kind: String,
    /// `full`, `change`, `read`, or the names of single rights joined by `+`.
    pub rights: String,
    /// The access mask (MS-SMB2 2.2.13.1.1).
    pub mask: u32,
    /// It comes from a folder above.
    pub inherited: bool,
    /// Where it applies, for people.
    pub applies_to: String,
}

/// A user and a file or folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessQuery {
    /// `SHARE/PATH`.
    pub path: String,
    /// A user, a group, a SID, or `guest`.
    pub user: String,
    /// The domain groups of a domain user, separated by semicolons. Left out: those of the user's
    /// session at this node.
    pub groups: Option<String>,
}

/// What a user may do with a file or folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessView {
    /// `SHARE/PATH` behind symbolic links, as it is spelled on disk.
    pub path: String,
    /// The user, as it was asked for.
    pub user: String,
    /// The decisions about read, write, list and delete.
    pub decisions: Vec<DecisionView>,
    /// The conditions under which they hold.
    pub notes: Vec<String>,
}

/// Whether a user may do something, and why.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DecisionView {
    /// `read`, `write`, `list` or `delete`.
    pub action: String,
    /// The user may do it.
    pub allowed: bool,
    /// The rule that decides, such as `share-permission`, `acl-entry` or `unix-mode`.
    pub rule: String,
    /// The rule for people.
    pub because: String,
    /// The command that lifts this refusal. Another rule may still refuse.
    pub remedy: Option<String>,
}

/// A change of one account's entries in an ACL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FileAclChange {
    /// `SHARE/PATH`. The change propagates to everything below it.
    pub path: String,
    /// A user name, group name or SID.
    pub who: String,
    /// `full`, `change` or `read`. Only a grant has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rights: Option<String>,
    /// The file or folder keeps its inherited entries as its own, and inherits no more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_inherit: bool,
    /// Also change the files for which other accounts may gain or lose access by that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The progress or result of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileAclProgress {
    /// Tells it from the node's other changes.
    pub id: u64,
    /// What was asked for.
    pub change: FileAclChange,
    /// It has ended.
    pub done: bool,
    /// Files and folders that were checked so far.
    pub checked: u64,
    /// Files and folders whose ACLs were changed so far.
    pub changed: u64,
    /// Files and folders that should have changed, and have not.
    pub failed: u64,
    /// Files and folders that keep permissions of their own.
    pub kept: u64,
    /// The first 50 of each of these two kinds.
    pub unchanged: Vec<UnchangedFile>,
    /// Other rules that still refuse the account what it was granted.
    pub warnings: Vec<String>,
}

/// A file or folder at which a change has not taken effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnchangedFile {
    /// `SHARE/PATH`.
    pub path: String,
    /// It should have changed.
    pub failed: bool,
    /// The cause, and what to do.
    pub because: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_either_separator() {
        assert_eq!(split_path("data"), ("data", ""));
        assert_eq!(split_path("data/a/b"), ("data", "a/b"));
        assert_eq!(split_path(r"\data\a\b"), ("data", r"a\b"));
    }
}
