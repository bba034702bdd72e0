//! Authentication, roles and the audit of changes.
//!
//! Over the socket the kernel identifies the peer: root and the node's own user are operators. All
//! other callers present a token, which is a record of the cluster. Layers around the routes check
//! the token if there is one (else 401, delayed), the role that the route needs (else 401 or 403),
//! and the size and speed of the body of a change. The audit line of a change is written before its
//! answer is sent, and also when the client disconnects before that.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use admin_api::audit::{AuditResult, Entry, Origin};
use axum::{
    Extension,
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use holdfast_base::clock::unix_s;
use holdfast_monitor::audit::redacted;
use persistence::Store;
use persistence_model::{AdminRole, AdminToken};
use smb_server::file_acl::Operator;

use super::{Admin, Problem, listen::canonical, logon::Logon, problem::ErrorText, token};

/// Delay of the answer to an invalid token.
const INVALID_TOKEN_DELAY: Duration = Duration::from_millis(500);
/// Log lines about invalid tokens per minute.
pub(super) const INVALID_TOKEN_LINES_PER_MINUTE: u32 = 10;
/// Longest body of a request, bytes.
const BODY_BYTES_MAX: usize = 64 << 10;
/// The largest request with several steps.
pub(super) const CHANGE_BYTES_MAX: usize = 16 << 20;
/// Objects that an audit entry names, and the length of each.
const OBJECTS_MAX: usize = 10;
const OBJECT_CHARS_MAX: usize = 400;
/// Timeout for the body of a request.
const BODY_MAX: Duration = Duration::from_secs(10);

/// The peer of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// Over the network.
    Network(SocketAddr),
    /// Over the Unix socket.
    Socket {
        /// Its user (SO_PEERCRED).
        uid: u32,
        /// Its process (SO_PEERCRED).
        pid: Option<i32>,
    },
}

impl Peer {
    fn origin(&self) -> Origin {
        match self {
            Self::Network(address) => Origin {
                address: Some(canonical(*address)),
                ..Origin::default()
            },
            Self::Socket { uid, pid } => Origin {
                uid: Some(*uid),
                pid: *pid,
                ..Origin::default()
            },
        }
    }
}

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Caller {
    name: String,
    pub(super) role: AdminRole,
    /// Hash of the token that it has shown; `None` at the socket without one.
    pub(super) token: Option<[u8; 32]>,
}

/// Peer and caller of a request.
#[derive(Debug, Clone)]
pub(super) struct Requester {
    peer: Peer,
    pub(super) caller: Option<Caller>,
    /// The logon by password that its token is of.
    logon: Option<Arc<Logon>>,
}

impl Requester {
    /// The caller as the file audit log names it.
    pub(super) fn as_operator(&self) -> Operator {
        let name = self.caller.as_ref().map(|it| it.name.clone());
        let (name, address) = (name.unwrap_or_default(), self.peer.origin().address);
        Operator { name, address }
    }

    /// Whether an answer that takes long may go on: the token was not removed meanwhile, and is not
    /// over.
    pub(super) fn is_admitted(&self, store: &Store) -> bool {
        if let Some(logon) = &self.logon {
            return store.with_state(|state| logon.role(state)).is_some();
        }
        let Some(hash) = self.caller.as_ref().and_then(|caller| caller.token) else {
            return true;
        };
        let token = store.with_state(|state| state.admin_token(&hash).cloned());
        token.is_some_and(|token| !token.is_over(unix_s(SystemTime::now())))
    }
}

/// Reason to reject a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InvalidToken {
    /// Malformed, or not a token of this cluster.
    Unknown,
    /// Past its date.
    Expired,
}

/// Authenticates a request: by its token if it has one, else by the credentials of the socket.
fn identify(
    peer: &Peer,
    headers: &HeaderMap,
    own_uid: u32,
    now_unix_s: u64,
    find: impl FnOnce(&[u8; 32]) -> Option<AdminToken>,
) -> Result<Option<Caller>, InvalidToken> {
    if let Some(shown) = headers.get(header::AUTHORIZATION) {
        let text = shown
            .to_str()
            .ok()
            .and_then(|text| text.strip_prefix("Bearer "))
            .ok_or(InvalidToken::Unknown)?;
        let hash = token::hash_of(text).ok_or(InvalidToken::Unknown)?;
        // The lookup is by hash: its timing reveals nothing about stored secrets.
        let known = find(&hash).ok_or(InvalidToken::Unknown)?;
        return if known.is_over(now_unix_s) {
            Err(InvalidToken::Expired)
        } else {
            Ok(Some(Caller {
                name: known.name,
                role: known.role,
                token: Some(hash),
            }))
        };
    }
    match peer {
        Peer::Socket { uid, .. } if *uid == 0 || *uid == own_uid => Ok(Some(Caller {
            name: holdfast_monitor::audit::user_name(*uid),
            role: AdminRole::Operator,
            token: None,
        })),
        Peer::Socket { .. } | Peer::Network(_) => Ok(None),
    }
}

