//! A form is carried out once. After a double click or a reload, the same submission gets the
//! response of the first.

use std::{collections::VecDeque, sync::Arc};

use aws_lc_rs::digest::{Context, SHA256};
use axum::{
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, StatusCode},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use maud::{Html, html};
use parking_lot::Mutex;

use crate::{Dashboard, FORM_BYTES_MAX, Fields, logon};

/// The hidden field that tells two renderings of a form apart.
const FIELD: &str = "once";
/// Submissions that are remembered.
const KEPT_MAX: usize = 256;

type Outcome = Shared<BoxFuture<'static, Option<(StatusCode, HeaderMap, Bytes)>>>;

/// The last submissions, by the hash of their session, path and fields.
#[derive(Default)]
pub(crate) struct Submissions(Mutex<VecDeque<(Vec<u8>, Outcome)>>);

/// The hidden inputs of a form: those of `fields` that it has no input for, and a new id.
pub(crate) fn hidden(fields: &Fields, has_input: impl Fn(&str) -> bool) -> Html {
    let id = aws_lc_rs::rand::generate::<[u8; 16]>(&aws_lc_rs::rand::SystemRandom::new());
    html! {
        @for (name, value) in fields.iter().filter(|(name, _)| *name != FIELD && !has_input(name)) {
            input type="hidden" name=(name) value=(value);
        }
        @if let Ok(id) = id { input type="hidden" name=(FIELD) value=(hex::encode(id.expose())); }
    }
}

/// Layer around the routes that make changes.
pub(crate) async fn only(
    State(dashboard): State<Arc<Dashboard>>,
    request: Request,
    next: Next,
) -> Response {
    let session =
        logon::session_of(request.headers()).filter(|id| dashboard.sessions.token(id).is_some());
    let Some(session) = session.filter(|_| !request.method().is_safe()) else {
        return next.run(request).await;
    };
    let mut hash = Context::new(&SHA256);
    hash.update(format!("{session} {} ", request.uri().path()).as_bytes());
    let (parts, body) = request.into_parts();
    let form = match tokio::time::timeout(logon::FORM_MAX, to_bytes(body, FORM_BYTES_MAX)).await {
        Ok(Ok(form)) => form,
        Ok(Err(_)) => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
        Err(_) => return StatusCode::REQUEST_TIMEOUT.into_response(),
    };
    hash.update(&form);
    let (key, request) = (hash.finish(), Request::from_parts(parts, Body::from(form)));
    let outcome = dashboard.submissions.outcome(key.as_ref(), async move {
        let (parts, body) = next.run(request).await.into_parts();
        Some((
            parts.status,
            parts.headers,
            to_bytes(body, usize::MAX).await.ok()?,
        ))
    });
    outcome
        .await
        .ok_or(StatusCode::INTERNAL_SERVER_ERROR)
        .into_response()
}

impl Submissions {
    fn outcome(
        &self,
        key: &[u8],
        work: impl Future<Output = Option<(StatusCode, HeaderMap, Bytes)>> + Send + 'static,
    ) -> Outcome {
        let mut all = self.0.lock();
        if let Some((_, known)) = all.iter().find(|(known, _)| known == key) {
            return known.clone();
        }
        // A task, because the second click closes the connection of the first.
        let outcome = tokio::spawn(work)
            .map(|it| it.ok().flatten())
            .boxed()
            .shared();
        all.truncate(KEPT_MAX - 1);
        all.push_front((key.to_vec(), outcome.clone()));
        outcome
    }
}
