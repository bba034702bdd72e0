//! The page that every node serves to people at its admin address.
//!
//! Rendered here, from what the admin API answers to the caller: it asks the API's own router, so
//! roles, limits and the audit log are those of the API. Knows no record, no store and no other
//! node. Every text from users goes through [`maud`], which escapes it.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod action;
mod api;
mod chart;
mod forms;
mod frame;
mod live;
mod logon;
mod once;
mod sessions;
mod verdict;
mod view;

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Form, Path, Query, Request, State},
    http::{Extensions, HeaderMap, HeaderValue, StatusCode, header},
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use tokio_util::sync::CancellationToken;

use api::{Api, Failed};
use live::Live;
use view::View;

/// The style sheet.
const STYLE: &str = include_str!("assets/style.css");
/// The script: live updates, and nothing that a page needs to work.
const SCRIPT: &str = include_str!("assets/script.js");
/// Nothing comes from elsewhere, nothing inline runs, no other site shows the page in a frame.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
                      img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// Longest form, bytes.
const FORM_BYTES_MAX: usize = 16 << 10;

/// Fields of a query or a form.
pub(crate) type Fields = BTreeMap<String, String>;

/// What the pages are made with.
pub(crate) struct Dashboard {
    api: Api,
    live: Live,
    sessions: sessions::Sessions,
    submissions: once::Submissions,
}

/// The pages. `api`: the admin API; `own`: extensions of a request by which it knows the node
/// itself, for what all pages share. Endless answers end when `stop` fires.
pub fn router(api: Router, own: Extensions, stop: CancellationToken) -> Router {
    let api = Api::new(api, own);
    let live = Live::new(api.clone(), stop);
    let dashboard = Arc::new(Dashboard {
        api,
        live,
        sessions: Default::default(),
        submissions: Default::default(),
    });
    let changes = Router::new()
        .route("/do/{action}", get(action::ask).post(action::carry_out))
        .route("/edit/{form}", get(forms::show).post(forms::submit))
        .route_layer(from_fn_with_state(Arc::clone(&dashboard), once::only));
    let paths = frame::pages()
        .map(|(path, _)| *path)
        .chain(["/share", "/acl"]);
    let pages = paths
        .fold(Router::new(), |pages, path| pages.route(path, get(page)))
        .route("/live", get(live::stream))
        .merge(changes)
        .route("/login", get(logon::show).post(logon::log_on))
        .route("/logout", post(logon::log_off))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(from_fn(guarded))
        .with_state(dashboard);
    pages
        .route("/style.css", get(|| asset("text/css", STYLE)))
        .route("/script.js", get(|| asset("text/javascript", SCRIPT)))
}

async fn asset(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, text).into_response()
}

/// Layer around all pages: refuses changes that another site's page asks for, and tells browsers
/// what a page may do.
async fn guarded(mut request: Request, next: Next) -> Response {
    let is_change = !request.method().is_safe();
    if let Some(page) = request.uri().path_and_query().filter(|_| !is_change) {
        let wanted = logon::WantedPage(page.to_string());
        request.extensions_mut().insert(wanted);
    }
    let mut response = if is_change && !logon::is_same_origin(request.headers()) {
        let text = "this request came from another site's page and was refused";
        (StatusCode::FORBIDDEN, text).into_response()
    } else {
        with_printable_text(next.run(request).await).await
    };
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Makes control characters in the text of a page visible.
async fn with_printable_text(response: Response) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(page) = axum::body::to_bytes(body, usize::MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    let page = admin_api::printable::printable_html(&String::from_utf8_lossy(&page));
    Response::from_parts(parts, page.into())
}

impl Dashboard {
    /// The API as the caller of a request may use it; the answer instead, if the caller has not
    /// logged on.
    async fn api_of(&self, request: &Extensions, headers: &HeaderMap) -> Result<Api, Response> {
        let Some(id) = logon::session_of(headers) else {
            return Err(logon::needed(request, headers));
        };
        let Some(token) = self.sessions.token(id) else {
            return Err(logon::over(
                request,
                "the session has expired, or belongs to another node: log on again",
            ));
        };
        let mut api = self.api.of_caller(request.clone(), token);
        match api.know_caller().await {
            Ok(()) => Ok(api),
            Err(failed) if failed.status == StatusCode::UNAUTHORIZED => Err(logon::over(
                request,
                "the session has ended, or its account has lost access: log on again",
            )),
            Err(failed) => Err(failed.into_response()),
        }
    }
}

async fn page(
    State(dashboard): State<Arc<Dashboard>>,
    Query(fields): Query<Fields>,
    request: Request,
) -> Response {
    let path = request.uri().path().to_owned();
    let api = match dashboard
        .api_of(request.extensions(), request.headers())
        .await
    {
        Ok(api) => api,
        Err(instead) => return instead,
    };
    let Some(view) = View::of(&path, &fields) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    match frame::of_view(&api, &view).await {
        Ok(markup) => markup.into_response(),
        Err(failed) => failed.into_response(),
    }
}

/// A form as its fields.
pub(crate) type FormFields = Form<Fields>;
/// The last part of a path.
pub(crate) type Last = Path<String>;

impl Failed {
    /// A page that says so.
    fn into_response(self) -> Response {
        (self.status, frame::of_failure(&self.text)).into_response()
    }
}
