//! One message from the socket to its response: signatures, then element after element through the
//! checks of MS-SMB2 3.3.5.2.
//!
//! Knows nothing of the commands' meaning.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use smb_auth::SigningKey;
use smb_proto::{Command, HEADER_SIZE, Header, HeaderFlags, Routing};
use smb_types::{Dialect, NtStatus};
use tokio::sync::OwnedSemaphorePermit;
use tracing::Instrument as _;

use super::{
    RequestContext,
    carry_out::{carry_out, count},
    context::Chain,
    memory,
    verify::Verified,
};
use crate::{
    error::{Disconnect, Refusal},
    fs::parent_lease,
    metrics as names,
    send::{
        Response,
        response::SignWith,
        seal::{self, Outgoing},
    },
    state::{Connection, Request, Server, Session, SessionState, memory_budget::Reservation},
};

/// How often a held request looks whether the node may answer again.
const HOLD_POLL: Duration = Duration::from_millis(10);
/// "The session is not set up yet" as Windows says it (SEC_E_INVALID_TOKEN's neighbour in NTSTATUS
/// form).
const SESSION_IN_PROGRESS: NtStatus = NtStatus(0x8009_0302);

/// One element of a message, with its entry in the request table.
#[derive(Debug)]
pub(crate) struct Element {
    pub(crate) header: Header,
    pub(crate) range: Range<usize>,
    pub(crate) request: Arc<Request>,
}

/// A message as the reader hands it over: decrypted, its ids taken from the window.
#[derive(Debug)]
pub(crate) struct Received {
    /// From the first SMB2 header on.
    pub(crate) bytes: BytesMut,
    pub(crate) elements: Vec<Element>,
    /// The session whose keys decrypted it.
    pub(crate) decrypted_by: Option<Arc<Session>>,
    /// Its part of the memory budget.
    pub(crate) memory: Option<Reservation>,
}

/// Answers one message. The connection ends if it deserves that.
pub(crate) async fn serve(
    server: Arc<Server>,
    connection: Arc<Connection>,
    received: Received,
    permit: Option<OwnedSemaphorePermit>,
) {
    let requests = evaluated(received.elements.iter().map(|it| Arc::clone(&it.request)));
    if let Err(because) = answer(&server, &connection, received, permit).await {
        connection.disconnect(because);
    }
    for request in requests {
        connection.remove_request(&request);
    }
}

/// Evaluates all items now. A single item needs no allocation.
fn evaluated<T>(mut items: impl Iterator<Item = T>) -> Evaluated<T> {
    items.next().into_iter().chain(Vec::from_iter(items))
}

type Evaluated<T> = std::iter::Chain<std::option::IntoIter<T>, std::vec::IntoIter<T>>;

