//! The hook `nodes`: the cluster has other nodes, or they have other names or fixed addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use persistence::Store;
use persistence_model::{Event, State};
use tokio::sync::Notify;

use super::{HookEvent, Hooks};

/// No event tells of a removal. Only a node that is down can be removed, so the records are read at
/// this interval while there is one.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// The fixed addresses of the nodes, by name.
type Roster = BTreeMap<String, BTreeSet<IpAddr>>;

/// Triggers the hook when this process first serves, and after each change from then on.
pub async fn follow_roster(store: Store, hooks: Arc<Hooks>) {
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    store.observe(move |event| {
        if let Event::NodeUp { .. } | Event::NodeDown { .. } | Event::NodeAddresses { .. } = event {
            waker.notify_one();
        }
    });
    let mut service = store.watch_service();
    let mut known = Roster::new();
    loop {
        service.mark_unchanged();
        let (present, is_any_down) =
            store.with_state(|state| (roster(state), state.nodes().any(|node| !node.is_live())));
        // The records of a node that does not serve may be old.
        if store.incarnation().is_some() && present != known {
            hooks.trigger(change(&known, &present));
            known = present;
        }
        tokio::select! {
            () = changed.notified() => {}
            ended = service.changed() => if ended.is_err() { return },
            () = tokio::time::sleep(REMOVAL_PAUSE), if is_any_down => {}
        }
    }
}

fn roster(state: &State) -> Roster {
    let mut roster = Roster::new();
    for node in state.nodes() {
        let own = node.addresses.smb.iter().map(|smb| smb.ip());
        roster.entry(node.name.clone()).or_default().extend(own);
    }
    roster
}

fn change(before: &Roster, present: &Roster) -> HookEvent {
    // Blanks separate the names; one that holds a blank would be read as two others.
    let is_word = |name: &&String| !name.contains(char::is_whitespace);
    let former = before.keys().filter(|name| !present.contains_key(*name));
    HookEvent::Nodes {
        former_names: former.filter(is_word).cloned().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_no_node_has_any_more_are_passed_on() {
        let roster = |names: &[&str]| -> Roster {
            let entry = |name: &&str| ((*name).to_owned(), BTreeSet::new());
            names.iter().map(entry).collect()
        };
        let event = change(&roster(&["a", "b", "www two"]), &roster(&["a", "c"]));
        let former_names = vec!["b".to_owned()];
        assert_eq!(event, HookEvent::Nodes { former_names });
    }
}
