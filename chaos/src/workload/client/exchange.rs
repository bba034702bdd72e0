//! Sends a client's requests, and replays them after the loss of a channel or a session.
//!
//! A persistent CREATE, a LOCK or a CLOSE carries what a server needs to recognize its replay, so
//! all its tries are one operation of the history. So are those of an append, whose replay may be
//! refused. Any other request is carried out again, on Windows too: each try is an operation, and
//! the replay must not fail because of an earlier one.

use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use smb_types::NtStatus;
use tokio::time::{Instant, sleep, timeout};

use super::super::link::Link;
use super::super::wire::{self, Granted, Planned, Promise};
use super::super::{Feature, details, features};
use super::{Client, Held};
use crate::checker::linear::Open;
use crate::checker::linear::namespace::{Handle, Input, Output, Replace, Request, STREAM};
use crate::client::{ClientError, Remedy, Try};

/// Locks may wait for each other in a circle: a client waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(200);
/// Pause after "try again".
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A client that leaves in the middle of a request does so within this time.
const LEAVE_MS: u64 = 25;

/// A request without an answer.
pub(super) struct Pending {
    pub(super) planned: Planned,
    pub(super) call: Open<()>,
    /// Earlier tries that are operations of their own.
    pub(super) earlier: Vec<Open<()>>,
    earlier_handles: Vec<Handle>,
    /// When it was first sent: the place in the history, and the time.
    pub(super) began: (u64, Instant),
    is_replay: bool,
}

/// What a try has come to.
enum End {
    Answered(Output, Option<Granted>),
    Later,
    Lost,
}

