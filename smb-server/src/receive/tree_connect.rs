//! TREE_CONNECT: a session begins to use a share (MS-SMB2 3.3.5.7).

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Node, NodeState, OfflineCaching, ShareOption, ShareTrouble, State};
use smb_backend::RelPath;
use smb_proto::message::{
    error_response::{ERROR_ID_SHARE_REDIRECT, REDIRECT_ADDRESSES_MAX, ShareRedirect},
    negotiate::Capabilities,
    tree_connect::{
        ShareCapabilities, ShareFlags, ShareType, TreeConnectFlags, TreeConnectRequest,
        TreeConnectResponse,
    },
};
use smb_types::{AccessMask, Dialect, NtStatus, upcase::eq_ignore_case};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{self, handle_timeouts, home_folders},
    limits::Limit,
    send::Response,
    state::{Negotiated, Server, Session, Share, TreeConnect, features::Features},
    store::StoreExt as _,
};

/// What IPC$ offers at most: reading, writing and waiting on pipes.
const PIPE_ACCESS: AccessMask = AccessMask(0x0012_019F);
/// Longest wait for the new owner of a failover storage.
const OWNER_WAIT: Duration = Duration::from_secs(20);

/// Answers the request.
// MS-SMB2 3.3.5.7
// The server part of the path is any name of the cluster and is not compared.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = TreeConnectRequest::decode(&ctx.message)?;
    let session = Arc::clone(ctx.session()?);
    let security = session.security().ok_or(Refusal::new(
        NtStatus::USER_SESSION_DELETED,
        "the session is not set up",
    ))?;
    if !request.path.starts_with("\\\\") || request.share_name().is_empty() {
        return Err(Refusal::new(
            NtStatus::BAD_NETWORK_NAME,
            "the path is not \\\\server\\share",
        ));
    }
    if session.tree_count() >= ctx.server.config.limits.trees_per_session {
        ctx.server
            .refused(Limit::TreesPerSession, ctx.connection.peer.ip());
        return Err(Refusal::new(
            NtStatus::INSUFFICIENT_RESOURCES,
            "too many tree connects",
        ));
    }
    let is_ipc = request.share_name().eq_ignore_ascii_case("IPC$");
    let name = match share_meant(&ctx.server, &session, request.share_name()) {
        Ok(name) => name,
        Err(refusal) => return Err(Box::pin(refused(ctx, request.share_name(), refusal)).await),
    };
    // Without a leader this node's share list may be old, and nothing could be opened; the client
    // shall come again.
    if !is_ipc && !ctx.server.store.has_leader() {
        return Err(Refusal::new(
            NtStatus::SHARE_UNAVAILABLE,
            "no leader is known",
        ));
    }
    // Before 3.1.1 the field is reserved.
    let may_redirect = ctx.negotiated().dialect == Dialect::Smb311
        && request.flags.contains(TreeConnectFlags::REDIRECT_TO_OWNER);
    let share = match open_share(ctx, &name).await {
        Err(refusal) if may_redirect => {
            return Err(elsewhere(&ctx.server, &request).unwrap_or(refusal));
        }
        share => share?,
    };
    // MS-SMB2 3.3.5.7
    // An encrypted share is closed to those who cannot encrypt.
    if share.encrypts() && security.sealing.is_none() {
        let because = "the share demands encryption and the client has none";
        let refusal = Refusal::new(NtStatus::ACCESS_DENIED, because);
        return Err(Box::pin(refused(ctx, &name, refusal)).await);
    }
    if may_redirect && let Some(refusal) = redirect(&ctx.server, &share, &request) {
        return Err(refusal);
    }
    let maximal_access = maximal_access(ctx, &session, &share).await?;
    let now = ctx.server.clock.instant();
    let mut tree = TreeConnect::new(
        session.next_tree_id(),
        Arc::clone(&share),
        maximal_access,
        now,
    );
    tree.root = root_of(ctx, &session, &share).await?;
    tree.is_dfs = share.features().is_dfs_root && ctx.negotiated().has(Capabilities::DFS);
    let response = TreeConnectResponse {
        share_type: if share.is_ipc() {
            ShareType::Pipe
        } else {
            ShareType::Disk
        },
        share_flags: flags(&tree, ctx.connection.compression.get().is_some()),
        capabilities: capabilities(
            ctx.negotiated(),
            &tree,
            ctx.server.config.announce_cluster,
            may_redirect,
        ),
        maximal_access,
    };
    let tree = Arc::new(tree);
    session.add_tree(Arc::clone(&tree));
    // Pairs with `connection_loss::drop_share`, which closes the root first and then ends the trees
    // it finds.
    if !ctx.server.is_in_use(&tree.share) {
        session.remove_tree(tree.tree_id);
        return Err(Refusal::new(
            NtStatus::SHARE_UNAVAILABLE,
            "the share was dropped during the tree connect",
        ));
    }
    let mut reply = Response::success(|out| response.encode(out));
    reply.tree_id = Some(tree.tree_id);
    // Related requests go on with the tree; this response itself need not be encrypted for it.
    ctx.chain.tree = Some(tree);
    Ok(reply)
}

