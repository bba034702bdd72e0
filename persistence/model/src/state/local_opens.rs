//! Opens that only this node knows: of files that are delegated to it and open at no other node.
//!
//! They stand in the same tables as all others, so that every look at the state finds them. A
//! command of the log does not see them: what it comes to must be the same on every node. They are
//! in no list of changes and in no snapshot. `BringOpens` makes them opens like all others.
//!
//! A file that has nothing but local opens has a local record. One that the log knows keeps its
//! record as it is: local opens stand *beside* it, and have nothing that others would have to see
//! there: no cache of their own, no lock, no share mode that excludes an open that is there.

use std::collections::{BTreeMap, BTreeSet};

use smb_types::{AccessMask, CreateOptions, OplockLevel, ShareAccess};

use super::local_locks::{LocalLocks, caches};
use super::{RecordKey, State};
use crate::arbiter::{create, share_mode};
use crate::command::{
    Command, DisconnectReason, OpenRequest, ReclaimKind, RequestedDurability, RequestedOplock,
    Subject, close, durability, open,
};
use crate::effects::{CommandResult, Effects, owned};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, LogTime, OpenId, ShareId};
use crate::outcome::Outcome;
use crate::record::{FileState, Grip, Link, Node, Open, OpenState};

/// A node has no more of them: what comes then is decided by the log.
const LOCAL_OPENS_MAX: usize = 1024;
/// Longer paths are left to the log.
const PATH_BYTES_MAX: usize = 4096;
/// No file has more of them.
const LOCAL_OPENS_OF_FILE_MAX: usize = 16;

/// Which they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalOpens {
    opens: BTreeSet<OpenId>,
    /// Files with a local record.
    files: BTreeSet<FileKey>,
    /// Opens beside the records of the log, by file.
    beside: BTreeSet<(FileKey, OpenId)>,
    /// Locks of opens that are in the records or here.
    pub(super) locks: LocalLocks,
    /// Entries from which on those of former opens are looked for.
    pub(super) locks_looked_at: usize,
    /// A command of the log is being applied.
    pub(super) hidden: bool,
    /// Counts those of this process.
    next: u64,
}

impl LocalOpens {
    pub(crate) fn hides_open(&self, id: OpenId) -> bool {
        self.hidden && self.opens.contains(&id)
    }

    pub(crate) fn hides_file(&self, key: &FileKey) -> bool {
        self.hidden && self.files.contains(key)
    }

    /// Number of opens that are hidden at this moment.
    pub(crate) fn hidden_count(&self) -> usize {
        if self.hidden { self.opens.len() } else { 0 }
    }
}

impl LocalOpens {
    fn beside(&self, file: FileKey) -> impl Iterator<Item = OpenId> {
        let opens = (file, OpenId(0))..=(file, OpenId(u64::MAX));
        self.beside.range(opens).map(|(_, open)| *open)
    }

    fn forget(&mut self, file: FileKey, open: OpenId) {
        self.opens.remove(&open);
        self.beside.remove(&(file, open));
    }
}

/// Local opens, in the form that `BringOpens` takes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalRecords {
    /// The opens.
    pub opens: Vec<Open>,
    /// Those of their files that had no record.
    pub files: Vec<FileState>,
}

impl State {
    /// Whether there are any.
    #[must_use]
    pub fn has_local_opens(&self) -> bool {
        !self.local.opens.is_empty()
    }

    /// Whether there are any, or local locks.
    #[must_use]
    pub fn has_local_records(&self) -> bool {
        self.has_local_opens() || !self.local.locks.is_empty()
    }

    /// Whether an open is one of them.
    #[must_use]
    pub fn is_local(&self, open: OpenId) -> bool {
        self.local.opens.contains(&open)
    }

    /// Whether it is a local open that its file's record does not list.
    pub(crate) fn is_beside(&self, open: &Open) -> bool {
        let file = open.file.unwrap_or_default();
        self.local.beside.contains(&(file, open.id))
    }

    /// Whether a file has local opens.
    #[must_use]
    pub fn is_open_here(&self, file: FileKey) -> bool {
        let file = file.unnamed();
        self.local.files.contains(&file) || self.local.beside(file).next().is_some()
    }