/// A token of the cluster, or the one that stands for a logon by password.
fn find_token(admin: &Admin, hash: &[u8; 32], logon: Option<&Logon>) -> Option<AdminToken> {
    admin.store.with_state(|state| match logon {
        None => state.admin_token(hash).cloned(),
        Some(logon) => Some(AdminToken {
            hash: *hash,
            name: logon.name.clone(),
            role: logon.role(state)?,
            made_unix_s: 0,
            expires_unix_s: None,
        }),
    })
}

/// Layer around all routes: rejects invalid tokens.
pub(super) async fn check_token(
    State(admin): State<Arc<Admin>>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(peer) = request.extensions().get::<Peer>().cloned() else {
        return Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the connection is unknown",
        )
        .into_response();
    };
    let mut logon = None;
    let find = |hash: &[u8; 32]| {
        logon = admin.logons.find(hash);
        find_token(&admin, hash, logon.as_deref())
    };
    let own_uid = rustix::process::geteuid().as_raw();
    match identify(
        &peer,
        request.headers(),
        own_uid,
        unix_s(SystemTime::now()),
        find,
    ) {
        Ok(caller) => {
            request.extensions_mut().insert(Requester {
                peer,
                caller,
                logon,
            });
            next.run(request).await
        }
        Err(invalid) => {
            let because = match invalid {
                InvalidToken::Unknown => {
                    "this token is unknown to the cluster, or was removed: create one with \
                     `holdfast admin token add`"
                }
                InvalidToken::Expired => {
                    "this token has expired: remove it, and create a new one with `holdfast admin token add`"
                }
            };
            if let Some(left_out) = admin.invalid_tokens.lock().take(Instant::now()) {
                tracing::warn!(?peer, reason = ?invalid, left_out, "admin API: a request with an invalid token was refused");
            }
            metrics::counter!("holdfast_admin_refused_total", "because" => "token").increment(1);
            let requester = Requester {
                peer,
                caller: None,
                logon: None,
            };
            admin
                .audit
                .write(requester.entry(
                    &request_line(&request),
                    None,
                    StatusCode::UNAUTHORIZED,
                    Some(because.to_owned()),
                ))
                .await;
            tokio::time::sleep(INVALID_TOKEN_DELAY).await;
            unauthorized(because)
        }
    }
}

/// What a group of routes needs.
#[derive(Clone, Copy)]
pub(super) struct Guard {
    /// The least role.
    pub(super) role: AdminRole,
    /// Every request gets an audit line. Refused requests for operators get one in any case.
    pub(super) is_audited: bool,
}

/// Layer around a group of routes: rejects callers without its role.
pub(super) async fn check_role(
    State((admin, guard)): State<(Arc<Admin>, Guard)>,
    Extension(requester): Extension<Requester>,
    request: Request,
    next: Next,
) -> Response {
    let needed = guard.role;
    match &requester.caller {
        Some(caller) if caller.role >= needed => {
            if guard.is_audited {
                change(admin, requester, request, next).await
            } else {
                next.run(request).await
            }
        }
        refused => {
            let (status, because) = match (refused, &requester.peer) {
                (Some(caller), _) => (
                    StatusCode::FORBIDDEN,
                    format!(
                        "{} is a {}; this needs the role {needed}",
                        caller.name, caller.role
                    ),
                ),
                (None, Peer::Socket { uid, .. }) => {
                    let own = "root and the node's service user are operators on this socket";
                    (
                        StatusCode::UNAUTHORIZED,
                        format!(
                            "user {uid} needs a token with the role {needed} (--token-file): {own}"
                        ),
                    )
                }
                (None, Peer::Network(_)) => (
                    StatusCode::UNAUTHORIZED,
                    format!(
                        "this needs a token with the role {needed} (--token-file, or Authorization: Bearer)"
                    ),
                ),
            };
            if needed == AdminRole::Operator {
                metrics::counter!("holdfast_admin_refused_total", "because" => "role").increment(1);
                let line = request_line(&request);
                // Bodies of unauthenticated requests are not read.
                let body = if refused.is_some() {
                    read_body(request.into_body()).await.ok()
                } else {
                    None
                };
                let body = body.as_deref().and_then(redacted);
                admin
                    .audit
                    .write(requester.entry(&line, body, status, Some(because.clone())))
                    .await;
            }
            if status == StatusCode::UNAUTHORIZED {
                unauthorized(&because)
            } else {
                Problem::new(status, because).into_response()
            }
        }
    }
}