async fn refused(ctx: &RequestContext, share: &str, refusal: Refusal) -> Refusal {
    fs::audit::refused_connect(ctx, share).await;
    refusal
}

/// The share that a name means: a user's own name means the share with home folders.
///
/// # Errors
/// ACCESS_DENIED for a client without a password, who learns nothing of other shares.
fn share_meant(server: &Server, session: &Session, name: &str) -> Result<String, Refusal> {
    let user = session
        .user()
        .filter(|_| !name.eq_ignore_ascii_case("IPC$"));
    let Some(user) = user else {
        return Ok(name.to_owned());
    };
    server.store.with_state(|state| {
        let share = state.share_by_name(name);
        if user.is_anonymous && !share.is_some_and(|share| Features::of(state, share.id).guest) {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "the share admits no guests",
            ));
        }
        let is_own = || eq_ignore_case(name, user.name.rsplit('\\').next().unwrap_or_default());
        let homes = state.shares_with(&ShareOption::HomeFolders).next();
        let homes = homes.filter(|_| share.is_none() && is_own());
        Ok(homes
            .and_then(|id| state.share(id))
            .map_or(name, |share| &share.name)
            .to_owned())
    })
}

/// The most that the share allows the session.
///
/// # Errors
/// ACCESS_DENIED when that is nothing.
async fn maximal_access(
    ctx: &RequestContext,
    session: &Session,
    share: &Share,
) -> Result<AccessMask, Refusal> {
    let Some(rules) = share.rules() else {
        return Ok(PIPE_ACCESS);
    };
    let (_, maximal) = ctx
        .server
        .token_at(session, (share, rules), ctx.connection.peer.ip())?;
    if !maximal.intersects(AccessMask::FILE_ALL) {
        tracing::info!(share = share.name, peer = %ctx.connection.peer, "client refused by the share's permissions, valid-users or hosts-allow");
        fs::audit::refused_connect(ctx, &share.name).await;
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the share does not let this user, or this address, in",
        ));
    }
    if session.is_anonymous() {
        ctx.connection.has_guest.store(true, Ordering::Release);
    }
    Ok(maximal & AccessMask::FILE_ALL)
}

/// The directory that the client sees as the share's root. A home folder is made at the first use.
async fn root_of(
    ctx: &RequestContext,
    session: &Session,
    share: &Share,
) -> Result<RelPath, Refusal> {
    let Some(io) = share.io.as_ref().filter(|_| share.features().home_folders) else {
        return Ok(RelPath::root());
    };
    let user = session.user().filter(|user| !user.is_anonymous);
    let user = user.ok_or(Refusal::new(
        NtStatus::ACCESS_DENIED,
        "guests have no home folder",
    ))?;
    let slot = tokio::time::timeout(ctx.server.config.share_wait, io.slot()).await;
    let _slot = slot.map_err(|_| {
        Refusal::new(
            NtStatus::SHARE_UNAVAILABLE,
            "the share's file system does not answer",
        )
    })?;
    let asker = ctx.server.asker(session, share, ctx.connection.peer.ip())?;
    blocking(|| home_folders::find(&ctx.server, share, &asker, &user))
}

/// Finds the share. A client that its storage keeps out cannot reclaim its handles, so they do not
/// time out meanwhile.
async fn open_share(ctx: &RequestContext, name: &str) -> Result<Arc<Share>, Refusal> {
    let server = &ctx.server;
    Box::pin(wait_for_owner(server, name)).await;
    let with_handles_away = server.store.with_state(|state| {
        let share = state.share_by_name(name)?;
        (state.detached_count() > 0).then_some(share.id)
    });
    let Some(id) = with_handles_away else {
        return server.share(name).await;
    };
    let _held = handle_timeouts::hold(ctx, id, None);
    if server.share_health.trouble(id) == Some(ShareTrouble::Hung) {
        handle_timeouts::extend(server, ctx.session()?.session_id, id, None).await;
    }
    server.share(name).await
}

/// Waits while the share's failover storage changes its owner: a client that is refused may give up,
/// or come back only after seconds.
async fn wait_for_owner(server: &Server, name: &str) {
    let is_changing = |state: &State| {
        state.devices().next().is_some()
            && (state.share_by_name(name)).is_some_and(|it| state.is_changing_owner(it.id))
    };
    let (health, deadline) = (&server.share_health, Instant::now() + OWNER_WAIT);
    loop {
        let changed = health.owners.notified();
        if !server.store.with_state(is_changing) {
            return;
        }
        let woken = timeout_at(deadline, changed);
        if health.events_ended.run_until_cancelled(woken).await != Some(Ok(())) {
            return;
        }
    }
}