    /// Hides them while a command of the log is weighed and applied.
    pub(crate) fn hide_local_opens(&mut self, hidden: bool) {
        let has_any = !self.local.opens.is_empty() || !self.local.locks.is_empty();
        self.local.hidden = hidden && has_any;
    }

    /// Decides a CREATE of a file that is delegated to its node; None: the log has to. `may` says
    /// whether the node still uses that delegation. No command about the file may be under way.
    pub fn open_here(
        &mut self,
        now: LogTime,
        r: &OpenRequest,
        may: impl FnOnce(Grip) -> bool,
    ) -> Option<Outcome> {
        let key = r.file?;
        let (grip, holder) = self.holder_of(key)?;
        let changes = r.overwrites || r.claim.is_some();
        if holder.incarnation != r.incarnation || changes || !self.is_for_one_node(r) {
            return None;
        }
        let is_new = !self.has_record_of(key) || self.local.files.contains(&key);
        let is_possible = if is_new {
            self.is_open_for(r, key)
        } else {
            self.goes_beside(r, key)
        };
        // A cache may have an open outlive its client and node, and then its locks.
        let may_keep_locks = caches(r) && self.is_locked_here(key);
        if !is_possible || may_keep_locks || !may(grip) {
            return None;
        }
        let id = self.next_local(r.incarnation);
        if !is_new {
            self.local.beside.insert((key, id));
        }
        let (outcome, events) = self.aside(now, |state, fx| {
            if is_new {
                open::open_as(state, fx, r, |_| id)
            } else {
                open::open_beside(state, fx, r, id)
            }
        });
        if self.opens.get(&id).is_none() {
            self.local.forget(key, id);
        } else if is_new {
            self.local.files.insert(key);
        }
        debug_assert!(
            (events.iter()).all(|e| matches!(e, Event::FileChanged { .. })),
            "a local open concerns nobody else"
        );
        Some(outcome)
    }

    /// The id of one more of them.
    pub(super) fn next_local(&mut self, incarnation: Incarnation) -> OpenId {
        self.local.next += 1;
        let id = OpenId::given_locally(incarnation, self.local.next);
        self.local.opens.insert(id);
        id
    }

    /// Takes note of what has become of a local open that was alone at a file: it is there, at
    /// another one that it has alone, or gone.
    pub(super) fn note_local(&mut self, id: OpenId, before: FileKey) {
        self.local.files.remove(&before);
        match self.opens.get(&id).and_then(|open| open.file) {
            Some(file) => _ = self.local.files.insert(file),
            None => self.local.forget(before, id),
        }
    }

    /// Decides what is said of a local open alone; None: the log has to.
    pub fn answer_here(&mut self, now: LogTime, command: &Command) -> Option<Outcome> {
        let (Command::CloseOpen { open, by } | Command::EndReplay { open, by }) = *command else {
            return None;
        };
        if !self.is_local(open) {
            return None;
        }
        let key = self.open(open)?.file?;
        if self.deletes_at_close(open) && matches!(command, Command::CloseOpen { .. }) {
            return None;
        }
        let (outcome, _) = self.aside(now, |state, fx| match command {
            Command::EndReplay { .. } => durability::end_replay(state, fx, open, by),
            _ if state.local.beside.contains(&(key, open)) => {
                owned(state, fx, open, by)?;
                state.remove_open(open);
                Ok(Outcome::Closed { delete: None })
            }
            _ => close::close(state, fx, open, by),
        });
        if self.opens.get(&open).is_none() {
            self.local.forget(key, open);
        }
        if self.files.get(&key).is_none() {
            self.local.files.remove(&key);
        }
        Some(outcome)
    }

