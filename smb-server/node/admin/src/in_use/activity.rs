//! Who uses the cluster, in numbers; who was told to give something up.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use admin_api::in_use::{Activity, BreakView, ClientView, ShareUse};
use axum::{Json, extract::State};
use persistence_model::{Class, Open, Share, ShareId, State as Records, client_ip};
use smb_types::LeaseState;

use super::views::client_of;
use crate::Admin;

/// Clients that are told.
const CLIENTS_MAX: usize = 500;
/// Breaks that are told.
const BREAKS_MAX: usize = 100;

/// What is needed of one open.
struct Row {
    class: Class,
    is_away: bool,
    client: Arc<str>,
    user: Arc<str>,
    node: Option<u64>,
    share: ShareId,
    /// It stands for its lease: the first of the opens that share it.
    has_lease: bool,
    broken: Option<Box<BreakView>>,
}

fn row(records: &Records, open: &Open) -> Row {
    let session = open.owner.and_then(|owner| records.session(owner.session));
    let (client, user) = match (session, &open.away) {
        (Some(session), _) => (
            Arc::clone(&session.client_address),
            Arc::clone(&session.user_name),
        ),
        (None, Some(away)) => (
            Arc::clone(&away.client_address),
            Arc::clone(&away.user_name),
        ),
        (None, None) => Default::default(),
    };
    let file = open.file.and_then(|file| records.file(&file));
    let lease = file.and_then(|file| file.leases.get(&open.lease?));
    let lease = lease.filter(|lease| lease.opens.iter().next() == Some(&open.id));
    Row {
        class: open.class,
        is_away: open.is_detached(),
        client,
        user,
        node: open.owner.map(|owner| owner.node.0),
        share: open.share,
        has_lease: lease.is_some(),
        broken: lease
            .filter(|lease| lease.breaking)
            .map(|lease| (letters(lease.state), letters(lease.break_to)))
            .or_else(|| {
                let is_breaking = open.oplock.breaking;
                is_breaking.then(|| ("oplock".to_owned(), format!("{:?}", open.oplock.break_to)))
            })
            .map(|(from, to)| Box::new(broken(records, open, from, to))),
    }
}

fn broken(records: &Records, open: &Open, from: String, to: String) -> BreakView {
    let client = client_of(records, open);
    BreakView {
        share: name_of(records, open.share),
        path: open.path.to_string(),
        client: client.address.to_owned(),
        user: client.user.to_owned(),
        node: open.owner.map(|owner| owner.node.0),
        from,
        to,
    }
}

fn name_of(records: &Records, share: ShareId) -> String {
    records
        .share(share)
        .map_or_else(String::new, |share| share.name.clone())
}

/// MS-SMB2 2.2.13.2.8: what a lease allows to cache.
fn letters(state: LeaseState) -> String {
    let letters = [
        (LeaseState::READ, 'R'),
        (LeaseState::WRITE, 'W'),
        (LeaseState::HANDLE, 'H'),
    ];
    let held = letters.iter().filter(|(bit, _)| state.contains(*bit));
    let held: String = held.map(|(_, letter)| letter).collect();
    if held.is_empty() {
        "nothing".to_owned()
    } else {
        held
    }
}

/// A client machine while its sessions and handles are counted.
#[derive(Default)]
struct Tally {
    users: BTreeSet<Arc<str>>,
    nodes: BTreeSet<u64>,
    sessions: usize,
    handles: usize,
    away: usize,
}

fn ip(address: &str) -> String {
    client_ip(address).map_or_else(|| address.to_owned(), |ip| ip.to_string())
}

/// GET /api/v1/activity.
pub(crate) async fn show(State(admin): State<Arc<Admin>>) -> Json<Activity> {
    let mut clients: BTreeMap<String, Tally> = BTreeMap::new();
    admin.store.with_state(|records| {
        for session in records.sessions() {
            let client = clients.entry(ip(&session.client_address)).or_default();
            client.sessions += 1;
            client.users.insert(Arc::clone(&session.user_name));
            client.nodes.insert(session.node.0);
        }
    });
    let mut activity = Activity::default();
    let mut shares: BTreeMap<ShareId, (BTreeSet<String>, usize)> = BTreeMap::new();
    // Most handles come after another one of the same client.
    let mut last: (Arc<str>, String) = (Arc::default(), String::new());
    for row in admin.store.look_at_opens(row).await {
        match row.class {
            Class::Persistent => activity.persistent += 1,
            Class::Durable => activity.durable += 1,
            Class::Volatile => activity.volatile += 1,
        }
        activity.away += usize::from(row.is_away);
        activity.leases += usize::from(row.has_lease);
        if activity.breaks.len() < BREAKS_MAX {
            activity.breaks.extend(row.broken.map(|broken| *broken));
        }
        if row.client != last.0 {
            last = (Arc::clone(&row.client), ip(&row.client));
        }
        let (of_share, handles) = shares.entry(row.share).or_default();
        *handles += 1;
        if !of_share.contains(&last.1) {
            of_share.insert(last.1.clone());
        }
        if !clients.contains_key(&last.1) {
            clients.insert(last.1.clone(), Tally::default());
        }
        if let Some(client) = clients.get_mut(&last.1) {
            client.handles += 1;
            client.away += usize::from(row.is_away);
            client.nodes.extend(row.node);
            if !client.users.contains(&row.user) {
                client.users.insert(row.user);
            }
        }
    }
    activity.clients_all = clients.len();
    activity.clients = clients.into_iter().map(client_view).collect();
    activity
        .clients
        .sort_by_key(|client| std::cmp::Reverse(client.handles));
    activity.clients.truncate(CLIENTS_MAX);
    activity.shares = admin.store.with_state(|records| {
        let of_share = |share: &Share| {
            let used = shares.get(&share.id);
            ShareUse {
                share: share.name.clone(),
                clients: used.map_or(0, |(clients, _)| clients.len()),
                handles: used.map_or(0, |(_, handles)| *handles),
                comment: share.settings.comment.clone(),
                ca: share.settings.ca,
                owner: share.owner.map(|owner| owner.0),
            }
        };
        records.shares().map(of_share).collect()
    });
    Json(activity)
}

fn client_view((client, tally): (String, Tally)) -> ClientView {
    ClientView {
        client,
        users: tally.users.iter().map(|user| user.to_string()).collect(),
        nodes: tally.nodes.into_iter().collect(),
        sessions: tally.sessions,
        handles: tally.handles,
        away: tally.away,
    }
}
