//! Sends the recorded requests in their order. Where the recording has an answer or a break, it
//! waits for the cluster's, so requests overlap as they did.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use smb_proto::frame::Element;
use smb_proto::header::UNSOLICITED_MESSAGE_ID;
use smb_proto::message::negotiate::NegotiateRequest;
use smb_proto::message::oplock_break::OplockBreakResponse;
use smb_proto::message::session_setup::SessionSetupRequest;
use smb_proto::{Command, Header, HeaderFlags};
use smb_types::{Guid, NtStatus};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::capture::{Ends, Event};
use super::scene::{EARLIER_SHARE, Shares};
use super::{Difference, Report, answer, ids::Ids};
use crate::client::{ClientIdentity, Reply, Session, Tree, random};
use crate::cluster::Cluster;

/// Longer than a break that is not acknowledged.
const ANSWER_WAIT: Duration = Duration::from_secs(45);
/// For breaks and notifications, whose cause may not be in the recording.
const NOTICE_WAIT: Duration = Duration::from_secs(5);

/// A request that the cluster has got.
struct Sent {
    kind: &'static str,
    about: String,
    message_id: u64,
    reply: oneshot::Receiver<Reply>,
}

/// All keys are the recording's.
struct Player<'a> {
    cluster: &'a Cluster,
    shares: Shares,
    report: Report,
    ids: Ids,
    /// Each address of a server stands for another node.
    nodes: BTreeMap<IpAddr, usize>,
    machines: BTreeMap<IpAddr, Guid>,
    /// The ClientGuid and the PreviousSessionId of a connection.
    guids: BTreeMap<Ends, Guid>,
    previous: BTreeMap<Ends, u64>,
    /// By session and connection. Each has a connection of its own.
    channels: BTreeMap<(u64, Ends), (Session, ClientIdentity)>,
    /// The last packet with a message on each connection.
    last_packets: BTreeMap<Ends, u64>,
    trees: BTreeMap<(u64, u32), u32>,
    /// By connection and message id.
    sent: BTreeMap<(Ends, u64), Sent>,
    /// The message id of each async id.
    async_ids: BTreeMap<(Ends, u64), u64>,
    breaks: Vec<mpsc::UnboundedReceiver<OplockBreakResponse>>,
}

pub(super) async fn play(
    cluster: &Cluster,
    events: &[Event],
    shares: Shares,
    report: Report,
) -> anyhow::Result<Report> {
    let messages = events.iter().filter(|event| !event.is_end());
    let mut player = Player {
        cluster,
        shares,
        report,
        ids: Ids::default(),
        nodes: BTreeMap::new(),
        machines: BTreeMap::new(),
        guids: BTreeMap::new(),
        previous: BTreeMap::new(),
        channels: BTreeMap::new(),
        last_packets: messages
            .clone()
            .map(|event| (event.ends, event.packet))
            .collect(),
        trees: BTreeMap::new(),
        sent: BTreeMap::new(),
        async_ids: BTreeMap::new(),
        breaks: Vec::new(),
    };
    // A connection from before the recording has the ClientGuid of its machine's later ones.
    for event in messages {
        let elements = event.elements();
        elements.iter().for_each(|it| _ = player.ids.survey(it));
        if let Some(first) = elements.first()
            && first.header.command == Command::Negotiate
            && let Ok(request) = NegotiateRequest::decode(&first.bytes)
        {
            player.guids.insert(event.ends, request.client_guid);
            player
                .machines
                .entry(event.ends.0.ip())
                .or_insert(request.client_guid);
        }
    }
    for (number, event) in (1..).zip(events) {
        let elements = event.elements();
        match elements.first() {
            None if event.is_end() => player.sever(|ends| ends == event.ends),
            None => player.report.skip("messages that are malformed or cut off"),
            Some(first) if first.header.is_response() => {
                for element in &elements {
                    player.expect(event, element).await;
                }
            }
            Some(_) => player.send(event, &elements).await?,
        }
        if number % 10_000 == 0 {
            eprintln!("{number} of {} messages", events.len());
        }
    }
    player.sever(|_| true);
    Ok(player.report)
}

