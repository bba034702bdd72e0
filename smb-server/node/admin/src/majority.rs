//! What the admin API does while no majority of the nodes can be reached: it refuses changes at
//! once, and says of every answer that comes from the records that they are old.

use std::{sync::Arc, time::Duration};

use admin_api::answer::STALE;
use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use persistence::Store;

use super::{Admin, Problem};

/// Pause between two looks at the majority while a change is carried out.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Layer around changes of the records: refused while there is no majority to decide, and given up
/// when there is none any more.
pub(super) async fn required(
    State(admin): State<Arc<Admin>>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(error) = admin.store.check_majority().await {
        return Problem::from(error).into_response();
    }
    // It goes on when it is given up here: whatever it has begun may still be finished.
    let carried_out = admin.tasks.spawn(next.run(request));
    tokio::select! {
        response = carried_out => response.unwrap_or_else(|error| {
            Problem::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the request was not carried out: {error}")).into_response()
        }),
        because = lost(&admin.store) => {
            let because = format!("the outcome of the command is unknown, because the quorum was \
                lost after it was sent; check whether it took effect before you retry: {because}");
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, because).into_response()
        }
    }
}

/// Returns when no majority is there any more, with the reason.
async fn lost(store: &Store) -> String {
    loop {
        tokio::time::sleep(LOOK_PAUSE).await;
        if let Err(error) = store.check_majority().await {
            return error.to_string();
        }
    }
}

/// Layer around what is read from the records.
pub(super) async fn dated(
    State(admin): State<Arc<Admin>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    // Who holds a lease has heard from a majority within its length.
    if !admin.store.lease_valid()
        && let Some(problem) = admin.store.quorum().await.problem()
        && let Ok(problem) = HeaderValue::from_str(&problem)
    {
        response.headers_mut().insert(STALE, problem);
    }
    response
}
