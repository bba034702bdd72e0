//! Asks the admin API of this node, without a connection.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use admin_api::{
    answer::{Gaps, Problem},
    audit::CommandNote,
    call::Call,
    in_use::Activity,
    routes::{GetActivity, GetCaller, PostAuditCommands},
    tokens::{CallerView, Role},
};
use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    http::{Extensions, HeaderValue, Method, Request, StatusCode, header},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;
use tower::ServiceExt as _;

use crate::Fields;

/// Longest answer that a page is made from, bytes.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// What is asked again and again is asked after a pause of so many times as long as it kept a
/// processor busy.
pub(crate) const PAUSES: u32 = 200;
/// The longest such pause. An overloaded node is slow to answer, and its pages matter most.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs a future; also how long it kept a processor busy. Waiting for others does not count.
pub(crate) async fn timed<F: Future>(future: F) -> (F::Output, Duration) {
    let (mut future, mut busy) = (pin!(future), Duration::ZERO);
    let output = poll_fn(|cx| {
        let begun = Instant::now();
        let polled = future.as_mut().poll(cx);
        busy += begun.elapsed();
        polled
    });
    let output = output.await;
    (output, busy)
}

/// The last look at all handles, and until when it is shown.
type Look = Arc<Mutex<Option<(Activity, Provenance, Instant)>>>;

/// How current and how complete some answers are.
#[derive(Clone)]
pub(crate) struct Provenance {
    /// When the oldest was asked for.
    pub(crate) since: SystemTime,
    pub(crate) gaps: Gaps,
}

impl Default for Provenance {
    fn default() -> Self {
        Self {
            since: SystemTime::now(),
            gaps: Gaps::default(),
        }
    }
}

/// The API in the name of a caller.
#[derive(Clone)]
pub(crate) struct Api {
    router: Router,
    /// Those of the caller's request: the API knows by them where it came from.
    extensions: Extensions,
    /// `Bearer …`
    token: Option<HeaderValue>,
    caller: Option<CallerView>,
    look: Look,
    /// Of all answers since [`Self::anew`].
    provenance: Arc<parking_lot::Mutex<Provenance>>,
}

/// A question that came to nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failed {
    pub(crate) status: StatusCode,
    /// What was wrong and what to do.
    pub(crate) text: String,
}

impl Api {
    /// In the name of the node itself.
    pub(crate) fn new(router: Router, extensions: Extensions) -> Self {
        Self {
            router,
            extensions,
            token: None,
            caller: None,
            look: Look::default(),
            provenance: Arc::default(),
        }
    }

    /// The same, for the answers of one rendering.
    pub(crate) fn anew(&self) -> Self {
        Self {
            provenance: Arc::default(),
            ..self.clone()
        }
    }

    pub(crate) fn provenance(&self) -> Provenance {
        self.provenance.lock().clone()
    }

    /// In the name of a caller, by its request and its token.
    pub(crate) fn of_caller(&self, extensions: Extensions, token: HeaderValue) -> Self {
        Self {
            extensions,
            token: Some(token),
            caller: None,
            ..self.anew()
        }
    }

    /// In the name of a caller that has not logged on.
    pub(crate) fn of_stranger(&self, extensions: Extensions) -> Self {
        Self::new(self.router.clone(), extensions)
    }

    /// The same, with what callers of a role are shown.
    pub(crate) fn as_role(&self, is_operator: bool) -> Self {
        let role = if is_operator {
            Role::Operator
        } else {
            Role::Viewer
        };
        let (name, net_name, other_nodes) = Default::default();
        Self {
            caller: Some(CallerView {
                name,
                role,
                net_name,
                other_nodes,
            }),
            ..self.clone()
        }
    }

    /// Asks for the name and role of the caller.
    pub(crate) async fn know_caller(&mut self) -> Result<(), Failed> {
        self.caller = Some(self.call(GetCaller).await?);
        Ok(())
    }

    /// The caller's name; empty for the node itself.
    pub(crate) fn name(&self) -> &str {
        self.caller.as_ref().map_or("", |caller| &caller.name)
    }

    /// The cluster's name; empty until [`Self::know_caller`].
    pub(crate) fn net_name(&self) -> &str {
        self.caller.as_ref().map_or("", |caller| &caller.net_name)
    }

