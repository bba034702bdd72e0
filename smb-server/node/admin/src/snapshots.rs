//! Snapshots of shares. The node that is asked makes one; the records say what there is.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use admin_api::{
    answer::Done,
    changes::{Planned, Step},
    snapshots::{
        METHODS, OfSnapshots, ShareSnapshotsView, SnapshotAdd, SnapshotCreate, SnapshotRemove,
        SnapshotSchedule, SnapshotView,
    },
};
use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
};
use holdfast_base::may_hang;
use persistence_model::{
    CEPHFS_SNAPSHOTS_KEPT, Command, Rejection, Retention, SCHEDULED_MAX, SNAPSHOTS_MAX, Share,
    ShareSnapshots, Snapshot, SnapshotCommand,
    SnapshotMethod::{self, Btrfs, Cephfs, Copies, Program, Zfs},
    SnapshotOrigin, SnapshotState, State as Records,
};
use smb_backend::SnapshotTool;
use smb_server::{
    Server,
    snapshots::{self, CACHE_WAIT, SnapshotError, token, typed_time},
};
use tokio::{sync::Semaphore, time::timeout};

use super::{
    Admin, Problem,
    problem::{Answer, bad},
    shares::{lookup::named, planning::id_of},
};

/// In the order of [`METHODS`].
const CHOICES: [Option<SnapshotMethod>; METHODS.len()] = [
    None,
    Some(Btrfs),
    Some(Zfs),
    Some(Cephfs),
    Some(Copies),
    Some(Program),
];
/// Longest wait for a file system within an answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// Longest time in which the room of snapshots is measured.
const MEASURING_MAX: Duration = Duration::from_mins(3);

impl From<SnapshotError> for Problem {
    fn from(error: SnapshotError) -> Self {
        let SnapshotError::Rejected(rejection) = error else {
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
        };
        match rejection {
            Rejection::NoSuchRecord => Self::new(
                StatusCode::NOT_FOUND,
                "no such snapshot: `holdfast snapshot list` shows them",
            ),
            Rejection::NoSuchShare => bad("the share was removed, or is itself a shadow copy"),
            Rejection::Exists => Self::new(
                StatusCode::CONFLICT,
                "the share already has a snapshot with that time",
            ),
            Rejection::LimitReached => bad(format!(
                "a share can have at most {SNAPSHOTS_MAX} snapshots, {SCHEDULED_MAX} of them by \
                 schedule"
            )),
            other => bad(other.to_string()),
        }
    }
}

fn server(admin: &Admin) -> Result<Arc<Server>, SnapshotError> {
    admin.current.read().clone().ok_or_else(|| {
        SnapshotError::Unavailable("this node is out of service: use another node".to_owned())
    })
}

fn time_of(text: &str) -> Result<u64, Problem> {
    typed_time(text).ok_or_else(|| {
        bad(format!(
            "{text:?} is not a valid UTC time: write @GMT-2026.12.24-18.00.00 or \"2026-12-24 \
             18:00:00\""
        ))
    })
}

fn word(method: Option<SnapshotMethod>) -> String {
    METHODS[CHOICES
        .iter()
        .position(|choice| *choice == method)
        .unwrap_or_default()]
    .to_owned()
}

fn record(admin: &Admin, share: &Share) -> ShareSnapshots {
    admin
        .store
        .with_state(|state| state.snapshots_of(share.id).cloned())
        .unwrap_or_default()
}

fn share_view(admin: &Admin, share: &Share) -> ShareSnapshotsView {
    let ShareSnapshots {
        method,
        keep: Retention {
            hourly,
            daily,
            weekly,
        },
        snapshots,
        failure,
        ..
    } = record(admin, share);
    ShareSnapshotsView {
        share: share.name.clone(),
        method: word(method),
        hourly,
        daily,
        weekly,
        free_bytes: None,
        snapshots: snapshots
            .iter()
            .map(|(time_s, snapshot)| view(admin, share, *time_s, snapshot))
            .collect(),
        failure: failure.map(|(time_s, because)| format!("{}: {because}", token(time_s))),
    }
}

