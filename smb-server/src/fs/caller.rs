//! The client on whose behalf an operation runs: its identity and address, and how it waits.

use std::sync::Arc;

use futures::future::BoxFuture;
use smb_types::{Dialect, FileId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{parent_lease::Changes, throttle::Debt};
use crate::{
    access::Asker,
    error::Refusal,
    state::{Connection, Server, Session, TreeConnect, memory_budget::Account},
};

/// What an operation knows of the request that it serves. No message is visible through it.
pub(crate) trait Caller: Send + Sync {
    fn server(&self) -> &Arc<Server>;

    fn connection(&self) -> &Arc<Connection>;

    /// USER_SESSION_DELETED if the request has no session.
    fn session(&self) -> Result<&Arc<Session>, Refusal>;

    /// NETWORK_NAME_DELETED if the request has no tree connect.
    fn tree(&self) -> Result<&Arc<TreeConnect>, Refusal>;

    fn dialect(&self) -> Dialect;

    /// The name of the request's command, for the list of waiting requests.
    fn command_name(&self) -> &'static str;

    /// The client may have sent the request before, also to another node.
    fn is_replay(&self) -> bool;

    /// 0 before SMB 3.
    fn channel_sequence(&self) -> u16;

    fn is_signed(&self) -> bool;

    fn is_encrypted(&self) -> bool;

    /// Fires on CANCEL and when the connection ends.
    fn cancelled(&self) -> CancellationToken;

    /// Announces a wait that may be long, so that the connection's other requests continue.
    fn begin_wait(&mut self) -> BoxFuture<'_, Result<(), Refusal>>;

    /// When [`Self::end_silence`] is due for a wait that the client does not know of.
    fn silent_until(&self) -> Option<Instant>;

    /// Tells the client that its request is pending.
    fn end_silence(&mut self) -> BoxFuture<'_, ()>;

    /// As [`Self::begin_wait`], for a wait that must not fail: where too many requests of the
    /// connection are pending, this one goes on waiting in silence. May be called again and again.
    fn tell_pending(&mut self) -> BoxFuture<'_, ()>;

    /// The client has more requests in flight than the storage takes: it gets fewer credits.
    fn slow_down(&mut self);

    /// The memory budget that would gain if the request were served before its turn at a rate
    /// limit. None: it holds no data, or its response cannot wait instead.
    fn payload_account(&self) -> Option<Arc<Account>> {
        None
    }

    /// The request was served before its turn: its response waits for that.
    fn delay_response(&mut self, _: Debt) {}

    /// The request has produced this handle.
    fn opened(&mut self, file_id: FileId);

    /// The request no longer counts as in progress on its handle.
    fn leave_open(&mut self);

    /// The leases on these directories are broken when the response is on its way.
    fn directories_changed(&mut self, changes: Changes);

    /// The caller's permissions through its tree connect.
    fn asker(&self) -> Result<Asker, Refusal> {
        let address = self.connection().peer.ip();
        (self.server()).asker(self.session()?, &self.tree()?.share, address)
    }
}