impl Client<'_> {
    /// Sends requests together. None: the session is given up.
    pub(super) async fn carry_out(&mut self, link: &mut Link, inputs: Vec<Input>) -> Option<()> {
        let planned: Vec<_> = (inputs.into_iter().filter_map(|it| self.plan(it))).collect();
        let began = (self.recorder.now(), Instant::now());
        for planned in planned {
            self.recorder.takeover(&planned.input, true);
            self.pending.push(Pending {
                call: self.recorder.call(&planned.input),
                planned,
                earlier: Vec::new(),
                earlier_handles: Vec::new(),
                began,
                is_replay: false,
            });
        }
        self.send_pending(link).await
    }

    /// Tries until every request is answered. None: the session is given up.
    pub(super) async fn send_pending(&mut self, link: &mut Link) -> Option<()> {
        while !self.pending.is_empty() {
            let ends = self.try_once(link).await;
            let is_lost = ends.iter().any(|end| matches!(end, End::Lost));
            for (pending, end) in std::mem::take(&mut self.pending).into_iter().zip(ends) {
                match end {
                    End::Answered(output, granted) => {
                        let (input, since) = (pending.planned.input.clone(), pending.began.0);
                        self.answered(pending, output, granted);
                        self.note_use(link, &input, output, since);
                    }
                    End::Later => self.keep_for_replay(pending, false),
                    End::Lost => self.keep_for_replay(pending, true),
                }
            }
            let is_closed = link.session().connection.is_closed();
            if !self.unknown.is_empty() || (is_lost && !(is_closed && link.change_channel())) {
                return None;
            } else if is_lost {
                self.sequence = self.sequence.wrapping_add(1);
                self.recorder.note("goes on through its second channel");
                self.recorder.count("SecondChannel");
            } else if !self.pending.is_empty() {
                sleep(RETRY_PAUSE).await;
                if self.draw.moves_on() {
                    return None;
                }
            }
        }
        Some(())
    }

    /// Notes who has used a file. A success also proves that its handle had its write cache when the
    /// request was sent, unless the client has given that up by now.
    fn note_use(&self, link: &Link, input: &Input, output: Output, since: u64) {
        let (handle, is_access) = match (input, output) {
            (Input::Open(opening), Output::Opened { .. }) => (opening.handle, true),
            (Input::Through(handle, request), Output::Done | Output::Value(_)) => match request {
                Request::Read(_) | Request::ReadAll => (*handle, true),
                Request::Write(..) | Request::Append(_) | Request::Copy(..) => (*handle, true),
                request if !proves_life(request) => return,
                _ => (*handle, false),
            },
            _ => return,
        };
        let held = self.handles.iter().find(|it| it.opening.handle == handle);
        let Some((held, file)) = held.and_then(|held| Some((held, held.file?))) else {
            return;
        };
        let now = self.recorder.now();
        let caches = &mut self.recorder.workload.books.lock().write_caches;
        if is_access {
            caches.accessed(file, handle, since..now);
        }
        if held.granted.caches_writes && !link.has_given_up(&held.granted) {
            caches.cached(file, handle, held.attached_at..since);
        }
    }

    async fn try_once(&mut self, link: &Link) -> Vec<End> {
        let is_create = |it: &Pending| it.planned.promise == Promise::Persistent && !it.is_replay;
        let rarity = match &self.pending[..] {
            // The replay of a CREATE is the hardest case.
            pending if pending.iter().any(is_create) => 4,
            // Otherwise a client would get around a node that never answers it.
            pending if pending.iter().any(|it| it.is_replay) => 64,
            _ => 16,
        };
        let leaves = self.recorder.site.goes_on() && self.draw.sometimes(Feature::Leaving, rarity);
        let after = Duration::from_millis(self.draw.random.below(LEAVE_MS));
        // On an open connection, TCP would acknowledge a listing that the client no longer reads.
        let lists = |it: &Pending| matches!(it.planned.input, Input::Through(_, Request::List));
        let closes = self.draw.random.one_in(2) || self.pending.iter().any(lists);
        let this = &*self;
        let tries = this.pending.iter().map(async |pending| {
            if !leaves {
                return this.send(link, pending).await;
            }
            let sent = timeout(after, this.send(link, pending)).await;
            sent.unwrap_or_else(|_| {
                if closes {
                    link.cut();
                }
                let input = &pending.planned.input;
                (this.recorder).note(format_args!("leaves during {input:?}"));
                End::Lost
            })
        });
        join_all(tries).await
    }

    async fn send(&self, link: &Link, pending: &Pending) -> End {
        let Planned { input, path, .. } = &pending.planned;
        let (workload, tree) = (self.recorder.workload, link.tree(pending.planned.is_inner));
        let again = Try {
            replay: pending.is_replay,
            channel_sequence: self.sequence,
        };
        let sent = async {
            let Some(held) = self.held_of(input) else {
                let (output, granted) = wire::open(tree, &pending.planned, again).await?;
                link.got(&granted);
                return Ok((output, Some(granted)));
            };
            let output = wire::send(tree, &held.granted, &pending.planned, again).await?;
            let output = details::observed(self.recorder.site, held.file, input, output);
            Ok::<_, ClientError>((output, None))
        };
        let waits =
            !again.replay && matches!(input, Input::Through(_, Request::Lock { waits: true, .. }));
        let limit = if waits { LOCK_WAIT } else { workload.patience };
        let error = match timeout(limit, sent).await {
            Ok(Ok((output, granted))) => return End::Answered(output, granted),
            Ok(Err(error)) => error,
            Err(_) if waits => return End::Lost,
            Err(_) => ClientError::Protocol("no answer"),
        };
        let may_be_taken = self.held_of(input).is_some_and(|it| self.may_be_taken(it));
        // A waiting lock gets this status when its handle is closed, as smbtorture's lock.cancel shows.
        if waits && may_be_taken && error.status() == Some(NtStatus::RANGE_NOT_LOCKED) {
            return End::Lost;
        }
        if let Some(output) = wire::refusal(&error) {
            self.recorder.note(format_args!("{path:.40}: {error}"));
            return End::Answered(output, None);
        }
        let may_be_stale = self.held_of(input).is_some_and(|it| it.may_be_stale);
        if may_be_stale && error.status() == Some(NtStatus::FILE_INVALID) {
            self.recorder.note(format_args!("{path:.40}: {error}"));
            // An earlier try may have had its effect.
            let output = if again.replay {
                Output::Unknown
            } else {
                Output::Excused
            };
            return End::Answered(output, None);
        }
        let is_close = matches!(input, Input::Through(_, Request::Close));
        if is_close && again.replay && error.status() == Some(NtStatus::FILE_CLOSED) {
            return End::Answered(Output::Done, None);
        }
        let is_later = error.remedy() == Remedy::AskAgain;
        // A disconnected handle, or the first try of a replay, may be in the way.
        let is_final = error.remedy() == Remedy::GiveUp
            && error
                .status()
                .is_some_and(|status| status != NtStatus::FILE_CLOSED);
        let is_expected = (!is_final && (workload.has_faults || may_be_taken))
            || (link.is_cut() && matches!(error, ClientError::Lost))
            || (is_later && (again.replay || features::keeps_handles(self.draw.features)));
        if is_expected {
            self.recorder.note(format_args!("{input:?}: {error}"));
        } else {
            self.recorder.error(format_args!("{input:?}: {error}"));
        }
        if is_later { End::Later } else { End::Lost }
    }

    /// Tells whether another host may have closed a handle by its AppInstanceId.
    pub(super) fn may_be_taken(&self, held: &Held) -> bool {
        held.opening.app_host.is_some() && self.recorder.has_takeover_since(held.opened_at)
    }

    /// Prepares the next try of a request, or gives the request up.
    fn keep_for_replay(&mut self, mut pending: Pending, is_lost: bool) {
        let (input, bound) = (&mut pending.planned.input, self.recorder.bound());
        let is_late = pending.began.1.elapsed() > bound;
        if is_late {
            (self.recorder).error(format_args!("{input:?}: no answer within {bound:?}"));
        }
        let is_plain_create =
            matches!(input, Input::Open(_)) && pending.planned.promise == Promise::None;
        if is_late || is_plain_create || self.draw.is_guest {
            return self.unknown.push(pending);
        }
        pending.is_replay = true;
        let may_be_lost = match pending.planned.promise {
            // Faults may outlast a short timeout.
            Promise::Persistent if matches!(input, Input::Open(it) if it.app_host.is_some()) => {
                true
            }
            Promise::Persistent => self.has_short_timeouts() && self.recorder.workload.has_faults,
            promise => promise == Promise::Durable,
        };
        if !is_lost && !pending.earlier.is_empty() {
            // One operation stands for all tries that were told to try again.
        } else if let (Input::Open(opening), true) = (&mut *input, may_be_lost) {
            // The replay gets the first try's handle only if that has survived.
            let next = self.recorder.next_number();
            (pending.earlier_handles).push(std::mem::replace(&mut opening.handle, next));
            let call = self.recorder.call_since(input, pending.began.0);
            (pending.earlier).push(std::mem::replace(&mut pending.call, call));
        } else if let Input::Through(_, request) = input {
            match request {
                Request::Close | Request::Lock { .. } | Request::Unlock(_) | Request::Read(_) => {}
                Request::Other(_) | Request::Operation(_) => {}
                Request::Append(_) | Request::ReadAll => {}
                Request::SetTime(_) | Request::Time | Request::List => {}
                Request::Reserve | Request::IsReserved | Request::Flush(_) => {}
                _ => {
                    if let Request::Link(_, replace @ Replace::Never) = request {
                        *replace = Replace::Replayed;
                    }
                    let call = self.recorder.call(input);
                    (pending.earlier).push(std::mem::replace(&mut pending.call, call));
                }
            }
        }
        self.pending.push(pending);
    }

    pub(super) fn answered(&mut self, pending: Pending, output: Output, granted: Option<Granted>) {
        let (planned, recorder) = (pending.planned, self.recorder);
        pending.earlier.iter().for_each(|it| recorder.is_over(it));
        pending
            .earlier_handles
            .iter()
            .for_each(|it| recorder.end(*it));
        recorder.returned(&pending.call, &planned.input, output, pending.is_replay);
        recorder.takeover(&planned.input, false);
        let is_done = matches!(output, Output::Done | Output::Value(_));
        match (planned.input, granted) {
            (Input::Open(opening), Some(granted)) => {
                if planned.promise == Promise::Persistent && granted.promise != planned.promise {
                    recorder.error(format_args!("{opening:?} is not persistent"));
                }
                if self.draw.is_guest {
                    recorder.count("AsGuest");
                }
                let file = match output {
                    Output::Opened { id, .. } if !opening.path.ends_with(&[STREAM]) => Some(id),
                    _ => None,
                };
                self.handles.push(Held {
                    file,
                    attached_at: recorder.now(),
                    opened_at: pending.began.0,
                    opening,
                    granted,
                    is_inner: planned.is_inner,
                    alive: pending.began.0..recorder.now(),
                    away_since: None,
                    may_be_stale: false,
                });
            }
            (Input::Through(handle, Request::Close), _) => {
                // The CLOSE of a handle that was taken away may succeed.
                let held = self.handles.iter().find(|it| it.opening.handle == handle);
                if let Some(held) = held.filter(|it| self.may_be_taken(it)) {
                    recorder.lose(handle, held.alive.clone());
                }
                self.handles.retain(|held| held.opening.handle != handle);
            }
            (Input::Through(handle, request), _) if is_done => {
                let mut held = self.handles.iter_mut();
                if let Some(held) = held.find(|held| held.opening.handle == handle) {
                    held.after(&request, planned.path, pending.began.0..recorder.now());
                }
            }
            _ => {}
        }
    }
}

impl Held {
    /// Follows a request that has succeeded.
    fn after(&mut self, request: &Request, path: String, during: Range<u64>) {
        let name = &mut self.granted.reclaim.name;
        match *request {
            Request::Other(wire::RESILIENCY) => {
                self.granted.promise = self.granted.promise.max(Promise::Resilient);
            }
            Request::Rename(..) => *name = path,
            Request::RenameStream { to_unnamed, .. } => {
                self.file = None;
                name.truncate(name.find(':').unwrap_or(name.len()));
                if to_unnamed {
                    self.opening.path.pop();
                } else {
                    self.opening.path.push(STREAM);
                    *name += &path;
                }
            }
            _ => {}
        }
        if proves_life(request) {
            self.alive = during;
        }
    }
}

/// Tells whether a server checks that it still has the handle before it answers with success.
const fn proves_life(request: &Request) -> bool {
    use Request::{Flush, IsReserved, List, Operation, Other, SetTime, Time};
    !matches!(
        request,
        Other(_) | Operation(_) | List | SetTime(_) | Time | IsReserved | Flush(_)
    )
}
