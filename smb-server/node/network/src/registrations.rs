//! Witness registrations of the whole cluster, and what an operator wants done with them.
//!
//! A registration lives with its client's connection, at one node. Who looks asks every live node
//! for its table; who wants something done has every live node do it. Both go over the nodes' own
//! connections, and through no log: docs/design/rpc.md, Witness registrations.

use std::{collections::VecDeque, net::IpAddr, sync::Arc, time::Duration};

use admin_api::witness::{Found, NotifyResult, RegistrationView, ToldAt};
use holdfast_base::peers::{self, PagedCall, PeerCall, PeerError, Replies};
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{Node, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use witness::{Address, ClusterEvent, WitnessService, table::RegistrationView as TableView};

/// Longest wait for one answer of one node.
const ASK_MAX: Duration = Duration::from_secs(2);
/// Longest wait until every live node has done what was wanted; a node that falls silent is
/// declared dead before.
const DO_MAX: Duration = Duration::from_secs(10);
/// Pause before a node that did not answer is asked again.
const ASK_PAUSE: Duration = Duration::from_millis(100);
/// An answer has at most so many registrations.
const PAGE_REGISTRATIONS: usize = 256;
/// Requests that a node remembers, so that one that comes twice is carried out once.
const REMEMBERED_MAX: usize = 1024;

/// An address in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressWord {
    /// The address.
    pub ip: IpAddr,
    /// It serves.
    pub online: bool,
}

/// What every node does with its registrations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// CLIENT_MOVE to a client's registrations, and to those that it makes in the next 30 s.
    Move {
        /// The client computer.
        client: String,
        /// Where to.
        to: Vec<AddressWord>,
    },
    /// SHARE_MOVE to those that have registered for a share.
    MoveShare {
        /// The share.
        share: String,
        /// Only this client.
        client: Option<String>,
        /// Where to.
        to: Vec<AddressWord>,
    },
    /// Ends registrations; waiting calls are answered, so that clients register anew.
    Unregister {
        /// Of this client.
        client: Option<String>,
        /// The one of this number.
        id: Option<String>,
    },
    /// CLIENT_MOVE to some of a node's clients: a share that they use is not served there.
    LeaveNode {
        /// The node's addresses.
        from: Vec<IpAddr>,
        /// The clients' addresses.
        clients: Vec<IpAddr>,
        /// Where to.
        to: Vec<AddressWord>,
    },
    /// RESOURCE_CHANGE to those that have registered for an address.
    NotifyState {
        /// The address.
        address: IpAddr,
        /// What is said of it.
        available: bool,
        /// Only this client.
        client: Option<String>,
    },
    /// IP_CHANGE to those that want to know.
    NotifyAddresses {
        /// The addresses.
        addresses: Vec<AddressWord>,
        /// Only this client.
        client: Option<String>,
    },
}

/// What nodes ask each other, as JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistrationsRequest {
    /// Lists one page.
    List {
        /// The id of the last registration of the previous page.
        after: Option<String>,
    },
    /// Carries out a request.
    Do {
        /// A repeated id is carried out once.
        id: String,
        /// What to do.
        request: Request,
    },
}

/// The answer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// One page of the list.
    Page {
        /// In the order of their ids.
        registrations: Vec<RegistrationView>,
        /// Another page follows.
        more: bool,
    },
    /// The request was carried out.
    Done {
        /// The number that it applied to.
        registrations: usize,
    },
    /// The request is invalid.
    Nonsense,
}

/// Requests that were carried out here, with how many registrations they were for.
type Remembered = VecDeque<(String, usize)>;

/// The registrations of the cluster, from one of its nodes.
pub struct Registrations {
    store: Store,
    service: Arc<WitnessService>,
    remembered: Mutex<Remembered>,
}

impl Registrations {
    /// Over a node's store and its witness.
    #[must_use]
    pub fn new(store: Store, service: Arc<WitnessService>) -> Arc<Self> {
        Arc::new(Self {
            store,
            service,
            remembered: Mutex::default(),
        })
    }

    /// The registrations of every live node.
    pub async fn list(&self) -> Found {
        let ask = |node| {
            peers::ask_pages(
                &self.store,
                node,
                RegistrationsRequest::List { after: None },
                ASK_MAX,
            )
        };
        let Replies { answered, missing } = Replies::gather(self.live(), ask).await;
        Found {
            registrations: answered.into_iter().flat_map(|(_, all)| all).collect(),
            unanswered: missing,
        }
    }

    /// Has every live node carry out a request, and waits until each has, or is declared dead: then
    /// its registrations are gone anyway.
    pub async fn carry_out(&self, request: &Request) -> NotifyResult {
        let id = uuid::Uuid::new_v4().to_string();
        let done = Replies::gather(self.live(), |node| self.have_done(node, &id, request)).await;
        let told = |(node, count): (NodeId, Option<usize>)| {
            Some(ToldAt {
                node: node.0,
                registrations: count?,
            })
        };
        let nodes: Vec<ToldAt> = done.answered.into_iter().filter_map(told).collect();
        NotifyResult {
            registrations: nodes.iter().map(|node| node.registrations).sum(),
            nodes,
            unanswered: done.missing,
            owner: None,
        }
    }

    fn live(&self) -> Vec<NodeId> {
        self.store.with_state(|state| {
            state
                .nodes()
                .filter(|node| node.is_live())
                .map(|node| node.id)
                .collect()
        })
    }