    /// The file of a local open that was to delete it is gone: its close deletes nothing. False:
    /// the open is no local one any more, and its close is decided by the log.
    pub fn removed_here(&mut self, now: LogTime, open: OpenId) -> bool {
        let record = self.open(open).filter(|_| self.is_local(open));
        let Some((file, link)) = record.and_then(|o| Some((o.file?, Link::of(o.file?, o)))) else {
            return false;
        };
        self.aside(now, |state, _| {
            state.edit_open(open, |open| open.delete_on_close = false);
            if state.local.files.contains(&file) {
                state.edit_file(file, |file| file.unmark(&link));
            }
            Ok(Outcome::Done)
        });
        true
    }

    /// Whether a request asks for nothing that other nodes must know or that must outlive this
    /// one.
    pub(super) fn is_for_one_node(&self, r: &OpenRequest) -> bool {
        let is_persistent = matches!(r.durability, RequestedDurability::Persistent { .. })
            && self.share(r.share).is_none_or(|share| share.settings.ca);
        !r.replay
            && !is_persistent
            && r.app_instance.is_none()
            && r.path.len() <= PATH_BYTES_MAX
            && (!r.is_directory || (!deletes(r) && self.is_harmless_directory(r)))
            && self.local.opens.len() < LOCAL_OPENS_MAX
    }

    /// Whether no other node has to find an open of a directory. They look for leases, and for what
    /// keeps names from being given there.
    fn is_harmless_directory(&self, r: &OpenRequest) -> bool {
        let is_alone = self.nodes().filter(|node| Node::is_live(node)).count() == 1;
        let shares = r.share_access.contains(ShareAccess::WRITE);
        is_alone || (!caches(r) && shares && !r.granted_access.contains(AccessMask::DELETE))
    }

    /// Whether a file that the log does not know can be opened without a question to any client.
    fn is_open_for(&self, r: &OpenRequest, key: FileKey) -> bool {
        let caches = caches(r);
        let goes_with = |open: &Open| {
            let is_uncached = open.lease.is_none() && open.oplock.level == OplockLevel::None;
            !self.deletes_at_close(open.id)
                && open.state == OpenState::Open
                && open.pending_path.is_none()
                && ((open.lease.is_some() && open.lease == r.lease_id())
                    || (is_uncached && !caches))
        };
        let opens = || self.file(&key).into_iter().flat_map(|file| &file.opens);
        self.is_calm(r.share, key)
            && opens().count() < LOCAL_OPENS_OF_FILE_MAX
            && (!deletes(r) || opens().count() == 0)
            && opens().filter_map(|id| self.open(*id)).all(goes_with)
            // The record that they stood beside has gone.
            && self.local.beside(key).next().is_none()
    }

    /// Whether a file with a record can be opened beside it: all its opens are at this node, and
    /// none of them, nor the newcomer, would notice.
    fn goes_beside(&self, r: &OpenRequest, key: FileKey) -> bool {
        let Some(file) = self.file(&key) else {
            return false;
        };
        let shares_lease = || {
            let lease = r.lease_id().and_then(|id| file.leases.get(&id));
            lease.is_some_and(|l| !l.breaking && matches!(r.oplock, RequestedOplock::Lease(asked) if l.state.contains(asked.state)))
        };
        let is_ours = |open: &Open| {
            open.is_owned_by(r.incarnation)
                && open.state == OpenState::Open
                && open.pending_path.is_none()
        };
        let wanted = (r.granted_access, r.share_access);
        let excludes =
            |open: &Open| share_mode::conflict(wanted, (open.granted_access, open.share_access));
        let mut beside = self.local.beside(key).filter_map(|id| self.open(id));
        self.is_calm(r.share, key)
            && !r.granted_access.contains(AccessMask::DELETE)
            && (!caches(r) || shares_lease())
            && file.marked.is_empty()
            && file.opens.len() <= LOCAL_OPENS_OF_FILE_MAX
            && file
                .opens
                .iter()
                .filter_map(|id| self.open(*id))
                .all(is_ours)
            && !create::meets_anybody(self, r, key)
            && !beside.any(excludes)
            && self.local.beside(key).count() < LOCAL_OPENS_OF_FILE_MAX
    }

    /// Whether nothing is going on about a file that an open would have to take into account.
    pub(super) fn is_calm(&self, share: ShareId, key: FileKey) -> bool {
        key == key.unnamed()
            && self.named_streams(&key).next().is_none()
            && self.deletes_of(key).next().is_none()
            && !self.index.is_directory_moving(share)
    }

