//! Records the files that a node may still change, blocks them when the node ends without a fence,
//! and releases them. `arbiter/blocked.rs` says what waits meanwhile.

use smb_types::AccessMask;

use crate::effects::{CommandResult, Effects, live, owned, reject};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{FenceLock, LateWriter, Open, UnfencedNode};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// Most files in one command.
pub const LATE_WRITERS_AT_ONCE: usize = 256;

/// A file that a node may change, its share and its path.
type Place<'a> = (FileKey, ShareId, &'a str);

/// An open leaves its node. `is_drained`: the node has given it up itself, after its I/O.
pub(crate) fn note(
    state: &mut State,
    fx: &Effects,
    (open, lock): (&Open, Option<FenceLock>),
    is_drained: bool,
) {
    let Some(owner) = open.owner.filter(|_| !is_drained && state.blocks_files()) else {
        return;
    };
    let unfenced = state.unfenced.get(&owner.node);
    if unfenced.is_none() && state.is_over(&owner) {
        return;
    }
    let fenced = unfenced.map_or(&[][..], |it| &it.fenced_volumes);
    let places: Vec<Place<'_>> = changed_by(open)
        .filter(|place| !is_fenced(state, fenced, place))
        .collect();
    let has_lock = lock.is_some_and(|it| it.by == owner.incarnation) && changes_only_data(open);
    for place in places {
        record(state, fx, owner.node, place, has_lock);
    }
}

/// A lost lock stops no change of a name or of permissions.
fn changes_only_data(open: &Open) -> bool {
    let permissions = AccessMask::WRITE_DAC.union(AccessMask::WRITE_OWNER);
    open.claim.is_none()
        && open.pending_path.is_none()
        && open.file.is_some_and(|file| file == file.unnamed())
        && !open.granted_access.intersects(permissions)
}

/// The file and the name that the node of an open may be changing.
fn changed_by(open: &Open) -> impl Iterator<Item = Place<'_>> {
    let file = open.file.filter(|_| open.may_change());
    let file = file.map(|file| (file.unnamed(), open.share, &*open.path));
    let new_path = open.pending_path.as_deref().unwrap_or(&open.path);
    let name = open.claim.map(|name| (name.key(), open.share, new_path));
    file.into_iter().chain(name)
}

fn is_fenced(state: &State, volumes: &[u64], (file, share, _): &Place<'_>) -> bool {
    // The key of a name has no volume.
    let is_name = *file != file.unnamed() && !file.is_contents();
    let of_share = || state.share(*share).map(|share| share.settings.volume.id);
    let volume = if is_name {
        of_share()
    } else {
        Some(file.volume)
    };
    volume.is_some_and(|volume| volumes.contains(&volume))
}

fn record(
    state: &mut State,
    fx: &Effects,
    node: NodeId,
    (file, share, path): Place<'_>,
    has_lock: bool,
) {
    let before = state.late_writers.get(&(node, file));
    let writer = LateWriter {
        node,
        file,
        share,
        path: path.to_owned(),
        since: fx.now,
        count: before.map_or(1, |it| it.count.wrapping_add(1)),
        has_fence_lock: has_lock && before.is_none_or(|it| it.has_fence_lock),
    };
    state.late_writers.insert((node, file), writer);
    state.touch(RecordKey::LateWriter(node, file));
}

fn remove(state: &mut State, node: NodeId, file: FileKey) {
    state.late_writers.remove(&(node, file));
    state.touch(RecordKey::LateWriter(node, file));
}

/// A node announces files and folders that it will change without the log.
pub(crate) fn announce(
    state: &mut State,
    fx: &mut Effects,
    (node, by): (NodeId, Incarnation),
    files: &[(FileKey, ShareId, String)],
) -> CommandResult {
    live(state, fx, node, by)?;
    if files.len() > LATE_WRITERS_AT_ONCE {
        return reject(Rejection::LimitReached);
    }
    for (file, share, path) in files {
        record(state, fx, node, (*file, *share, path), false);
    }
    Ok(Outcome::Done)
}

/// A node has no change of these files left. A record that was renewed meanwhile stays.
pub(crate) fn settle(
    state: &mut State,
    fx: &mut Effects,
    (node, by): (NodeId, Incarnation),
    writers: &[LateWriter],
) -> CommandResult {
    live(state, fx, node, by)?;
    for writer in writers {
        if state.late_writers.get(&(node, writer.file)) == Some(writer) {
            remove(state, node, writer.file);
        }
    }
    Ok(Outcome::Done)
}

/// Blocks the files that an incarnation may still change, just before its end. Its opens add their
/// files when they have their turn.
pub(crate) fn block(
    state: &mut State,
    fx: &mut Effects,
    unfenced: &UnfencedNode,
) -> CommandResult<()> {
    let (id, fenced) = (unfenced.node, &unfenced.fenced_volumes);
    live(state, &mut Effects::new(fx.now), id, unfenced.incarnation)?;
    // The node may be removing these names.
    let deletes = state.pending_deletes().filter(|delete| delete.node == id);
    for delete in deletes.cloned().collect::<Vec<_>>() {
        record(
            state,
            fx,
            id,
            (delete.file.unnamed(), delete.share, &delete.path),
            false,
        );
    }
    let harmless = (state.late_writers_of(id))
        .filter(|it| is_fenced(state, fenced, &(it.file, it.share, &it.path)));
    for file in harmless.map(|it| it.file).collect::<Vec<_>>() {
        remove(state, id, file);
    }
    let is_changing = (state.opens_of_node(id).flat_map(changed_by))
        .any(|place| !is_fenced(state, fenced, &place));
    if is_changing || state.late_writers_of(id).next().is_some() {
        state.unfenced.insert(id, unfenced.clone());
        state.touch(RecordKey::UnfencedNode(id));
        fx.event(Event::FilesBlocked { node: id, on: true });
    }
    Ok(())
}

