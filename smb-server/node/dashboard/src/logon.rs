//! Logging on with an admin token, or with a password, which the API exchanges for one.
//!
//! The browser keeps the id of a session in a cookie that no script reads and that comes with no
//! other site's request. Each request is judged by the API as if it had brought the session's
//! token: a token that is removed or has expired ends the session at once.

use std::{sync::Arc, time::Duration};

use admin_api::{escaped, routes::PostLogon, tokens::PasswordLogon};
use axum::{
    extract::{Query, Request, State},
    http::{Extensions, HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Html, html};

use crate::{Dashboard, Fields, FormFields, frame};

/// Browsers take a cookie of this name only from the very host, over TLS, for all paths.
const COOKIE: &str = "__Host-holdfast";
/// Longest time in which a form must arrive.
pub(crate) const FORM_MAX: Duration = Duration::from_secs(10);
/// Longest token, bytes.
const TOKEN_BYTES_MAX: usize = 200;

/// The path and query of a request for a page, to which a logon leads back.
#[derive(Clone)]
pub(crate) struct WantedPage(pub(crate) String);

fn wanted(request: &Extensions) -> &str {
    request.get::<WantedPage>().map_or("/", |page| &page.0)
}

/// The page after a logon. It is on this node, whoever wrote the link.
fn next_of(fields: &Fields) -> &str {
    let is_local = |next: &&String| {
        next.starts_with('/')
            && !next.starts_with("//")
            && next
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b'\\')
    };
    fields
        .get("next")
        .filter(is_local)
        .map_or("/", String::as_str)
}

/// The session id in the cookie.
pub(crate) fn session_of(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).into_iter();
    let mut cookies = cookies.filter_map(|cookies| cookies.to_str().ok());
    let id = cookies.find_map(|cookies| {
        let mut pairs = cookies.split(';').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(name, value)| (name.trim() == COOKIE).then_some(value.trim()))
    })?;
    Some(id).filter(|id| !id.is_empty())
}

fn bearer(token: &str) -> Option<HeaderValue> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX || !token.bytes().all(is_plain) {
        return None;
    }
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Whether a change was asked for by a page of this node. Browsers say so themselves; older ones
/// name the page's site.
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let text = |name| {
        headers
            .get(name)
            .and_then(|value: &HeaderValue| value.to_str().ok())
    };
    let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    match (origin, text(header::HOST)) {
        (Some((_, origin)), Some(host)) => origin.eq_ignore_ascii_case(host),
        _ => false,
    }
}

/// The answer to a request without a cookie.
pub(crate) fn needed(request: &Extensions, headers: &HeaderMap) -> Response {
    // The first request after a click on another site's page comes without the cookie; the next
    // one, which this page makes, has it.
    let comes_from_elsewhere = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site");
    if comes_from_elsewhere {
        return frame::again().into_response();
    }
    Redirect::to(&format!("/login?next={}", escaped(wanted(request)))).into_response()
}

/// The answer to a request whose token is not good any more.
pub(crate) fn over(request: &Extensions, because: &str) -> Response {
    (
        StatusCode::UNAUTHORIZED,
        [(header::SET_COOKIE, cookie("", 0))],
        form(Some(because), wanted(request)),
    )
        .into_response()
}

fn cookie(id: &str, seconds: u32) -> String {
    let ends = if id.is_empty() {
        format!("; Max-Age={seconds}")
    } else {
        // With the browser.
        String::new()
    };
    format!("{COOKIE}={id}; Path=/; Secure; HttpOnly; SameSite=Strict{ends}")
}

/// GET /login.
pub(crate) async fn show(Query(fields): Query<Fields>) -> Html {
    form(None, next_of(&fields))
}