/// What a request has acted on, in words, where its body has only ids or a filter. A handler puts it
/// into its response, for the audit log.
#[derive(Clone, Default)]
pub(super) struct Objects(Vec<String>);

impl Objects {
    pub(super) fn of(mut all: impl Iterator<Item = String>) -> Self {
        let short = |name: String| name.chars().take(OBJECT_CHARS_MAX).collect();
        let mut named: Vec<String> = all.by_ref().take(OBJECTS_MAX).map(short).collect();
        named.extend(
            Some(all.count())
                .filter(|more| *more > 0)
                .map(|more| format!("{more} more")),
        );
        named.extend(named.is_empty().then(|| "none matched".to_owned()));
        Self(named)
    }
}

/// Carries a change out and writes its audit line.
async fn change(admin: Arc<Admin>, requester: Requester, request: Request, next: Next) -> Response {
    let line = request_line(&request);
    let (parts, body) = request.into_parts();
    let has_steps = line.1 == admin_api::changes::COMMIT;
    let most = if has_steps {
        CHANGE_BYTES_MAX
    } else {
        BODY_BYTES_MAX
    };
    let bytes = match read_at_most(body, most).await {
        Ok(bytes) => bytes,
        Err(problem) => {
            admin
                .audit
                .write(requester.entry(
                    &line,
                    None,
                    problem.status(),
                    Some(problem.text().to_owned()),
                ))
                .await;
            return problem.into_response();
        }
    };
    let body = redacted(&bytes);
    let tasks = admin.tasks.clone();
    // A separate task: a disconnecting client neither cancels the change nor loses its audit line.
    let change = async move {
        let response = next
            .run(Request::from_parts(parts, Body::from(bytes.clone())))
            .await;
        let error = response
            .extensions()
            .get::<ErrorText>()
            .map(|said| said.0.clone());
        let requests = match body {
            _ if has_steps && response.status().is_success() => steps_of(&bytes),
            body => vec![(line, body.filter(|_| !has_steps))],
        };
        for (line, body) in requests {
            let entry = Entry {
                objects: response
                    .extensions()
                    .get::<Objects>()
                    .cloned()
                    .unwrap_or_default()
                    .0,
                ..requester.entry(&line, body, response.status(), error.clone())
            };
            admin.audit.write(entry).await;
        }
        response
    };
    let carried_out = tasks.spawn(tracing::Instrument::in_current_span(change));
    carried_out.await.unwrap_or_else(|error| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the request was not carried out: {error}"),
        )
        .into_response()
    })
}

/// Reads the body of a request within its limits.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Problem> {
    read_at_most(body, BODY_BYTES_MAX).await
}

async fn read_at_most(body: Body, most: usize) -> Result<Bytes, Problem> {
    match tokio::time::timeout(BODY_MAX, to_bytes(body, most)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(_)) => Err(Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("a request may have at most {most} bytes"),
        )),
        Err(_) => Err(Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("a request must arrive within {} s", BODY_MAX.as_secs()),
        )),
    }
}

fn unauthorized(because: &str) -> Response {
    let mut response = Problem::new(StatusCode::UNAUTHORIZED, because).into_response();
    response
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response
}

/// Each step of a change has the audit entry that its own request would have.
fn steps_of(body: &[u8]) -> Vec<((Method, String), Option<serde_json::Value>)> {
    // What the handler has read, which accepts more than one spelling.
    let change = serde_json::from_slice::<admin_api::changes::Change>(body);
    let request = |step: &admin_api::changes::Step| {
        let (route, body) = step.request();
        ((Method::POST, route), redacted(body.to_string().as_bytes()))
    };
    change
        .iter()
        .flat_map(|change| &change.steps)
        .map(request)
        .collect()
}