    /// `None`: the node has died meanwhile.
    async fn have_done(
        &self,
        node: NodeId,
        id: &str,
        request: &Request,
    ) -> Result<Option<usize>, PeerError> {
        let deadline = Instant::now() + DO_MAX;
        loop {
            let question = RegistrationsRequest::Do {
                id: id.to_owned(),
                request: request.clone(),
            };
            let error = match self.ask(node, question).await {
                Ok(Reply::Done { registrations }) => return Ok(Some(registrations)),
                Ok(Reply::Page { .. } | Reply::Nonsense) => {
                    return Err(PeerError::Unexpected(node));
                }
                Err(error) => error,
            };
            if !self
                .store
                .with_state(|state| state.node(node).is_some_and(Node::is_live))
            {
                return Ok(None);
            }
            if !error.is_transient() || Instant::now() > deadline {
                return Err(error);
            }
            tokio::time::sleep(ASK_PAUSE).await;
        }
    }

    async fn ask(&self, node: NodeId, question: RegistrationsRequest) -> Result<Reply, PeerError> {
        if node == self.store.node() {
            return Ok(self.answer(question));
        }
        peers::ask(&self.store, node, &question, ASK_MAX).await
    }

    /// Answers a node's request from this node's witness.
    pub fn answer(&self, question: RegistrationsRequest) -> Reply {
        match question {
            RegistrationsRequest::List { after } => self.page(after.as_deref()),
            RegistrationsRequest::Do { id, request } => Reply::Done {
                registrations: self.do_once(id, &request),
            },
        }
    }

    fn page(&self, after: Option<&str>) -> Reply {
        let node = self.store.node();
        let after = match after.map(str::parse).transpose() {
            Ok(after) => after,
            Err(_) => return Reply::Nonsense,
        };
        let views = self.service.registrations_after(after, PAGE_REGISTRATIONS);
        let is_full = views.len() == PAGE_REGISTRATIONS;
        let views = views
            .into_iter()
            .map(|view| registration_view(node, view, &self.service));
        let (registrations, more) = peers::first_page(views);
        Reply::Page {
            registrations,
            more: more || is_full,
        }
    }

    fn do_once(&self, id: String, request: &Request) -> usize {
        let mut remembered = self.remembered.lock();
        if let Some((_, registrations)) = remembered.iter().find(|(known, _)| *known == id) {
            return *registrations;
        }
        let registrations = carry_out_here(&self.service, request);
        if remembered.len() >= REMEMBERED_MAX {
            remembered.pop_front();
        }
        remembered.push_back((id, registrations));
        registrations
    }
}

fn carry_out_here(service: &WitnessService, request: &Request) -> usize {
    match request {
        Request::Move { client, to } => service.raise(&ClusterEvent::ClientMove {
            client: client.clone(),
            destinations: addresses(to),
        }),
        Request::MoveShare { share, client, to } => {
            let (share, client) = (share.clone(), client.clone());
            service.raise(&ClusterEvent::ShareMove {
                share,
                client,
                destinations: addresses(to),
            })
        }
        Request::LeaveNode { from, clients, to } => service.raise(&ClusterEvent::LeaveNode {
            from: from.clone(),
            clients: clients.clone(),
            destinations: addresses(to),
        }),
        Request::Unregister { client, id } => {
            let by_client = client
                .as_deref()
                .map_or(0, |client| service.unregister_client(client));
            let id = id.as_deref().and_then(|id| id.parse().ok());
            by_client + usize::from(id.is_some_and(|id| service.unregister_one(id)))
        }
        Request::NotifyState {
            address,
            available,
            client,
        } => service.force_change(client.as_deref(), *address, *available),
        Request::NotifyAddresses {
            addresses: list,
            client,
        } => service.raise(&ClusterEvent::AddressChange {
            client: client.clone(),
            addresses: addresses(list),
        }),
    }
}

fn addresses(words: &[AddressWord]) -> Vec<Address> {
    words
        .iter()
        .map(|word| Address {
            ip: word.ip,
            is_online: word.online,
        })
        .collect()
}

fn registration_view(node: NodeId, view: TableView, service: &WitnessService) -> RegistrationView {
    let state = match (view.is_moving, view.is_waiting) {
        (true, _) => "moving",
        (false, true) => "waiting",
        (false, false) => "away",
    };
    RegistrationView {
        node: node.0,
        id: view.id.to_string(),
        client: view.client_name,
        net_name: view.net_name,
        address: view.ip_address,
        share: view.share_name,
        version: if view.version >= witness::interface::VERSION_2 {
            2
        } else {
            1
        },
        ip_notification: view.ip_notification,
        state: state.to_owned(),
        sent: view.sent,
        queued: view.queued,
        client_address: service.client_address(view.id),
    }
}

impl PeerCall for RegistrationsRequest {
    const NAME: &str = "witness";
    type Reply = Reply;
}

impl PagedCall for RegistrationsRequest {
    type Item = RegistrationView;

    fn follow(
        &self,
        page: Self::Reply,
        items: &mut Vec<RegistrationView>,
    ) -> Result<Option<Self>, &'static str> {
        let Reply::Page {
            registrations,
            more,
        } = page
        else {
            return Err("it is no list of registrations");
        };
        let after = registrations
            .last()
            .filter(|_| more)
            .map(|last| last.id.clone());
        items.extend(registrations);
        Ok(after.is_some().then_some(Self::List { after }))
    }
}
