//! Events as lines of the API, with ids in the place of names.

use admin_api::events::{EventLine, FILE_CHANGED};
use persistence::EventPosition;
use persistence_model::{BreakFailure, Event, FileKey, NodeId};

/// An event as a line.
pub fn line_of(position: EventPosition, event: &Event) -> EventLine {
    let line = EventLine {
        position: position.to_string(),
        ..EventLine::default()
    };
    let of = |kind: &str, text: String| EventLine {
        kind: kind.to_owned(),
        text,
        ..line.clone()
    };
    match event {
        Event::NodeUp { node, incarnation } => {
            let text = format!("node {node} has started or restarted");
            EventLine {
                node: Some(node.0),
                incarnation: Some(incarnation.0),
                ..of("node_up", text)
            }
        }
        Event::NodeDown { node, incarnation } => {
            let text = format!("node {node} is down");
            EventLine {
                node: Some(node.0),
                incarnation: Some(incarnation.0),
                ..of("node_down", text)
            }
        }
        Event::StorageChanged { name, owner } => storage_changed(name, *owner, line.clone()),
        Event::FilesBlocked { node, on } => files_blocked(*node, *on, line.clone()),
        Event::NodeDraining { node, on } => {
            let text = format!(
                "node {node} {}",
                if *on {
                    "asks its clients to move"
                } else {
                    "is back in service"
                }
            );
            EventLine {
                node: Some(node.0),
                ..of("node_draining", text)
            }
        }
        Event::ShareChanged { share } => EventLine {
            share: Some(share.0),
            ..of("share_changed", format!("share {share} was changed"))
        },
        Event::ShareMoved { share, owner } => {
            let text = format!("node {owner} owns share {share} now");
            EventLine {
                share: Some(share.0),
                node: Some(owner.0),
                ..of("share_moved", text)
            }
        }
        Event::ShareTrouble {
            share,
            node,
            trouble,
        } => {
            let text = match trouble {
                Some(trouble) => format!("share {share} at node {node}: {trouble}"),
                None => format!("share {share} is healthy again at node {node}"),
            };
            EventLine {
                share: Some(share.0),
                node: Some(node.0),
                ..of("share_trouble", text)
            }
        }
        Event::NodeAddresses { node } => EventLine {
            node: Some(node.0),
            ..of(
                "node_addresses",
                format!("the SMB addresses of node {node} have changed"),
            )
        },
        Event::PublicAddress {
            address,
            holder,
            is_there,
            next,
        } => {
            let text = match (holder, next) {
                (None, _) => format!("no node has the floating IP {address}"),
                (Some(holder), None) => {
                    let has = if *is_there { "has" } else { "takes" };
                    format!("node {holder} {has} the floating IP {address}")
                }
                (Some(holder), Some(next)) => {
                    format!("node {holder} releases the floating IP {address} for node {next}")
                }
            };
            EventLine {
                node: holder.map(|node| node.0),
                ..of("public_address", text)
            }
        }
        Event::ClientsLeft { node, clients } => EventLine {
            node: Some(node.0),
            ..of(
                "clients_left",
                format!(
                    "the {} clients at the floating IPs of node {node} have moved to another node",
                    clients.len()
                ),
            )
        },
        Event::ClientsBlocked { network } => of(
            "clients_blocked",
            format!("clients at {network} are blocked"),
        ),
        Event::UserChanged { name } => of("user_changed", format!("user {name} was changed")),
        Event::SettingsChanged => of(
            "settings_changed",
            "the cluster's settings were changed".to_owned(),
        ),
        Event::DomainChanged => of(
            "domain_changed",
            "the cluster's domain membership was changed".to_owned(),
        ),
        Event::GroupChanged { name } => of("group_changed", format!("group {name} was changed")),
        Event::SessionEnded { session, node } => {
            let text = format!("session {session} at node {node} was closed");
            EventLine {
                session: Some(session.to_string()),
                node: Some(node.0),
                ..of("session_ended", text)
            }
        }
        Event::OpenTaken {
            open,
            node,
            incarnation,
        } => {
            let text = format!("handle {open} was taken from node {node}");
            EventLine {
                open: Some(open.to_string()),
                node: Some(node.0),
                incarnation: Some(incarnation.0),
                ..of("open_taken", text)
            }
        }
        Event::OpenReclaimed { open, node } => {
            let text = format!("the client of handle {open} has reconnected to node {node}");
            EventLine {
                open: Some(open.to_string()),
                node: Some(node.0),
                ..of("open_reclaimed", text)
            }
        }
        Event::RenameInterrupted { open, node } => {
            let text = format!("node {node} checks an interrupted rename for handle {open}");
            EventLine {
                open: Some(open.to_string()),
                node: Some(node.0),
                ..of("rename_interrupted", text)
            }
        }
        Event::OpensExpired { opens } => of(
            "opens_expired",
            format!(
                "the clients of {} handles did not reconnect in time",
                opens.len()
            ),
        ),
        Event::LeaseBreak {
            file,
            nodes,
            current,
            new,
            ..
        } => {
            let text = format!(
                "a lease on file {} changes from {:#x} to {:#x}",
                words(file),
                current.0,
                new.0
            );
            EventLine {
                file: Some(words(file)),
                node: nodes.first().map(|node| node.0),
                ..of("lease_break", text)
            }
        }
        Event::OplockBreak {
            open,
            node,
            session,
            level,
            ..
        } => {
            let text = format!("the oplock of handle {open} at node {node} changes to {level:?}");
            EventLine {
                open: Some(open.to_string()),
                node: Some(node.0),
                session: Some(session.to_string()),
                ..of("oplock_break", text)
            }
        }
        Event::BreakFailed {
            failure,
            node,
            file,
            share,
            path,
            user,
            client,
        } => {
            let text = format!(
                "client {client} (user {user}) {}: {path} on share {share}",
                became(*failure)
            );
            EventLine {
                file: Some(words(file)),
                node: Some(node.0),
                share: Some(share.0),
                ..of("break_failed", text)
            }
        }
        Event::WritesLost {
            open,
            node,
            share,
            path,
            ..
        } => EventLine {
            open: Some(open.to_string()),
            node: Some(node.0),
            share: Some(share.0),
            ..of("writes_lost", format!("writes to {path} may be lost"))
        },
        Event::HandleLost(lost) => EventLine {
            open: Some(lost.open.to_string()),
            node: Some(lost.client.node.0),
            share: Some(lost.share.0),
            ..of(
                "handle_lost",
                format!("a handle for {} was lost: {}", lost.path, lost.cause),
            )
        },
        Event::DeleteDue { delete } => {
            let text = format!("node {} has to remove {}", delete.node, delete.path);
            let (file, node, share) = (
                Some(words(&delete.file)),
                Some(delete.node.0),
                Some(delete.share.0),
            );
            EventLine {
                file,
                node,
                share,
                ..of("delete_due", text)
            }
        }
        Event::FileChanged { file } => EventLine {
            file: Some(words(file)),
            ..of(FILE_CHANGED, format!("file {} changed", words(file)))
        },
    }
}