/// What the share demands, and how it lists.
// MS-SMB2 3.3.5.7
fn flags(tree: &TreeConnect, can_compress: bool) -> ShareFlags {
    let share = &tree.share;
    let mut flags = match share.features().offline_caching {
        None => ShareFlags::NONE,
        Some(OfflineCaching::Documents) => ShareFlags::AUTO_CACHING,
        Some(OfflineCaching::Programs) => ShareFlags::VDO_CACHING,
        Some(OfflineCaching::Disabled) => ShareFlags::NO_CACHING,
    };
    flags.set(
        ShareFlags::COMPRESS_DATA,
        can_compress && share.features().compress,
    );
    if tree.is_dfs {
        flags |= ShareFlags::DFS | ShareFlags::DFS_ROOT;
    }
    if share.encrypts() {
        flags |= ShareFlags::ENCRYPT_DATA;
    }
    if share
        .rules()
        .is_some_and(|rules| rules.access_based_enumeration)
    {
        flags |= ShareFlags::ACCESS_BASED_DIRECTORY_ENUM;
    }
    flags
}

/// Sends a client to the node that owns the share, if that is another one and it serves: a client
/// that is sent away must find a server there.
// MS-SMB2 3.3.5.7, 2.2.2.2.2
fn redirect(server: &Server, share: &Share, request: &TreeConnectRequest) -> Option<Refusal> {
    if !share.is_asymmetric {
        return None;
    }
    let own = server.store.node();
    let addresses = server.store.with_state(|state| {
        let owner = state
            .share(share.share_id)
            .and_then(|record| state.node(record.owner?));
        addresses(owner.filter(|node| {
            node.id != own && node.state == NodeState::Up && node.serves(share.share_id)
        }))
    });
    redirect_to(request, addresses, "another node owns the share")
}

/// Redirects a client to the nodes that serve a share which this node does not serve.
fn elsewhere(server: &Server, request: &TreeConnectRequest) -> Option<Refusal> {
    let own = server.store.node();
    let addresses = server.store.with_state(|state| {
        let share = state.share_by_name(request.share_name())?.id;
        Some(addresses(state.nodes().filter(|node| {
            node.id != own && node.state == NodeState::Up && node.serves(share)
        })))
    });
    redirect_to(request, addresses?, "other nodes serve the share")
}

fn addresses<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> BTreeSet<IpAddr> {
    nodes
        .into_iter()
        .flat_map(|node| &node.addresses.smb)
        .map(|address| address.ip().to_canonical())
        .collect()
}

fn redirect_to(
    request: &TreeConnectRequest,
    addresses: BTreeSet<IpAddr>,
    because: &'static str,
) -> Option<Refusal> {
    if addresses.is_empty() {
        return None;
    }
    let to = ShareRedirect {
        resource_name: format!(r"\\{}\{}", request.server_name(), request.share_name()),
        addresses: addresses.into_iter().take(REDIRECT_ADDRESSES_MAX).collect(),
    };
    let refusal = Refusal::with_data(NtStatus::BAD_NETWORK_NAME, because, to.to_bytes());
    Some(Refusal {
        error_id: ERROR_ID_SHARE_REDIRECT,
        ..refusal
    })
}

/// Capabilities of the share on this connection.
// MS-SMB2 3.3.5.7
// The share's promise and the connection's capability are told consistently: CA only where
// persistent handles were negotiated.
fn capabilities(
    negotiated: &Negotiated,
    tree: &TreeConnect,
    announce_cluster: bool,
    may_redirect: bool,
) -> ShareCapabilities {
    let (share, mut capabilities) = (&tree.share, ShareCapabilities::NONE);
    capabilities.set(ShareCapabilities::DFS, tree.is_dfs);
    if !negotiated.dialect.is_3x() || share.is_ipc() {
        return capabilities;
    }
    if share.is_ca && negotiated.has(Capabilities::PERSISTENT_HANDLES) {
        capabilities |= ShareCapabilities::CONTINUOUS_AVAILABILITY;
    }
    if announce_cluster && (share.is_ca || share.is_scaleout) {
        capabilities |= ShareCapabilities::CLUSTER;
    }
    if share.is_scaleout {
        capabilities |= ShareCapabilities::SCALEOUT;
    }
    if share.is_asymmetric && negotiated.dialect >= Dialect::Smb302 {
        capabilities |= ShareCapabilities::ASYMMETRIC;
    }
    if share.is_asymmetric && may_redirect {
        capabilities |= ShareCapabilities::REDIRECT_TO_OWNER;
    }
    capabilities
}
