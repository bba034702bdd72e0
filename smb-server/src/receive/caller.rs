//! A request as the file operations see it.

use std::sync::Arc;

use futures::future::BoxFuture;
use smb_proto::Command;
use smb_types::{Dialect, FileId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::RequestContext;
use crate::{
    error::Refusal,
    fs::{Caller, parent_lease::Changes, throttle::Debt},
    state::{
        Connection, Server, Session, TreeConnect,
        memory_budget::{Account, Pool},
    },
};

impl Caller for RequestContext {
    fn server(&self) -> &Arc<Server> {
        &self.server
    }

    fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    fn session(&self) -> Result<&Arc<Session>, Refusal> {
        Self::session(self)
    }

    fn tree(&self) -> Result<&Arc<TreeConnect>, Refusal> {
        Self::tree(self)
    }

    fn dialect(&self) -> Dialect {
        Self::dialect(self)
    }

    fn command_name(&self) -> &'static str {
        self.header.command.name()
    }

    fn is_replay(&self) -> bool {
        self.header.is_replay()
    }

    fn channel_sequence(&self) -> u16 {
        if Self::dialect(self).is_3x() {
            self.header.channel_sequence()
        } else {
            0
        }
    }

    fn is_signed(&self) -> bool {
        self.signed
    }

    fn is_encrypted(&self) -> bool {
        Self::is_encrypted(self)
    }

    fn cancelled(&self) -> CancellationToken {
        Self::cancelled(self)
    }

    fn begin_wait(&mut self) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(self.go_async())
    }

    fn silent_until(&self) -> Option<Instant> {
        self.silent_until
    }

    fn end_silence(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(Self::end_silence(self))
    }

    fn tell_pending(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(Self::tell_pending(self))
    }

    fn slow_down(&mut self) {
        self.is_overloading = true;
    }

    fn payload_account(&self) -> Option<Arc<Account>> {
        let is_long = (self.memory.as_ref()).is_some_and(|it| it.pool() != Pool::ShortRequests);
        let is_write = self.header.command == Command::Write && self.is_last;
        let account = self.connection.memory.get();
        account.filter(|_| is_long && is_write).cloned()
    }

    fn delay_response(&mut self, debt: Debt) {
        self.debt = Some(Box::new(debt));
    }

    fn opened(&mut self, file_id: FileId) {
        Self::opened(self, file_id);
    }

    fn leave_open(&mut self) {
        self.counted = None;
    }

    fn directories_changed(&mut self, changes: Changes) {
        self.changed_directories.join(changes);
    }
}
