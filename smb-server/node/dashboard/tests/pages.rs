//! The pages over an API that answers from the test: cookie, origin, roles, and what open pages
//! cost.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use axum::{
    Json, Router,
    body::{Body, BodyDataStream, to_bytes},
    extract::Request,
    http::{Extensions, Response, StatusCode, header},
    routing::{get, post},
};
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

/// What the API was asked.
#[derive(Default)]
struct Asked {
    load: AtomicUsize,
    closed: AtomicUsize,
}

/// Knows two tokens, and the node itself by its extension.
async fn caller(request: Request) -> (StatusCode, Json<Value>) {
    let token = request.headers().get(header::AUTHORIZATION);
    let role = match token.and_then(|token| token.to_str().ok()) {
        Some("Bearer viewer") => "viewer",
        Some("Bearer operator") => "operator",
        _ => {
            let problem = json!({"error": "this token is <b>over\u{202E}</b>"});
            return (StatusCode::UNAUTHORIZED, Json(problem));
        }
    };
    (StatusCode::OK, Json(json!({"name": "ann", "role": role})))
}

fn pages(asked: &Arc<Asked>) -> Router {
    let (load, closed) = (Arc::clone(asked), Arc::clone(asked));
    let api = Router::new()
        .route("/api/v1/caller", get(caller))
        .route(
            "/api/v1/load",
            get(move || async move {
                load.load.fetch_add(1, Ordering::Relaxed);
                Json(json!({"node": 1, "interval_s": 60, "samples": []}))
            }),
        )
        .route(
            "/api/v1/failovers",
            get(|| async { ([("holdfast-missing-node", "3")], Json(json!([]))) }),
        )
        .route("/api/v1/handles", get(|| async { Json(json!([])) }))
        .route(
            "/api/v1/handles/close",
            post(move || async move {
                closed.closed.fetch_add(1, Ordering::Relaxed);
                Json(json!({"sessions": 0, "handles": 1}))
            }),
        );
    dashboard::router(api, Extensions::new(), CancellationToken::new())
}

/// A request with this role's cookie and these headers.
async fn ask(
    pages: &Router,
    what: &str,
    role: &str,
    headers: &[(&str, &str)],
    form: &str,
) -> Response<Body> {
    let (method, path) = what.split_once(' ').unwrap();
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, "node")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    if !role.is_empty() {
        request = request.header(header::COOKIE, Box::pin(log_on(pages, role)).await);
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(form.to_owned())).unwrap();
    pages.clone().oneshot(request).await.unwrap()
}

/// The cookie of a new session.
async fn log_on(pages: &Router, role: &str) -> String {
    let logged_on = ask(pages, "POST /login", "", OWN, &format!("token={role}")).await;
    let cookie = logged_on.headers()[header::SET_COOKIE].to_str().unwrap();
    let (pair, attributes) = cookie.split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; Secure; HttpOnly; SameSite=Strict");
    assert!(pair.starts_with("__Host-holdfast=") && !pair.contains(role));
    pair.to_owned()
}

