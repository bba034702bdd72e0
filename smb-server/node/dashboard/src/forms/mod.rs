//! Forms that change the configuration. Each says what it will do before its button does it, and
//! sends one request to the API in the caller's name, which checks and audits it.

mod accounts;
mod cluster;
mod error;
mod file_acl;
mod review;
mod shares;

use std::sync::Arc;

use admin_api::options::{OptionError, OptionGroup, OptionInfo, OptionValue, Syntax};
use axum::{
    extract::{Path, Query, Request, State},
    http::StatusCode,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Html, html};
use serde::Serialize;
use serde_json::Value;

use self::error::FormError;
use crate::{
    Dashboard, Fields, Last,
    api::{Api, Failed},
    frame, logon, once,
};

/// Before the name of a hidden field with the value that a form was shown with.
const SHOWN: &str = "was.";

enum Kind {
    Text,
    /// A text that must not be empty.
    Required,
    Password,
    Number,
    Switch,
    /// Values with their labels.
    Choice(Vec<(String, String)>),
    /// A required text, with suggestions.
    Account(Vec<String>),
}

struct Input {
    name: &'static str,
    label: &'static str,
    help: &'static str,
    kind: Kind,
    value: String,
    group: OptionGroup,
}

impl Input {
    fn new(name: &'static str, label: &'static str, kind: Kind) -> Self {
        Self {
            name,
            label,
            help: "",
            kind,
            value: String::new(),
            group: OptionGroup::General,
        }
    }

    fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    fn value(self, value: &impl ToString) -> Self {
        Self {
            value: value.to_string(),
            ..self
        }
    }

    /// An input for each described option, with its value.
    fn of_options(all: &[OptionInfo], values: &[(&str, OptionValue)]) -> Vec<Self> {
        let input = |info: &OptionInfo| {
            let (_, value) = values.iter().find(|(name, _)| *name == info.name)?;
            let kind = match (value, info.syntax) {
                (OptionValue::Switch(_), _) => Kind::Switch,
                (OptionValue::Number(_), _) => Kind::Number,
                (_, Syntax::Words(choices)) => Kind::choice(choices),
                _ if info.name == "path" => Kind::Required,
                _ => Kind::Text,
            };
            let input = Self::new(info.name, info.label, kind).help(info.help);
            Some(Self {
                group: info.group,
                ..input.value(&value.text_for(info.name))
            })
        };
        all.iter().filter_map(input).collect()
    }
}

impl Kind {
    fn choice(values: &[impl AsRef<str>]) -> Self {
        let values = values.iter().map(|value| value.as_ref().to_owned());
        Self::Choice(values.map(|value| (value.clone(), value)).collect())
    }
}

/// Makes the body of the request from the submitted values.
type Body = Box<dyn Fn(&Values<'_>) -> Result<Value, FormError> + Send + Sync>;

struct Form {
    title: String,
    /// What will happen, a sentence each.
    lines: Vec<String>,
    inputs: Vec<Input>,
    button: &'static str,
    /// It takes something away.
    is_destructive: bool,
    /// Only its general inputs are shown at first.
    is_folded: bool,
    route: &'static str,
    body: Body,
    /// The page that it returns to.
    back: String,
}

impl Form {
    fn new<T: Serialize>(
        title: impl Into<String>,
        (button, route): (&'static str, &'static str),
        body: impl Fn(&Values<'_>) -> Result<T, FormError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            title: title.into(),
            lines: Vec::new(),
            inputs: Vec::new(),
            button,
            is_destructive: false,
            is_folded: false,
            route,
            body: Box::new(move |values| body(values).map(|body| serde_json::json!(body))),
            back: String::new(),
        }
    }

    fn says(mut self, line: impl Into<String>) -> Self {
        self.lines.push(line.into());
        self
    }

    fn warns(self, line: impl Into<String>) -> Self {
        Self {
            is_destructive: true,
            ..self.says(line)
        }
    }

    fn asks(mut self, inputs: impl IntoIterator<Item = Input>) -> Self {
        self.inputs.extend(inputs);
        self
    }
}

/// The fields of a request.
struct Values<'a>(&'a Fields);

impl Values<'_> {
    /// Empty if it is missing.
    fn raw(&self, name: &str) -> String {
        self.0.get(name).cloned().unwrap_or_default()
    }

    fn text(&self, name: &str) -> String {
        self.raw(name).trim().to_owned()
    }

    fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    fn parsed<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, FormError> {
        let parse = |text: String| {
            text.parse().map_err(|_| FormError::Field {
                text,
                name: name.to_owned(),
            })
        };
        self.optional(name).map(parse).transpose()
    }

    /// The options whose values differ from those shown: another operator's change stays.
    fn changed(
        &self,
        names: &[&str],
        mut set: impl FnMut(&str, &str) -> Result<(), OptionError>,
    ) -> Result<(), FormError> {
        for name in names {
            // A checkbox that is off is not sent.
            let value = self.0.get(*name).map_or("off", String::as_str);
            if self
                .0
                .get(&format!("{SHOWN}{name}"))
                .is_some_and(|shown| shown != value)
            {
                set(name, value)?;
            }
        }
        Ok(())
    }
}

