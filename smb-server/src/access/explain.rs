//! Tells an operator whether a user may read, write, list or delete, and which rule decides.
//!
//! Each verdict comes from the functions that judge a CREATE. This file only finds the reason for
//! it, and has no rule of its own. All calls block.

use smb_backend::{FileKind, Metadata, RelPath, Security, StoredDescriptor, Want};
use smb_proto::security::{Ace, AceFlags, Acl, SecurityDescriptor};
use smb_types::{AccessMask, FileAttributes, NtStatus, Sid};

use super::{
    Asker, Identities as _, Intent, New, Reached,
    acl_edit::entries_of,
    descriptor, is_private_bin,
    rules::{JudgedBy, Limit, depth_of},
};
use crate::error::Refusal;

/// What a user wants to do with a file or folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Read the data of a file, or the names in a folder.
    Read,
    /// Change the data of a file, or create a file in a folder.
    Write,
    /// List a folder, or see a file in the listing of its folder.
    List,
    /// Delete or rename it.
    Delete,
}

impl Action {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::List, Self::Delete];

    /// The right that it needs.
    pub(crate) const fn right(self) -> AccessMask {
        match self {
            Self::Read | Self::List => AccessMask::READ_DATA,
            Self::Write => AccessMask::WRITE_DATA,
            Self::Delete => AccessMask::DELETE,
        }
    }
}

/// The part of a file's or folder's own permissions that gives or refuses a right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// An entry of its Windows ACL, with its position from 1.
    Entry(usize, Ace),
    /// No entry of its Windows ACL gives the right.
    NoEntry,
    /// Its Unix permissions, with this mode. They were changed after its Windows ACL was stored.
    ChangedOnDisk(u32),
    /// The Unix permissions that Samba has stored beside its Windows ACL.
    PosixAclOfSamba,
    /// Its Windows ACL is corrupt.
    Corrupt,
    /// It has no Windows ACL, which admits all administrators.
    Administrator,
    /// Its Unix mode, and the class that the user is in.
    Mode(u32, UnixClass),
    /// Its POSIX ACL, with the account of the deciding entry if there is one.
    PosixAcl(Option<Sid>),
}

/// A class of a Unix mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnixClass {
    /// The file's owner.
    Owner,
    /// The members of its group.
    Group,
    /// All other users.
    Others,
}

/// The rule that decides. Paths begin at the share's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// The user's account is disabled.
    Disabled,
    /// The share admits no guests.
    NoGuests,
    /// The option `valid-users`.
    ValidUsers,
    /// The share permissions.
    SharePermission,
    /// The option `read-only`.
    ReadOnlyShare,
    /// The path is not in the user's home folder.
    OtherHome,
    /// The option `veto-files`.
    Veto,
    /// The option `access-based-enumeration`.
    Enumeration,
    /// The permissions of the file or folder itself.
    Own(Source),
    /// The permissions of the folder that holds it.
    Folder(RelPath, Source),
    /// The permissions of a folder on the way to it.
    Way(RelPath, Source),
    /// The sticky bit of the folder that holds it.
    Sticky(RelPath),
    /// Today's permissions of this path. None: of the folder from which the file was deleted.
    Today(Option<RelPath>),
    /// The rules of the recycle bin.
    RecycleBin,
    /// The file's read-only attribute.
    ReadOnlyAttribute,
    /// A share snapshot cannot be changed.
    Snapshot,
    /// It is the root of a share or a home folder, or holds such a root or a DFS link.
    Root,
    /// The words of the refusal that a client would get.
    Other(&'static str),
}

/// Whether a user may do something, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The user may do it.
    pub is_allowed: bool,
    /// The rule that decides.
    pub rule: Rule,
}

impl Decision {
    pub(crate) const fn refused(rule: Rule) -> Self {
        Self {
            is_allowed: false,
            rule,
        }
    }
}