/// There is evidence that an unfenced incarnation cannot write any more.
pub(crate) fn release(
    state: &mut State,
    fx: &mut Effects,
    node: NodeId,
    incarnation: Incarnation,
) -> CommandResult {
    if state.unfenced_incarnation(node) != Some(incarnation) {
        return reject(Rejection::StaleIncarnation);
    }
    forget(state, fx, node);
    Ok(Outcome::Done)
}

pub(crate) fn locked(state: &mut State, fx: &mut Effects, lock: FenceLock) -> CommandResult {
    owned(state, fx, lock.open, lock.by)?;
    state.fence_locks.insert(lock.open, lock);
    state.touch(RecordKey::FenceLock(lock.open));
    Ok(Outcome::Done)
}

/// Another node has got the fence lock that an unfenced node held on a file.
pub(crate) fn lock_lost(state: &mut State, fx: &mut Effects, writer: &LateWriter) -> CommandResult {
    let (node, file) = (writer.node, writer.file);
    if state.late_writers.get(&(node, file)) != Some(writer) || !state.awaits_lock(writer) {
        return reject(Rejection::Changed);
    }
    unblock(state, fx, node, &[file]);
    Ok(Outcome::Done)
}

/// A node has no change in progress, whichever incarnation began it.
pub(crate) fn forget(state: &mut State, fx: &mut Effects, node: NodeId) {
    let files: Vec<FileKey> = state.late_writers_of(node).map(|it| it.file).collect();
    match state.unfenced.contains_key(&node) {
        true => unblock(state, fx, node, &files),
        false => files.into_iter().for_each(|file| remove(state, node, file)),
    }
}

/// Frees files of an unfenced node, and with its last file the node.
fn unblock(state: &mut State, fx: &mut Effects, node: NodeId, files: &[FileKey]) {
    // No client could reclaim these, so each gets its whole timeout again.
    let waiting: Vec<_> = match files {
        [file] if *file == file.unnamed() => {
            let streams = state
                .file(file)
                .into_iter()
                .chain(state.named_streams(file));
            streams.flat_map(|it| it.opens.iter().copied()).collect()
        }
        _ => state.index.detached.iter().map(|(_, id)| *id).collect(),
    };
    let waiting = waiting.into_iter().filter_map(|id| state.open(id));
    let waiting = waiting.filter(|open| state.waits_for_unfenced_node(open));
    for open in waiting.map(|open| open.id).collect::<Vec<_>>() {
        state.restart_timeout(open, fx.now);
    }
    let deletes = state
        .pending_deletes()
        .filter(|it| state.is_blocked(it.file));
    let deletes: Vec<_> = deletes.cloned().collect();
    for file in files {
        remove(state, node, *file);
    }
    if state.late_writers_of(node).next().is_none() {
        state.unfenced.remove(&node);
        state.touch(RecordKey::UnfencedNode(node));
        fx.event(Event::FilesBlocked { node, on: false });
    } else {
        files.iter().for_each(|file| fx.changed(*file));
    }
    for delete in deletes.into_iter().filter(|delete| state.is_due(delete)) {
        fx.event(Event::DeleteDue { delete });
    }
}

impl State {
    /// Tells whether all nodes know how to block the files of an unfenced node.
    #[must_use]
    pub fn blocks_files(&self) -> bool {
        self.level() >= level::BLOCKED_FILES
    }

    /// The incarnation of a node that has ended, and may still change files.
    #[must_use]
    pub fn unfenced_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.unfenced.get(&node).map(|it| it.incarnation)
    }

    /// The nodes whose files are blocked. Such a node may have been removed from the cluster.
    pub fn unfenced_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.unfenced.keys().copied()
    }

    /// The files and names that a node may change without a recorded open.
    pub fn late_writers_of(&self, node: NodeId) -> impl Iterator<Item = &LateWriter> {
        let from = self.late_writers.range((node, FileKey::default())..);
        from.map(|(_, it)| it).take_while(move |it| it.node == node)
    }

    /// Tells whether a blocked file is free as soon as another node gets its fence lock.
    #[must_use]
    pub fn awaits_lock(&self, writer: &LateWriter) -> bool {
        // An open that has not had its turn may lack the lock.
        writer.has_fence_lock
            && self.unfenced.contains_key(&writer.node)
            && !self.is_ending(writer.node)
    }

    /// Tells whether the records show that a node may change a file, or the contents of a folder,
    /// without a recorded open.
    #[must_use]
    pub fn is_late_writer(&self, node: NodeId, file: FileKey) -> bool {
        self.late_writers.contains_key(&(node, file))
    }
}
