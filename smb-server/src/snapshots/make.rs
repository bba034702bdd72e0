//! The way of a new snapshot: record, caches of clients, disk, record.

use std::sync::Arc;
use std::time::Duration;

use persistence_model::{
    Rejection, Share, ShareId, Snapshot, SnapshotCommand, SnapshotContent, SnapshotMethod,
    SnapshotOrigin, SnapshotState, State,
};
use smb_backend::SnapshotProgress;
use tokio::task::JoinHandle;

use super::{
    MakerError, Means, SnapshotError, SnapshotOrder, caches, call_maker, change, now_s, token,
    writers::Writers,
};
use crate::{Server, StoreExt as _, clock::random};

/// Time that clients have for writing what they cache, unless an operator says otherwise.
pub const CACHE_WAIT: Duration = Duration::from_secs(10);
/// For a question to the file system.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The records keep no more of a snapshot.
const FLAWS_MAX: usize = 10;

fn served_share(server: &Server, share: ShareId) -> Result<Share, SnapshotError> {
    if !server.share_health.is_served(share) {
        return Err(SnapshotError::Unavailable(
            "this node does not serve the share now: use another node".to_owned(),
        ));
    }
    Ok(server
        .store
        .with_state(|state| state.share(share).cloned())
        .ok_or(Rejection::NoSuchShare)?)
}

async fn ask_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MakerError> + Send + 'static,
) -> Result<T, SnapshotError> {
    let answer = tokio::time::timeout(ANSWER_MAX, call_maker(work)).await;
    answer
        .unwrap_or_else(|_| Err("the file system does not answer".to_owned()))
        .map_err(SnapshotError::Unavailable)
}

/// The method of a share's next snapshot.
///
/// # Errors
/// The share is unknown, or its file system cannot be asked.
pub async fn method_of(server: &Server, share: ShareId) -> Result<SnapshotMethod, SnapshotError> {
    let (maker, record) = (
        server.snapshots.means()?.maker,
        served_share(server, share)?,
    );
    match server
        .store
        .with_state(|state| state.snapshots_of(share)?.method)
    {
        Some(method) => Ok(method),
        None => ask_disk(move || maker.best_method(&record)).await,
    }
}

/// Checks that a share's next snapshot can serve a backup program, which may want to write to it.
///
/// # Errors
/// Why it cannot, for the operator.
pub(crate) async fn check_backup(
    server: &Server,
    share: ShareId,
    is_written: bool,
) -> Result<(), SnapshotError> {
    let method = method_of(server, share).await?;
    let maker = server.snapshots.means()?.maker;
    let order = SnapshotOrder {
        writable: is_written,
        ..SnapshotOrder::new(served_share(server, share)?, 0, 0, method)
    };
    ask_disk(move || maker.check_complete(&order)).await
}

/// Shows a snapshot that another program has made.
///
/// # Errors
/// Its directory cannot be opened, or its time is taken.
pub async fn adopt(
    server: &Server,
    share: ShareId,
    time_s: u64,
    location: String,
) -> Result<(), SnapshotError> {
    let served = server.share(&served_share(server, share)?.name).await;
    let served =
        served.map_err(|refusal| SnapshotError::Unavailable(refusal.because.to_owned()))?;
    let names = Arc::clone(served.names().ok_or(Rejection::NoSuchShare)?);
    let (volume, place) = (u64::from_le_bytes(random()), location.clone());
    ask_disk(move || Ok(names.check_snapshot(&place, volume)?)).await?;
    let state = SnapshotState::Ready(SnapshotContent {
        location,
        ..SnapshotContent::default()
    });
    change(
        server,
        share,
        SnapshotCommand::Add(
            time_s,
            Snapshot {
                volume,
                origin: SnapshotOrigin::Operator,
                method: None,
                state,
            },
        ),
    )
    .await
}

/// Begins a snapshot: its time, and the task that makes it. The records say what comes of it.
///
/// # Errors
/// The records reject it, or the share is not served here.
pub async fn begin(
    server: &Arc<Server>,
    share: ShareId,
    origin: SnapshotOrigin,
    cache_wait: Duration,
) -> Result<(u64, JoinHandle<()>), SnapshotError> {
    let (means, record) = (server.snapshots.means()?, served_share(server, share)?);
    let (method, volume) = (
        method_of(server, share).await?,
        u64::from_le_bytes(random()),
    );
    let state = SnapshotState::Making(server.store.node(), server.store.incarnation());
    let snapshot = Snapshot {
        volume,
        origin,
        method: Some(method),
        state,
    };
    let mut time_s = now_s(server);
    let work = loop {
        if let Some(work) = Work::enter(server, share, time_s) {
            match change(
                server,
                share,
                SnapshotCommand::Add(time_s, snapshot.clone()),
            )
            .await
            {
                Err(SnapshotError::Rejected(Rejection::Exists)) => {}
                done => break done.map(|()| work)?,
            }
        }
        time_s += 1;
    };
    let writers = Arc::new(Writers::new(server, &means.peers, share));
    let order = server.store.with_state(|state| SnapshotOrder {
        writers: Some(writers),
        previous: previous(state, share, method),
        writable: matches!(origin, SnapshotOrigin::Backup(set) if state.shadow_set(set).is_some_and(|set| set.is_writable)),
        ..SnapshotOrder::new(record, time_s, volume, method)
    });
    Ok((
        time_s,
        tokio::spawn(work.run(means, order, origin, cache_wait)),
    ))
}