async fn answer(
    server: &Arc<Server>,
    connection: &Arc<Connection>,
    received: Received,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<(), Disconnect> {
    let Received {
        mut bytes,
        elements,
        decrypted_by,
        memory,
    } = received;
    // In place, while the message is not shared yet.
    let verified = elements.iter().map(|Element { header, range, .. }| {
        let message = &mut bytes[range.clone()];
        Verified::of((server, connection), header, message, decrypted_by.as_ref())
    });
    let mut refusal = Ok(());
    let verified = evaluated(verified.filter_map(|it| it.map_err(|e| refusal = Err(e)).ok()));
    refusal?;
    let mut bytes = bytes.freeze();
    let last = elements.len().saturating_sub(1);
    let mut ctx: Option<RequestContext> = None;
    let mut held = (permit, memory);
    for (index, (element, verified)) in elements.into_iter().zip(verified).enumerate() {
        let message = slice_of(&mut bytes, element.range, index == last);
        // MS-SMB2 3.3.5.2.7.1
        // An unrelated request takes nothing over from those before it, and neither do those
        // related to it.
        let unrelated = !element.header.is_related();
        let mut current = match ctx.take() {
            None => {
                let sealed_by = decrypted_by.clone();
                new_context(
                    server,
                    connection,
                    element.header,
                    element.request,
                    message,
                    sealed_by,
                    std::mem::take(&mut held),
                )
            }
            Some(earlier) => RequestContext {
                header: element.header,
                request: element.request,
                message,
                session: None,
                tree: None,
                counted: None,
                silent_until: None,
                is_overloading: false,
                ..earlier
            },
        };
        if unrelated {
            current.chain = Chain::default();
        }
        current.is_first = index == 0;
        current.is_last = index == last;
        current.signed = verified.signed_with().is_some();
        current.verified = verified;
        let span = span_of(&current);
        one(&mut current).instrument(span).await?;
        ctx = Some(current);
    }
    let Some(mut ctx) = ctx else { return Ok(()) };
    let finished = std::mem::take(&mut ctx.finished);
    respond(connection, finished, decrypted_by.as_deref()).await
}

/// Sends the responses to one message.
async fn respond(
    connection: &Connection,
    mut finished: Vec<Outgoing>,
    decrypted_by: Option<&Session>,
) -> Result<(), Disconnect> {
    if finished.is_empty() {
        return Ok(());
    }
    // MS-SMB2 3.3.4.1.3
    // Responses need not be compounded, and over SMB Direct they may not fit into one message.
    if let Some(rdma) = connection.transport.rdma() {
        let bytes = |one: &Outgoing| HEADER_SIZE + one.response.body().len() + 8;
        while finished.len() > 1
            && finished.iter().map(bytes).sum::<usize>() > rdma.payload_bytes_max()
        {
            let frame = seal::frame(connection, vec![finished.remove(0)], decrypted_by)?;
            let _ = connection.send(frame).await;
        }
    }
    // MS-SMB2 3.3.4.1.4
    // The message decides, not its elements. Where encryption is demanded, plain requests get no
    // further than a plain refusal.
    let frame = seal::frame(connection, finished, decrypted_by)?;
    // A connection that has gone needs no answer.
    let _ = connection.send(frame).await;
    Ok(())
}

/// Names a request in log lines as a capture of its connection would.
fn span_of(ctx: &RequestContext) -> tracing::Span {
    tracing::debug_span!("request", client = %ctx.connection.peer, id = ctx.header.message_id)
}

/// The last request alone keeps the message's memory, so that it can free it early.
fn slice_of(message: &mut Bytes, range: std::ops::Range<usize>, is_last: bool) -> Bytes {
    match is_last {
        true => std::mem::take(message).slice(range),
        false => message.slice(range),
    }
}

fn new_context(
    server: &Arc<Server>,
    connection: &Arc<Connection>,
    header: Header,
    request: Arc<Request>,
    message: Bytes,
    sealed_by: Option<Arc<Session>>,
    (permit, memory): (Option<OwnedSemaphorePermit>, Option<Reservation>),
) -> RequestContext {
    RequestContext {
        server: Arc::clone(server),
        connection: Arc::clone(connection),
        session: None,
        tree: None,
        header,
        message,
        request,
        sealed_by,
        signed: false,
        verified: Verified::default(),
        is_first: true,
        is_last: true,
        chain: Chain::default(),
        finished: Vec::new(),
        changed_directories: parent_lease::Changes::default(),
        counted: None,
        silent_until: None,
        permit,
        memory,
        debt: None,
        is_overloading: false,
        doom: None,
    }
}

/// Answers one element and queues its response behind those before it.
async fn one(ctx: &mut RequestContext) -> Result<(), Disconnect> {
    let started = ctx.server.clock.instant();
    let command = ctx.header.command;
    hold(ctx).await?;
    let mut admitted = admit(ctx)?;
    if let Some(session) = &ctx.session
        && session.awaits_proof()
        && ctx.verified.has_key()
        && admitted.is_ok()
    {
        admitted = Box::pin(super::session_setup::confirm(ctx, session)).await;
    }
    // The key is kept from before the handler: LOGOFF takes the session away and is signed all the
    // same.
    let key = response_key(ctx);
    let is_rdma = ctx.connection.transport.rdma().is_some();
    let invalidate = is_rdma
        .then(|| super::rdma::key_to_invalidate(ctx))
        .flatten();
    let result = match admitted {
        Ok(()) => within_budget(ctx).await,
        Err(refusal) => Err(refusal),
    };
    if let Some(because) = ctx.doom.take() {
        return Err(because);
    }
    let mut response = match result {
        Ok(response) => response,
        Err(refusal) if refusal.status == NtStatus::CONNECTION_DISCONNECTED => {
            return Err(Disconnect::because(refusal.because));
        }
        Err(refusal) => {
            ctx.log_refusal(&refusal);
            Response::refused(&refusal, ctx.connection.dialect())
        }
    };
    response.invalidate = invalidate;
    if command == Command::Create && response.status.is_error() {
        ctx.chain.failed = Some(response.status);
        ctx.chain.file_id = None;
    }
    if response.status.is_error() {
        metrics::counter!(names::REFUSALS, "status" => response.status.name().unwrap_or("other"))
            .increment(1);
    }
    if let Some(session) = ctx.session.as_ref().filter(|_| command != Command::Echo) {
        session.used(ctx.server.age_s(started));
    }
    ctx.chain.tree = ctx.tree.clone().or(ctx.chain.tree.take());
    if !seal::has_room(&ctx.finished, &response) {
        let sent = Box::pin(ctx.flush_finished()).await;
        sent.map_err(|refusal| Disconnect::because(refusal.because))?;
    }
    let bytes = (ctx.message.len() as u64, response.body().len() as u64);
    if let Some(debt) = ctx.debt.take() {
        Box::pin(memory::release_and_wait(ctx, &debt)).await;
    }
    // Nothing is said while another node may already speak for this one.
    hold(ctx).await?;
    queue(ctx, response, key);
    count(ctx, bytes, ctx.server.clock.instant() - started);
    ctx.counted = None;
    Ok(())
}

/// Carries a request out as soon as there is memory for its response.
async fn within_budget(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let memory = memory::for_response(ctx).await?;
    let mut response = match ctx.connection.transport.rdma() {
        Some(_) => Box::pin(over_rdma(ctx)).await?,
        None => carry_out(ctx).await?,
    };
    // A short response counts with its request, and so does not make its compound go out in parts.
    response.memory = memory.filter(|_| response.body_end().capacity() > memory::SHORT_BYTES_MAX);
    Ok(response)
}

async fn over_rdma(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let connection = Arc::clone(&ctx.connection);
    match connection.transport.rdma() {
        Some(rdma) => super::rdma::carry_out_over(ctx, rdma).await,
        None => carry_out(ctx).await,
    }
}

/// Makes the response header and puts the response behind those of earlier elements.
fn queue(ctx: &mut RequestContext, response: Response, key: Option<Arc<SigningKey>>) {
    let async_id = ctx.request.async_id();
    // MS-SMB2 3.3.1.2
    // The interim response has granted the credits already.
    let credits = if async_id.is_some() && !ctx.request.is_overdue() {
        0
    } else {
        ctx.grant_credits()
    };
    let mut header = ctx.header.response(response.status, credits);
    header.session_id = response
        .session_id
        .or_else(|| ctx.session.as_ref().map(|session| session.session_id.0))
        .unwrap_or(ctx.header.session_id);
    match async_id {
        Some(async_id) => header.routing = Routing::Async { async_id },
        None => {
            let tree_id = response
                .tree_id
                .or_else(|| ctx.tree.as_ref().map(|tree| tree.tree_id))
                .unwrap_or_else(|| ctx.header.tree_id());
            header.set_tree_id(tree_id);
        }
    }
    let is_proof = matches!(response.sign, SignWith::Proof(_));
    let key = match &response.sign {
        SignWith::Session => key,
        SignWith::Key(key) | SignWith::Proof(key) => Some(Arc::clone(key)),
        SignWith::Nothing => None,
    };
    // windows: a signed request that is refused before its key is known gets its own signature
    // back; clients look for the flag.
    if key.is_none() && response.status.is_error() && ctx.header.is_signed() {
        header.flags |= HeaderFlags::SIGNED;
        header.signature = ctx.header.signature;
    }
    ctx.finished.push(Outgoing {
        header,
        response,
        key,
        is_proof,
        request: Some(Arc::clone(&ctx.request)),
    });
}

/// The key that signs the response by the session's rules.
// MS-SMB2 3.3.4.1.1
// Signed when the request was, or when the session demands it; error responses without a session
// cannot be.
fn response_key(ctx: &RequestContext) -> Option<Arc<SigningKey>> {
    let session = ctx.session.as_ref()?;
    let security = session.security()?;
    if !ctx.signed && !security.signing_required {
        return None;
    }
    session.signing_key(ctx.connection.connection_id)
}

/// Waits while this node has no right to answer; ends the connection if that lasts too long.
async fn hold(ctx: &RequestContext) -> Result<(), Disconnect> {
    let store = &ctx.server.store;
    if store.lease_valid() {
        return Ok(());
    }
    metrics::counter!(names::HELD).increment(1);
    let until = tokio::time::Instant::now() + ctx.server.config.lease_hold;
    while !store.lease_valid() {
        if tokio::time::Instant::now() >= until {
            return Err(Disconnect::because("this node may not answer clients now"));
        }
        tokio::select! {
            () = tokio::time::sleep(HOLD_POLL) => {}
            () = ctx.connection.ended.cancelled() => return Err(Disconnect::because("the connection ended")),
        }
    }
    Ok(())
}

/// The checks every request passes before its handler, in the order of the specification.
// MS-SMB2 3.3.5.2.4, 3.3.5.2.7, 3.3.5.2.9, 3.3.5.2.11
fn admit(ctx: &mut RequestContext) -> Result<Result<(), Refusal>, Disconnect> {
    let command = ctx.header.command;
    let related = ctx.header.is_related();
    ctx.chain.has_no_start |= related && ctx.is_first;
    if ctx.chain.has_no_start {
        return Ok(Err(Refusal::invalid(
            "the first request of a compound cannot be related",
        )));
    }
    if ctx.message.len() < HEADER_SIZE + 2 {
        return Ok(Err(Refusal::invalid("no body")));
    }
    if command == Command::Unknown {
        return Ok(Err(Refusal::invalid("no such command")));
    }
    // SESSION_SETUP has its own rules for the state of its session.
    if command == Command::SessionSetup {
        return Ok(Ok(()));
    }
    let session = ctx.verified.session().cloned();
    // An operator, or the user's end, may have ended it while a request of its message was under
    // way.
    let is_ended = session.as_ref().is_some_and(|session| session.is_ended());
    let session = session.filter(|_| !is_ended);
    let Some(session) = session else {
        if command == Command::Echo {
            return Ok(Ok(()));
        }
        let status = if related && !is_ended {
            NtStatus::INVALID_PARAMETER
        } else {
            NtStatus::USER_SESSION_DELETED
        };
        return Ok(Err(Refusal::new(
            status,
            "no such session on this connection",
        )));
    };
    ctx.session = Some(Arc::clone(&session));
    // Read first: a logon that ends in between must not let a request pass without a signature.
    let state = session.state();
    if let Err(refusal) = check_signature(ctx, &session)? {
        return Ok(Err(refusal));
    }
    Ok(check_session(ctx, &session, state).and_then(|()| find_tree(ctx, &session)))
}

fn check_signature(
    ctx: &RequestContext,
    session: &Session,
) -> Result<Result<(), Refusal>, Disconnect> {
    let denied = |because| Ok(Err(Refusal::new(NtStatus::ACCESS_DENIED, because)));
    if session.security().is_none() || ctx.verified.has_key() {
        return Ok(Ok(()));
    }
    if ctx.verified.has_bad_signature() {
        return denied("bad signature");
    }
    // MS-SMB2 3.3.5.7 On 3.1.1 a real user's TREE_CONNECT proves the negotiation; without a
    // proof it may have been changed on the way.
    if ctx.header.command == Command::TreeConnect
        && session.dialect == Dialect::Smb311
        && !session.is_anonymous()
    {
        return Err(Disconnect::because(
            "TREE_CONNECT neither signed nor encrypted",
        ));
    }
    if !ctx.verified.is_authentic() {
        return denied("not signed");
    }
    Ok(Ok(()))
}

fn check_session(
    ctx: &RequestContext,
    session: &Session,
    state: SessionState,
) -> Result<(), Refusal> {
    let command = ctx.header.command;
    let spared = matches!(command, Command::Logoff | Command::Close | Command::Lock);
    match state {
        SessionState::Valid => {}
        SessionState::InProgress if spared => {}
        SessionState::InProgress => {
            return Err(Refusal::new(
                SESSION_IN_PROGRESS,
                "the session is not set up yet",
            ));
        }
        // MS-SMB2 3.3.5.2.9
        SessionState::Expired if spared || command == Command::Echo => {}
        SessionState::Expired => {
            return Err(Refusal::new(
                NtStatus::NETWORK_SESSION_EXPIRED,
                "authenticate again first",
            ));
        }
    }
    let encrypt = session
        .security()
        .is_some_and(|security| security.encrypt_data);
    if encrypt && !ctx.is_encrypted() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the session demands encryption",
        ));
    }
    Ok(())
}

