//! The id by which a caller of the admin API finds its request in the node's log.

use axum::{extract::Request, http::HeaderValue, middleware::Next, response::Response};
use tracing::Instrument as _;

const HEADER: &str = "x-request-id";
/// Longest id that a caller may choose.
const ID_BYTES_MAX: usize = 64;

/// Layer around all routes: log lines and the answer carry the id.
pub(super) async fn named(request: Request, next: Next) -> Response {
    let id = id_of(request.headers().get(HEADER));
    // Of the highest level, so that it stands in the lines of every filter.
    let span = tracing::error_span!("request", %id);
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let mut response = next.run(request).instrument(span.clone()).await;
    let status = response.status().as_u16();
    tracing::debug!(parent: &span, %method, path = uri.path(), status, "admin API: answered");
    if let Ok(id) = HeaderValue::from_str(&id) {
        response.headers_mut().insert(HEADER, id);
    }
    response
}

/// The caller's id if it is harmless in a log, else a new one.
fn id_of(given: Option<&HeaderValue>) -> String {
    let is_plain = |id: &&str| {
        (1..=ID_BYTES_MAX).contains(&id.len())
            && id
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
    };
    let given = given.and_then(|id| id.to_str().ok()).filter(is_plain);
    given.map_or_else(|| uuid::Uuid::new_v4().simple().to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_chooses_its_id_and_nothing_else_of_a_line() {
        let of = |id: &str| id_of(Some(&HeaderValue::from_str(id).unwrap()));
        assert_eq!(of("deploy-7.a_b"), "deploy-7.a_b");
        for odd in ["", "a} ERROR b", &"x".repeat(65)] {
            assert_eq!(of(odd).len(), 32);
        }
        assert_ne!(id_of(None), id_of(None));
    }
}
