//! Who uses the cluster: sessions, handles, locks, and how an operator ends them.

pub(super) mod activity;
pub mod protocols;
mod views;
mod wanted;

use std::sync::Arc;

use admin_api::{
    answer::Done,
    in_use::{BlockRequest, BlockView, Ended, Ending, Filter, HandleView, LockView, SessionView},
};
use axum::{
    Extension, Json,
    extract::{Query, State},
    http::StatusCode,
};
use futures::{StreamExt as _, TryStreamExt as _};
use persistence_model::{
    Command, Open, OpenId, OpenState, Outcome, Rejection, SessionId, State as Records,
};
use views::{Wall, client_of, handle_view, lock_view, session_view};
use wanted::{Wanted, network};

use super::{Admin, Problem, caller::Objects, change::carry_out, problem::Answer};

pub(super) async fn sessions(
    State(admin): State<Arc<Admin>>,
    Query(filter): Query<Filter>,
) -> Answer<Vec<SessionView>> {
    let (wanted, wall) = (Wanted::of(&filter)?, Wall::of(&admin));
    let mut found: Vec<_> = admin.store.with_state(|records| {
        let fitting = records
            .sessions()
            .filter(|session| wanted.fits_session(records, session));
        fitting
            .take(wanted.limit)
            .map(|session| (session.id, session_view(records, session, wall)))
            .collect()
    });
    protocols::add(&admin, &mut found).await;
    Ok(Json(found.into_iter().map(|(_, view)| view).collect()))
}

pub(super) async fn handles(
    State(admin): State<Arc<Admin>>,
    Query(filter): Query<Filter>,
) -> Answer<Vec<HandleView>> {
    let (wanted, wall) = (Wanted::of(&filter)?, Wall::of(&admin));
    let look = |records: &Records, open: &Open| {
        wanted
            .fits(records, open)
            .then(|| handle_view(records, open, wall))
    };
    Ok(Json(
        admin
            .store
            .look_at_opens(look)
            .await
            .into_iter()
            .flatten()
            .take(wanted.limit)
            .collect(),
    ))
}

pub(super) async fn locks(
    State(admin): State<Arc<Admin>>,
    Query(filter): Query<Filter>,
) -> Answer<Vec<LockView>> {
    let (wanted, wall) = (Wanted::of(&filter)?, Wall::of(&admin));
    let look = |records: &Records, open: &Open| -> Vec<LockView> {
        if open.locks.is_empty() || !wanted.fits(records, open) {
            return Vec::new();
        }
        records
            .locks(open.id)
            .map(|lock| lock_view(records, open, lock, wall))
            .collect()
    };
    Ok(Json(
        admin
            .store
            .look_at_opens(look)
            .await
            .into_iter()
            .flatten()
            .take(wanted.limit)
            .collect(),
    ))
}

/// An id as the lists show it.
fn number(text: &str) -> Result<u64, Problem> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let parsed = digits.map_or_else(|| text.parse(), |digits| u64::from_str_radix(digits, 16));
    parsed.map_err(|_| {
        Problem::new(
            StatusCode::BAD_REQUEST,
            format!("{text:?} is not a valid id: copy it from the list"),
        )
    })
}

/// The ids that are asked for by name; `None`: by filter.
fn ids(ending: &Ending) -> Result<Option<Vec<u64>>, Problem> {
    if !ending.ids.is_empty() {
        return ending
            .ids
            .iter()
            .map(|id| number(id))
            .collect::<Result<_, _>>()
            .map(Some);
    }
    if ending.filter.is_empty() {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "specify ids or a filter",
        ));
    }
    Ok(None)
}

/// Tells whether it was there to be ended.
async fn end(admin: &Admin, command: Command) -> Result<Option<Outcome>, Problem> {
    match admin.store.propose(command).await? {
        Outcome::Rejected(Rejection::NoSuchSession | Rejection::NoSuchRecord) => Ok(None),
        Outcome::Rejected(rejection) => {
            Err(Problem::new(StatusCode::CONFLICT, rejection.to_string()))
        }
        outcome => Ok(Some(outcome)),
    }
}

/// The outcomes of those that were there. The commands run side by side, because each may wait for
/// I/O that hangs.
async fn end_all(admin: &Admin, commands: Vec<Command>) -> Result<Vec<Outcome>, Problem> {
    const CONCURRENT_MAX: usize = 256;
    let ends = futures::stream::iter(commands).map(|command| end(admin, command));
    let outcomes: Vec<_> = ends.buffer_unordered(CONCURRENT_MAX).try_collect().await?;
    Ok(outcomes.into_iter().flatten().collect())
}

async fn end_sessions(
    admin: &Admin,
    sessions: impl IntoIterator<Item = SessionId>,
) -> Result<Ended, Problem> {
    let mut ended = Ended::default();
    let close = |session| Command::SessionClose { session };
    for outcome in end_all(admin, sessions.into_iter().map(close).collect()).await? {
        ended.sessions += 1;
        if let Outcome::Disconnected { closed, .. } = outcome {
            ended.handles += closed.len();
        }
    }
    Ok(ended)
}