fn find_tree(ctx: &mut RequestContext, session: &Session) -> Result<(), Refusal> {
    if matches!(
        ctx.header.command,
        Command::Logoff | Command::TreeConnect | Command::Echo
    ) {
        return Ok(());
    }
    // Acknowledgements of lease breaks may come without a tree.
    let optional = ctx.header.command == Command::OplockBreak;
    let related = ctx.header.is_related();
    let tree = if related {
        ctx.chain.tree.clone()
    } else {
        session.tree(ctx.header.tree_id())
    };
    let Some(tree) = tree.filter(|tree| !tree.is_outdated()) else {
        if optional {
            return Ok(());
        }
        let status = if related {
            NtStatus::INVALID_PARAMETER
        } else {
            NtStatus::NETWORK_NAME_DELETED
        };
        return Err(Refusal::new(status, "no such tree in this session"));
    };
    let encrypt = tree.share.encrypts();
    // The share may have admitted guests when the tree was connected.
    let barred = ctx.header.command == Command::Create
        && session.is_anonymous()
        && !tree.share.is_ipc()
        && !ctx.server.admits_guests(&tree.share);
    ctx.tree = Some(tree);
    if barred {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the share admits no guests",
        ));
    }
    // MS-SMB2 3.3.5.2.11
    if encrypt && !ctx.is_encrypted() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the share demands encryption",
        ));
    }
    Ok(())
}
