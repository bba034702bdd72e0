//! The events of entries that a node never saw, because a snapshot replaced them: what must be said
//! to get from one state to the other.
//!
//! Pure. Says too much rather than too little: an event about something that its reader does not
//! know is ignored there.

use std::collections::{BTreeMap, BTreeSet};

use persistence_model::{Event, FileKey, FileState, NodeState, Share, State};

/// The events between two states.
pub(crate) fn events_between(old: &State, new: &State) -> Vec<Event> {
    let mut events = Vec::new();
    nodes(old, new, &mut events);
    unfenced(old, new, &mut events);
    opens(old, new, &mut events);
    sessions(old, new, &mut events);
    blocks(old, new, &mut events);
    addresses(old, new, &mut events);
    devices(old, new, &mut events);
    files(old, new, &mut events);
    names(old, new, &mut events);
    let due = new
        .due_deletes()
        .filter(|delete| !old.due_deletes().any(|known| known == *delete));
    events.extend(due.map(|delete| Event::DeleteDue {
        delete: delete.clone(),
    }));
    events
}

fn nodes(old: &State, new: &State, events: &mut Vec<Event>) {
    for was in old.nodes().filter(|was| was.is_live()) {
        if !new
            .node(was.id)
            .is_some_and(|is| is.is_live() && is.incarnation == was.incarnation)
        {
            events.push(Event::NodeDown {
                node: was.id,
                incarnation: was.incarnation,
            });
        }
    }
    for is in new.nodes().filter(|is| is.is_live()) {
        let was = old
            .node(is.id)
            .filter(|was| was.is_live() && was.incarnation == is.incarnation);
        if was.is_none() {
            events.push(Event::NodeUp {
                node: is.id,
                incarnation: is.incarnation,
            });
        }
        let (drained, drains) = (
            was.is_some_and(|was| was.state == NodeState::Draining),
            is.state == NodeState::Draining,
        );
        if drained != drains {
            events.push(Event::NodeDraining {
                node: is.id,
                on: drains,
            });
        }
        if was.is_some_and(|was| was.addresses != is.addresses) {
            events.push(Event::NodeAddresses { node: is.id });
        }
        let before = was.map(|was| was.troubles.clone()).unwrap_or_default();
        let shares: BTreeSet<_> = before.keys().chain(is.troubles.keys()).copied().collect();
        for share in shares
            .into_iter()
            .filter(|share| before.get(share) != is.troubles.get(share))
        {
            events.push(Event::ShareTrouble {
                share,
                node: is.id,
                trouble: is.troubles.get(&share).copied(),
            });
        }
    }
}

fn unfenced(old: &State, new: &State, events: &mut Vec<Event>) {
    for (from, to, on) in [(old, new, false), (new, old, true)] {
        let differs = |node: &_| from.unfenced_incarnation(*node) != to.unfenced_incarnation(*node);
        let nodes = from.unfenced_nodes().filter(differs);
        events.extend(nodes.map(|node| Event::FilesBlocked { node, on }));
    }
}

fn devices(old: &State, new: &State, events: &mut Vec<Event>) {
    let names = BTreeSet::from_iter(old.devices().chain(new.devices()).map(|it| &it.name));
    for name in names
        .into_iter()
        .filter(|it| old.device(it) != new.device(it))
    {
        events.push(Event::StorageChanged {
            name: name.clone(),
            owner: new.device(name).and_then(|it| it.owner()),
        });
    }
}

fn blocks(old: &State, new: &State, events: &mut Vec<Event>) {
    let known = |network| old.client_blocks().any(|block| block.network == network);
    let more = new.client_blocks().filter(|block| !known(block.network));
    events.extend(more.map(|block| Event::ClientsBlocked {
        network: block.network,
    }));
}

fn addresses(old: &State, new: &State, events: &mut Vec<Event>) {
    let known = old.public_addresses().chain(new.public_addresses());
    let all: BTreeSet<_> = known.map(|record| record.address).collect();
    for address in all {
        let is = new.public_address(address);
        if old.public_address(address) != is {
            events.push(Event::PublicAddress {
                address,
                holder: is.and_then(|is| Some(is.holder?.node)),
                is_there: is.and_then(|is| is.holder).is_some_and(|h| h.is_there),
                next: is.and_then(|is| is.next),
            });
        }
    }
}

