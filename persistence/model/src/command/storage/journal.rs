//! Decides when a file gets a failover journal, which node holds it, and who waits for it.

use serde::{Deserialize, Serialize};
use smb_types::{AccessMask, NtStatus};

use crate::effects::{CommandResult, Effects, live, refuse, reject};
use crate::{
    FileKey, JournalHolder, JournalRecord, Open, OpenId, OpenState, Outcome, Rejection, ShareId,
    ShareOption, State, state::RecordKey, upgrade::level,
};

/// Further files wait for their storage.
pub const JOURNALS_MAX: usize = 512;
const PATH_BYTES_MAX: usize = 1024;

/// A change of one journal. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JournalCommand {
    /// Gives the file a journal, whose id is the holder's token.
    Begin(FileKey, JournalHolder),
    /// Records a journal that was found on the storage.
    Found(JournalRecord),
    /// Takes a journal that no other node holds.
    Claim(FileKey, JournalHolder),
    /// Reports why the merge fails.
    Failed(FileKey, JournalHolder, String),
    /// Gives it up, after the holder's I/O through these opens has ended.
    Release(FileKey, JournalHolder, Vec<OpenId>),
    /// It is empty on stable storage.
    Finish(FileKey, JournalHolder),
}

impl From<JournalCommand> for crate::Command {
    fn from(command: JournalCommand) -> Self {
        Self::Journal(Box::new(command))
    }
}

impl JournalCommand {
    pub(crate) const fn file(&self) -> FileKey {
        match self {
            Self::Found(JournalRecord { file, .. })
            | Self::Begin(file, _)
            | Self::Claim(file, _)
            | Self::Failed(file, ..)
            | Self::Release(file, ..)
            | Self::Finish(file, _) => *file,
        }
    }

    pub(crate) fn released(&self) -> &[OpenId] {
        if let Self::Release(.., opens) = self {
            opens
        } else {
            &[]
        }
    }
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    command: &JournalCommand,
) -> CommandResult {
    use JournalCommand::{Begin, Claim, Failed, Finish, Found, Release};
    let file = command.file();
    if let Begin(_, by) | Claim(_, by) = command {
        live(state, fx, by.node, by.incarnation)?;
    }
    let new = match (command, state.journal_of(file).cloned()) {
        (Begin(_, by), None) => {
            let Some(open) = state.writer_for_journal(file) else {
                return reject(Rejection::Changed);
            };
            Some(JournalRecord {
                file,
                id: by.token,
                share: open.share,
                path: open.path.to_string(),
                holder: Some(*by),
                problem: None,
            })
        }
        (Found(found), None) if state.share(found.share).is_some() => Some(JournalRecord {
            holder: None,
            ..found.clone()
        }),
        (Claim(_, by), Some(old))
            if state.journal_node(&old).is_none_or(|node| node == by.node) =>
        {
            Some(JournalRecord {
                holder: Some(*by),
                ..old
            })
        }
        (Failed(_, by, problem), Some(old)) if old.holder == Some(*by) => Some(JournalRecord {
            problem: Some(format!("{problem:.200}")),
            ..old
        }),
        (Release(_, by, _), Some(old)) if old.holder == Some(*by) => Some(JournalRecord {
            holder: None,
            ..old
        }),
        (Finish(_, by), Some(old)) if old.holder == Some(*by) => None,
        _ => return reject(Rejection::Changed),
    };
    let shares = &state.shares;
    (state.journals_begun).retain(|share, _| shares.contains_key(share));
    match new {
        Some(new) => {
            let begun = state.journals_begun.entry(new.share).or_default();
            *begun += u64::from(state.journals.insert(file, new).is_none());
        }
        None => _ = state.journals.remove(&file),
    }
    state.touch(RecordKey::Journal(file));
    state.touch(RecordKey::JournalsBegun);
    fx.changed(file);
    Ok(Outcome::Done)
}

/// A file is neither opened nor replaced before its journal is merged.
pub(crate) fn check_merged(state: &State, file: FileKey) -> CommandResult<()> {
    match state.journal_of(file) {
        None => Ok(()),
        Some(journal) if journal.problem.is_some() => refuse(NtStatus::FILE_NOT_AVAILABLE),
        Some(journal) => Err(Outcome::MustWait { file: journal.file }),
    }
}

/// A share that stores a journal is neither removed nor moved.
pub(crate) fn check_none_in(state: &State, share: ShareId) -> CommandResult<()> {
    if state.journals().any(|it| it.share == share) {
        return reject(Rejection::Changed);
    }
    Ok(())
}

impl State {
    /// The failover journals, in the order of their files.
    pub fn journals(&self) -> impl ExactSizeIterator<Item = &JournalRecord> + Clone {
        self.journals.values()
    }

    /// How many journals a share has had. A snapshot is complete only if this has not changed
    /// while it was taken.
    #[must_use]
    pub fn journals_begun(&self, share: ShareId) -> u64 {
        self.journals_begun.get(&share).copied().unwrap_or(0)
    }

    /// The journal of a file, or of a stream's file.
    #[must_use]
    pub fn journal_of(&self, file: FileKey) -> Option<&JournalRecord> {
        self.journals.get(&file.unnamed())
    }

    /// The live node that holds a journal.
    #[must_use]
    pub fn journal_node(&self, journal: &JournalRecord) -> Option<crate::NodeId> {
        let holder = journal.holder?;
        let node = self.node(holder.node)?;
        (node.is_live() && node.incarnation == holder.incarnation).then_some(node.id)
    }

    /// Tells whether the files of a share may get journals. A nested share could serve such a file
    /// before a restored cluster has found its journal.
    #[must_use]
    pub fn share_uses_journals(&self, share: ShareId) -> bool {
        !self.share_has(share, &ShareOption::NoFailoverJournal)
            && self.level() >= level::JOURNALS
            && !self.share_has(share, &ShareOption::SharedUse)
            && self
                .nested_with(share)
                .all(|other| other == share || self.origin_of(other).is_some())
    }

    /// Tells whether the file of an open could get a journal if its node failed now.
    #[must_use]
    pub fn suits_journal(&self, own: &Open) -> bool {
        let Some(file) = own.file.filter(|file| *file == file.unnamed()) else {
            return false;
        };
        let suits = |open: &Open| {
            open.is_persistent()
                && open.state == OpenState::Open
                && !open.is_posix()
                && (open.client_guid, open.share) == (own.client_guid, own.share)
                && open.pending_path.is_none()
                && !open.delete_on_close
                && !self.is_marked(open)
        };
        !own.is_directory
            && own.path.len() <= PATH_BYTES_MAX
            && self.share_uses_journals(own.share)
            && self.named_streams(&file).next().is_none()
            && self.all_opens_of(file).all(suits)
    }

    /// The open for which a file can get a journal now. No node may be using the file.
    #[must_use]
    pub fn writer_for_journal(&self, file: FileKey) -> Option<&Open> {
        let writer = self
            .all_opens_of(file)
            .find(|it| it.granted_access.contains(AccessMask::WRITE_DATA))?;
        let is_away = |open: &Open| open.owner.is_none_or(|owner| self.is_over(&owner));
        (self.journals.len() < JOURNALS_MAX
            && self.suits_journal(writer)
            && self.all_opens_of(file).all(is_away))
        .then_some(writer)
    }

    fn all_opens_of(&self, file: FileKey) -> impl Iterator<Item = &Open> {
        self.file(&file)
            .into_iter()
            .flat_map(|it| &it.opens)
            .filter_map(|id| self.open(*id))
    }
}