fn previous(state: &State, share: ShareId, method: SnapshotMethod) -> Option<String> {
    let alike = state
        .snapshots_of(share)?
        .snapshots
        .values()
        .rev()
        .filter(|other| other.method == Some(method));
    alike
        .filter_map(Snapshot::content)
        .map(|content| content.location.clone())
        .next()
}

/// A snapshot that this node is at. One that the records give to this node without it is given up.
struct Work {
    server: Arc<Server>,
    share: ShareId,
    time_s: u64,
    progress: Arc<SnapshotProgress>,
}

impl Work {
    fn enter(server: &Arc<Server>, share: ShareId, time_s: u64) -> Option<Self> {
        let mut all = server.snapshots.under_way.lock();
        let is_free = !all.contains_key(&(share, time_s));
        is_free.then(|| Self {
            server: Arc::clone(server),
            share,
            time_s,
            progress: Arc::clone(all.entry((share, time_s)).or_default()),
        })
    }

    async fn run(
        self,
        means: Means,
        order: SnapshotOrder,
        origin: SnapshotOrigin,
        cache_wait: Duration,
    ) {
        let unwritten =
            caches::write_back_everywhere(&self.server, &*means.peers, self.share, cache_wait)
                .await;
        let made = self.make(&means, &order, origin, unwritten).await;
        let (share, snapshot) = (order.share.name.clone(), token(self.time_s));
        let recorded = change(
            &self.server,
            self.share,
            SnapshotCommand::Finish(self.time_s, made.clone()),
        )
        .await;
        match made.and_then(|content| {
            recorded
                .clone()
                .map(|()| content)
                .map_err(|error| error.to_string())
        }) {
            Ok(content) => tracing::info!(
                share,
                snapshot,
                flaws = content.flaws.len(),
                "snapshot created"
            ),
            Err(because) => tracing::warn!(share, snapshot, because, "snapshot not created"),
        }
        // Its record may have been forgotten before all of it was on disk.
        if let Err(SnapshotError::Rejected(_)) = recorded
            && let Err(because) = call_maker(move || means.maker.remove(&order)).await
        {
            tracing::warn!(
                share,
                snapshot,
                because,
                "an abandoned snapshot may remain on disk"
            );
        }
    }

    /// A backup program cannot be told of a flaw in any other way than by a failure.
    async fn make(
        &self,
        means: &Means,
        order: &SnapshotOrder,
        origin: SnapshotOrigin,
        unwritten: Vec<String>,
    ) -> Result<SnapshotContent, String> {
        let check = |flaws: &[String]| match flaws.first() {
            Some(flaw) if matches!(origin, SnapshotOrigin::Backup(_)) => Err(flaw.clone()),
            _ => Ok(()),
        };
        // On other shares a client that is asleep must not fail the backup of all files.
        if self
            .server
            .store
            .with_state(|state| holds_ca_data(state, &order.share))
        {
            check(&unwritten)?;
        } else if matches!(origin, SnapshotOrigin::Backup(_)) {
            for flaw in &unwritten {
                tracing::warn!(
                    share = order.share.name,
                    flaw,
                    "a backup lacks data that a client caches"
                );
            }
        }
        let (maker, job) = (Arc::clone(&means.maker), order.clone());
        let progress = Arc::clone(&self.progress);
        let merged = |wait| super::journals::merged(&self.server, &order.share, wait);
        // A backup program holds the writes of its application meanwhile.
        let is_backup = matches!(origin, SnapshotOrigin::Backup(_));
        let before = merged(if is_backup {
            Duration::ZERO
        } else {
            super::journals::WAIT_MAX
        })
        .await?;
        let content = call_maker(move || maker.make(&job, &progress)).await?;
        if merged(Duration::ZERO).await? != before {
            return Err("a file had a failover journal meanwhile: try again".to_owned());
        }
        check(&content.flaws)?;
        Ok(SnapshotContent {
            flaws: first_flaws(unwritten, content.flaws),
            ..content
        })
    }
}

/// Whether some files of a share are also files of a continuously available one.
fn holds_ca_data(state: &State, share: &Share) -> bool {
    let own = std::path::Path::new(&share.settings.path);
    state.shares().any(|other| {
        let path = std::path::Path::new(&other.settings.path);
        other.settings.ca && (path.starts_with(own) || own.starts_with(path))
    })
}

/// As many as the records keep: some of both kinds, and a last line if there are more.
fn first_flaws(mut unwritten: Vec<String>, of_disk: Vec<String>) -> Vec<String> {
    if unwritten.len() + of_disk.len() <= FLAWS_MAX {
        return [unwritten, of_disk].concat();
    }
    unwritten.truncate(FLAWS_MAX - 1 - of_disk.len().min(FLAWS_MAX / 2 - 1));
    let first = unwritten.into_iter().chain(of_disk).take(FLAWS_MAX - 1);
    first.chain(["and more".to_owned()]).collect()
}

impl Drop for Work {
    fn drop(&mut self) {
        self.server
            .snapshots
            .under_way
            .lock()
            .remove(&(self.share, self.time_s));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_kind_of_flaw_hides_the_other() {
        for (unwritten, torn, expected) in [
            (2, 8, "uutttttttt"),
            (1, 10, "uttttttttand more"),
            (20, 1, "uuuuuuuutand more"),
            (20, 10, "uuuuuttttand more"),
        ] {
            let flaws = first_flaws(vec!["u".into(); unwritten], vec!["t".into(); torn]);
            assert_eq!(flaws.concat(), expected);
        }
    }
}
