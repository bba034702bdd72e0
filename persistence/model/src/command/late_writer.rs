//! Records the files that a node may still change, blocks them when the node ends without a fence,
//! and releases them. `arbiter/blocked.rs` says what waits meanwhile.

use crate::command::node;
use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{FileKey, Incarnation, NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{LateWriter, Open, UnfencedNode};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// Most files in one command.
pub const LATE_WRITERS_AT_ONCE: usize = 256;

/// A file that a node may change, its share and its path.
type Place<'a> = (FileKey, ShareId, &'a str);

/// An open leaves its node. `is_drained`: the node has given it up itself, after its I/O.
pub(crate) fn note(state: &mut State, fx: &Effects, open: &Open, is_drained: bool) {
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
    for place in places {
        record(state, fx, owner.node, place);
    }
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
    let is_name = *file != file.unnamed();
    let of_share = || state.share(*share).map(|share| share.settings.volume.id);
    let volume = if is_name {
        of_share()
    } else {
        Some(file.volume)
    };
    volume.is_some_and(|volume| volumes.contains(&volume))
}

fn record(state: &mut State, fx: &Effects, node: NodeId, (file, share, path): Place<'_>) {
    let before = state.late_writers.get(&(node, file));
    let writer = LateWriter {
        node,
        file,
        share,
        path: path.to_owned(),
        since: fx.now,
        count: before.map_or(1, |it| it.count.wrapping_add(1)),
    };
    state.late_writers.insert((node, file), writer);
    state.touch(RecordKey::LateWriter(node, file));
}

fn remove(state: &mut State, node: NodeId, file: FileKey) {
    state.late_writers.remove(&(node, file));
    state.touch(RecordKey::LateWriter(node, file));
}

/// A node announces files that it will open for changes without the log.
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
        record(state, fx, node, (file.unnamed(), *share, path));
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

/// Ends an incarnation as `NodeEnd` does, and blocks the files that it may still change. Its opens
/// add their files when they have their turn.
pub(crate) fn end_unfenced(
    state: &mut State,
    fx: &mut Effects,
    unfenced: &UnfencedNode,
    at_most: u32,
) -> CommandResult {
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
    node::end(state, fx, id, unfenced.incarnation, at_most)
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

/// A node has no change in progress, whichever incarnation began it.
pub(crate) fn forget(state: &mut State, fx: &mut Effects, node: NodeId) {
    let files: Vec<FileKey> = state.late_writers_of(node).map(|it| it.file).collect();
    if !state.unfenced.contains_key(&node) {
        return files.into_iter().for_each(|file| remove(state, node, file));
    }
    // No client could reclaim these, so each gets its whole timeout again.
    let detached = state.index.detached.iter();
    let waiting = detached.filter_map(|(_, id)| state.open(*id));
    let waiting = waiting.filter(|open| state.waits_for_unfenced_node(open));
    for open in waiting.map(|open| open.id).collect::<Vec<_>>() {
        state.restart_timeout(open, fx.now);
    }
    let deletes = state
        .pending_deletes()
        .filter(|it| state.is_blocked(it.file));
    let deletes: Vec<_> = deletes.cloned().collect();
    state.unfenced.remove(&node);
    state.touch(RecordKey::UnfencedNode(node));
    files.into_iter().for_each(|file| remove(state, node, file));
    fx.event(Event::FilesBlocked { node, on: false });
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

    /// Tells whether the records show that a node may change a file without a recorded open.
    #[must_use]
    pub fn is_late_writer(&self, node: NodeId, file: FileKey) -> bool {
        self.late_writers.contains_key(&(node, file.unnamed()))
    }
}
