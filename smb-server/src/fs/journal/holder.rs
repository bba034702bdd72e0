//! The task that holds one journal: it claims and loads the journal, waits for the storage, and
//! merges.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{Arc, Once, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use persistence_model::{
    FileKey, JournalCommand, JournalHolder, JournalRecord, OpenId, Outcome, State,
};
use smb_backend::{
    BackendFile,
    journal::{Allowance, Journal, JournalName, Warrant},
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::order::Order;
use crate::{
    access::Names,
    state::{
        Server, Share,
        journals::{LocalJournal, has_file},
    },
    store::{StoreError, StoreExt as _},
};

const POLL_PAUSE: Duration = Duration::from_millis(100);
/// Limits the questions to the storage, however many journals there are.
const JOURNALS_PER_POLL: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A journal that no handle uses is released after this time, for the client's next node.
const UNUSED_MAX: Duration = Duration::from_millis(500);
/// Requests that wait for the merge must not keep a node without a lease from ending its I/O.
const NO_LEASE_MAX: Duration = Duration::from_secs(3);

/// This node's journal of a file. `command` begins or claims it, unless it is here already.
pub(super) fn start(
    server: &Arc<Server>,
    share: &Share,
    file: FileKey,
    command: fn(FileKey, JournalHolder) -> JournalCommand,
) -> Option<Arc<LocalJournal>> {
    start_with(server, share, file, (command, None))
}

/// Claims a file's record for an operator's order, unless the record is here already.
pub(super) fn start_for(server: &Arc<Server>, share: &Share, file: FileKey, order: Order) {
    if let Some(local) = start_with(server, share, file, (JournalCommand::Claim, Some(order))) {
        local.wanted.notify_one();
    }
}

fn start_with(
    server: &Arc<Server>,
    share: &Share,
    file: FileKey,
    (command, order): (fn(FileKey, JournalHolder) -> JournalCommand, Option<Order>),
) -> Option<Arc<LocalJournal>> {
    let (names, mut all) = (Arc::clone(share.names()?), server.journals.by_file.lock());
    let local = all.entry(file).or_insert_with(|| {
        let by = JournalHolder {
            node: server.store.node(),
            incarnation: server.store.incarnation(),
            token: new_token(server),
        };
        let local = Arc::default();
        let holder = Holder {
            server: Arc::clone(server),
            share: share.clone(),
            names,
            local: Arc::clone(&local),
            file,
            by,
            target: Mutex::default(),
        };
        tokio::spawn(holder.run(command(file, by), order));
        local
    });
    Some(Arc::clone(local))
}

/// Differs from all others, also from those of a cluster before its restore.
fn new_token(server: &Server) -> u64 {
    let (store, mut hasher) = (&server.store, DefaultHasher::new());
    let number = server.journals.started.fetch_add(1, Ordering::Relaxed);
    (
        server.clock.now(),
        store.node(),
        store.incarnation(),
        number,
    )
        .hash(&mut hasher);
    hasher.finish().max(JournalRecord::BLOCK + 1)
}

pub(super) struct Holder {
    pub(super) server: Arc<Server>,
    pub(super) share: Share,
    pub(super) names: Arc<Names>,
    pub(super) local: Arc<LocalJournal>,
    pub(super) file: FileKey,
    pub(super) by: JournalHolder,
    /// The real file of the last attempt to merge.
    target: Mutex<Option<Arc<dyn BackendFile>>>,
}

/// Why a journal stays.
#[derive(Debug)]
pub(super) enum Stop {
    Released,
    Failed(String),
    /// Its file has handles.
    Open,
    /// The journal does not belong to the record's file. This file is to be blocked instead.
    Elsewhere(FileKey),
}

impl Holder {
    async fn run(self, claim: JournalCommand, order: Option<Order>) {
        let is_claimed = self.server.propose(claim.into()).await == Ok(Outcome::Done);
        let pause = if let Some(record) = self.record().filter(|_| is_claimed) {
            let work = async {
                match &order {
                    Some(order) => self.carry_out(&record, order).await,
                    None if record.is_block() => self.examine(&record).await,
                    None => self.hold(&record).await,
                }
            };
            let result = tokio::select! {
                biased;
                result = work => result,
                () = self.lost() => Err(Stop::Released),
            };
            self.close();
            let has_failed = matches!(result, Err(Stop::Failed(_) | Stop::Elsewhere(_)));
            let stays = self.report(&record, result).await;
            (has_failed && stays && !record.is_block()).then_some(5 * RETRY_PAUSE)
        } else {
            Some(POLL_PAUSE)
        };
        if let Some(order) = order {
            order.reply();
        }
        if let Some(pause) = pause {
            _ = timeout(pause, self.local.wanted.notified()).await;
        }
        self.server.journals.by_file.lock().remove(&self.file);
        self.local.changed.notify_waiters();
        drop_elsewhere(&Arc::clone(&self.server), self);
    }

    /// None: this task does not hold the journal.
    fn record(&self) -> Option<JournalRecord> {
        self.server.store.with_state(|state| {
            state
                .journal_of(self.file)
                .filter(|it| it.holder == Some(self.by) && state.journal_node(it).is_some())
                .cloned()
        })
    }

    /// The open for which the task's own I/O is registered. No record has such an id.
    const fn io_id(&self) -> OpenId {
        OpenId(self.by.token | (1 << 63))
    }

    pub(super) const fn name_of(&self, record: &JournalRecord) -> JournalName {
        JournalName {
            inode: self.file.inode,
            generation: self.file.generation,
            id: record.id,
        }
    }

    async fn hold(&self, record: &JournalRecord) -> Result<(), Stop> {
        let name = self.name_of(record);
        if let Some(journal) = self.load(record, name).await? {
            let journal = self.local.journal.get_or_init(|| Arc::new(journal));
            self.local.changed.notify_waiters();
            let announcement = Once::new();
            loop {
                let attempt = async {
                    self.until_recovered(record).await?;
                    let target = self.target(record, journal, Warrant::Recorded).await?;
                    self.keep(&target);
                    let (share, path) = (&self.share.name, &record.path);
                    announcement
                        .call_once(|| tracing::info!(share, path, "merging a failover journal"));
                    self.merge(journal, &target).await?;
                    _ = self.local.merged.set(target);
                    Ok(())
                };
                match attempt.await {
                    Err(Stop::Failed(problem)) if self.is_used() => {
                        self.report_problem(record, problem);
                        sleep(RETRY_PAUSE).await;
                    }
                    result => break result?,
                }
            }
            self.close();
            tracing::info!(
                share = self.share.name,
                path = record.path,
                "failover journal merged"
            );
        }
        self.call(move |names| name.remove(&*names.backend)).await
    }

    /// None: the journal has nothing to merge, and will get nothing.
    async fn load(
        &self,
        record: &JournalRecord,
        name: JournalName,
    ) -> Result<Option<Journal>, Stop> {
        let (share, path) = (&self.share.name, record.path.clone());
        let inspect = async {
            let storage = self
                .server
                .backends()
                .recovery(record.share)
                .ok_or("its storage is not managed")?;
            let blocked = storage.inspect(self.key(), &path).await;
            blocked.map_err(|doubt| doubt.to_string())
        };
        let is_new = record.id == self.by.token;
        let load = self.call(move |names| {
            let open = if is_new {
                JournalName::create
            } else {
                JournalName::open
            };
            Ok((
                Journal::load(open(name, &*names.backend)?, name.id)?,
                names.backend.volume()?.available_bytes,
            ))
        });
        let (blocked, loaded) = tokio::join!(inspect, load);
        let (journal, available) = loaded?;
        match blocked {
            // An earlier holder that has emptied it may still remove its name.
            Ok(mut blocked) if is_new || journal.target().is_some() => {
                // The merge must not meet a quota, which also counts the journal.
                blocked.size_max = blocked
                    .size_max
                    .min(blocked.metadata.size.saturating_add(available / 2));
                tracing::info!(
                    share,
                    path,
                    "a file is served from a failover journal while its storage recovers it"
                );
                let serve = self.change(move || Ok(journal.serving(path, blocked)));
                let journal = serve.await?.map_err(|it| Stop::Failed(it.to_string()))?;
                let journal = journal.within(self.allowance(available));
                return Ok(Some(
                    match self.server.store.with_state(State::is_upgrade_finished) {
                        true => journal,
                        false => journal.without_origin(),
                    },
                ));
            }
            Err(because) if is_new => {
                tracing::info!(share, path, because, "no failover journal is used")
            }
            _ => {}
        }
        if journal.target().is_some() {
            return Ok(Some(journal));
        }
        // It may only look empty, in a cache.
        self.change(move || journal.discard()).await.map(|()| None)
    }

    /// The journals of all nodes leave half of the available space to other files.
    fn allowance(&self, available: u64) -> Allowance {
        let servers = self.server.store.with_state(|state| {
            let all = state
                .nodes()
                .filter(|it| it.is_live() && !it.is_voter_only());
            all.count().max(1)
        });
        Arc::clone(&self.server.journals.budget).allowance(available / 2 / servers as u64)
    }

    /// Waits until the real file may be opened. An early open would lock its directory, and would
    /// put the file ahead of those that have no journal.
    pub(super) async fn until_recovered(&self, record: &JournalRecord) -> Result<(), Stop> {
        let (storage, mut used) = (
            (self.server.backends().recovery(record.share)).filter(|_| has_file(record)),
            Instant::now(),
        );
        let is_full = || {
            self.local
                .journal
                .get()
                .is_some_and(|it| it.progress().is_full)
        };
        while let Some(storage) = &storage
            && storage.blocked_for(self.file.inode, None).await.is_some()
        {
            let count = u32::try_from(self.server.journals.by_file.lock().len()).unwrap_or(1);
            for _ in 0..=count / JOURNALS_PER_POLL {
                sleep(POLL_PAUSE).await;
                if self.is_used() {
                    used = Instant::now();
                } else if used.elapsed() > UNUSED_MAX {
                    return Err(Stop::Released);
                }
            }
            // Its client waits now, so the file should come first.
            if is_full() {
                self.server.share_health.request_probe_of(record.share);
                break;
            }
        }
        Ok(())
    }

    /// Keeps the real file open, so that no task closes it.
    pub(super) fn keep(&self, target: &Arc<dyn BackendFile>) {
        drop_elsewhere(&self.server, self.target.lock().replace(Arc::clone(target)));
    }

    pub(super) async fn merge(
        &self,
        journal: &Arc<Journal>,
        target: &Arc<dyn BackendFile>,
    ) -> Result<(), Stop> {
        let _turn = self.server.journals.merges.acquire().await;
        loop {
            let (journal, file) = (Arc::clone(journal), Arc::clone(target));
            if self.change(move || journal.merge_step(&*file)).await? {
                return Ok(());
            }
            self.local.changed.notify_waiters();
        }
    }

    pub(super) async fn call<R: Send + 'static>(
        &self,
        call: impl FnOnce(&Names) -> smb_backend::Result<R> + Send + 'static,
    ) -> Result<R, Stop> {
        let names = Arc::clone(&self.names);
        self.server
            .journal_call(move || call(&names))
            .await
            .map_err(Stop::Failed)
    }

    /// Changes files that are open already. The next holder comes only after this call has returned,
    /// or after a fence has invalidated their descriptors.
    pub(super) async fn change<R: Send + 'static>(
        &self,
        call: impl FnOnce() -> smb_backend::Result<R> + Send + 'static,
    ) -> Result<R, Stop> {
        let store = &self.server.store;
        let access = loop {
            let access = store.begin_io(self.file, self.io_id());
            if store.lease_valid() {
                break access;
            }
            drop(access);
            sleep(POLL_PAUSE).await;
        };
        self.record().ok_or(Stop::Released)?;
        self.call(move |_| {
            let _access = access;
            call()
        })
        .await
    }

    fn is_used(&self) -> bool {
        Arc::strong_count(&self.local.users) > 1
    }

    /// Returns when this node can no longer work on the journal.
    async fn lost(&self) {
        let (server, mut had_lease) = (&self.server, Instant::now());
        while had_lease.elapsed() < NO_LEASE_MAX
            && server.is_in_use(&self.share)
            && self.record().is_some()
            && !server.journals.stop.is_cancelled()
        {
            sleep(POLL_PAUSE).await;
            if server.store.lease_valid() {
                had_lease = Instant::now();
            }
        }
    }

    fn close(&self) {
        if let Some(file) = self.local.journal.get().and_then(|journal| journal.close()) {
            drop_elsewhere(&self.server, file);
        }
        self.local.changed.notify_waiters();
    }

    /// Ends or releases the record. True: it stays.
    async fn report(&self, record: &JournalRecord, result: Result<(), Stop>) -> bool {
        let (file, by) = (self.file, self.by);
        // An empty journal that could not be removed is harmless.
        if result.is_ok() || self.local.merged.get().is_some() {
            self.propose(JournalCommand::Finish(file, by)).await;
            return false;
        }
        if record.id == by.token && self.local.journal.get().is_none() {
            // It has taken no change, so the file can be opened in the usual way.
            tracing::warn!(
                share = self.share.name,
                path = record.path,
                ?result,
                "a failover journal was not created"
            );
            self.propose(JournalCommand::Finish(file, by)).await;
            return false;
        }
        let problem = match &result {
            Err(Stop::Failed(problem)) => Some(problem.clone()),
            Err(Stop::Elsewhere(_)) => Some("the journal is not that of this file".to_owned()),
            Ok(()) | Err(Stop::Released | Stop::Open) => None,
        };
        // Before the release, which would make the records refuse it.
        if let Some(report) = problem.and_then(|problem| self.report_problem(record, problem)) {
            _ = report.await;
        }
        if let Err(Stop::Elsewhere(other)) = result
            && self.server.block(&self.share, other, &record.path).await
        {
            self.propose(JournalCommand::Finish(file, by)).await;
            return false;
        }
        let opens = self
            .local
            .opens
            .lock()
            .iter()
            .copied()
            .chain([self.io_id()])
            .collect();
        self.propose(JournalCommand::Release(file, by, opens)).await;
        true
    }

    /// A merge must not wait for the report, because the records may wait for writes that wait for
    /// the merge. The next failure repeats a report that was lost. None: the problem is known.
    fn report_problem(&self, record: &JournalRecord, problem: String) -> Option<JoinHandle<()>> {
        self.server.share_health.request_probe_of(record.share);
        self.record().filter(|now| {
            now.problem
                .as_ref()
                .is_none_or(|known| !problem.starts_with(known))
        })?;
        tracing::warn!(
            share = self.share.name,
            path = record.path,
            problem,
            "a failover journal has failed"
        );
        let server = Arc::clone(&self.server);
        let failed = JournalCommand::Failed(self.file, self.by, problem);
        Some(tokio::spawn(async move {
            _ = server.store.propose(failed.into()).await;
        }))
    }

    async fn propose(&self, command: JournalCommand) {
        while let Err(StoreError::NoLeader | StoreError::Unknown) =
            self.server.store.propose(command.clone().into()).await
        {
            sleep(POLL_PAUSE).await;
        }
    }
}

/// Closing a file may hang with its storage.
fn drop_elsewhere(server: &Server, files: impl Send + 'static) {
    tokio::spawn(server.journal_call(move || {
        drop(files);
        Ok(())
    }));
}
