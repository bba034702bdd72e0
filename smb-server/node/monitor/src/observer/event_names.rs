//! Events with the names of their users, clients, shares and files in the place of ids.

use admin_api::events::EventLine;
use persistence::PlacedEvent;
use persistence_model::{Event, FileKey, LeaseId, Node, Party, ShareId, State as Records};
use smb_types::LeaseState;

use super::event_lines::{became, line_of};

/// An event as a line. None: it is of no interest to operators.
pub fn named_line(records: &Records, placed: &PlacedEvent) -> Option<EventLine> {
    let event = &*placed.event;
    if let Event::ShareTrouble { node, .. } = event
        && records.node(*node).is_some_and(Node::is_voter_only)
    {
        return None;
    }
    let mut line = line_of(placed.position, event);
    let party = party_of(records, event);
    let file = party.as_ref().and_then(|party| party.file.clone());
    let share = line
        .share
        .map(ShareId)
        .or(file.as_ref().map(|(share, _)| *share));
    line.share = share.map(|share| share.0);
    line.share_name = share
        .and_then(|share| records.name_of_share(share))
        .map(str::to_owned);
    line.path = file.map(|(_, path)| path.to_string());
    line.user = party.as_ref().map(|party| party.user.to_string());
    if let Event::UserChanged { name } = event {
        line.user = Some(name.clone());
    }
    line.client = party.map(|party| party.client.to_string());
    if let Some(text) = text_of(records, event, &line) {
        line.text = text;
    }
    Some(line)
}

fn party_of(records: &Records, event: &Event) -> Option<Party> {
    let on_file = |file: &FileKey, lease: Option<LeaseId>| {
        let mut opens = records
            .file(file)?
            .opens
            .iter()
            .filter_map(|id| records.open(*id));
        let open = opens.find(|open| lease.is_none() || open.lease == lease)?;
        records.party_of_open(open.id)
    };
    match event {
        Event::SessionEnded { session, .. } => records.party_of_session(*session),
        Event::OpenTaken { open, .. }
        | Event::OpenReclaimed { open, .. }
        | Event::RenameInterrupted { open, .. }
        | Event::OplockBreak { open, .. } => records.party_of_open(*open),
        Event::HandleLost(lost) => Some(Party {
            user: lost.client.user_name.clone(),
            client: lost.client.client_address.clone(),
            file: Some((lost.share, lost.path.clone())),
        }),
        Event::LeaseBreak { file, lease, .. } => on_file(file, Some(*lease)),
        Event::BreakFailed {
            share,
            path,
            user,
            client,
            ..
        }
        | Event::WritesLost {
            share,
            path,
            user,
            client,
            ..
        } => Some(Party {
            user: user.to_string().into(),
            client: client.to_string().into(),
            file: Some((*share, path.to_string().into())),
        }),
        _ => None,
    }
}

/// None: the line's own text stays, because it has no id or the names are not known.
fn text_of(records: &Records, event: &Event, line: &EventLine) -> Option<String> {
    let share = line.share_name.as_ref();
    let client = || {
        Some(format!(
            "{} at {}",
            line.user.as_ref()?,
            line.client.as_ref()?
        ))
    };
    let file = || Some(format!("{} on {}", line.path.as_ref()?, share?));
    Some(match event {
        Event::ShareChanged { share: id } if records.share(*id).is_none() => {
            format!("share {} was removed", share?)
        }
        Event::ShareChanged { .. } => format!("share {} was changed", share?),
        Event::ShareMoved { owner, .. } => format!("node {owner} owns share {} now", share?),
        Event::ShareTrouble { node, trouble, .. } => match trouble {
            Some(trouble) => format!("share {} at node {node}: {trouble}", share?),
            None => format!("share {} is healthy again at node {node}", share?),
        },
        Event::SessionEnded { node, .. } => {
            format!("the session of {} at node {node} has ended", client()?)
        }
        Event::OpenTaken { node, .. } => format!(
            "the handle of {} for {} was taken from node {node}",
            client()?,
            file()?
        ),
        Event::OpenReclaimed { node, .. } => {
            format!("{} has reopened {} at node {node}", client()?, file()?)
        }
        Event::LeaseBreak { current, new, .. } => {
            format!(
                "the lease of {} on {} changes from {} to {}",
                client()?,
                file()?,
                letters(*current),
                letters(*new)
            )
        }
        Event::OplockBreak { level, .. } => format!(
            "the oplock of {} on {} changes to {level:?}",
            client()?,
            file()?
        ),
        Event::BreakFailed { failure, .. } => {
            format!("{} {}: {}", client()?, became(*failure), file()?)
        }
        Event::WritesLost { node, .. } => format!(
            "unflushed writes of {} to {} may be lost with the cache of node {node}",
            client()?,
            file()?
        ),
        Event::HandleLost(lost) => format!("{} has lost {}: {}", client()?, file()?, lost.cause),
        Event::DeleteDue { delete } => format!(
            "node {} has to remove {} on {}",
            delete.node, delete.path, share?
        ),
        _ => return None,
    })
}

/// A lease state as Windows writes it.
// MS-SMB2 2.2.13.2.8
fn letters(state: LeaseState) -> String {
    let all = [(1, 'R'), (4, 'W'), (2, 'H')].into_iter();
    let held: String = all
        .filter(|(bit, _)| state.0 & bit != 0)
        .map(|(_, letter)| letter)
        .collect();
    if held.is_empty() {
        "none".to_owned()
    } else {
        held
    }
}
