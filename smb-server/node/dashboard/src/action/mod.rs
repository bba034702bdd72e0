//! What operators do. Each action is a page first that says what it will do and to whom; its button
//! does it.
//!
//! The API carries it out in the caller's name: viewers are refused there, and its audit log has
//! the line.

mod carry_out;
mod preview;

use std::sync::Arc;

use axum::{
    extract::{Path, Query, Request, State},
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use maud::{Html, html};

use crate::{
    Dashboard, Fields, Last,
    api::{Api, Failed},
    frame, logon, once,
    view::filter_of,
};
use admin_api::in_use::{Filter, HandleView};

/// The field of an acknowledgement that identifies the incidents on its page.
const INCIDENTS: &str = "incidents";

/// An action with what it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// The findings about crashes and lost handles end.
    Acknowledge,
    /// A node asks its clients to move, or serves again.
    Drain { node: u64, on: bool },
    /// A silent node is declared dead without its fence.
    ConfirmDead { node: u64 },
    /// A client is told by the witness to go to another node.
    MoveClient { client: String },
    /// A share that one node owns gets another owner.
    MoveShare { share: String },
    /// A handle is closed.
    Close { id: String, place: Filter },
    /// The sessions of a client are ended.
    LogOff { client: String },
    /// A client is shut out.
    Block { client: String },
    /// A client is let in again.
    Unblock { client: String },
}

impl Action {
    fn of(name: &str, fields: &Fields) -> Option<Self> {
        let text = |name: &str| fields.get(name).filter(|text| !text.is_empty()).cloned();
        let node = || text("node")?.parse().ok();
        Some(match name {
            "drain" => Self::Drain {
                node: node()?,
                on: true,
            },
            "undrain" => Self::Drain {
                node: node()?,
                on: false,
            },
            "acknowledge" => Self::Acknowledge,
            "confirm-dead" => Self::ConfirmDead { node: node()? },
            "move" => Self::MoveClient {
                client: text("client")?,
            },
            "move-share" => Self::MoveShare {
                share: text("share")?,
            },
            "close" => Self::Close {
                id: text("id")?,
                place: filter_of(fields),
            },
            "log-off" => Self::LogOff {
                client: text("client")?,
            },
            "block" => Self::Block {
                client: text("client")?,
            },
            "unblock" => Self::Unblock {
                client: text("client")?,
            },
            _ => return None,
        })
    }
}

/// What an action will do.
struct Preview {
    title: String,
    /// What happens, a sentence each.
    lines: Vec<String>,
    /// Handles that it concerns, as far as they are shown.
    handles: Vec<HandleView>,
    /// The choices.
    choice: Html,
    button: &'static str,
}

/// What is known of a request for an action.
async fn asked(
    dashboard: &Dashboard,
    name: &str,
    fields: &Fields,
    parts: &Request<()>,
) -> Result<(Api, Action), Response> {
    let api = dashboard
        .api_of(parts.extensions(), parts.headers())
        .await?;
    api.require_operator_for(name, fields)
        .await
        .map_err(Failed::into_response)?;
    let action = Action::of(name, fields).ok_or_else(|| {
        let text = "unknown action, or its target is missing";
        (StatusCode::NOT_FOUND, frame::of_failure(text)).into_response()
    })?;
    Ok((api, action))
}

fn without_body(request: &Request) -> Request<()> {
    let mut parts = Request::new(());
    *parts.headers_mut() = request.headers().clone();
    *parts.extensions_mut() = request.extensions().clone();
    parts
}

/// GET /do/ACTION.
pub(crate) async fn ask(
    State(dashboard): State<Arc<Dashboard>>,
    Path(name): Last,
    Query(fields): Query<Fields>,
    request: Request,
) -> Response {
    let parts = without_body(&request);
    let (api, action) = match asked(&dashboard, &name, &fields, &parts).await {
        Ok(asked) => asked,
        Err(instead) => return instead,
    };
    match preview::of(&api, &action).await {
        Ok(preview) => page(&api, &name, &fields, &preview).into_response(),
        Err(failed) => failed.into_response(),
    }
}

/// POST /do/ACTION.
pub(crate) async fn carry_out(
    State(dashboard): State<Arc<Dashboard>>,
    Path(name): Last,
    request: Request,
) -> Response {
    let parts = without_body(&request);
    let fields = match logon::fields_of(request).await {
        Ok(fields) => fields,
        Err(refused) => return refused,
    };
    let (api, action) = match asked(&dashboard, &name, &fields, &parts).await {
        Ok(asked) => asked,
        Err(instead) => return instead,
    };
    match carry_out::carry_out(&api, &action, &fields).await {
        Ok(done) => {
            let content = html! {
                h1 { "Done" }
                p role="status" { (done) }
                p { a href="/" { "Back to the overview" } }
            };
            frame::with_menu(&api, "Done", "", &content).into_response()
        }
        Err(failed) => failed.into_response(),
    }
}

fn page(api: &Api, name: &str, fields: &Fields, preview: &Preview) -> Html {
    let content = html! {
        h1 { (preview.title) }
        ul { @for line in &preview.lines { li { (line) } } }
        @if !preview.handles.is_empty() {
            table {
                thead { tr { th { "User" } th { "Client" } th { "File" } th { "Class" } } }
                tbody {
                    @for handle in &preview.handles {
                        tr {
                            th scope="row" data-label="User" { (handle.user) }
                            td data-label="Client" { (handle.client) }
                            td data-label="File" { (handle.path) " on " (handle.share) }
                            td data-label="Class" { (handle.class) }
                        }
                    }
                }
            }
        }
        form method="post" action={ "/do/" (name) } {
            (once::hidden(fields, |name| name == INCIDENTS))
            (preview.choice)
            button .danger { (preview.button) }
            " " a href="/" { "Cancel" }
        }
    };
    frame::with_menu(api, &preview.title, "", &content)
}
