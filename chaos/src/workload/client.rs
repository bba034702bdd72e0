//! One client of the workload: its session, its handles, and their entries in the history. It has
//! no durable handles. After any answer that is no success and no plain refusal it gives its
//! session up.

use std::time::Duration;

use futures::future::join_all;
use raftstore::environment::Random;
use smb_types::{FileId, LeaseState, OplockLevel};
use tokio::time::{sleep, timeout};

use super::draw::{Draw, Feature};
use super::operations;
use super::wire::{self, Cache};
use super::{INNER, INNER_SHARE, SHARE, Site, Workload};
use crate::checker::linear::Open;
use crate::checker::linear::namespace::{
    Disposition, FILES, Input, Opening, Output, Path, READ, Request, STREAM,
};
use crate::client::{ClientError, ClientIdentity, Session, Tree};
use crate::simulation::digest;

/// The client that is a guest in runs with [`Feature::Guests`].
const GUEST: u64 = 4;
/// A client has no more handles.
const HANDLES_MAX: usize = 3;
/// Locks may wait for each other in a circle: a client waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(200);
/// Pause before a client logs on again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

struct Held {
    opening: Opening,
    file: FileId,
    /// It was opened through the inner share.
    is_inner: bool,
    /// The place in the history up to which the server has certainly had it.
    alive_at: u64,
}

/// A request that is ready to be sent.
struct Planned {
    input: Input,
    /// The path of a CREATE, or a new name.
    path: String,
    file: FileId,
    is_inner: bool,
    cache: Cache,
}

pub(super) struct Client<'a> {
    workload: &'a Workload,
    number: u64,
    identity: ClientIdentity,
    site: &'a dyn Site,
    draw: Draw<'a>,
    /// The share, and the inner one if the run has it.
    trees: Vec<Tree>,
    handles: Vec<Held>,
    /// Requests without an answer: their effects end with the session.
    unknown: Vec<Open<()>>,
    /// The names that still have to answer at the end of the run.
    unchecked: Vec<Path>,
}