async fn end_handles(
    admin: &Admin,
    opens: impl IntoIterator<Item = OpenId>,
) -> Result<usize, Problem> {
    let close = |open| Command::OpenClose { open };
    Ok(end_all(admin, opens.into_iter().map(close).collect())
        .await?
        .len())
}

/// Handles that fit; reservations stay: a CREATE under way is answered.
async fn fitting(admin: &Admin, wanted: &Wanted) -> Vec<OpenId> {
    let look = |records: &Records, open: &Open| {
        (open.state == OpenState::Open && wanted.fits(records, open)).then_some(open.id)
    };
    admin
        .store
        .look_at_opens(look)
        .await
        .into_iter()
        .flatten()
        .take(wanted.limit)
        .collect()
}

pub(super) async fn close_sessions(
    State(admin): State<Arc<Admin>>,
    Json(ending): Json<Ending>,
) -> Result<(Extension<Objects>, Json<Ended>), Problem> {
    let sessions: Vec<SessionId> = match ids(&ending)? {
        Some(ids) => ids.into_iter().map(SessionId).collect(),
        None => {
            let wanted = Wanted::of(&ending.filter)?;
            admin.store.with_state(|records| {
                records
                    .sessions()
                    .filter(|session| wanted.fits_session(records, session))
                    .take(wanted.limit)
                    .map(|session| session.id)
                    .collect()
            })
        }
    };
    let objects = admin.store.with_state(|records| {
        let known = sessions.iter().filter_map(|id| records.session(*id));
        Objects::of(known.map(|it| format!("{} at {}", it.user_name, it.client_address)))
    });
    let ended = end_sessions(&admin, sessions).await?;
    if ended.sessions == 0 && !ending.ids.is_empty() {
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            "there is no such session; `holdfast sessions` lists them",
        ));
    }
    Ok((Extension(objects), Json(ended)))
}

pub(super) async fn close_handles(
    State(admin): State<Arc<Admin>>,
    Json(ending): Json<Ending>,
) -> Result<(Extension<Objects>, Json<Ended>), Problem> {
    let opens: Vec<OpenId> = match ids(&ending)? {
        Some(ids) => ids.into_iter().map(OpenId).collect(),
        None => fitting(&admin, &Wanted::of(&ending.filter)?).await,
    };
    let objects = admin.store.with_state(|records| {
        Objects::of(opens.iter().filter_map(|id| records.open(*id)).map(|open| {
            let (share, client) = (records.name_of_share(open.share), client_of(records, open));
            let share = share.unwrap_or_default();
            format!(
                "{share}\\{} of {} at {}",
                open.path, client.user, client.address
            )
        }))
    });
    let handles = end_handles(&admin, opens).await?;
    if handles == 0 && !ending.ids.is_empty() {
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            "there is no such handle; `holdfast handles` lists them",
        ));
    }
    let sessions = 0;
    Ok((Extension(objects), Json(Ended { sessions, handles })))
}

/// First no client comes in from there any more, then what is there ends, also the handles of those
/// that are away.
pub(super) async fn block(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<BlockRequest>,
) -> Answer<Ended> {
    let network = network(&request.client)?;
    let _: Json<Done> = carry_out(
        &admin,
        Command::ClientBlock {
            network,
            reason: request.reason,
        },
    )
    .await?;
    let wanted = Wanted::of(&Filter {
        client: Some(request.client),
        ..Filter::default()
    })?;
    let sessions: Vec<SessionId> = admin.store.with_state(|records| {
        records
            .sessions()
            .filter(|session| wanted.fits_session(records, session))
            .map(|session| session.id)
            .collect()
    });
    let mut ended = end_sessions(&admin, sessions).await?;
    ended.handles += end_handles(&admin, fitting(&admin, &wanted).await).await?;
    Ok(Json(ended))
}

pub(super) async fn unblock(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<BlockRequest>,
) -> Answer<Done> {
    match admin
        .store
        .propose(Command::ClientUnblock {
            network: network(&request.client)?,
        })
        .await?
    {
        Outcome::Rejected(_) => Err(Problem::new(
            StatusCode::NOT_FOUND,
            format!(
                "{} is not blocked; `holdfast client list` shows the blocked addresses",
                request.client
            ),
        )),
        _ => Ok(Json(Done { done: true })),
    }
}

pub(super) async fn blocks(State(admin): State<Arc<Admin>>) -> Json<Vec<BlockView>> {
    let wall = Wall::of(&admin);
    Json(admin.store.with_state(|records| {
        let view = |block: &persistence_model::ClientBlock| BlockView {
            client: block.network.to_string(),
            reason: block.reason.clone(),
            since: wall.text(records, block.since),
        };
        records.client_blocks().map(view).collect()
    }))
}