/// Tells whether a file has a stored descriptor that cannot be read.
pub(crate) fn is_corrupt(security: &Security) -> bool {
    match &security.stored {
        StoredDescriptor::None => false,
        StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes).is_err(),
        StoredDescriptor::Damaged => true,
    }
}

/// Separates a denial from a failure, which leaves the answer unknown.
fn denial<T>(result: Result<T, Refusal>) -> Result<Option<Refusal>, Refusal> {
    match result {
        Ok(_) => Ok(None),
        Err(refusal) if refusal.status == NtStatus::ACCESS_DENIED => Ok(Some(refusal)),
        Err(failure) => Err(failure),
    }
}

fn is_in_sticky(at: &Reached) -> bool {
    at.parent.as_ref().is_some_and(|parent| parent.is_sticky)
}

const fn asking(right: AccessMask) -> Intent {
    Intent {
        asked: right,
        needed: AccessMask::NONE,
        for_backup: false,
    }
}

impl Asker {
    /// Decides an action on an existing path without symbolic links.
    ///
    /// # Errors
    /// The file system fails, or the file is gone.
    pub(crate) fn explain(&self, path: &RelPath, action: Action) -> Result<Decision, Refusal> {
        if !self.share_allows(action.right()) {
            return Ok(Decision::refused(Rule::SharePermission));
        }
        if let Some(rule) = self.closed_way(path)? {
            return Ok(Decision::refused(rule));
        }
        let at = self.reach(path)?;
        let metadata = self.names.lookup(&at)?.metadata;
        let changes = matches!(action, Action::Write | Action::Delete);
        match (action, metadata.is_directory()) {
            _ if changes && path.snapshot().is_some() => Ok(Decision::refused(Rule::Snapshot)),
            (Action::Write, true) => self.explain_creation(path),
            (Action::List, false) => self.explain_listing(path),
            _ => self.explain_open(&at, &metadata, action.right()),
        }
    }

    /// The rule by which the user does not reach a path.
    pub(crate) fn closed_way(&self, path: &RelPath) -> Result<Option<Rule>, Refusal> {
        if let Err(refusal) = self.check_veto(path) {
            let hidden = [
                NtStatus::OBJECT_NAME_NOT_FOUND,
                NtStatus::OBJECT_PATH_NOT_FOUND,
            ];
            let is_vetoed = hidden.contains(&refusal.status);
            return is_vetoed.then_some(Some(Rule::Veto)).ok_or(refusal);
        }
        let Some(refusal) = denial(self.reach(path))? else {
            return Ok(None);
        };
        // The deepest folder that the user still reaches is the one that is closed.
        let mut upwards = std::iter::successors(path.parent(), RelPath::parent);
        let Some(folder) = upwards.find(|folder| self.reach(folder).is_ok()) else {
            return Ok(Some(Rule::Other(refusal.because)));
        };
        self.rule_of_way(folder).map(Some)
    }

    fn rule_of_way(&self, folder: RelPath) -> Result<Rule, Refusal> {
        let security = self.names.security(&folder)?;
        if is_private_bin(&security) {
            return Ok(Rule::RecycleBin);
        }
        let source = self.source((&folder, &security), AccessMask::EXECUTE);
        Ok(Rule::Way(folder, source))
    }

    fn explain_creation(&self, folder: &RelPath) -> Result<Decision, Refusal> {
        let too_long = Refusal::new(NtStatus::OBJECT_NAME_INVALID, "the path is too long");
        let path = folder.join("new").map_err(|_| too_long)?;
        let (security, right) = (self.names.security(folder)?, AccessMask::WRITE_DATA);
        match self.closed_way(&path)? {
            Some(Rule::Way(_, source)) => return Ok(Decision::refused(Rule::Own(source))),
            Some(rule) => return Ok(Decision::refused(rule)),
            None => {}
        }
        let at = self.reach(&path)?;
        let new = New {
            kind: FileKind::File,
            stream: None,
            descriptor: None,
            mode: None,
        };
        let rule = match denial(self.may_create(&at, &new, asking(right)))? {
            None => return Ok(self.allowed_by((folder, &security), right)),
            Some(_) if self.check_outside_bin(&at).is_err() => Rule::RecycleBin,
            Some(_) => self.refusing_rule(&self.reach(folder)?, &security, right)?,
        };
        Ok(Decision::refused(rule))
    }

