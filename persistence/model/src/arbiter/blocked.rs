//! Which commands wait for a file that an unfenced node may still change, and which commands a node
//! may decide locally without hiding such a file from the records.

use smb_types::{AccessMask, CreateOptions};

use crate::command::{Command, IoKind, OpenRequest, ReclaimKind};
use crate::id::{FileKey, NameClaim};
use crate::record::Open;
use crate::state::State;

/// The other rights of a directory act on names, which are claimed one by one.
const CHANGES_DIRECTORY: AccessMask = AccessMask::DELETE
    .union(AccessMask::WRITE_DAC)
    .union(AccessMask::WRITE_OWNER);
const CHANGES_FILE: AccessMask = CHANGES_DIRECTORY
    .union(AccessMask::WRITE_DATA)
    .union(AccessMask::APPEND_DATA)
    .union(AccessMask::WRITE_EA)
    .union(AccessMask::WRITE_ATTRIBUTES);
/// A reader waits too, because no lease break would follow the late write.
const READS_FILE: AccessMask = AccessMask::READ_DATA.union(AccessMask::EXECUTE);

fn changes(access: AccessMask, is_directory: bool) -> bool {
    access.intersects(if is_directory {
        CHANGES_DIRECTORY
    } else {
        CHANGES_FILE
    })
}

fn uses(access: AccessMask, is_directory: bool) -> bool {
    changes(access, is_directory) || (!is_directory && access.intersects(READS_FILE))
}

impl Open {
    /// Tells whether its node may be changing its file.
    pub(crate) fn may_change(&self) -> bool {
        changes(self.granted_access, self.is_directory)
            || self.delete_on_close
            || self.request.as_ref().is_some_and(|it| it.overwrites)
    }
}

impl OpenRequest {
    /// Tells whether the open could change its file.
    #[must_use]
    pub fn may_change(&self) -> bool {
        changes(self.granted_access, self.is_directory)
            || self.overwrites
            || self.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
    }
}

/// What a local decision would let its node change without a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocalChange {
    /// An existing file.
    File(FileKey),
    /// A name.
    Name,
}

impl Command {
    /// The change that it begins. The confirmation of a local reservation continues that one's.
    #[must_use]
    pub fn local_change(&self) -> Option<LocalChange> {
        let of = |file: Option<FileKey>| {
            file.map_or(LocalChange::Name, |it| LocalChange::File(it.unnamed()))
        };
        match self {
            Self::OpenFile(r) => r.may_change().then(|| of(r.file)),
            Self::ReserveOpen(r) => Some(of(r.file)),
            Self::RenameIntent { .. } => Some(LocalChange::Name),
            _ => None,
        }
    }
}

impl State {
    /// Tells whether an unfenced node may still change a file or one of its streams.
    #[must_use]
    pub fn is_blocked(&self, file: FileKey) -> bool {
        self.has_unfenced_writer(file.unnamed())
    }

    fn has_unfenced_writer(&self, key: FileKey) -> bool {
        (self.unfenced.keys()).any(|node| self.late_writers.contains_key(&(*node, key)))
    }

    /// The blocked file, name or folder that a command has to wait for.
    pub(crate) fn blocked_by(&self, command: &Command, folder: Option<FileKey>) -> Option<FileKey> {
        if self.unfenced.is_empty() {
            return None;
        }
        let (files, name) = self.used_by(command);
        let keys = files.into_iter().flatten().map(FileKey::unnamed);
        (keys.chain(name.map(NameClaim::key)))
            .find(|key| self.has_unfenced_writer(*key))
            .or_else(|| self.blocked_folder(command, folder))
    }

    /// A command without a folder, such as the open of a file with hard links, may be in any.
    fn blocked_folder(&self, command: &Command, folder: Option<FileKey>) -> Option<FileKey> {
        if !self.enters_folder(command) {
            return None;
        }
        if let Some(folder) = folder {
            return Some(folder.contents()).filter(|key| self.has_unfenced_writer(*key));
        }
        let ([file, _], _) = self.used_by(command);
        let writers = (self.unfenced_nodes()).flat_map(|node| self.late_writers_of(node));
        let mut keys = writers.map(|it| it.file);
        keys.find(|key| key.is_contents() && file.is_none_or(|file| file.volume == key.volume))
    }

    /// Tells whether a command gives access to a file or name that its client does not have yet.
    fn enters_folder(&self, command: &Command) -> bool {
        let is_replayed = |r: &OpenRequest| {
            let guid = r.create_guid.filter(|_| r.replay);
            let mut opens = guid
                .into_iter()
                .flat_map(|it| self.opens_by_create_guid(it));
            opens.any(|open| open.client_guid == r.client_guid)
        };
        match command {
            Command::OpenFile(r) | Command::ReserveOpen(r) => {
                self.used_by(command) != ([None, None], None) && !is_replayed(r)
            }
            Command::RenameIntent { open, claim, .. } | Command::ClaimName { open, claim, .. } => {
                claim.is_some() && self.open(*open).is_none_or(|open| open.claim != *claim)
            }
            _ => false,
        }
    }

    /// The key of a folder's contents, if its record would show a local change. It shows none of a
    /// file with recorded opens, because these are reclaimed without a folder.
    #[must_use]
    pub fn folder_that_shows(&self, change: LocalChange, folder: FileKey) -> Option<FileKey> {
        match change {
            LocalChange::File(file) if self.has_record_of(file) && !self.has_local_record(file) => {
                None
            }
            _ => Some(folder.contents()),
        }
    }

    /// The files and the name to which a command gives access.
    fn used_by(&self, command: &Command) -> ([Option<FileKey>; 2], Option<NameClaim>) {
        let file_of = |id| self.open(id).and_then(|open| open.file);
        let only = |file| ([file, None], None);
        match command {
            Command::OpenFile(r) if r.may_change() || uses(r.granted_access, r.is_directory) => {
                ([r.file, None], r.claim)
            }
            Command::ReserveOpen(r) => ([r.file, None], r.claim),
            Command::ConfirmOpen { file, .. } => only(Some(*file)),
            Command::ReclaimOpen(r) => {
                let open = self.open(r.open).or_else(|| match r.kind {
                    ReclaimKind::V2 { create_guid, .. } => {
                        self.opens_by_create_guid(create_guid).next()
                    }
                    ReclaimKind::V1 | ReclaimKind::OldFileId => None,
                });
                let open = open.filter(|open| self.waits_for_unfenced_node(open));
                (
                    [open.and_then(|it| it.file), None],
                    open.and_then(|it| it.claim),
                )
            }
            Command::Lock { open, .. } => only(file_of(*open)),
            Command::BreakForIo { file, kind, .. } if *kind != IoKind::Read => only(Some(*file)),
            Command::RenameIntent {
                open,
                target,
                claim,
                ..
            } => ([file_of(*open), *target], *claim),
            Command::ClaimName { claim, .. } => ([None, None], *claim),
            _ => only(None),
        }
    }

    /// Tells whether a disconnected open cannot be reclaimed, because its file or name is blocked.
    #[must_use]
    pub fn waits_for_unfenced_node(&self, open: &Open) -> bool {
        let is_used = open.may_change() || uses(open.granted_access, open.is_directory);
        let name = open.claim.map(NameClaim::key);
        open.is_detached()
            && ((is_used && open.file.is_some_and(|file| self.is_blocked(file)))
                || name.is_some_and(|name| self.has_unfenced_writer(name)))
    }
}