impl Player<'_> {
    fn sever(&self, is_over: impl Fn(Ends) -> bool) {
        let over = self.channels.iter().filter(|((_, ends), _)| is_over(*ends));
        over.for_each(|(_, (session, _))| session.connection.sever());
    }

    /// Logs on, or binds a further channel, at the first request: logons cannot be replayed.
    async fn channel(&mut self, id: u64, ends: Ends) -> anyhow::Result<Session> {
        if let Some((session, _)) = self.channels.get(&(id, ends)) {
            return Ok(session.clone());
        }
        let of = |id| {
            self.channels
                .iter()
                .filter(move |(key, _)| key.0 == id)
                .map(|(_, it)| it)
        };
        let ((session, breaks), identity) = match of(id).find(|(it, _)| !it.connection.is_closed())
        {
            Some((first, identity)) => (
                first.bind(first.connection.peer(), identity).await?,
                identity.clone(),
            ),
            None => {
                let machine = self
                    .machines
                    .entry(ends.0.ip())
                    .or_insert_with(|| Guid(random()));
                let identity = ClientIdentity {
                    client_guid: *self.guids.get(&ends).unwrap_or(machine),
                    ..self.cluster.identity()
                };
                let next = self.nodes.len() % self.cluster.nodes.len();
                let node = &self.cluster.nodes[*self.nodes.entry(ends.1.ip()).or_insert(next)];
                let previous = self.previous.get(&ends).and_then(|id| of(*id).next());
                let previous = previous.map_or(0, |(session, _)| session.session_id);
                (
                    Session::connect(node.smb, &identity, previous).await?,
                    identity,
                )
            }
        };
        self.breaks.push(breaks);
        self.channels
            .insert((id, ends), (session.clone(), identity));
        Ok(session)
    }

    /// The header of a request for the cluster. None: it cancels what was not sent.
    async fn header(
        &mut self,
        session: &Session,
        ends: Ends,
        recorded: &Header,
    ) -> anyhow::Result<Option<Header>> {
        if recorded.command == Command::Cancel {
            let by_async_id = recorded
                .async_id()
                .and_then(|id| self.async_ids.get(&(ends, id)));
            let sent = self
                .sent
                .get(&(ends, *by_async_id.unwrap_or(&recorded.message_id)));
            return Ok(sent.map(|sent| Header::request(Command::Cancel, sent.message_id)));
        }
        let (mut header, tree) = (recorded.clone(), (recorded.session_id, recorded.tree_id()));
        header.flags = header.flags.without(HeaderFlags::DFS_OPERATIONS);
        if tree.1 != 0 && !header.is_related() && header.command != Command::TreeConnect {
            let own = match self.trees.get(&tree) {
                Some(own) => *own,
                None => {
                    Tree::connect(session, &self.cluster.net_name, self.share(recorded))
                        .await?
                        .tree_id
                }
            };
            self.trees.insert(tree, own);
            header.set_tree_id(own);
        }
        Ok(Some(header))
    }

    fn share(&self, request: &Header) -> &str {
        let share = self.shares.get(&(request.session_id, request.tree_id()));
        share.map_or(EARLIER_SHARE, String::as_str)
    }

    async fn send(&mut self, event: &Event, elements: &[Element]) -> anyhow::Result<()> {
        let (ends, first) = (event.ends, &elements[0]);
        if first.header.command == Command::SessionSetup {
            let previous =
                SessionSetupRequest::decode(&first.bytes).map(|it| it.previous_session_id);
            self.previous
                .extend(previous.ok().filter(|id| *id != 0).map(|id| (ends, id)));
        }
        if first.header.command == Command::SessionSetup || first.header.session_id == 0 {
            self.report.skip("requests of negotiations and logons");
            return Ok(());
        }
        let is_pipe = self.share(&first.header) == "ipc$";
        let bodies = elements
            .iter()
            .map(|element| self.ids.translate(element, is_pipe));
        let bodies = bodies.collect::<Result<Vec<_>, _>>();
        let Ok(bodies) = bodies.inspect_err(|reason| self.report.skip(reason)) else {
            return Ok(());
        };
        if answer::describe(first).0 == "Reconnect" {
            // The connection to a node that has died has no recorded end.
            self.sever(|other| self.last_packets[&other] < event.packet);
        }
        let session = self.channel(first.header.session_id, ends).await?;
        let mut requests = Vec::new();
        for (element, body) in elements.iter().zip(bodies) {
            let Some(header) = self.header(&session, ends, &element.header).await? else {
                return Ok(());
            };
            requests.push((header, body));
        }
        // On a connection that the cluster has closed, each request shows as unanswered.
        let mut sent = session
            .connection
            .send_compound(requests)
            .await
            .unwrap_or_default()
            .into_iter();
        for element in elements
            .iter()
            .filter(|it| it.header.command != Command::Cancel)
        {
            let (message_id, reply) = sent.next().unwrap_or_else(|| (0, oneshot::channel().1));
            let (kind, about) = answer::describe(element);
            self.sent.insert(
                (ends, element.header.message_id),
                Sent {
                    kind,
                    about,
                    message_id,
                    reply,
                },
            );
        }
        Ok(())
    }

    async fn expect(&mut self, event: &Event, recorded: &Element) {
        let header = &recorded.header;
        if header.message_id == UNSOLICITED_MESSAGE_ID {
            let any = std::future::poll_fn(|context| {
                let mut polls = self.breaks.iter_mut().map(|it| it.poll_recv(context));
                polls
                    .find(|it| matches!(it, std::task::Poll::Ready(Some(_))))
                    .unwrap_or(std::task::Poll::Pending)
            });
            let own = timeout(NOTICE_WAIT, any)
                .await
                .map_or("nothing", |_| "a break");
            return self.compare(event, ("Break", ""), "a break".to_owned(), own.to_owned());
        }
        if let Some(id) = header
            .async_id()
            .filter(|_| header.status() == NtStatus::PENDING)
        {
            self.async_ids.insert((event.ends, id), header.message_id);
            return;
        }
        let Some(sent) = self.sent.remove(&(event.ends, header.message_id)) else {
            return;
        };
        let wait = if header.command == Command::ChangeNotify {
            NOTICE_WAIT
        } else {
            ANSWER_WAIT
        };
        let own = match timeout(wait, sent.reply).await {
            Ok(Ok(own)) => {
                self.ids.learn(recorded, &own);
                if header.command == Command::TreeConnect && own.status() == NtStatus::SUCCESS {
                    self.trees
                        .insert((header.session_id, header.tree_id()), own.header.tree_id());
                }
                answer::essence(&own.header, &own.message)
            }
            Ok(Err(_)) => "the connection is closed".to_owned(),
            Err(_) => "no answer".to_owned(),
        };
        self.compare(
            event,
            (sent.kind, &sent.about),
            answer::essence(header, &recorded.bytes),
            own,
        );
    }

    fn compare(
        &mut self,
        event: &Event,
        (kind, about): (&str, &str),
        recorded: String,
        replayed: String,
    ) {
        if recorded == replayed {
            *self.report.same.entry(kind.to_owned()).or_default() += 1;
        } else {
            let (packet, request) = (
                event.packet,
                format!("{kind} {about}").trim_end().to_owned(),
            );
            self.report.differences.push(Difference {
                packet,
                request,
                recorded,
                replayed,
            });
        }
    }
}