    fn explain_listing(&self, file: &RelPath) -> Result<Decision, Refusal> {
        let folder = file.parent().unwrap_or_default();
        let mut decision = self.explain(&folder, Action::List)?;
        if decision.is_allowed && !self.may_see(&folder, file.file_name().unwrap_or_default()) {
            return Ok(Decision::refused(Rule::Enumeration));
        }
        if let Rule::Own(source) = decision.rule {
            decision.rule = Rule::Folder(folder, source);
        }
        Ok(decision)
    }

    fn explain_open(
        &self,
        at: &Reached,
        metadata: &Metadata,
        right: AccessMask,
    ) -> Result<Decision, Refusal> {
        let file = self.names.open(at, None, Want::PATH_ONLY)?;
        let security = file.file.security()?;
        let refusal = denial(self.prove(at, file, metadata, asking(right)))?;
        let is_read_only = metadata.attributes.contains(FileAttributes::READONLY);
        let is_permitted = self.maximal(at, &security, false).contains(right);
        if is_permitted && is_read_only && right != AccessMask::READ_DATA {
            return Ok(Decision::refused(Rule::ReadOnlyAttribute));
        }
        if refusal.is_some() {
            return Ok(Decision::refused(self.refusing_rule(at, &security, right)?));
        }
        let file = (&at.path, &security);
        // The ACL of a file that was changed on disk lets only its owner delete it.
        let is_by_folder = right == AccessMask::DELETE
            && self.limit(at, &security) == Some(Limit::ChangedOnDisk)
            && at.rights_by_directory(|| false).contains(right);
        match at
            .path
            .parent()
            .filter(|_| is_by_folder || !self.gives(file, right))
        {
            None => Ok(self.allowed_by(file, right)),
            Some(folder) => Ok(Decision {
                is_allowed: true,
                rule: self.rule_of_deletion(at, folder)?,
            }),
        }
    }

    /// The rule by which a folder lets the user delete a file in it, or does not.
    fn rule_of_deletion(&self, at: &Reached, folder: RelPath) -> Result<Rule, Refusal> {
        let security = self.names.security(&folder)?;
        let gives = |right| self.gives((&folder, &security), right);
        if is_in_sticky(at) && !gives(AccessMask::DELETE_CHILD) && gives(AccessMask::WRITE_DATA) {
            return Ok(Rule::Sticky(folder));
        }
        let source = self.source((&folder, &security), AccessMask::DELETE_CHILD);
        Ok(Rule::Folder(folder, source))
    }

    fn allowed_by(&self, file: (&RelPath, &Security), right: AccessMask) -> Decision {
        Decision {
            is_allowed: true,
            rule: Rule::Own(self.source(file, right)),
        }
    }