fn storage_changed(name: &str, owner: Option<NodeId>, line: EventLine) -> EventLine {
    let state = owner.map_or("no owner".to_owned(), |it| {
        format!("node {it} as its owner")
    });
    EventLine {
        kind: "storage_changed".to_owned(),
        text: format!("storage {name} has changed, and has {state}"),
        node: owner.map(|it| it.0),
        ..line
    }
}

fn files_blocked(node: NodeId, on: bool, line: EventLine) -> EventLine {
    let (kind, state) = match on {
        true => ("files_blocked", "are blocked: it is not fenced"),
        false => ("files_released", "are released"),
    };
    EventLine {
        kind: kind.to_owned(),
        text: format!("the files that node {node} could write {state}"),
        node: Some(node.0),
        ..line
    }
}

pub(crate) fn became(failure: BreakFailure) -> &'static str {
    match failure {
        BreakFailure::Unreachable => {
            "acknowledged a break on none of its channels and was disconnected"
        }
        BreakFailure::Downgraded => "did not answer a break in time and lost its cache permission",
        BreakFailure::Revoked => "did not answer a break in time and lost its handles",
    }
}

pub(crate) fn words(file: &FileKey) -> String {
    format!(
        "{:x}:{:x}:{:x}:{:x}",
        file.volume, file.inode, file.generation, file.stream
    )
}