    /// Applies something of which the list of changes does not hear.
    pub(super) fn aside(
        &mut self,
        now: LogTime,
        act: impl FnOnce(&mut Self, &mut Effects) -> CommandResult,
    ) -> (Outcome, Vec<Event>) {
        let dirty = std::mem::take(&mut self.dirty);
        let mut fx = Effects::new(now);
        let (Ok(outcome) | Err(outcome)) = act(self, &mut fx);
        #[cfg(debug_assertions)]
        if let Err(broken) = self.check_changed() {
            panic!("an invariant is broken by a local open: {broken}");
        }
        debug_assert!(
            self.dirty
                .iter()
                .all(|key| matches!(key, RecordKey::Open(_) | RecordKey::File(_))),
            "only what is local is changed locally"
        );
        self.dirty = dirty;
        let applied = fx.into_applied(outcome);
        (applied.outcome, applied.events)
    }

    /// The files with local opens, and since when there is one.
    #[must_use]
    pub fn local_files(&self) -> Vec<(FileKey, LogTime)> {
        let mut files: BTreeMap<FileKey, LogTime> = BTreeMap::new();
        for open in self.local.opens.iter().filter_map(|id| self.opens.get(id)) {
            let Some(file) = open.file else { continue };
            let since = files.entry(file).or_insert(open.opened_at);
            *since = open.opened_at.min(*since);
        }
        files.into_iter().collect()
    }

    /// The files with local opens that a command could meet: it must find them in the records.
    #[must_use]
    pub fn local_files_met_by(&self, command: &Command) -> Vec<FileKey> {
        if !self.has_local_records() {
            return Vec::new();
        }
        let mut files = match command.footprint().subject {
            // With whatever is open beneath it.
            Subject::Rename { open, .. } if self.open(open).is_some_and(|o| o.is_directory) => {
                self.local_files().into_iter().map(|(f, _)| f).collect()
            }
            _ => self.files_met_by(command),
        };
        files.retain(|file| self.is_open_here(*file) || self.is_locked_here(*file));
        files
    }

    /// The files that a command is about, as far as they are known.
    #[must_use]
    pub fn files_met_by(&self, command: &Command) -> Vec<FileKey> {
        let of_open = |id: OpenId| self.open(id).and_then(|open| open.file);
        let of_guid = |guid| {
            let opens = self.opens_by_create_guid(guid);
            opens.filter_map(|open| open.file)
        };
        let of_lease = |lease| self.files_of_lease(lease).map(|file| file.key);
        let mut files: Vec<FileKey> = match command.footprint().subject {
            Subject::Create(r) => (r.file.into_iter())
                .chain(r.create_guid.into_iter().flat_map(of_guid))
                .chain(r.lease_id().into_iter().flat_map(of_lease))
                .collect(),
            Subject::Reclaim(r) => {
                let guid = match r.kind {
                    ReclaimKind::V2 { create_guid, .. } => Some(create_guid),
                    ReclaimKind::V1 => None,
                };
                (of_open(r.open).into_iter())
                    .chain(guid.into_iter().flat_map(of_guid))
                    .collect()
            }
            Subject::Reservation(open, file) => of_open(open).into_iter().chain([file]).collect(),
            Subject::Open(open) | Subject::OwnOpen(open) | Subject::Renamed(open) => {
                of_open(open).into_iter().collect()
            }
            Subject::File(file) | Subject::RemovedFile(file) => vec![file],
            Subject::Lease(lease) => of_lease(lease).collect(),
            Subject::Rename { open, target, .. } => {
                of_open(open).into_iter().chain(target).collect()
            }
            Subject::Session(session) => match command {
                // What it names is closed one by one.
                Command::DisconnectOpens {
                    why: DisconnectReason::TreeDisconnect(opens),
                    ..
                } => opens.iter().filter_map(|id| of_open(*id)).collect(),
                _ => (self.opens_of_session(session))
                    .filter_map(|open| open.file)
                    .collect(),
            },
            Subject::AllOpens | Subject::Configuration => Vec::new(),
        };
        if let Some((name, _)) = command.claim() {
            files.extend(self.files_claiming(name));
        }
        files.iter_mut().for_each(|file| *file = file.unnamed());
        files.sort_unstable();
        files.dedup();
        files
    }

