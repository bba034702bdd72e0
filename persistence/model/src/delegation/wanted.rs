//! The free delegations with which a node could decide a command without the log.

use crate::command::{Command, OpenRequest};
use crate::id::{FileKey, LogTime, NodeId, ShareId};
use crate::state::State;
use crate::upgrade::level;

/// The ranges that a node may take together.
const RANGES_OF_BLOCK: u64 = 16;

/// What a local decision needs.
struct Needs {
    share: ShareId,
    /// The names of the command's folder.
    names: bool,
    file: Option<FileKey>,
    /// The file alone is worth a log entry if its range is not free.
    is_worth_own: bool,
}

impl State {
    /// The delegations that `node` lacks for a command. Empty unless all of them are free.
    ///
    /// A continuously available share asks for none: its opens should not wait for the fence of a
    /// node that has only worked in the same folder.
    #[must_use]
    pub fn delegations_for(
        &self,
        (command, folder): (&Command, Option<FileKey>),
        node: NodeId,
        now: LogTime,
    ) -> Vec<FileKey> {
        let lacking = || {
            let needs = self.needs_of(command)?;
            if self.level() < level::FOLDER_DELEGATIONS || self.share(needs.share)?.settings.ca {
                return None;
            }
            let is_free = |key: &FileKey| self.may_be_delegated(now, Some(*key), node);
            let mut keys = Vec::new();
            let names = self.holder_of_names(folder);
            if needs.names && names.is_none_or(|(_, it)| it.node != node) {
                keys.push(folder.map(FileKey::contents).filter(is_free)?);
            }
            let is_lacking =
                |file: &FileKey| self.holder_of(*file).is_none_or(|(_, it)| it.node != node);
            if let Some(file) = needs.file.filter(is_lacking) {
                // That of the file is not free while several nodes use it.
                let own = Some(file).filter(is_free)?;
                let range = Some(file.range()).filter(is_free);
                if range.is_some() {
                    keys.extend(self.ranges_beside(file, node, is_free));
                }
                keys.push(range.or(needs.is_worth_own.then_some(own))?);
            }
            Some(keys)
        };
        lacking().unwrap_or_default()
    }

    /// The other ranges in a file's block, if the node holds two there and all others are free. A
    /// client opens the files of a large folder in any order, and would pay an entry for most opens.
    fn ranges_beside(
        &self,
        file: FileKey,
        node: NodeId,
        is_free: impl Fn(&FileKey) -> bool,
    ) -> Vec<FileKey> {
        let first = file.inode - file.inode % (RANGES_OF_BLOCK * FileKey::RANGE_INODES);
        let block = (0..RANGES_OF_BLOCK).map(|number| {
            let inode = first + number * FileKey::RANGE_INODES;
            FileKey { inode, ..file }.range()
        });
        let (free, taken): (Vec<_>, Vec<_>) =
            (block.filter(|range| *range != file.range())).partition(is_free);
        let is_own = |range: &FileKey| {
            self.holder_of_range(*range)
                .is_some_and(|it| it.node == node)
        };
        match taken.len() >= 2 && taken.iter().all(is_own) {
            true => free,
            false => Vec::new(),
        }
    }

    /// None: the log decides the command anyway.
    fn needs_of(&self, command: &Command) -> Option<Needs> {
        let local = |open| self.open(open).filter(|_| self.is_local(open));
        let of_request = |r: &OpenRequest| {
            self.is_for_one_node(r)
                .then_some((r.share, true, r.file, false))
        };
        let (share, names, file, is_worth_own) = match *command {
            Command::OpenFile(ref r) | Command::ReserveOpen(ref r) => of_request(r)?,
            Command::ConfirmOpen { open, file, .. } => {
                (local(open)?.share, false, Some(file), true)
            }
            Command::RenameIntent { open, target, .. } => (local(open)?.share, true, target, true),
            _ => return None,
        };
        let is_possible = |file| !self.is_recorded(file) && self.is_calm(share, file);
        file.is_none_or(is_possible).then_some(Needs {
            share,
            names,
            file,
            is_worth_own,
        })
    }
}
