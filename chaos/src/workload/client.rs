//! One client of the workload: its sessions, its handles, and the requests that it plans.

mod exchange;
mod parent_disk;
mod recovery;

use std::ops::Range;
use std::time::Duration;

use raftstore::environment::Random;
use smb_types::{LeaseState, OplockLevel};
use tokio::sync::RwLockReadGuard;
use tokio::time::{Instant, sleep, timeout};

use self::exchange::Pending;
use super::books::Recorder;
use super::draw::Draw;
use super::link::Link;
use super::operations;
use super::wire::{Cache, Granted, Planned, Promise};
use super::{Feature, INNER, INNER_SHARE, SHARE, SHORT_TIMEOUT, SYMLINKS, Site, Workload, outside};
use crate::checker::linear::namespace::{
    DIRECTORIES, Disposition, FILES, Handle, Input, Opening, Output, Path, READ, Request,
};
use crate::client::{ClientIdentity, Session, Tree};
use crate::simulation::digest;

/// The client that is a guest in runs with [`Feature::Guests`].
const GUEST: u64 = 4;
/// The client that loses power in runs with [`Feature::ClientPower`].
const UNSTEADY: u64 = 3;
/// A client has no more handles.
const HANDLES_MAX: usize = 3;
/// The same in runs with [`Feature::Crowd`].
const CROWD_HANDLES_MAX: usize = 8;
/// Timeout of persistent handles. No fault lasts so long.
const PERSISTENT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a change outside SMB waits for the requests of the other clients.
const QUIET_WAIT: Duration = Duration::from_millis(50);
/// Pause before a client logs on again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

struct Held {
    opening: Opening,
    granted: Granted,
    /// It was opened through the inner share.
    is_inner: bool,
    /// The places in the history of the last request that has proved its life.
    alive: Range<u64>,
    /// Set while it waits for its reclaim.
    away_since: Option<Instant>,
    /// The id of its file; None for a stream.
    file: Option<u64>,
    /// The place in the history of its CREATE's answer, or of its reclaim's.
    attached_at: u64,
    /// The place in the history at which its CREATE was first sent.
    opened_at: u64,
    /// It has lost its write cache while it was disconnected, which only a resilient handle survives.
    /// Its changes fail after another client's (docs/design/opens.md, Changes that a client has missed).
    may_be_stale: bool,
}

pub(super) struct Client<'a> {
    recorder: Recorder<'a>,
    identity: ClientIdentity,
    draw: Draw<'a>,
    /// Of the last session.
    session_id: u64,
    /// ChannelSequence.
    sequence: u16,
    requests: u32,
    handles: Vec<Held>,
    /// Requests that are being sent, or wait for their replay.
    pending: Vec<Pending>,
    /// Requests that are given up, and handles that are lost: they end with the session.
    unknown: Vec<Pending>,
    lost: Vec<Handle>,
    /// The names that still have to answer at the end of the run.
    unchecked: Vec<Path>,
    /// None: it has no request in progress, and no session that it has lost.
    at_work: Option<RwLockReadGuard<'a, ()>>,
}

/// How the work in a session ends.
enum End {
    Finished,
    GivenUp,
    PowerLost,
}