    /// The local opens of these files.
    #[must_use]
    pub fn local_records(&self, files: &[FileKey]) -> LocalRecords {
        let beside = files.iter().flat_map(|file| self.local.beside(*file));
        let local = files.iter().filter(|file| self.local.files.contains(file));
        let files: Vec<FileState> = local
            .filter_map(|file| self.files.get(file).map(|f| (**f).clone()))
            .collect();
        let opens = files.iter().flat_map(|file| &file.opens).copied();
        let opens = opens.chain(beside);
        LocalRecords {
            opens: opens
                .filter_map(|id| self.opens.get(&id).map(|o| (**o).clone()))
                .collect(),
            files,
        }
    }

    /// Forgets the local opens of these files: they have come into the records, or have been
    /// closed.
    pub(crate) fn forget_local(&mut self, files: impl IntoIterator<Item = FileKey>) {
        let dirty = std::mem::take(&mut self.dirty);
        for file in files {
            let mut opens: Vec<OpenId> = self.local.beside(file).collect();
            if self.local.files.remove(&file) {
                let record = self.remove_file(file);
                opens.extend(record.iter().flat_map(|f| &f.opens).copied());
            }
            for open in opens {
                self.remove_open(open);
                self.local.forget(file, open);
            }
        }
        self.dirty = dirty;
        #[cfg(debug_assertions)]
        self.take_changed_now();
    }

    /// A command that its proposer has given up makes the first record of a file that is open
    /// here: it has been decided by all, and goes before.
    pub(crate) fn revoke_local(&mut self, fx: &mut Effects, file: FileKey) {
        if !self.is_open_here(file) {
            return;
        }
        for open in self.local_records(&[file]).opens {
            if let Some(owner) = open.owner {
                fx.event(Event::OpenTaken {
                    open: open.id,
                    node: owner.node,
                    incarnation: owner.incarnation,
                });
            }
        }
        self.forget_local([file]);
    }

    /// Forgets all: the incarnation that had them has ended.
    pub fn forget_all_local(&mut self) {
        let files = self.local_files();
        self.forget_local(files.into_iter().map(|(file, _)| file));
        self.local.locks.clear();
    }

    /// A snapshot has replaced `old`: takes over its local opens, as far as nothing speaks against
    /// them.
    pub fn adopt_local(&mut self, old: &Self, of: Incarnation) {
        self.local.next = old.local.next;
        let is_kept = |file: &FileKey| {
            let holder = self.holder_of(*file);
            holder.is_some_and(|(_, holder)| holder.incarnation == of)
                && (!old.local.files.contains(file) || !self.has_record_of(*file))
        };
        let files = old.local_files().into_iter().map(|(file, _)| file);
        let files: Vec<FileKey> = files.filter(is_kept).collect();
        let LocalRecords { opens, files } = old.local_records(&files);
        let dirty = std::mem::take(&mut self.dirty);
        for file in files {
            self.local.files.insert(file.key);
            self.insert_file(file);
        }
        for open in opens {
            self.local.opens.insert(open.id);
            if let Some(file) = open.file.filter(|file| !self.local.files.contains(file)) {
                self.local.beside.insert((file, open.id));
            }
            self.insert_open(open);
        }
        let holds = |file: FileKey| {
            let holder = self.holder_of(file);
            holder.is_some_and(|(_, holder)| holder.incarnation == of)
        };
        let locks = old.local.locks.iter();
        self.local.locks = locks
            .filter(|((file, _), _)| holds(*file))
            .map(|(key, locks)| (*key, locks.clone()))
            .collect();
        self.dirty = dirty;
        #[cfg(debug_assertions)]
        self.take_changed_now();
    }
}

/// Whether a file is to go with this open.
fn deletes(r: &OpenRequest) -> bool {
    r.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
}