async fn text(response: Response<Body>) -> String {
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

const OWN: &[(&str, &str)] = &[("sec-fetch-site", "same-origin")];
const FOREIGN: &[(&str, &str)] = &[("sec-fetch-site", "cross-site")];

#[tokio::test]
async fn a_token_becomes_a_cookie_that_scripts_and_other_sites_cannot_use() {
    let pages = pages(&Arc::default());
    let away = ask(&pages, "GET /load", "", &[], "").await;
    assert_eq!(away.headers()[header::LOCATION], "/login?next=%2Fload");
    let back = ask(&pages, "POST /login", "", OWN, "token=viewer&next=%2Fload").await;
    assert_eq!(back.headers()[header::LOCATION], "/load");
    // A click on another site's page brings no cookie: the page is loaded once more.
    let again = text(ask(&pages, "GET /load", "", FOREIGN, "").await).await;
    assert!(again.contains("http-equiv=\"refresh\""), "{again}");

    let form = "token=operator";
    let refused = ask(&pages, "POST /login", "", FOREIGN, form).await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    let page = ask(&pages, "GET /load", "operator", &[], "").await;
    let policy = page.headers()[header::CONTENT_SECURITY_POLICY]
        .to_str()
        .unwrap();
    assert!(policy.contains("script-src 'self'") && !policy.contains("unsafe"));
    assert!(text(page).await.contains("ann"));

    let ended = log_on(&pages, "operator").await;
    ask(
        &pages,
        "POST /logout",
        "",
        &[OWN[0], ("cookie", &ended)],
        "",
    )
    .await;
    for cookie in [&ended, "__Host-holdfast=operator"] {
        let over = ask(&pages, "GET /load", "", &[("cookie", cookie)], "").await;
        assert_eq!(over.status(), StatusCode::UNAUTHORIZED);
        let cookie = over.headers()[header::SET_COOKIE].to_str().unwrap();
        assert!(cookie.contains("Max-Age=0"), "{cookie}");
    }
    let refused = text(ask(&pages, "POST /login", "", OWN, "token=removed").await).await;
    assert!(refused.contains(r"&lt;b&gt;over\u202e"), "{refused}");
}

#[tokio::test]
async fn only_an_operators_own_page_changes_anything() {
    let asked = Arc::default();
    let pages = pages(&asked);
    let (close, form) = ("POST /do/close", "id=0x7&share=%3Ci%3E&path=a");
    for (role, headers, status) in [
        ("", OWN, StatusCode::SEE_OTHER),
        ("viewer", OWN, StatusCode::FORBIDDEN),
        ("operator", FOREIGN, StatusCode::FORBIDDEN),
        ("operator", &[][..], StatusCode::FORBIDDEN),
    ] {
        let refused = ask(&pages, close, role, headers, form).await;
        assert_eq!(refused.status(), status, "{role} {headers:?}");
    }
    // Looking at what it would do does nothing, and keeps the fields as text.
    let asks = format!("GET /do/close?{form}");
    let preview = text(ask(&pages, &asks, "operator", &[], "").await).await;
    assert!(preview.contains("value=\"&lt;i&gt;\""), "{preview}");
    assert_eq!(asked.closed.load(Ordering::Relaxed), 0);
    let done = text(ask(&pages, close, "operator", OWN, form).await).await;
    assert!(done.contains("The handle is closed."), "{done}");
    assert_eq!(asked.closed.load(Ordering::Relaxed), 1);
    for none in ["GET /do/x", "GET /do/close", "GET /do/drain?node=x"] {
        let answer = ask(&pages, none, "operator", &[], "").await;
        assert_eq!(answer.status(), StatusCode::NOT_FOUND, "{none}");
    }
}

#[tokio::test]
async fn a_double_click_or_a_reload_does_not_repeat_an_action() {
    let asked = Arc::default();
    let pages = pages(&asked);
    let cookie = log_on(&pages, "operator").await;
    let headers = [OWN[0], ("cookie", &cookie)];
    let close = async |form| text(ask(&pages, "POST /do/close", "", &headers, form).await).await;
    let (first, second) = tokio::join!(close("id=7&once=a"), close("id=7&once=a"));
    assert!(first.contains("The handle is closed.") && first == second);
    assert_eq!(close("id=7&once=a").await, first);
    assert_eq!(asked.closed.load(Ordering::Relaxed), 1);
    close("id=7&once=b").await;
    assert_eq!(asked.closed.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_page_names_the_nodes_that_an_empty_answer_lacks() {
    let page = text(ask(&pages(&Arc::default()), "GET /failovers", "viewer", &[], "").await).await;
    assert!(
        page.contains("Node 3 is down or did not answer") && page.contains("As of"),
        "{page}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_page_that_cannot_be_updated_says_so() {
    let live = ask(
        &pages(&Arc::default()),
        "GET /live?of=/top",
        "viewer",
        &[],
        "",
    )
    .await;
    let first = live
        .into_body()
        .into_data_stream()
        .next()
        .await
        .unwrap()
        .unwrap();
    assert!(String::from_utf8_lossy(&first).contains("This page cannot be updated"));
}

async fn follow(pages: &Router) -> BodyDataStream {
    let live = ask(pages, "GET /live?of=/load", "viewer", &[], "").await;
    live.into_body().into_data_stream()
}

async fn next_sections(events: &mut BodyDataStream) {
    while !events
        .next()
        .await
        .unwrap()
        .unwrap()
        .starts_with(b"data: {")
    {}
}

#[tokio::test(start_paused = true)]
async fn a_page_gets_no_rendering_from_before_it_was_loaded() {
    let asked: Arc<Asked> = Arc::default();
    let pages = pages(&asked);
    let mut early = follow(&pages).await;
    next_sections(&mut early).await;
    let before = asked.load.load(Ordering::Relaxed);
    let mut late = follow(&pages).await;
    next_sections(&mut late).await;
    assert_eq!(asked.load.load(Ordering::Relaxed), before + 1);
}

#[tokio::test(start_paused = true)]
async fn fifty_open_pages_are_rendered_once() {
    let asked: Arc<Asked> = Arc::default();
    let pages = pages(&asked);
    let mut open = Vec::new();
    for _ in 0..50 {
        open.push(follow(&pages).await);
    }
    for events in &mut open {
        next_sections(events).await;
    }
    assert_eq!(asked.load.load(Ordering::Relaxed), 1);
    // A token that is not good any more, and a page that there is not.
    let over = ask(
        &pages,
        "GET /live?of=/load",
        "",
        &[("cookie", "__Host-holdfast=old")],
        "",
    )
    .await;
    assert_eq!(text(over).await, "event: over\ndata:\n\n");
    let none = ask(&pages, "GET /live?of=/x", "viewer", &[], "").await;
    assert_eq!(none.status(), StatusCode::NOT_FOUND);
}
