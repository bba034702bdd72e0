//! Entries of an ACL and the rules of access in an operator's words, with the commands that lift a
//! refusal.

use std::collections::BTreeMap;

use admin_api::{
    file_acl::{DecisionView, FileEntryView},
    printable::shell_word,
};
use smb_backend::RelPath;
use smb_server::{
    access::share_acl::ShareRights,
    file_acl::{AclEntry, Action, Checked, Decision, Rule, Source, UnixClass, shown},
    principal::name_of,
};
use smb_types::{AccessMask, Sid};

use crate::Admin;

/// The rights that are named where no single word fits.
const RIGHTS: [(AccessMask, &str); 8] = [
    (AccessMask::READ_DATA, "read-data"),
    (AccessMask::WRITE_DATA, "write"),
    (AccessMask::APPEND_DATA, "append"),
    (AccessMask::EXECUTE, "execute"),
    (AccessMask::DELETE, "delete"),
    (AccessMask::DELETE_CHILD, "delete-child"),
    (AccessMask::WRITE_DAC, "change-permissions"),
    (AccessMask::WRITE_OWNER, "take-ownership"),
];

/// A share, and the names of some accounts.
pub(super) struct Words<'a> {
    share: &'a str,
    names: BTreeMap<Sid, String>,
}

/// The account that a rule names.
pub(super) fn account_in(rule: &Rule) -> Option<Sid> {
    let (Rule::Own(source) | Rule::Folder(_, source) | Rule::Way(_, source)) = rule else {
        return None;
    };
    match source {
        Source::Entry(_, ace) => AclEntry::from(ace).account,
        Source::PosixAcl(account) => account.clone(),
        _ => None,
    }
}

/// A `holdfast` command as it can be pasted into a shell.
pub(super) fn command(words: &[&str]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./=@,".contains(c);
    let quoted = |word: &&str| match word.chars().all(is_plain) {
        true => (*word).to_owned(),
        false => shell_word(word),
    };
    let words = Vec::from_iter(words.iter().map(quoted));
    format!("holdfast {}", words.join(" "))
}

fn rights(mask: AccessMask) -> String {
    let word = ShareRights::of(mask);
    let single = RIGHTS.iter().filter(|(right, _)| mask.contains(*right));
    let single = Vec::from_iter(single.map(|(_, name)| *name));
    match word {
        ShareRights::Other(_) | ShareRights::Write if !single.is_empty() => single.join("+"),
        word => word.to_string(),
    }
}

impl<'a> Words<'a> {
    pub(super) async fn new(
        admin: &Admin,
        share: &'a str,
        accounts: impl Iterator<Item = &Sid>,
    ) -> Self {
        let mut names: BTreeMap<Sid, String> = admin.store.with_state(|state| {
            let named = accounts.map(|sid| (sid.clone(), name_of(state, sid)));
            named.collect()
        });
        admin.name_all(names.values_mut().collect()).await;
        Self { share, names }
    }

    pub(super) fn name(&self, sid: &Sid) -> String {
        (self.names.get(sid).cloned()).unwrap_or_else(|| sid.to_string())
    }

    /// `SHARE/PATH`.
    pub(super) fn path(&self, path: &RelPath) -> String {
        full_path(self.share, path)
    }

    pub(super) fn entry(&self, entry: &AclEntry, is_directory: bool) -> FileEntryView {
        let places = [
            (entry.to_itself && !is_directory, "this file"),
            (entry.to_itself && is_directory, "this folder"),
            (entry.to_folders && is_directory, "subfolders"),
            (entry.to_files && is_directory, "files"),
            (entry.is_one_level && is_directory, "one level only"),
        ];
        let places = Vec::from_iter(places.iter().filter(|(is, _)| *is).map(|(_, it)| *it));
        let kind = match (&entry.account, entry.denies) {
            (None, _) => "other",
            (_, true) => "deny",
            (_, false) => "allow",
        };
        FileEntryView {
            who: (entry.account.as_ref()).map_or_else(String::new, |sid| self.name(sid)),
            kind: kind.to_owned(),
            rights: rights(entry.rights),
            mask: entry.rights.0,
            inherited: entry.is_inherited,
            applies_to: places.join(", "),
        }
    }

    pub(super) fn decision(
        &self,
        action: Action,
        decision: &Decision,
        (who, checked): (&str, &Checked),
    ) -> DecisionView {
        let (name, needed) = match action {
            Action::Read => ("read", "read"),
            Action::Write => ("write", "change"),
            Action::List => ("list", "read"),
            Action::Delete => ("delete", "change"),
        };
        let (rule, because) = self.rule(&decision.rule, &checked.path);
        let remedy = self.remedy(&decision.rule, &checked.path, (who, needed));
        DecisionView {
            action: name.to_owned(),
            allowed: decision.is_allowed,
            rule: rule.to_owned(),
            because,
            remedy: remedy.filter(|_| !decision.is_allowed),
        }
    }

