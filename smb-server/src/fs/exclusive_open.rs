//! An open of the server itself that keeps all clients from a file while the file is replaced. It is
//! an ordinary record in a session of its own: operators see it and can close it, and it ends with
//! its node.

use std::sync::Arc;

use persistence_model::{
    Command, DisconnectReason, FileKey, NameClaim, OpenId, OpenRequest, Outcome,
    RequestedDurability, RequestedOplock, SessionId, State,
};
use smb_backend::RelPath;
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{AccessMask, CreateOptions, FileAttributes, Guid, NtStatus, ShareAccess, Sid};

use crate::{
    error::Refusal,
    fs::{disconnect::propose_until_taken, parent_lease},
    notify,
    state::{Server, Share},
    store::{IoGuard, StoreExt as _},
};

const IN_USE: Refusal = Refusal::new(NtStatus::SHARING_VIOLATION, "a client has the file open");
const CLOSED: Refusal = Refusal::new(
    NtStatus::FILE_CLOSED,
    "the server's handle was closed, or the node has lost its lease",
);

/// The open. It must be ended with [`Self::close`].
pub struct ExclusiveOpen {
    server: Arc<Server>,
    share: Arc<Share>,
    path: RelPath,
    file: FileKey,
    session: SessionId,
    open: OpenId,
}

impl std::fmt::Debug for ExclusiveOpen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ExclusiveOpen({:?})", self.open)
    }
}

impl ExclusiveOpen {
    /// Opens a file that no client has open. Operators see `purpose` as the user's name.
    ///
    /// # Errors
    /// SHARING_VIOLATION if a client has the file open, or may reclaim a handle of it; the cluster
    /// does not answer.
    pub async fn open(
        server: &Arc<Server>,
        share: Arc<Share>,
        (path, key): (RelPath, smb_backend::FileKey),
        purpose: &str,
    ) -> Result<Self, Refusal> {
        let file = share.file_key(key);
        server.store.catch_up().await?;
        // A conflicting open would close a durable handle whose client is away.
        if server.store.with_state(|state| state.has_record_of(file)) {
            return Err(IN_USE);
        }
        let mut own = Self {
            server: Arc::clone(server),
            share,
            path,
            file,
            session: server.next_session_id(),
            open: OpenId(0),
        };
        match own.record(purpose).await {
            Ok(open) => {
                own.open = open;
                Ok(own)
            }
            Err(refusal) => {
                own.close(false).await;
                Err(refusal)
            }
        }
    }

    async fn record(&self, purpose: &str) -> Result<OpenId, Refusal> {
        let (server, session) = (&self.server, self.session);
        let (node, incarnation) = (server.store.node(), server.store.incarnation());
        let (client_guid, user) = (Guid::ZERO, Sid::system());
        let begin = Command::SessionOpen {
            session,
            node,
            incarnation,
            client_guid,
            user: user.clone(),
            user_name: purpose.to_owned(),
            client_address: "local".to_owned(),
            previous_session: None,
        };
        let Outcome::SessionOpened { .. } = server.propose(begin).await? else {
            return Err(CLOSED);
        };
        let access = AccessMask::READ_DATA | AccessMask::DELETE;
        let request = OpenRequest {
            node,
            incarnation,
            session,
            share: self.share.share_id,
            client_guid,
            create_guid: None,
            user,
            file: Some(self.file),
            path: self.path.to_smb(),
            claim: None,
            is_directory: false,
            desired_access: access,
            granted_access: access,
            share_access: ShareAccess::NONE,
            create_options: CreateOptions::NONE,
            file_attributes: FileAttributes::NONE,
            overwrites: false,
            oplock: RequestedOplock::None,
            durability: RequestedDurability::None,
            app_instance: None,
            replay: false,
            dialect_3x: true,
        };
        match server.propose(Command::OpenFile(Box::new(request))).await? {
            Outcome::Opened(grant) => Ok(grant.open),
            _ => Err(IN_USE),
        }
    }

    /// Tells whether the open still exists.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.server.store.with_state(|state| {
            let owner = state.open(self.open).and_then(|open| open.owner);
            owner.is_some_and(|owner| !state.is_over(&owner))
        })
    }

    /// Registers a change of the file. Check [`Self::is_open`] and the node lease afterwards.
    pub(super) fn begin_io(&self) -> IoGuard {
        self.server.store.begin_io(self.file, self.open)
    }

    /// Makes every new open of the file's name wait until [`Self::close`]; no share mode keeps out
    /// the opens of attributes and streams. The file may be replaced while the result lives.
    ///
    /// # Errors
    /// SHARING_VIOLATION if such an open exists; FILE_CLOSED if this one is gone.
    pub async fn hold_name(&self, directory: smb_backend::FileKey) -> Result<IoGuard, Refusal> {
        let (store, name) = (&self.server.store, self.path.file_name());
        let folder = self.share.file_key(directory);
        let claim = Command::ClaimName {
            open: self.open,
            claim: name.map(|name| NameClaim::new(folder, name)),
            by: store.incarnation(),
        };
        match self.server.propose_in(Some(folder), claim).await? {
            Outcome::Done => {}
            Outcome::MustWait { .. } => return Err(IN_USE),
            _ => return Err(CLOSED),
        }
        let guard = self.begin_io();
        if !self.is_open() || !store.lease_valid() {
            return Err(CLOSED);
        }
        let is_alone = |state: &State| {
            let mut opens = state.file(&self.file).into_iter().flat_map(|f| &f.opens);
            opens.all(|open| *open == self.open) && state.named_streams(&self.file).next().is_none()
        };
        store.with_state(is_alone).then_some(guard).ok_or(IN_USE)
    }

    /// Lets clients in again. `is_replaced`: those that watch or cache the directory are told.
    pub async fn close(&self, is_replaced: bool) {
        let (server, share, session) = (&self.server, &self.share, self.session);
        if is_replaced {
            let (action, filter) = (NotifyAction::Modified, CompletionFilter::ATTRIBUTES);
            notify::report(server, share.share_id, &self.path, action, filter);
            parent_lease::entry_changed(server, share, &self.path, None);
        }
        let why = DisconnectReason::Logoff;
        propose_until_taken(server, Command::DisconnectOpens { session, why }).await;
    }
}
