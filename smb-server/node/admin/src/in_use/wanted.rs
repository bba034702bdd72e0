//! Which sessions and handles a filter selects.

use std::net::SocketAddr;

use admin_api::in_use::{Filter, place_of};
use axum::http::StatusCode;
use persistence_model::{Network, NodeId, Open, Session, State as Records, client_ip, fold_path};
use smb_types::upcase::upcase;

use super::views::client_of;
use crate::Problem;

/// A filter whose words have been understood.
pub(super) struct Wanted {
    user: Option<String>,
    client: Option<Client>,
    node: Option<NodeId>,
    share: Option<String>,
    path: Option<String>,
    is_partial: bool,
    away: bool,
    pub(super) limit: usize,
}

enum Client {
    Network(Network),
    /// With its port, as the lists show it.
    Connection(SocketAddr),
}

impl Wanted {
    pub(super) fn of(filter: &Filter) -> Result<Self, Problem> {
        let client = |text: &str| match text.parse() {
            Ok(address) => Ok(Client::Connection(address)),
            Err(_) => network(text).map(Client::Network),
        };
        let (share, path) = place_of(filter.share.as_deref(), filter.path.as_deref());
        Ok(Self {
            user: filter.user.as_deref().map(upcase),
            client: filter.client.as_deref().map(client).transpose()?,
            node: filter.node.map(NodeId),
            share: share.as_deref().map(upcase),
            path: path.as_deref().map(fold_path),
            is_partial: filter.partial,
            away: filter.away,
            limit: filter.limit.unwrap_or(usize::MAX),
        })
    }

    /// A text that is the whole name of one object does not also select others as a part.
    fn fits_name(&self, wanted: &str, name: &str, is_known: impl Fn() -> bool) -> bool {
        let name = upcase(name);
        name == wanted || (self.is_partial && name.contains(wanted) && !is_known())
    }

    fn fits_user(&self, records: &Records, name: &str, sid: &smb_types::Sid) -> bool {
        self.user.as_ref().is_none_or(|user| {
            let is_known = || records.user_by_name(user).is_some();
            self.fits_name(user, name, is_known) || *user == sid.to_string()
        })
    }

    fn fits_client(&self, address: &str) -> bool {
        self.client.as_ref().is_none_or(|client| match client {
            Client::Network(network) => client_ip(address).is_some_and(|ip| network.contains(ip)),
            Client::Connection(wanted) => address.parse() == Ok(*wanted),
        })
    }

    pub(super) fn fits_session(&self, records: &Records, session: &Session) -> bool {
        let on_share = || {
            records
                .opens_of_session(session.id)
                .any(|open| self.fits_place(records, open))
        };
        !self.away
            && self.node.is_none_or(|node| node == session.node)
            && self.fits_user(records, &session.user_name, &session.user)
            && self.fits_client(&session.client_address)
            && ((self.share.is_none() && self.path.is_none()) || on_share())
    }

    fn fits_place(&self, records: &Records, open: &Open) -> bool {
        let share = || records.share(open.share).map_or("", |it| &it.name);
        let on_share = |wanted: &String| {
            self.fits_name(wanted, share(), || records.share_by_name(wanted).is_some())
        };
        let beneath = |path: &String| {
            let own = fold_path(&open.path);
            if self.is_partial {
                // Lists show a path behind its share.
                return own.contains(path)
                    || (path.contains('\\')
                        && format!("{}\\{own}", upcase(share())).contains(path));
            }
            let rest = own.strip_prefix(path.as_str());
            path.is_empty()
                || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['\\', ':']))
        };
        self.share.as_ref().is_none_or(on_share) && self.path.as_ref().is_none_or(beneath)
    }

    pub(super) fn fits(&self, records: &Records, open: &Open) -> bool {
        let client = client_of(records, open);
        (!self.away || open.is_detached())
            && self
                .node
                .is_none_or(|node| open.owner.is_some_and(|owner| owner.node == node))
            && self.fits_user(records, client.user, &open.user)
            && self.fits_client(client.address)
            && self.fits_place(records, open)
    }
}

pub(super) fn network(text: &str) -> Result<Network, Problem> {
    text.parse()
        .map_err(|wrong| Problem::new(StatusCode::BAD_REQUEST, wrong))
}