    /// The names and admin addresses of the other nodes; none until [`Self::know_caller`].
    pub(crate) fn other_nodes(&self) -> impl Iterator<Item = (&String, &SocketAddr)> {
        self.caller.iter().flat_map(|caller| &caller.other_nodes)
    }

    /// The caller may change things.
    pub(crate) fn is_operator(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.role == Role::Operator)
    }

    /// Refuses a viewer.
    pub(crate) fn require_operator(&self) -> Result<(), Failed> {
        self.is_operator().then_some(()).ok_or_else(|| Failed {
            status: StatusCode::FORBIDDEN,
            text: format!(
                "{} has the role viewer: this needs the role operator",
                self.name()
            ),
        })
    }

    /// Refuses a viewer who wants to make a change, and has the audit log record that.
    pub(crate) async fn require_operator_for(
        &self,
        change: &str,
        fields: &Fields,
    ) -> Result<(), Failed> {
        const OBJECTS: [&str; 8] = [
            "node", "client", "share", "path", "user", "group", "who", "address",
        ];
        if !self.is_operator() {
            let objects = fields
                .iter()
                .filter(|(name, _)| OBJECTS.contains(&name.as_str()));
            let note = CommandNote {
                command: format!("“{change}” in the dashboard"),
                about: serde_json::json!(BTreeMap::from_iter(objects)),
            };
            // The API refuses a viewer's note too, and so records it.
            drop(self.call(PostAuditCommands(&note)).await);
        }
        self.require_operator()
    }

    /// Who uses the cluster. That takes a look at every handle, which callers share.
    pub(crate) async fn activity(&self) -> Result<Activity, Failed> {
        let mut last = self.look.lock().await;
        let (activity, provenance) = match &*last {
            Some((activity, provenance, until)) if Instant::now() < *until => {
                (activity.clone(), provenance.clone())
            }
            _ => {
                // A task of its own: what it takes has its own pause, and counts for no page.
                let own = self.anew();
                let asked = async move { (timed(own.call(GetActivity)).await, own.provenance()) };
                let asked = tokio::spawn(asked).await;
                let ((activity, busy), provenance) = asked.map_err(|error| nonsense(&error))?;
                let (activity, until) = (activity?, Instant::now() + PAUSE_MAX.min(busy * PAUSES));
                *last = Some((activity.clone(), provenance.clone(), until));
                (activity, provenance)
            }
        };
        let mut own = self.provenance.lock();
        own.since = own.since.min(provenance.since);
        own.gaps.stale = own.gaps.stale.take().or(provenance.gaps.stale);
        Ok(activity)
    }

    /// Sends a request, and decodes its response.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub(crate) async fn call<C: Call<Reply: DeserializeOwned>>(
        &self,
        call: C,
    ) -> Result<C::Reply, Failed> {
        match call.body() {
            Some(body) => self.post(&call.target(), &body).await,
            None => self.get(&call.target()).await,
        }
    }

    /// GET.
    pub(crate) async fn get<T: DeserializeOwned>(&self, route: &str) -> Result<T, Failed> {
        self.ask(Method::GET, route, Vec::new()).await
    }

    /// POST.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<T, Failed> {
        let body = serde_json::to_vec(body).map_err(|error| nonsense(&error))?;
        self.ask(Method::POST, route, body).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        route: &str,
        body: Vec<u8>,
    ) -> Result<T, Failed> {
        let mut request = Request::builder()
            .method(method)
            .uri(route)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(body))
            .map_err(|error| nonsense(&error))?;
        *request.extensions_mut() = self.extensions.clone();
        if let Some(token) = &self.token {
            let headers = request.headers_mut();
            headers.insert(header::AUTHORIZATION, token.clone());
        }
        let response = match self.router.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };
        let status = response.status();
        self.provenance.lock().gaps.add(response.headers());
        let body = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await;
        let body = body.map_err(|error| nonsense(&error))?;
        if !status.is_success() {
            return Err(Failed {
                status,
                text: text_of(&body),
            });
        }
        serde_json::from_slice(&body).map_err(|error| nonsense(&error))
    }
}

fn text_of(body: &Bytes) -> String {
    serde_json::from_slice::<Problem>(body).map_or_else(
        |_| String::from_utf8_lossy(body).into_owned(),
        |problem| problem.error,
    )
}

fn nonsense(error: &dyn std::fmt::Display) -> Failed {
    Failed {
        status: StatusCode::INTERNAL_SERVER_ERROR,
        text: format!("the page could not be rendered: {error}"),
    }
}