impl<'a> Client<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        client: u64,
        mut identity: ClientIdentity,
        site: &'a dyn Site,
    ) -> Self {
        let is_guest = client == GUEST && workload.features.has_guest();
        let mut unchecked: Vec<Path> = FILES.map(|name| vec![name]).into();
        if is_guest {
            identity.user.clear();
            unchecked.clear();
        }
        Self {
            draw: Draw {
                random: Random::new(digest(workload.seed, &client.to_le_bytes())),
                features: &workload.features,
                is_guest,
                client: client.to_le_bytes()[0],
            },
            recorder: Recorder {
                workload,
                site,
                client,
            },
            identity,
            session_id: 0,
            sequence: 0,
            requests: 0,
            handles: Vec::new(),
            pending: Vec::new(),
            unknown: Vec::new(),
            lost: Vec::new(),
            unchecked,
            at_work: None,
        }
    }

    pub(super) async fn run(mut self) {
        // The session that was left without a word.
        let mut _silent = None;
        self.at_work = Some(self.recorder.workload.quiet.read().await);
        loop {
            let nodes = self.recorder.site.nodes();
            let stays = self.draw.features.has(Feature::OneNode) && !self.draw.random.one_in(8);
            let node = nodes[if stays {
                0
            } else {
                self.draw.below(nodes.len())
            }];
            let Ok(mut link) = Link::log_on(node, &self.identity, self.session_id).await else {
                sleep(RECONNECT_PAUSE).await;
                continue;
            };
            (self.session_id, _silent) = (link.session().session_id, None);
            self.recorder.note(format_args!("logs on at {node}"));
            self.end_lost_session();
            if self.is_mac_now() {
                // The next session ends this one, with whatever it has left open.
                (self.work_as_mac(link.session(), &node.ip().to_string())).await;
                continue;
            }
            match self.work(&mut link).await.unwrap_or(End::GivenUp) {
                // Nothing is open: a lost answer changes nothing.
                End::Finished => return drop(link.session().log_off().await),
                End::PowerLost => self.lose_power(),
                End::GivenUp => {
                    self.leave();
                    if !self.draw.is_guest && self.draw.sometimes(Feature::Leaving, 2) {
                        link.fall_silent();
                        _silent = Some(link);
                        continue;
                    }
                }
            }
            drop(link);
            sleep(RECONNECT_PAUSE).await;
        }
    }

    fn is_mac_now(&mut self) -> bool {
        self.draw.features.has(Feature::ShareOptions)
            && !self.draw.is_guest
            && self.handles.is_empty()
            && self.pending.is_empty()
            && self.draw.sometimes(Feature::Operations, 3)
    }

    /// A session whose requests are no part of the history.
    async fn work_as_mac(&self, session: &Session, server: &str) {
        let (recorder, workload) = (self.recorder, self.recorder.workload);
        let name = format!("mac-{}", recorder.next_number());
        let work = async {
            let tree = Tree::connect(session, server, SHARE).await?;
            operations::as_mac(&tree, &name).await
        };
        match timeout(workload.patience, work).await {
            Ok(Ok((done, copied))) if copied == name.as_bytes() => {
                for op in done {
                    recorder.count(&format!("{op:?}"));
                    recorder.note_first(op);
                }
            }
            Ok(Err(_)) | Err(_) if workload.has_faults => {}
            result => recorder.error(format_args!("the copy of {name}: {result:?}")),
        }
    }

    /// The handles of a client that loses power must not stop the others for long.
    fn has_short_timeouts(&self) -> bool {
        self.recorder.client == UNSTEADY && self.draw.features.has(Feature::ClientPower)
    }

    /// None: the session is given up.
    async fn work(&mut self, link: &mut Link) -> Option<End> {
        let binds = self.draw.features.has(Feature::Channels) && !self.draw.is_guest;
        let second = binds.then_some(&self.identity);
        let prepared = link.prepare(self.draw.features, second, self.draw.random.fork());
        if let Err(error) = prepared.await {
            self.recorder.note(error);
            return None;
        }
        // Simulated clients give a request up sooner.
        if self.recorder.workload.has_faults && !self.recorder.site.is_simulated() {
            link.keep_alive();
        }
        self.resume(link).await?;
        let mut parent = None;
        while self.recorder.site.goes_on() {
            self.reopen_parent_disk(link, &mut parent).await?;
            let mut inputs = vec![self.next_input()];
            if self.draw.sometimes(Feature::Pairs, 3) {
                inputs.push(self.next_input());
                if inputs.iter().any(goes_alone) {
                    inputs.truncate(1);
                }
            }
            self.carry_out(link, inputs).await?;
            if self.has_short_timeouts() && self.draw.random.one_in(60) {
                return Some(End::PowerLost);
            }
            self.at_work = None;
            if self.draw.sometimes(Feature::Outside, 12) {
                self.change_outside().await;
            }
            sleep(Duration::from_millis(self.draw.random.below(12))).await;
            self.at_work = Some(self.recorder.workload.quiet.read().await);
        }
        self.close_parent_disk(link, &mut parent).await?;
        loop {
            while let Some(held) = self.handles.last() {
                let close = Input::Through(held.opening.handle, Request::Close);
                self.carry_out(link, vec![close]).await?;
            }
            let Some(path) = self.unchecked.last().cloned() else {
                return Some(End::Finished);
            };
            let opening = Opening {
                handle: self.recorder.next_number(),
                path,
                disposition: Disposition::OpenIf,
                access: READ,
                share: 7,
                deletes: false,
                is_posix: false,
                app_host: None,
            };
            self.carry_out(link, vec![Input::Open(opening)]).await?;
            self.unchecked.pop();
        }
    }

    fn next_input(&mut self) -> Input {
        let number = self.recorder.next_number();
        let (most, rooms) = match self.draw.features.has(Feature::Crowd) {
            true => (CROWD_HANDLES_MAX, CROWD_HANDLES_MAX),
            false => (HANDLES_MAX, 1),
        };
        let has_room = usize::from(self.handles.len() < most);
        let chosen = self.draw.below(self.handles.len() + 1 + rooms * has_room);
        match self.handles.get(chosen.min(most - 1)) {
            Some(held) => Input::Through(
                held.opening.handle,
                self.draw.request(&held.opening, number.into()),
            ),
            None => Input::Open(self.draw.opening(number)),
        }
    }

    async fn change_outside(&mut self) {
        let input = self.draw.outside(self.recorder.next_number());
        let (workload, site) = (self.recorder.workload, self.recorder.site);
        let Some(files) = site.files() else { return };
        // No server can exclude a local program between its check of a name and the system call.
        let _quiet = if site.is_simulated() {
            None
        } else if let Ok(quiet) = timeout(QUIET_WAIT, workload.quiet.write()).await {
            Some(quiet)
        } else {
            return;
        };
        let spell = |path| workload.spell(path);
        let (from, to) = match &input {
            Input::MoveOutside(from, to) if from != to => (Some(spell(from)), spell(to)),
            Input::CreateOutside(_, path) => (None, spell(path)),
            _ => return,
        };
        let call = self.recorder.call(&input);
        let is_done = outside::change(files, from.as_deref(), &to);
        self.recorder.returned(
            &call,
            &input,
            if is_done {
                Output::Done
            } else {
                Output::Refused
            },
            false,
        );
    }

    /// The handle that a request goes through.
    fn held_of(&self, input: &Input) -> Option<&Held> {
        let Input::Through(handle, _) = input else {
            return None;
        };
        (self.handles.iter()).find(|held| held.opening.handle == *handle)
    }

    fn cache_and_promise(&mut self) -> (Cache, Promise) {
        let caches = [
            Cache::Lease(LeaseState::RWH),
            Cache::Lease(LeaseState::RH),
            Cache::Oplock(OplockLevel::Batch),
        ];
        let promise = if self.draw.is_guest {
            Promise::None
        } else if self.draw.features.has(Feature::Persistent) && !self.draw.random.one_in(4) {
            Promise::Persistent
        } else if self.draw.sometimes(Feature::Durable, 2) {
            Promise::Durable
        } else {
            Promise::None
        };
        if promise == Promise::Durable || self.draw.sometimes(Feature::Caching, 2) {
            (caches[self.draw.below(caches.len())], promise)
        } else {
            (Cache::None, promise)
        }
    }

    /// None: the path is not in the share of the handle.
    fn plan(&mut self, input: Input) -> Option<Planned> {
        let is_inner_path = |path: &Path| path.len() > 1 && path[0] == INNER;
        let (mut cache, mut promise) = (Cache::None, Promise::None);
        // To a POSIX open another spelling is another name, so all names are made in one spelling.
        let makes_any_spelling = !self.draw.features.has(Feature::PosixOpens);
        let (path, is_inner, may_vary, is_direct) = match &input {
            Input::Open(opening) => {
                (cache, promise) = self.cache_and_promise();
                // MS-SMB2 3.3.5.9.10: of a directory, only a persistent CREATE can be replayed.
                let is_directory = opening
                    .path
                    .last()
                    .is_some_and(|it| DIRECTORIES.contains(it));
                if is_directory && promise == Promise::Durable {
                    promise = Promise::None;
                }
                let is_inner = is_inner_path(&opening.path) && self.draw.random.one_in(2);
                let only_finds = !opening.is_posix && opening.disposition == Disposition::Open;
                (
                    Some(&opening.path),
                    is_inner,
                    makes_any_spelling || only_finds,
                    opening.is_posix || opening.app_host.is_some(),
                )
            }
            Input::Through(_, request) => {
                let held = self.held_of(&input)?;
                let is_inner = held.is_inner;
                let to = match request {
                    Request::Rename(to, _) | Request::Link(to, _) => Some(to),
                    _ => None,
                };
                if is_inner && to.is_some_and(|to| !is_inner_path(to)) {
                    return None;
                }
                (to, is_inner, makes_any_spelling, held.opening.is_posix)
            }
            Input::MoveOutside(..) | Input::CreateOutside(..) => return None,
        };
        let spell = |path: &Path| self.recorder.workload.spell(&path[usize::from(is_inner)..]);
        let mut path = path.map(spell).unwrap_or_default();
        // The server follows no link for a POSIX open, and compares the paths of an application.
        if !path.is_empty() && !is_direct && self.draw.sometimes(Feature::Symlinks, 3) {
            path = through_symlink(&path);
        }
        if let Input::Through(_, Request::RenameStream { to_unnamed, .. }) = input {
            path += if to_unnamed { "::$DATA" } else { ":zone" };
        }
        if may_vary && self.draw.sometimes(Feature::Spellings, 2) {
            path.make_ascii_uppercase();
        }
        let is_long = promise == Promise::Persistent && !self.has_short_timeouts();
        self.requests += 1;
        Some(Planned {
            input,
            path,
            is_inner,
            cache,
            promise,
            timeout: if is_long {
                PERSISTENT_TIMEOUT
            } else {
                SHORT_TIMEOUT
            },
            number: self.requests,
            client: self.draw.client,
            listed: parking_lot::Mutex::default(),
        })
    }
}

/// A CLOSE would end the other request of a pair, and so would the rename of a stream. Two listings
/// would share a position, and a frozen time is set again only after a write.
const fn goes_alone(input: &Input) -> bool {
    use Request::{Close, List, RenameStream, SetTime, Time};
    matches!(
        input,
        Input::Through(_, Close | RenameStream { .. } | List | SetTime(_) | Time)
    )
}

/// Another path to the same file.
fn through_symlink(path: &str) -> String {
    let [(_, to_itself, _), _, (_, to_inner, _)] = SYMLINKS;
    match path.strip_prefix(INNER_SHARE) {
        Some(below) => format!("{to_inner}{below}"),
        None => format!("{to_itself}\\{path}"),
    }
}
