//! What becomes of a client's handles and requests when it loses its session.

use futures::future::{OptionFuture, join};
use smb_types::{Guid, NtStatus, OplockLevel};
use tokio::time::{Instant, sleep, timeout};

use super::super::Feature;
use super::super::link::Link;
use super::super::wire::{self, Promise};
use super::Client;
use super::exchange::{Pending, RETRY_PAUSE};
use crate::checker::linear::namespace::{Handle, Input, Output, Request};
use crate::client::{ClientError, Remedy, Try};

impl Client<'_> {
    /// The session is given up: plain handles are lost, and the others wait for their reclaim.
    pub(super) fn leave(&mut self) {
        self.sequence = self.sequence.wrapping_add(1);
        for at in (0..self.handles.len()).rev() {
            let held = &mut self.handles[at];
            held.away_since.get_or_insert_with(Instant::now);
            let asks = Input::Through(held.opening.handle, Request::Other(wire::RESILIENCY));
            if self.pending.iter().any(|it| it.planned.input == asks) {
                held.granted.promise = held.granted.promise.max(Promise::Durable);
            }
            if held.granted.promise == Promise::None {
                let handle = self.lose(at);
                self.lost.push(handle);
            }
        }
    }

    /// Gives a handle up, and the requests through it.
    fn lose(&mut self, at: usize) -> Handle {
        let held = self.handles.remove(at);
        let handle = held.opening.handle;
        self.recorder.lose(handle, held.alive);
        let is_through = |it: &mut Pending| it.planned.handle() == Some(handle);
        self.unknown.extend(self.pending.extract_if(.., is_through));
        handle
    }

    /// A new session has ended the previous one.
    pub(super) fn end_lost_session(&mut self) {
        for pending in self.unknown.drain(..) {
            for call in pending.earlier.iter().chain([&pending.call]) {
                self.recorder.is_over(call);
            }
            self.recorder.takeover(&pending.planned.input, false);
            if let (Input::Open(opening), Promise::None) =
                (pending.planned.input, pending.planned.promise)
            {
                self.lost.push(opening.handle);
            }
        }
        self.lost.drain(..).for_each(|it| self.recorder.end(it));
    }

    /// The client's machine restarts between two requests, and remembers nothing.
    pub(super) fn lose_power(&mut self) {
        self.recorder.note("loses power");
        self.recorder.count("ClientPowerLoss");
        while !self.handles.is_empty() {
            self.lose(0);
        }
        let mut guid = Guid([3; 16]);
        guid.0[..8].copy_from_slice(&self.draw.random.number().to_le_bytes());
        (self.identity.client_guid, self.session_id) = (guid, 0);
    }

    /// Reclaims the handles, and replays the requests. None: this session is given up, too.
    pub(super) async fn resume(&mut self, link: &mut Link) -> Option<()> {
        for at in (0..self.handles.len()).rev() {
            let granted = &self.handles[at].granted;
            let had_cache = granted.promise == Promise::Resilient && granted.caches_writes;
            match self.reclaim(link, at).await? {
                Ok(()) => {
                    let held = &mut self.handles[at];
                    held.may_be_stale |= had_cache && !held.granted.caches_writes;
                    link.got(&held.granted);
                    (held.away_since, held.attached_at) = (None, self.recorder.now());
                    let kind = format!("Reclaim{:?}", held.granted.promise);
                    (self.recorder).note(format_args!("reclaims {}", held.opening.handle));
                    self.recorder.count(&kind);
                }
                Err(error) => self.not_reclaimed(at, &error),
            }
        }
        self.end_lost_session();
        self.send_pending(link).await
    }

    /// The final answer to a reclaim. None: another node may give one.
    async fn reclaim(&mut self, link: &Link, at: usize) -> Option<Result<(), ClientError>> {
        // The break of an oplock would name an id that the client does not know.
        let granted = &self.handles[at].granted;
        let by_old_id = granted.promise == Promise::Persistent
            && granted.reclaim.requested_oplock_level != OplockLevel::Batch.to_wire()
            && self.draw.sometimes(Feature::OldIds, 2);
        let by_create = !by_old_id || self.draw.random.one_in(2);
        let (workload, held) = (self.recorder.workload, &mut self.handles[at]);
        let again = Try {
            replay: false,
            channel_sequence: self.sequence,
        };
        loop {
            let (tree, old_id) = (link.tree(held.is_inner), held.granted.file);
            held.granted.caches_writes &= by_create;
            let used = OptionFuture::from(by_old_id.then(|| tree.query_standard(old_id, again)));
            let reclaimed = by_create.then(|| wire::reclaim(tree, &mut held.granted, again));
            let sent = async {
                let (used, reclaimed) = join(used, OptionFuture::from(reclaimed)).await;
                // Only the result of a CREATE tells whether it has to be sent again.
                match (used, reclaimed) {
                    (Some(Err(error)), Some(Ok(()))) if error.remedy() == Remedy::GiveUp => {
                        Err(error)
                    }
                    (used, reclaimed) => {
                        reclaimed.or(used.map(|it| it.map(drop))).unwrap_or(Ok(()))
                    }
                }
            };
            let error = match timeout(workload.patience, sent).await {
                Ok(Ok(())) => return Some(Ok(())),
                Ok(Err(error)) => error,
                Err(_) => ClientError::Lost,
            };
            let handle = held.opening.handle;
            (self.recorder).note(format_args!("reclaim of {handle}: {error}"));
            let is_late = (held.away_since).is_some_and(|it| it.elapsed() > self.recorder.bound());
            match error.remedy() {
                _ if is_late => return Some(Err(error)),
                Remedy::GiveUp => return Some(Err(error)),
                Remedy::AskAgain if !self.draw.moves_on() => sleep(RETRY_PAUSE).await,
                Remedy::AskAgain | Remedy::Reconnect => return None,
            }
        }
    }

    fn not_reclaimed(&mut self, at: usize, error: &ClientError) {
        let held = &self.handles[at];
        let close = Input::Through(held.opening.handle, Request::Close);
        let closing = self.pending.iter().position(|it| it.planned.input == close);
        let is_gone = matches!(
            error.status(),
            Some(NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::FILE_CLOSED)
        );
        let has_faults = self.recorder.workload.has_faults;
        let is_promised = match held.granted.promise {
            _ if self.may_be_taken(held) => false,
            Promise::None | Promise::Durable => false,
            // Faults may outlast a short timeout, or lose the node's cache.
            Promise::Resilient => !has_faults,
            Promise::Persistent => !has_faults || !self.has_short_timeouts(),
        };
        if let Some(closing) = closing.filter(|_| is_gone && is_promised) {
            let close = self.pending.remove(closing);
            return self.answered(close, Output::Done, None);
        }
        if is_promised {
            let (promise, handle) = (held.granted.promise, held.opening.handle);
            (self.recorder).error(format_args!("{promise:?} handle {handle} is lost: {error}"));
        }
        // The server may keep it until its timeout.
        self.lose(at);
    }
}