fn view(admin: &Admin, share: &Share, unix_s: u64, snapshot: &Snapshot) -> SnapshotView {
    let (content, progress) = (
        snapshot.content(),
        server(admin)
            .ok()
            .and_then(|server| server.snapshots.progress(share.id, unix_s)),
    );
    let state = match snapshot.state {
        SnapshotState::Making(..) => "making",
        SnapshotState::Ready(_) => "ready",
        SnapshotState::Removing => "removing",
    };
    let origin = match snapshot.origin {
        SnapshotOrigin::Operator => "operator",
        SnapshotOrigin::Schedule => "schedule",
        SnapshotOrigin::Backup(_) => "backup",
    };
    SnapshotView {
        name: token(unix_s),
        unix_s,
        state: state.to_owned(),
        origin: origin.to_owned(),
        method: snapshot.method.map(Some).map(word),
        path: content.map(|content| {
            Path::new(&share.settings.path)
                .join(&content.location)
                .display()
                .to_string()
        }),
        bytes: content.map_or(
            progress
                .as_ref()
                .map(|progress| progress.bytes.load(Relaxed)),
            |content| content.bytes,
        ),
        held_bytes: None,
        files: progress.map(|progress| progress.files.load(Relaxed)),
        flaws: content
            .map(|content| content.flaws.clone())
            .unwrap_or_default(),
    }
}

fn outcome(admin: &Admin, share: &Share, time_s: u64) -> Answer<SnapshotView> {
    share_view(admin, share)
        .outcome_of(&token(time_s))
        .map(Json)
        .map_err(|because| Problem::new(StatusCode::SERVICE_UNAVAILABLE, because))
}

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    Query(of): Query<OfSnapshots>,
) -> Answer<Vec<ShareSnapshotsView>> {
    let shares: Vec<Share> = match of.share {
        Some(name) => vec![named(&admin, &name)?],
        None => admin.store.with_state(|state| {
            state
                .all_snapshots()
                .filter_map(|all| state.share(all.share).cloned())
                .collect()
        }),
    };
    let is_served =
        |share: &Share| server(&admin).is_ok_and(|server| server.share_health.is_served(share.id));
    let paths: Vec<_> = shares
        .iter()
        .map(|share| is_served(share).then(|| share.settings.path.clone()))
        .collect();
    let free = |path: Option<String>| {
        Some(
            holdfast_base::data::identity::room(Path::new(&path?))
                .ok()?
                .0,
        )
    };
    let asked = timeout(
        PATIENCE,
        may_hang::run(move || {
            Ok::<_, may_hang::NoResult>(paths.into_iter().map(free).collect::<Vec<_>>())
        }),
    );
    let mut free = asked.await.into_iter().flatten().flatten();
    let view = |share| ShareSnapshotsView {
        free_bytes: free.next().flatten(),
        ..share_view(&admin, share)
    };
    let mut all: Vec<_> = shares.iter().map(view).collect();
    for (view, _) in all
        .iter_mut()
        .zip(&shares)
        .filter(|(_, share)| is_served(share))
    {
        mark_missing(&mut view.snapshots).await;
    }
    Ok(Json(if of.room { measured(all).await? } else { all }))
}

/// Marks the snapshots that are gone from the disk. Those of a file system that does not answer
/// stay as they are recorded.
async fn mark_missing(all: &mut [SnapshotView]) {
    let paths: Vec<_> = all.iter().map(|one| one.path.clone()).collect();
    let is_missing = |path: Option<String>| {
        let Some(path) = path.as_deref().map(Path::new) else {
            return false;
        };
        // ZFS would mount each snapshot that is entered.
        let is_of_zfs = |path: &&Path| {
            path.parent()
                .is_some_and(|all| all.ends_with(".zfs/snapshot"))
        };
        let path = path.ancestors().find(is_of_zfs).unwrap_or(path);
        path.symlink_metadata()
            .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    };
    let checked = may_hang::run(move || {
        Ok::<_, may_hang::NoResult>(paths.into_iter().map(is_missing).collect::<Vec<_>>())
    });
    let missing = timeout(PATIENCE, checked)
        .await
        .into_iter()
        .flatten()
        .flatten();
    for (one, _) in all
        .iter_mut()
        .zip(missing)
        .filter(|(_, is_missing)| *is_missing)
    {
        "missing".clone_into(&mut one.state);
        one.flaws.push(
            "it no longer exists on disk: remove its entry with `holdfast snapshot remove`"
                .to_owned(),
        );
    }
}

/// One caller at a time, for btrfs walks over all files.
async fn measured(mut all: Vec<ShareSnapshotsView>) -> Result<Vec<ShareSnapshotsView>, Problem> {
    static MEASURING: Semaphore = Semaphore::const_new(1);
    let turn = MEASURING.try_acquire().map_err(|_| {
        Problem::new(
            StatusCode::CONFLICT,
            "a measurement is already in progress at this node: try again later",
        )
    })?;
    let measure = move || {
        let (_turn, began) = (turn, Instant::now());
        for one in all.iter_mut().flat_map(|share| &mut share.snapshots) {
            let (tool, path) = match (one.method.as_deref(), &one.path) {
                (Some("btrfs"), Some(path)) => (SnapshotTool::Btrfs, path),
                (Some("zfs"), Some(path)) => (SnapshotTool::Zfs, path),
                _ => continue,
            };
            match tool.held_bytes(path, MEASURING_MAX.saturating_sub(began.elapsed())) {
                Ok(bytes) => one.held_bytes = bytes,
                Err(error) => one.flaws.push(format!("not measured: {error}")),
            }
        }
        Ok(all)
    };
    may_hang::run(measure)
        .await
        .map_err(|error: String| Problem::new(StatusCode::SERVICE_UNAVAILABLE, error))
}