/// POST /login.
pub(crate) async fn log_on(State(dashboard): State<Arc<Dashboard>>, request: Request) -> Response {
    let extensions = request.extensions().clone();
    let fields = match fields_of(request).await {
        Ok(fields) => fields,
        Err(refused) => return refused,
    };
    let field = |name: &str| fields.get(name).cloned().unwrap_or_default();
    let (mut token, next) = (field("token"), next_of(&fields));
    if fields.contains_key("user") {
        let (user, password) = (field("user"), field("password"));
        let (stranger, logon) = (
            dashboard.api.of_stranger(extensions.clone()),
            PasswordLogon { user, password },
        );
        match stranger.call(PostLogon(&logon)).await {
            Ok(created) => token = created.token,
            Err(failed) => return (failed.status, form(Some(&failed.text), next)).into_response(),
        }
    }
    let Some(bearer) = bearer(token.trim()) else {
        let because = "a token starts with hfadmin1-; create one with `holdfast admin token add`";
        return (StatusCode::BAD_REQUEST, form(Some(because), next)).into_response();
    };
    let mut api = dashboard.api.of_caller(extensions, bearer.clone());
    match api.know_caller().await {
        Ok(()) => match dashboard.sessions.begin(bearer) {
            Some(id) => {
                ([(header::SET_COOKIE, cookie(&id, 0))], Redirect::to(next)).into_response()
            }
            None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        },
        Err(failed) => (failed.status, form(Some(&failed.text), next)).into_response(),
    }
}

/// The fields of a form, whose request is needed too.
pub(crate) async fn fields_of(request: Request) -> Result<Fields, Response> {
    use axum::extract::FromRequest as _;
    let form = FormFields::from_request(request, &());
    match tokio::time::timeout(FORM_MAX, form).await {
        Ok(Ok(form)) => Ok(form.0),
        Ok(Err(refused)) => Err(refused.into_response()),
        Err(_) => Err(StatusCode::REQUEST_TIMEOUT.into_response()),
    }
}

/// POST /logout.
pub(crate) async fn log_off(
    State(dashboard): State<Arc<Dashboard>>,
    headers: HeaderMap,
) -> Response {
    if let Some(id) = session_of(&headers) {
        dashboard.sessions.end(id);
    }
    (
        [(header::SET_COOKIE, cookie("", 0))],
        Redirect::to("/login"),
    )
        .into_response()
}

fn form(because: Option<&str>, next: &str) -> Html {
    frame::plain(
        "Log on",
        &html! {
            h1 { "Holdfast" }
            @if let Some(because) = because {
                p .bad role="alert" { (because) }
            }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                label for="user" { "User" }
                input #user name="user" autocomplete="username" autocapitalize="none" required autofocus;
                label for="password" { "Password" }
                input #password name="password" type="password" autocomplete="current-password" required;
                button { "Log on" }
            }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                label for="token" { "Or an admin token" }
                input #token name="token" type="password" autocomplete="off" required;
                button .plain { "Log on with the token" }
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| {
                let name = header::HeaderName::from_static(name);
                (name, value.parse().unwrap())
            })
            .collect()
    }

    #[test]
    fn a_logon_leads_only_to_a_page_of_this_node() {
        let next = |text: &str| next_of(&[("next".to_owned(), text.to_owned())].into()).to_owned();
        assert_eq!(next("/handles?share=a%20b"), "/handles?share=a%20b");
        for foreign in [
            "//example.org",
            "/\\example.org",
            "https://example.org",
            "/\t/example.org",
            "",
        ] {
            assert_eq!(next(foreign), "/", "{foreign}");
        }
    }

    #[test]
    fn the_session_is_found_among_other_cookies() {
        let found = |cookies| session_of(&headers(&[("cookie", cookies)])).map(str::to_owned);
        assert_eq!(found("a=b; __Host-holdfast=00ff; c=d").unwrap(), "00ff");
        for none in ["", "a=b", "__Host-holdfast=", "x__Host-holdfast=a"] {
            assert_eq!(found(none), None, "{none}");
        }
    }

    #[test]
    fn changes_are_taken_from_pages_of_this_host_only() {
        let host = ("host", "192.0.2.1:8450");
        for (said, is_own) in [
            (&[("sec-fetch-site", "same-origin")][..], true),
            (&[("sec-fetch-site", "same-site")], false),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("sec-fetch-site", "none")], false),
            (&[("origin", "https://192.0.2.1:8450")], true),
            (&[("origin", "https://192.0.2.1:9")], false),
            (&[("origin", "null")], false),
            (&[], false),
        ] {
            let all = [&[host], said].concat();
            assert_eq!(is_same_origin(&headers(&all)), is_own, "{said:?}");
        }
    }
}
