//! The way of a change to the opens and nodes that watch its directory.

use std::{collections::BTreeSet, sync::Arc};

use persistence_model::{NodeId, ShareId};
use tokio::time::Instant;

use super::{
    deliver::queue_changes,
    directories::Listener,
    message::{NamedChange, News, SentChange},
    recent_names::{Sighting, exists_after},
    registry::{Tables, Whereabouts},
};
use crate::{
    state::{Open, Server, junction::watched_path, open_path::current_path},
    store::StoreExt as _,
};

/// Where a change was made; by default through SMB at this node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Origin {
    /// The other node that reports it, and a time before which it was not made.
    pub(super) remote: Option<(NodeId, Instant)>,
    /// The mount through which a program made it beside SMB.
    pub(super) mount: Option<u64>,
}

/// Hands changes that belong together to their listeners; other nodes get only this node's.
pub(super) fn route(server: &Server, share: ShareId, changes: &[NamedChange<'_>], origin: Origin) {
    let own = server.store.node();
    for open in server
        .notify
        .with(|tables| tables.route(own, share, changes, origin))
    {
        queue_changes(server, &open, changes);
    }
}

/// Wakes the crowds whose directories were renamed, or marked for deletion.
fn wake_crowds(server: &Server) {
    for file in (server.notify).with(|tables| std::mem::take(&mut tables.changed_crowds)) {
        let now: Whereabouts = server.store.with_state(|state| {
            let paths = state.profiles(file).filter_map(|profile| {
                let open = state
                    .opens_where(file, |it| it.share == profile.share)
                    .next()?;
                Some((open.share, Arc::clone(&open.path)))
            });
            let is_marked = state.file(&file).is_some_and(|it| !it.marked.is_empty());
            (paths.collect(), is_marked)
        });
        server.notify.with(|tables| {
            if tables.seen_crowds.insert(file, now.clone()) != Some(now) {
                for open in Vec::from_iter(tables.watchers_of(file)) {
                    tables.moved.insert(open.open_id);
                    open.notify_wake.notify_waiters();
                }
            }
        });
    }
}

/// Has watches follow their directories through renames.
pub(super) fn follow_renames(server: &Server) {
    wake_crowds(server);
    let moved: Vec<Arc<Open>> = server.notify.with(|tables| {
        let moved = std::mem::take(&mut tables.moved);
        moved.into_iter().filter_map(|id| tables.open(id)).collect()
    });
    for open in moved {
        current_path(server, &open);
        let path = watched_path(&open).folded();
        server
            .notify
            .with(|tables| tables.relocate(open.open_id, path));
    }
}

impl Tables {
    /// Queues the changes for other nodes, and returns the opens that are to get them by name.
    fn route(
        &mut self,
        own: NodeId,
        share: ShareId,
        changes: &[NamedChange<'_>],
        origin: Origin,
    ) -> Vec<Arc<Open>> {
        if !self.directories.has_share(share) {
            return Vec::new();
        }
        let at = Instant::now();
        let (through, since) = origin.remote.unwrap_or((own, at));
        let is_echo = origin.mount.is_some_and(|mount| {
            *self.reporters.entry((share, mount)).or_insert(through) != through
        });
        let (mut listeners, mut is_in_order) = (BTreeSet::new(), true);
        for change in changes.iter().filter(|change| !change.path.is_set_aside()) {
            let path = change.path.folded();
            listeners.extend(self.directories.above(share, &path));
            if !is_echo
                && !listeners.is_empty()
                && let Some(exists) = exists_after(change.action)
            {
                is_in_order &= self.recent.note(
                    share,
                    &path,
                    Sighting {
                        through,
                        at,
                        exists,
                    },
                    since,
                );
            }
        }
        let mut opens = Vec::new();
        for listener in listeners {
            match listener {
                Listener::Open(_) if is_echo => {}
                Listener::Open(open) if is_in_order => opens.extend(self.open(open)),
                Listener::Open(open) => self.overflow(open),
                Listener::Node(_) if origin.remote.is_some() => {}
                Listener::Node(node) => {
                    let (mount, changes) =
                        (origin.mount, changes.iter().map(SentChange::of).collect());
                    self.send(
                        node,
                        News::Changed {
                            share,
                            mount,
                            changes,
                        },
                    );
                }
            }
        }
        opens
    }
}