    /// The rule that has refused a right to a file or folder that the user reaches.
    fn refusing_rule(
        &self,
        at: &Reached,
        security: &Security,
        right: AccessMask,
    ) -> Result<Rule, Refusal> {
        let (file, is_deletion) = ((&at.path, security), right == AccessMask::DELETE);
        let is_in_bin = at.parent.as_ref().is_some_and(|parent| parent.is_in_bin);
        let start = |path: RelPath, depth| {
            let mut upwards = std::iter::successors(Some(path), RelPath::parent);
            upwards.find(|it| depth_of(it) <= depth).unwrap_or_default()
        };
        let limit = self.limit(at, security);
        match limit {
            Some(Limit::ClosedWay { depth }) => {
                return self.rule_of_way(start(at.path.clone(), depth));
            }
            Some(Limit::Today { depth }) if self.present_rights(at, security).contains(right) => {
                let today = start(at.path.clone().without_snapshot(), depth);
                return Ok(Rule::Today((!is_in_bin).then_some(today)));
            }
            Some(Limit::Today { .. } | Limit::ChangedOnDisk | Limit::PosixAclOfSamba) | None => {}
        }
        let descriptor = self.descriptor(security);
        if is_deletion && super::recycle_bin::holds_bins(&at.path, security, &descriptor) {
            return Ok(Rule::RecycleBin);
        }
        let folder = at.path.parent().unwrap_or_default();
        Ok(match self.gives(file, right) {
            false if is_deletion && security.stored == StoredDescriptor::None => {
                self.rule_of_deletion(at, folder)?
            }
            false => Rule::Own(self.source(file, right)),
            true if is_in_sticky(at) => Rule::Sticky(folder),
            true if limit.is_some() => Rule::Own(Source::ChangedOnDisk(security.mode)),
            true => Rule::Other("a rule that this command does not know"),
        })
    }

    /// Tells whether both the Windows ACL and the Unix permissions of a file count.
    pub(crate) fn is_judged_by_both(&self, path: &RelPath, security: &Security) -> bool {
        self.judged_by(security, depth_of(path)) == JudgedBy::Both
    }

    /// Tells whether the own permissions of a file give a right.
    fn gives(&self, (path, security): (&RelPath, &Security), right: AccessMask) -> bool {
        (self.own_rights(security, depth_of(path)).rights).contains(right)
    }

    /// The part of a file's own permissions that decides about a right.
    fn source(&self, (path, security): (&RelPath, &Security), right: AccessMask) -> Source {
        if is_corrupt(security) {
            return Source::Corrupt;
        }
        if !self.gives((path, security), right) {
            let by_acl = descriptor::by_list(&self.descriptor(security), &self.token_for(security));
            let (by_acl, is_way) = (by_acl.contains(right), right == AccessMask::EXECUTE);
            if (by_acl || is_way) && self.is_judged_by_both(path, security) {
                return Source::ChangedOnDisk(security.mode);
            } else if by_acl {
                return Source::PosixAclOfSamba;
            }
        }
        let entry = self.deciding_entry(security, right);
        if security.stored != StoredDescriptor::None {
            return entry.map_or(Source::NoEntry, |(at, ace)| Source::Entry(at + 1, ace));
        }
        let account = entry.and_then(|(_, ace)| super::acl_edit::account_of(&ace).cloned());
        if account == Some(Sid::administrators()) {
            return Source::Administrator;
        }
        if !security.acl.is_empty() {
            return Source::PosixAcl(account);
        }
        let class = if self.token.is(&self.accounts.of_uid(security.uid)) {
            UnixClass::Owner
        } else if self.token.is(&self.accounts.of_gid(security.gid)) {
            UnixClass::Group
        } else {
            UnixClass::Others
        };
        Source::Mode(security.mode, class)
    }

    /// The first entry that allows or denies the user a right.
    fn deciding_entry(&self, security: &Security, right: AccessMask) -> Option<(usize, Ace)> {
        let (mut descriptor, token) = (self.descriptor(security), self.token_for(security));
        let the_rest = Ace::allow(token.user().clone(), right, AceFlags::NONE);
        let entries = entries_of(&descriptor);
        let mut gives = |entries: Vec<Ace>| {
            descriptor.dacl = Some(Acl::new(entries));
            descriptor::by_list(&descriptor, &token).contains(right)
        };
        let decides = |(_, ace): &(usize, Ace)| {
            gives(vec![ace.clone()]) || !gives(vec![ace.clone(), the_rest.clone()])
        };
        entries.into_iter().enumerate().find(decides)
    }
}