pub(super) async fn create(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<SnapshotCreate>,
) -> Answer<SnapshotView> {
    let (share, wait) = (
        named(&admin, &body.share)?,
        body.wait_s.map_or(CACHE_WAIT, Duration::from_secs),
    );
    let (time_s, task) =
        snapshots::begin(&server(&admin)?, share.id, SnapshotOrigin::Operator, wait).await?;
    // It goes on without its caller.
    _ = timeout(PATIENCE, task).await;
    outcome(&admin, &share, time_s)
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<SnapshotAdd>,
) -> Answer<SnapshotView> {
    let (share, time_s) = (named(&admin, &body.share)?, time_of(&body.snapshot)?);
    if !body.path.starts_with('/') {
        return Err(bad("the path must be absolute, and the same at all nodes"));
    }
    snapshots::adopt(&*server(&admin)?, share.id, time_s, body.path).await?;
    outcome(&admin, &share, time_s)
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<SnapshotRemove>,
) -> Answer<Done> {
    let command = SnapshotCommand::Remove(time_of(&body.snapshot)?);
    snapshots::change(&*server(&admin)?, named(&admin, &body.share)?.id, command).await?;
    Ok(Json(Done { done: true }))
}

pub(super) async fn schedule(
    State(admin): State<Arc<Admin>>,
    Query(planned): Query<Planned>,
    Json(body): Json<SnapshotSchedule>,
) -> Answer<ShareSnapshotsView> {
    let share = named(&admin, &body.share)?;
    super::planned::commit(&admin, vec![Step::Schedule(body).into()], planned).await?;
    Ok(Json(share_view(&admin, &share)))
}

pub(super) fn schedule_command(
    admin: &Admin,
    records: &Records,
    body: &SnapshotSchedule,
) -> Result<Command, Problem> {
    let share = id_of(records, &body.share)?;
    let (mut method, keep) = records
        .snapshots_of(share)
        .map(|it| (it.method, it.keep))
        .unwrap_or_default();
    if let Some(wanted) = &body.method {
        let place = METHODS
            .iter()
            .position(|word| word.eq_ignore_ascii_case(wanted));
        method = CHOICES[place
            .ok_or_else(|| bad(format!("{wanted:?} is not one of {}", METHODS.join(", "))))?];
    }
    if method == Some(Program) && admin.config.programs.snapshot.is_none() {
        return Err(bad(smb_server::snapshots::MakerError::NoProgram));
    }
    let keep = Retention {
        hourly: body.hourly.unwrap_or(keep.hourly),
        daily: body.daily.unwrap_or(keep.daily),
        weekly: body.weekly.unwrap_or(keep.weekly),
    };
    Ok(Command::Snapshot(
        share,
        SnapshotCommand::Configure(method, keep),
    ))
}

/// Refuses a planned schedule that the share's file system cannot keep.
pub(super) async fn check_schedule(
    admin: &Admin,
    planned: &Records,
    name: &str,
) -> Result<(), Problem> {
    let Some((share, schedule)) = (planned.share_by_name(name))
        .and_then(|share| Some((share, planned.snapshots_of(share.id)?)))
        .filter(|(_, schedule)| schedule.keep.total() > CEPHFS_SNAPSHOTS_KEPT)
    else {
        return Ok(());
    };
    let is_cephfs = match schedule.method {
        Some(method) => method == Cephfs,
        None if named(admin, name).is_ok() => {
            snapshots::method_of(&*server(admin)?, share.id).await? == Cephfs
        }
        None => {
            let path = share.settings.path.clone();
            // Only CephFS has this attribute.
            let has_it =
                move || rustix::fs::getxattr(path, "ceph.dir.entries", &mut [0; 32]).is_ok();
            admin.config.programs.snapshot.is_none()
                && may_hang::briefly(has_it).await == Some(true)
        }
    };
    if is_cephfs {
        return Err(bad(format!(
            "CephFS allows 100 snapshots of one directory: keep at most {CEPHFS_SNAPSHOTS_KEPT} in all, not {}",
            schedule.keep.total()
        )));
    }
    Ok(())
}