    /// The name of a rule for scripts, and its text.
    fn rule(&self, rule: &Rule, path: &RelPath) -> (&'static str, String) {
        let (word, text) = match rule {
            Rule::Own(source) => return self.source(source, path),
            Rule::Folder(folder, source) => return self.source(source, folder),
            Rule::Way(folder, source) => {
                let (_, text) = self.source(source, folder);
                return ("closed-folder", format!("a folder on the way: {text}"));
            }
            Rule::Sticky(folder) => {
                let folder = self.path(folder);
                let text = format!("the sticky bit of {folder}: only a file's owner deletes it");
                return ("sticky-bit", text);
            }
            Rule::Today(Some(today)) => {
                return (
                    "today",
                    format!("today's permissions of {}", self.path(today)),
                );
            }
            Rule::Today(None) => (
                "today",
                "today's permissions of the folder that it was deleted from",
            ),
            Rule::Disabled => ("disabled", "the user is disabled"),
            Rule::NoGuests => ("guest", "the share admits no guests, or needs encryption"),
            Rule::ValidUsers => ("valid-users", "the share option valid-users"),
            Rule::SharePermission => ("share-permission", "the share permissions"),
            Rule::ReadOnlyShare => ("read-only", "the share option read-only"),
            Rule::OtherHome => ("home-folders", "the path is not in the user's home folder"),
            Rule::Veto => ("veto-files", "the share option veto-files"),
            Rule::Enumeration => (
                "access-based-enumeration",
                "access-based-enumeration hides a file that the user may not read",
            ),
            Rule::RecycleBin => ("recycle-bin", "the fixed permissions of the recycle bin"),
            Rule::ReadOnlyAttribute => ("read-only-attribute", "the file's read-only attribute"),
            Rule::Snapshot => ("snapshot", "a snapshot cannot be changed"),
            Rule::Root => (
                "root",
                "it is or holds the root of a share, a home folder or a DFS link",
            ),
            Rule::Other(because) => ("other", *because),
        };
        (word, text.to_owned())
    }

    fn source(&self, source: &Source, path: &RelPath) -> (&'static str, String) {
        let path = self.path(path);
        match source {
            Source::Entry(position, ace) => {
                let FileEntryView {
                    who, kind, rights, ..
                } = self.entry(&ace.into(), false);
                let text = format!("entry {position} of the ACL of {path}: {kind} {who} {rights}");
                ("acl-entry", text)
            }
            Source::NoEntry => (
                "no-acl-entry",
                format!("no entry of the ACL of {path} allows it"),
            ),
            Source::ChangedOnDisk(mode) => (
                "changed-on-disk",
                format!(
                    "the Unix permissions of {path} (mode {mode:04o}), which were changed after its ACL was set"
                ),
            ),
            Source::PosixAclOfSamba => (
                "posix-acl",
                format!("the Unix permissions that Samba has stored beside the ACL of {path}"),
            ),
            Source::Corrupt => ("corrupt-acl", format!("the ACL of {path} is corrupt")),
            Source::Administrator => (
                "administrator",
                format!("administrators have full access to {path}, which has no Windows ACL"),
            ),
            Source::Mode(mode, class) => {
                let class = match class {
                    UnixClass::Owner => "its owner",
                    UnixClass::Group => "its group",
                    UnixClass::Others => "others",
                };
                (
                    "unix-mode",
                    format!("the Unix mode {mode:04o} of {path}, for {class}"),
                )
            }
            Source::PosixAcl(None) => ("posix-acl", format!("the POSIX ACL of {path}")),
            Source::PosixAcl(Some(account)) => {
                let who = self.name(account);
                ("posix-acl", format!("the POSIX ACL of {path}, for {who}"))
            }
        }
    }

    fn remedy(&self, rule: &Rule, path: &RelPath, (who, needed): (&str, &str)) -> Option<String> {
        let grant = |path: &RelPath, source: &Source, rights| {
            let path = path.snapshot().is_none().then(|| self.path(path))?;
            match source {
                // An entry that denies a group is not lifted by a grant to one of its members.
                Source::Entry(..) => None,
                Source::Corrupt | Source::ChangedOnDisk(_) | Source::PosixAclOfSamba => {
                    Some(command(&["acl", "grant", &path, who, rights, "--force"]))
                }
                _ => Some(command(&["acl", "grant", &path, who, rights])),
            }
        };
        match rule {
            Rule::Own(source) => grant(path, source, needed),
            Rule::Folder(folder, source) if needed == "read" => grant(folder, source, needed),
            Rule::Folder(..) | Rule::Sticky(_) => grant(path, &Source::NoEntry, needed),
            Rule::Way(folder, source) => grant(folder, source, "read"),
            Rule::Disabled => Some(command(&["user", "enable", who])),
            Rule::ReadOnlyShare => Some(command(&["share", "set", self.share, "read-only=off"])),
            Rule::SharePermission => {
                Some(command(&["share", "acl", "allow", self.share, who, needed]))
            }
            _ => None,
        }
    }
}

/// `SHARE/PATH`.
pub(super) fn full_path(share: &str, path: &RelPath) -> String {
    match shown(path) {
        path if path.is_empty() => share.to_owned(),
        path => format!("{share}/{path}"),
    }
}