impl<'a> Client<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        number: u64,
        mut identity: ClientIdentity,
        site: &'a dyn Site,
    ) -> Self {
        let is_guest = number == GUEST && workload.has(Feature::Guests);
        let mut unchecked: Vec<Path> = FILES.map(|name| vec![name]).into();
        if is_guest {
            identity.user.clear();
            unchecked.clear();
        }
        Self {
            draw: Draw {
                random: Random::new(digest(workload.seed, &number.to_le_bytes())),
                features: &workload.features,
                is_guest,
            },
            workload,
            number,
            identity,
            site,
            trees: Vec::new(),
            handles: Vec::new(),
            unknown: Vec::new(),
            unchecked,
        }
    }

    pub(super) async fn run(mut self) {
        let mut previous = 0;
        loop {
            let nodes = self.site.nodes();
            let stays = self.workload.features.has(Feature::OneNode) && !self.draw.random.one_in(8);
            let node = nodes[if stays {
                0
            } else {
                self.draw.below(nodes.len())
            }];
            let Ok((session, breaks)) = Session::connect(node, &self.identity, previous).await
            else {
                sleep(RECONNECT_PAUSE).await;
                continue;
            };
            previous = session.session_id;
            let arrival = format!("client {} logs on at {node}", self.number);
            self.site.note(arrival, false);
            self.end_lost_session();
            if self.is_mac_now() {
                self.work_as_mac(&session, &node.ip().to_string()).await;
                // The next session ends this one, with whatever it has left open.
                session.connection.sever();
                continue;
            }
            let is_done = self
                .connect_trees(&session, &node.ip().to_string())
                .await
                .is_ok()
                && {
                    let answers = tokio::spawn(wire::answer_breaks(self.trees.clone(), breaks));
                    let is_done = self.work().await.is_some();
                    answers.abort();
                    is_done
                };
            if is_done {
                // Nothing is open: a lost answer changes nothing.
                let _ = session.log_off().await;
                return;
            }
            session.connection.sever();
            self.lose_handles();
            sleep(RECONNECT_PAUSE).await;
        }
    }

    fn is_mac_now(&mut self) -> bool {
        self.workload.has(Feature::ShareOptions)
            && !self.draw.is_guest
            && self.draw.sometimes(Feature::Operations, 3)
    }

    /// A session whose requests are no part of the history.
    async fn work_as_mac(&self, session: &Session, server: &str) {
        let name = format!("mac-{}", self.next_number());
        let work = async {
            let tree = Tree::connect(session, server, SHARE).await?;
            operations::as_mac(&tree, &name).await
        };
        let result = timeout(self.workload.patience, work).await;
        match result {
            Ok(Ok((done, copied))) if copied == name.as_bytes() => {
                for op in done {
                    let kind = format!("{op:?}");
                    *self
                        .workload
                        .books
                        .lock()
                        .successes
                        .entry(kind)
                        .or_default() += 1;
                    self.note_first(op);
                }
            }
            Ok(Err(_)) | Err(_) if self.workload.model.has_faults => {}
            result => self
                .workload
                .books
                .lock()
                .errors
                .push(format!("the copy of {name}: {result:?}")),
        }
    }

    /// Writes the first success of each operation into the trace.
    fn note_first(&self, op: smb_server::FileOp) {
        if self.workload.books.lock().operations.insert(op) {
            self.site.note(format!("first operation {op:?}"), false);
        }
    }

    async fn connect_trees(&mut self, session: &Session, server: &str) -> Result<(), ClientError> {
        self.trees = vec![Tree::connect(session, server, SHARE).await?];
        if self.workload.features.has(Feature::NestedShares) {
            self.trees
                .push(Tree::connect(session, server, INNER_SHARE).await?);
        }
        Ok(())
    }

    /// None: the session is given up.
    async fn work(&mut self) -> Option<()> {
        while self.site.goes_on() {
            let mut inputs = Vec::from_iter(self.next_input());
            if self.draw.sometimes(Feature::Pairs, 3) {
                inputs.extend(self.next_input());
                // A CLOSE would end the other request, and so would the rename of a stream.
                if inputs.iter().any(|input| {
                    matches!(
                        input,
                        Input::Through(_, Request::Close | Request::RenameStream { .. })
                    )
                }) {
                    inputs.truncate(1);
                }
            }
            self.carry_out(inputs).await?;
            sleep(Duration::from_millis(self.draw.random.below(12))).await;
        }
        loop {
            while let Some(held) = self.handles.last() {
                self.carry_out(vec![Input::Through(held.opening.handle, Request::Close)])
                    .await?;
            }
            let Some(path) = self.unchecked.last().cloned() else {
                return Some(());
            };
            let (handle, disposition) = (self.next_number(), Disposition::OpenIf);
            let opening = Opening {
                handle,
                path,
                disposition,
                access: READ,
                share: 7,
                deletes: false,
                is_posix: false,
            };
            self.carry_out(vec![Input::Open(opening)]).await?;
            self.unchecked.pop();
        }
    }

    fn next_number(&self) -> u32 {
        let mut books = self.workload.books.lock();
        books.handles += 1;
        books.handles
    }

    /// None: a change outside SMB was made instead.
    fn next_input(&mut self) -> Option<Input> {
        let number = self.next_number();
        if self.draw.sometimes(Feature::Outside, 12) {
            let input = self.draw.outside(number);
            self.change_outside(input);
            return None;
        }
        let chosen = self
            .draw
            .below(self.handles.len() + 1 + usize::from(self.handles.len() < HANDLES_MAX));
        Some(match self.handles.get(chosen.min(HANDLES_MAX - 1)) {
            Some(held) => Input::Through(
                held.opening.handle,
                self.draw.request(&held.opening, number.into()),
            ),
            None => Input::Open(self.draw.opening(number)),
        })
    }

    fn change_outside(&self, input: Input) {
        let spell = |path| self.workload.spell(path);
        let (from, to) = match &input {
            Input::MoveOutside(from, to) if from != to => (Some(spell(from)), spell(to)),
            Input::CreateOutside(_, path) => (None, spell(path)),
            _ => return,
        };
        let call = self.call(&input);
        let is_done = self.site.change_outside(from.as_deref(), &to);
        self.returned(
            &call,
            &input,
            if is_done {
                Output::Done
            } else {
                Output::Refused
            },
        );
    }

    /// None: the path is not in the share of the handle.
    fn plan(&mut self, input: Input) -> Option<Planned> {
        let is_inner_path = |path: &Path| path.len() > 1 && path[0] == INNER;
        let (mut file, mut cache) = (FileId::default(), Cache::None);
        let (path, is_inner) = match &input {
            Input::Open(opening) => {
                if self.draw.sometimes(Feature::Caching, 2) {
                    let caches = [
                        Cache::Lease(LeaseState::RWH),
                        Cache::Lease(LeaseState::RH),
                        Cache::Oplock(OplockLevel::Batch),
                    ];
                    cache = caches[self.draw.below(caches.len())];
                }
                (
                    Some(&opening.path),
                    is_inner_path(&opening.path) && self.draw.random.one_in(2),
                )
            }
            Input::Through(handle, request) => {
                let held = self
                    .handles
                    .iter()
                    .find(|held| held.opening.handle == *handle)?;
                file = held.file;
                match request {
                    Request::Rename(to, _) | Request::Link(to, _)
                        if held.is_inner && !is_inner_path(to) =>
                    {
                        return None;
                    }
                    Request::Rename(to, _) | Request::Link(to, _) => (Some(to), held.is_inner),
                    _ => (None, held.is_inner),
                }
            }
            Input::MoveOutside(..) | Input::CreateOutside(..) => return None,
        };
        let spell = |path: &Path| self.workload.spell(&path[usize::from(is_inner)..].to_vec());
        let mut path = path.map(spell).unwrap_or_default();
        match input {
            Input::Through(
                _,
                Request::RenameStream {
                    to_unnamed: true, ..
                },
            ) => path += "::$DATA",
            Input::Through(_, Request::RenameStream { .. }) => path += ":zone",
            _ => {}
        }
        if self.draw.sometimes(Feature::Spellings, 2) {
            path.make_ascii_uppercase();
        }
        Some(Planned {
            input,
            path,
            file,
            is_inner,
            cache,
        })
    }

    /// Sends requests together. None: one has an unknown outcome.
    async fn carry_out(&mut self, inputs: Vec<Input>) -> Option<()> {
        let planned: Vec<Planned> = inputs
            .into_iter()
            .filter_map(|input| self.plan(input))
            .collect();
        let began = self.workload.books.lock().history.now();
        let ends = join_all(planned.iter().map(|planned| self.send(planned))).await;
        for (planned, end) in planned.into_iter().zip(ends) {
            match (planned.input, end) {
                (_, Err(call)) => self.unknown.push(call),
                (Input::Open(opening), Ok(Some(file))) => {
                    self.handles.push(Held {
                        opening,
                        file,
                        is_inner: planned.is_inner,
                        alive_at: began,
                    });
                }
                (Input::Through(handle, Request::Close), Ok(_)) => {
                    self.handles.retain(|held| held.opening.handle != handle)
                }
                (Input::Through(handle, request), Ok(Some(_)))
                    if !matches!(request, Request::Other(_) | Request::Operation(_)) =>
                {
                    let held = self
                        .handles
                        .iter_mut()
                        .filter(|held| held.opening.handle == handle);
                    for held in held {
                        held.alive_at = began;
                        match request {
                            Request::RenameStream {
                                to_unnamed: true, ..
                            } => drop(held.opening.path.pop()),
                            Request::RenameStream { .. } => held.opening.path.push(STREAM),
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        self.unknown.is_empty().then_some(())
    }

    /// The handle of a success, None for a refusal, or the call whose outcome is unknown.
    async fn send(&self, planned: &Planned) -> Result<Option<FileId>, Open<()>> {
        let Planned {
            input, path, file, ..
        } = planned;
        let tree = &self.trees[usize::from(planned.is_inner)];
        let waits = matches!(input, Input::Through(_, Request::Lock { waits: true, .. }));
        let call = self.call(input);
        let sent = async {
            match input {
                Input::Open(opening) => wire::open(tree, opening, path, planned.cache).await,
                Input::Through(_, request) => {
                    Ok((*file, wire::send(tree, *file, request, path.clone()).await?))
                }
                Input::MoveOutside(..) | Input::CreateOutside(..) => {
                    Err(ClientError::Protocol("no SMB request"))
                }
            }
        };
        let problem = match timeout(
            if waits {
                LOCK_WAIT
            } else {
                self.workload.patience
            },
            sent,
        )
        .await
        {
            Ok(Ok((file, output))) => {
                self.returned(&call, input, output);
                return Ok(Some(file));
            }
            Ok(Err(error)) => match wire::refusal(&error) {
                Some(output) => {
                    if output == Output::NotFound {
                        let line = format!("client {}: {path:.40}: {error}", self.number);
                        self.site.note(line, false);
                    }
                    self.returned(&call, input, output);
                    return Ok(None);
                }
                None => error.to_string(),
            },
            Err(_) if waits => return Err(call),
            Err(_) => "no answer".to_owned(),
        };
        let line = format!("client {}: {input:?}: {problem}", self.number);
        if !self.workload.model.has_faults {
            self.workload.books.lock().errors.push(line.clone());
        }
        self.site.note(line, false);
        Err(call)
    }

    fn call(&self, input: &Input) -> Open<()> {
        self.workload
            .books
            .lock()
            .history
            .call(self.number, (), input.clone())
    }

    fn returned(&self, call: &Open<()>, input: &Input, output: Output) {
        let mut books = self.workload.books.lock();
        books.history.returned(call, output);
        let is_success = matches!(
            output,
            Output::Done | Output::Opened { .. } | Output::Value(_)
        );
        if is_success {
            let text = match input {
                Input::Through(_, Request::Operation(op)) => format!("{op:?}"),
                Input::Through(_, request) => format!("{request:?}"),
                input => format!("{input:?}"),
            };
            let kind = text.split(['(', ' ']).next().unwrap_or_default();
            let mut kinds = vec![kind];
            kinds.extend(self.draw.is_guest.then_some("AsGuest"));
            if matches!(input, Input::Open(opening) if opening.is_posix) {
                kinds.push("PosixOpen");
            }
            for kind in kinds {
                *books.successes.entry(kind.to_owned()).or_default() += 1;
            }
        }
        let at = books.history.now();
        drop(books);
        if let Some(op) = wire::operation(input, output).filter(|_| is_success) {
            self.note_first(op);
        }
        self.site.note(
            format!("client {} at {at}: {input:?} -> {output:?}", self.number),
            true,
        );
    }

    /// The server may have closed each handle at any time since it last answered for it.
    fn lose_handles(&self) {
        let history = &mut self.workload.books.lock().history;
        for held in &self.handles {
            let lose = Input::Through(held.opening.handle, Request::Lose);
            let call = history.call_since(self.number, (), lose, held.alive_at);
            history.returned(&call, Output::Done);
        }
    }

    /// A new session has ended the previous one.
    fn end_lost_session(&mut self) {
        let history = &mut self.workload.books.lock().history;
        for call in self.unknown.drain(..) {
            history.returned(&call, Output::Unknown);
        }
        for held in self.handles.drain(..) {
            let call = history.call(
                self.number,
                (),
                Input::Through(held.opening.handle, Request::Close),
            );
            history.returned(&call, Output::Done);
        }
    }
}
