//! The permissions of one file or folder, a user's access to it, and the last change in its share.

use admin_api::{
    answer::Named,
    escaped,
    file_acl::{
        AccessQuery, AccessView, DecisionView, FileAclProgress, FileAclView, FileEntryView, OfFile,
        UnchangedFile, split_path,
    },
    routes::{GetAcl, GetAclChange, GetAclCheck},
};
use axum::http::StatusCode;
use maud::{Html, html};

use super::{Section, offer, table, text};
use crate::{
    Fields,
    api::{Api, Failed},
};

/// The page of a file or folder.
pub(crate) fn address(path: &str) -> String {
    format!("/acl?path={}", escaped(path))
}

pub(super) async fn sections(api: &Api, fields: &Fields) -> Result<Vec<Section>, Failed> {
    api.require_operator()?;
    let typed = |name: &str| fields.get(name).cloned().unwrap_or_default();
    let query = AccessQuery {
        path: typed("path"),
        user: typed("user"),
        groups: Some(typed("groups")),
    };
    let form = html! {
        form .filter role="search" {
            label { "Share and path" input id="path" name="path" value=(query.path) placeholder="SHARE/PATH" required; }
            label { "Check the access of" input id="user" name="user" value=(query.user) placeholder="user or group"; }
            label { "Domain groups" input id="groups" name="groups" value=(typed("groups")) placeholder="optional; separated by ;"; }
            button { "Show" }
        }
    };
    let mut sections = vec![Section::new("file", form)];
    if query.path.is_empty() {
        return Ok(sections);
    }
    let name = split_path(&query.path).0.to_owned();
    match api.call(GetAclChange(&Named { name })).await {
        Err(failed) if failed.status == StatusCode::NOT_FOUND => {}
        last => sections.push(section("change", "Last change", last.map(|it| change(&it)))),
    }
    if !query.user.trim().is_empty() {
        let checked = api.call(GetAclCheck(&query)).await;
        sections.push(section("access", "Access", checked.map(|it| access(&it))));
    }
    let shown = api.call(GetAcl(&OfFile { path: query.path })).await;
    sections.push(section("acl", "ACL", shown.map(|it| acl(api, &it))));
    Ok(sections)
}

fn section(id: &'static str, title: &str, content: Result<Html, Failed>) -> Section {
    let markup = html! {
        h2 { (title) }
        @match content {
            Ok(content) => (content),
            Err(failed) => p .bad role="alert" { (failed.text) },
        }
    };
    Section::new(id, markup)
}

fn acl(api: &Api, view: &FileAclView) -> Html {
    let row = |entry: &FileEntryView| {
        let of = [("path", view.path.as_str()), ("who", &entry.who)];
        [
            text(&entry.who),
            text(&entry.kind),
            text(&entry.rights),
            text(&entry.applies_to),
            text(if entry.inherited { "yes" } else { "no" }),
            html! { @if entry.kind == "allow" { (offer(api, "acl-revoke", &of, "Revoke …")) } },
        ]
    };
    let columns = [
        "User or group",
        "Type",
        "Rights",
        "Applies to",
        "Inherited",
        "Actions",
    ];
    html! {
        p { code { (view.path) } }
        p {
            "Owner: " (view.owner.as_deref().unwrap_or("none")) ". On disk: uid " (view.uid)
            ", gid " (view.gid) ", mode " (view.mode) ". Windows ACL: " (view.summary) "."
        }
        (table(columns, view.entries.iter().map(row), "The ACL is empty, so it admits no user."))
        p { (offer(api, "acl-grant", &[("path", &view.path)], "Grant access …")) }
    }
}

fn access(view: &AccessView) -> Html {
    let row = |it: &DecisionView| {
        [
            text(&it.action),
            html! { span .bad[!it.allowed] { (if it.allowed { "allowed" } else { "denied" }) } },
            text(&it.because),
            html! { @if let Some(remedy) = &it.remedy { code { (remedy) } } },
        ]
    };
    html! {
        p { (view.user) " at " code { (view.path) } }
        (table(["Action", "Result", "Decided by", "To allow it"], view.decisions.iter().map(row), ""))
        @for note in &view.notes { p .quiet { (note) } }
    }
}

fn change(view: &FileAclProgress) -> Html {
    let row = |it: &UnchangedFile| {
        [
            html! { a href=(address(&it.path)) { (it.path) } },
            html! { span .bad[it.failed] { (if it.failed { "not changed" } else { "kept" }) } },
            text(&it.because),
        ]
    };
    let more = (view.failed + view.kept).saturating_sub(view.unchanged.len() as u64);
    html! {
        @if !view.done { meta http-equiv="refresh" content="2"; }
        p role="status" {
            @match &view.change.rights {
                Some(rights) => { "Grant " (rights) " to " },
                None => "Revoke the access of ",
            }
            (view.change.who) " at " code { (view.change.path) } ": "
            (if view.done { "finished" } else { "in progress" }) ", "
            (view.changed) " of " (view.checked) " files and folders changed."
        }
        @for warning in &view.warnings { p .bad { (warning) } }
        @if !view.unchanged.is_empty() { (table(["Path", "Result", "Cause"], view.unchanged.iter().map(row), "")) }
        @if more > 0 { p .quiet { "And " (more) " more." } }
    }
}