async fn form_of(api: &Api, name: &str, fields: &Fields) -> Result<Form, Failed> {
    api.require_operator_for(name, fields).await?;
    let values = Values(fields);
    let mut form = shares::form(api, name, &values).await?;
    if form.is_none() {
        form = accounts::form(api, name, &values).await?;
    }
    if form.is_none() {
        form = file_acl::form(api, name, &values).await?;
    }
    if form.is_none() {
        form = cluster::form(api, name, &values).await?;
    }
    form.ok_or_else(|| Failed {
        status: StatusCode::NOT_FOUND,
        text: "there is no such form".to_owned(),
    })
}

/// GET /edit/FORM.
pub(crate) async fn show(
    State(dashboard): State<Arc<Dashboard>>,
    Path(name): Last,
    Query(mut fields): Query<Fields>,
    request: Request,
) -> Result<Html, Response> {
    let (parts, _) = request.into_parts();
    let api = dashboard.api_of(&parts.extensions, &parts.headers).await?;
    let form = form_of(&api, &name, &fields)
        .await
        .map_err(Failed::into_response)?;
    for input in &form.inputs {
        fields.insert(input.name.to_owned(), input.value.clone());
        fields.insert(format!("{SHOWN}{}", input.name), input.value.clone());
    }
    Ok(page(&api, &name, &form, &fields, None))
}

/// POST /edit/FORM. A refused one is shown again with its values.
pub(crate) async fn submit(
    State(dashboard): State<Arc<Dashboard>>,
    Path(name): Last,
    request: Request,
) -> Result<Response, Response> {
    let (extensions, headers) = (request.extensions().clone(), request.headers().clone());
    let api = dashboard.api_of(&extensions, &headers).await?;
    let mut fields = logon::fields_of(request).await?;
    let form = form_of(&api, &name, &fields)
        .await
        .map_err(Failed::into_response)?;
    let answer = review::send(&api, &form, &mut fields).await;
    let answer = answer.map_err(|failed| {
        (
            failed.status,
            page(&api, &name, &form, &fields, Some(&failed.text)),
        )
            .into_response()
    })?;
    let Some(warnings) = answer["warnings"].as_array().filter(|all| !all.is_empty()) else {
        return Ok(Redirect::to(&form.back).into_response());
    };
    let content = html! {
        h1 { "Done, with warnings" }
        @for warning in warnings { p .bad role="alert" { (warning.as_str().unwrap_or_default()) } }
        p { a href=(form.back) { "Continue" } }
    };
    Ok(frame::with_menu(&api, "Done", "", &content).into_response())
}

fn page(api: &Api, name: &str, form: &Form, fields: &Fields, refusal: Option<&str>) -> Html {
    let has_input = |field: &str| form.inputs.iter().any(|input| input.name == field);
    let content = html! {
        h1 { (form.title) }
        @for line in &form.lines { p { (line) } }
        @if let Some(refusal) = refusal { p .bad role="alert" { (refusal) } }
        form .edit method="post" action={ "/edit/" (name) } {
            (once::hidden(fields, has_input))
            @for inputs in form.inputs.chunk_by(|one, next| one.group == next.group) {
                (group(inputs, fields, !form.is_folded || refusal.is_some()))
            }
            p { button .danger[form.is_destructive] { (form.button) } " " a href=(form.back) { "Cancel" } }
        }
    };
    frame::with_menu(api, &form.title, "", &content)
}

/// The inputs of one group; all but the general ones are under a heading that folds them.
fn group(inputs: &[Input], fields: &Fields, is_open: bool) -> Html {
    let all = html! {
        @for input in inputs { (field(input, fields.get(input.name).map_or("", String::as_str))) }
    };
    match inputs.first().map(|input| input.group) {
        None | Some(OptionGroup::General) => all,
        Some(group) => html! { details open[is_open] { summary { (group.title()) } (all) } },
    }
}

fn field(input: &Input, value: &str) -> Html {
    let (name, help) = (
        input.name,
        html! { @if !input.help.is_empty() { small .quiet { (input.help) } } },
    );
    html! {
        @if matches!(input.kind, Kind::Switch) {
            label .check { input id=(name) type="checkbox" name=(name) checked[value == "on"]; " " (input.label) }
        } @else {
            label for=(name) { (input.label) }
        }
        @match &input.kind {
            Kind::Switch => {},
            Kind::Text => input id=(name) name=(name) value=(value) autocapitalize="none";,
            Kind::Required => input id=(name) name=(name) value=(value) autocapitalize="none" required;,
            Kind::Number => input id=(name) name=(name) value=(value) type="number" min="0";,
            Kind::Password => input id=(name) name=(name) type="password" autocomplete="new-password";,
            Kind::Choice(choices) => select id=(name) name=(name) {
                @for (choice, label) in choices { option value=(choice) selected[choice == value] { (label) } }
            },
            Kind::Account(known) => {
                input id=(name) name=(name) value=(value) list="accounts" autocapitalize="none" required;
                datalist #accounts { @for account in known { option value=(account) {} } }
            },
        }
        (help)
    }
}