fn opens(old: &State, new: &State, events: &mut Vec<Event>) {
    for was in old.opens() {
        let is = new.open(was.id);
        let Some(owner) = was.owner else {
            if let Some(now) = is.and_then(|is| is.owner) {
                events.push(Event::OpenReclaimed {
                    open: was.id,
                    node: now.node,
                });
            }
            continue;
        };
        if !is.is_some_and(|is| is.is_owned_by(owner.incarnation)) {
            events.push(Event::OpenTaken {
                open: was.id,
                node: owner.node,
                incarnation: owner.incarnation,
            });
        }
    }
    for is in new.opens().filter(|is| is.pending_path.is_some()) {
        events.extend(is.owner.map(|owner| Event::RenameInterrupted {
            open: is.id,
            node: owner.node,
        }));
    }
    for is in new.opens().filter(|is| is.oplock.breaking) {
        let known = old
            .open(is.id)
            .is_some_and(|was| was.oplock.breaking && was.oplock.break_to == is.oplock.break_to);
        if !known {
            events.extend(new.pending_oplock_break(is));
        }
    }
}

fn sessions(old: &State, new: &State, events: &mut Vec<Event>) {
    let ended = old.sessions().filter(|was| new.session(was.id).is_none());
    events.extend(ended.map(|was| Event::SessionEnded {
        session: was.id,
        node: was.node,
    }));
}

fn files(old: &State, new: &State, events: &mut Vec<Event>) {
    for is in new.files() {
        let was = old.file(&is.key);
        for lease in is.leases.values().filter(|lease| lease.breaking) {
            let before = was.and_then(|was| was.leases.get(&lease.id));
            if !before.is_some_and(|before| {
                before.breaking && before.epoch == lease.epoch && before.break_to == lease.break_to
            }) {
                events.extend(new.pending_lease_break(is.key, lease));
            }
        }
    }
    let keys: BTreeSet<FileKey> = old
        .files()
        .chain(new.files())
        .map(|file| file.key)
        .collect();
    let changed = keys
        .into_iter()
        .filter(|key| old.file(key) != new.file(key) || opens_differ(old, new, old.file(key)));
    let journals = old
        .journals()
        .filter(|it| new.journal_of(it.file) != Some(it));
    events.extend(
        changed
            .chain(journals.map(|it| it.file))
            .map(|file| Event::FileChanged { file }),
    );
}

fn opens_differ(old: &State, new: &State, file: Option<&FileState>) -> bool {
    file.is_some_and(|file| {
        file.opens
            .iter()
            .any(|open| old.open(*open) != new.open(*open))
    })
}

fn names(old: &State, new: &State, events: &mut Vec<Event>) {
    let [before, after] = [old, new].map(|state| state.cluster_options());
    if old.settings() != new.settings() || !before.eq(after) {
        events.push(Event::SettingsChanged);
    }
    if old.domain() != new.domain() {
        events.push(Event::DomainChanged);
    }
    let shares = |state: &State| {
        state
            .shares()
            .map(|share| (share.id, share.clone()))
            .collect::<BTreeMap<_, _>>()
    };
    let (was, is) = (shares(old), shares(new));
    let ids: BTreeSet<_> = was.keys().chain(is.keys()).copied().collect();
    for id in ids {
        let (was, is) = (was.get(&id), is.get(&id));
        // Another owner alone leaves the share as it is.
        let owner = was
            .zip(is)
            .and_then(|(was, is)| is.owner.filter(|owner| Some(*owner) != was.owner));
        let same = |share: &Share| Share {
            owner: None,
            ..share.clone()
        };
        let has_other_options = !old.options_of(id).eq(new.options_of(id));
        if has_other_options || was.map(same) != is.map(same) || (was != is && owner.is_none()) {
            events.push(Event::ShareChanged { share: id });
        }
        events.extend(owner.map(|owner| Event::ShareMoved { share: id, owner }));
    }
    let users = |state: &State| {
        state
            .users()
            .map(|user| (user.name.clone(), user.clone()))
            .collect::<BTreeMap<_, _>>()
    };
    events.extend(differing(&users(old), &users(new)).map(|name| Event::UserChanged { name }));
    let groups = |state: &State| {
        state
            .groups()
            .map(|group| (group.name.clone(), group.clone()))
            .collect::<BTreeMap<_, _>>()
    };
    events.extend(differing(&groups(old), &groups(new)).map(|name| Event::GroupChanged { name }));
}

/// The names under which there was something else before, ascending.
fn differing<'a, T: PartialEq>(
    was: &'a BTreeMap<String, T>,
    is: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = String> + use<'a, T> {
    let names: BTreeSet<&String> = was.keys().chain(is.keys()).collect();
    names
        .into_iter()
        .filter(|name| was.get(*name) != is.get(*name))
        .cloned()
}