/// Method and path.
fn request_line(request: &Request) -> (Method, String) {
    (request.method().clone(), request.uri().path().to_owned())
}

impl Requester {
    /// The caller's name; none if the caller is unknown.
    pub(super) fn name(&self) -> &str {
        self.caller
            .as_ref()
            .map_or("", |caller| caller.name.as_str())
    }

    /// The caller's address, over the network.
    pub(super) fn address(&self) -> Option<std::net::IpAddr> {
        self.peer.origin().address.map(|address| address.ip())
    }

    pub(super) fn entry(
        &self,
        (method, route): &(Method, String),
        body: Option<serde_json::Value>,
        status: StatusCode,
        error: Option<String>,
    ) -> Entry {
        let result = match status.as_u16() {
            401 | 403 => AuditResult::Forbidden,
            _ if status.is_success() => AuditResult::Done,
            _ => AuditResult::Failed,
        };
        Entry {
            number: 0,
            time: String::new(),
            node: 0,
            who: self
                .caller
                .as_ref()
                .map_or_else(|| "-".to_owned(), |caller| caller.name.clone()),
            role: self.caller.as_ref().map(|caller| caller.role.to_string()),
            from: self.peer.origin(),
            method: method.to_string(),
            route: route.chars().take(ROUTE_CHARS_MAX).collect(),
            body,
            result,
            status: status.as_u16(),
            error,
            left_out: 0,
            objects: Vec::new(),
        }
    }
}

/// Longest path in an audit line.
const ROUTE_CHARS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: u32 = 500;

    fn record(role: AdminRole, expires_unix_s: Option<u64>) -> AdminToken {
        AdminToken {
            hash: [1; 32],
            name: "prometheus".to_owned(),
            role,
            made_unix_s: 0,
            expires_unix_s,
        }
    }

    fn ask(
        peer: &Peer,
        shown: Option<&str>,
        known: Option<AdminToken>,
    ) -> Result<Option<Caller>, InvalidToken> {
        let mut headers = HeaderMap::new();
        shown.map(|shown| headers.insert(header::AUTHORIZATION, shown.parse().unwrap()));
        identify(peer, &headers, OWN, 1000, |_| known)
    }

    #[test]
    fn root_and_the_nodes_user_are_operators_at_the_socket() {
        let of = |uid| {
            ask(&Peer::Socket { uid, pid: Some(1) }, None, None)
                .unwrap()
                .map(|caller| caller.role)
        };
        assert_eq!(
            [of(0), of(OWN), of(501)],
            [Some(AdminRole::Operator), Some(AdminRole::Operator), None]
        );
    }

    #[test]
    fn a_token_takes_precedence_over_socket_credentials() {
        let text = token::TokenText::create().unwrap();
        let shown = format!("Bearer {}", text.expose());
        for peer in [
            Peer::Socket { uid: 0, pid: None },
            Peer::Network(([192, 0, 2, 1], 5).into()),
        ] {
            let good = ask(&peer, Some(&shown), Some(record(AdminRole::Viewer, None)))
                .unwrap()
                .unwrap();
            assert_eq!(
                (good.name.as_str(), good.role),
                ("prometheus", AdminRole::Viewer)
            );
            assert_eq!(ask(&peer, Some(&shown), None), Err(InvalidToken::Unknown));
            assert_eq!(
                ask(
                    &peer,
                    Some(&shown),
                    Some(record(AdminRole::Operator, Some(1000)))
                ),
                Err(InvalidToken::Expired)
            );
            for nonsense in [
                "Bearer ",
                "Bearer x",
                "Basic YTpi",
                "",
                &shown.to_uppercase(),
            ] {
                assert_eq!(
                    ask(
                        &peer,
                        Some(nonsense),
                        Some(record(AdminRole::Operator, None))
                    ),
                    Err(InvalidToken::Unknown),
                    "{nonsense}"
                );
            }
        }
        assert_eq!(
            ask(
                &Peer::Network(([192, 0, 2, 1], 5).into()),
                None,
                Some(record(AdminRole::Operator, None))
            ),
            Ok(None)
        );
    }
}
