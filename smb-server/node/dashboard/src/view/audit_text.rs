//! An entry of the audit log as a sentence: who has changed what.

use admin_api::{
    audit::{AuditResult, Entry},
    routes::{PostShares, ROUTES},
    shares::ShareView,
};
use serde_json::{Value, json};

/// A request's verb, its past tense, and its object with the body's fields in braces.
#[rustfmt::skip]
fn words(route: &str, is_off: bool) -> Option<[&'static str; 3]> {
    Some(match route.strip_prefix("/api/v1/")? {
        "users/enable" if is_off => ["disable", "disabled", "the user {name}"],
        "groups/member" if is_off => ["remove", "removed", "{member} from the group {group}"],
        "nodes/drain" if is_off => ["return", "returned", "node {node} to service"],
        "users" => ["add", "added", "the user {name}"],
        "users/password" => ["set", "set", "the password of the user {name}"],
        "users/enable" => ["enable", "enabled", "the user {name}"],
        "users/unlock" => ["unlock", "unlocked", "the user {name}"],
        "users/remove" => ["remove", "removed", "the user {name}"],
        "users/map" => ["set", "set", "the Unix ids of the user {name}"],
        "groups" => ["add", "added", "the group {name}"],
        "groups/set" => ["change", "changed", "the group {name}"],
        "groups/remove" => ["remove", "removed", "the group {name}"],
        "groups/member" => ["add", "added", "{member} to the group {group}"],
        "settings" => ["change", "changed", "the cluster settings"],
        "changes" => ["apply", "applied", "a set of changes"],
        "shares" => ["add", "added", "the share {name}"],
        "shares/set" => ["change", "changed", "the share {name}"],
        "shares/acl" => ["change", "changed", "the permissions of the share {name}"],
        "shares/rename" => ["rename", "renamed", "the share {name} to {to}"],
        "shares/remove" => ["remove", "removed", "the share {name}"],
        "shares/adopt" => ["adopt", "adopted", "the directory of the share {name}"],
        "shares/quotas" => ["set", "set", "the quota of {user} on the share {share}"],
        "shares/snapshots" => ["take", "took", "a snapshot of the share {share}"],
        "shares/snapshots/add" => ["register", "registered", "a snapshot of the share {share}"],
        "shares/snapshots/remove" => ["delete", "deleted", "{snapshot} of the share {share}"],
        "shares/snapshots/schedule" => ["set", "set", "the snapshot schedule of the share {share}"],
        "acl/grant" => ["grant", "granted", "{who} {rights} access to {path}"],
        "acl/revoke" => ["revoke", "revoked", "the access of {who} to {path}"],
        "sessions/close" => ["close", "closed", "sessions"],
        "handles/close" => ["close", "closed", "handles"],
        "addresses" => ["add", "added", "the floating IP {address}"],
        "addresses/move" => ["move", "moved", "the floating IP {address}"],
        "addresses/remove" => ["remove", "removed", "the floating IP {address}"],
        "clients/block" => ["block", "blocked", "the client {client}"],
        "clients/unblock" => ["unblock", "unblocked", "the client {client}"],
        "tokens" => ["create", "created", "a join token"],
        "nodes/drain" => ["drain", "drained", "node {node}"],
        "nodes/remove" => ["remove", "removed", "node {node}"],
        "nodes/confirm-dead" => ["declare", "declared", "node {node} dead"],
        "nodes/lead" => ["make", "made", "node {node} the leader"],
        "nodes/promote" => ["make", "made", "node {node} a voter"],
        "admin/tokens" => ["create", "created", "the admin token {name}"],
        "admin/tokens/remove" => ["remove", "removed", "the admin token {name}"],
        "domain/join" => ["join", "joined", "a domain"],
        "domain/leave" => ["leave", "left", "the domain"],
        "logon" => ["log", "logged", "on"],
        _ => return None,
    })
}

pub(super) fn sentence(entry: &Entry) -> String {
    let mut body = entry.body.clone().unwrap_or_default();
    let mut take = |field: &str| body.as_object_mut()?.remove(field);
    let is_off = take("on").or_else(|| take("enabled")) == Some(false.into());
    // A refused GET shares its path with the request that adds.
    let is_change = entry.method != "GET";
    let known = words(&entry.route, is_off).filter(|_| is_change);
    let (verbs, object) = if let Some([verb, past, object]) = known {
        let part = |(at, part): (usize, &str)| match at % 2 {
            0 => part.to_owned(),
            _ => take(part).map_or_else(|| "(not recorded)".to_owned(), |it| plain(&it)),
        };
        (
            [verb, past],
            object.split(['{', '}']).enumerate().map(part).collect(),
        )
    } else {
        body = entry.body.clone().unwrap_or_default();
        let route = ROUTES
            .iter()
            .find(|it| it.path == entry.route && it.method.eq_ignore_ascii_case(&entry.method));
        (
            if is_change {
                ["run", "ran"]
            } else {
                ["read", "read"]
            },
            format!("“{}”", route.map_or(&*entry.route, |it| it.about)),
        )
    };
    if let (PostShares::PATH, Some(fields)) = (&*entry.route, body.as_object_mut()) {
        let default = json!(ShareView::default());
        fields.retain(|name, value| default[name] != *value);
    }
    let who = if entry.who == "-" {
        "An unknown caller"
    } else {
        &entry.who
    };
    let mut text = match (entry.result, verbs) {
        (AuditResult::Done, [_, past]) => format!("{who} {past} {object}"),
        (AuditResult::Forbidden, [verb, _]) => format!("{who} was not allowed to {verb} {object}"),
        (AuditResult::Failed, [verb, _]) => format!("{who} failed to {verb} {object}"),
    };
    let details = Some(plain(&body)).filter(|it| !it.is_empty());
    text.extend(details.map(|details| format!(" ({details})")));
    text.extend(entry.error.iter().map(|error| format!(": {error}")));
    text
}

/// A value as options are written, without what was not sent or is secret.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(plain)).join("; ")),
        Value::Object(fields) if fields.contains_key("denies") => {
            let kind = if value["denies"] == true {
                "deny"
            } else {
                "allow"
            };
            format!(
                "{kind} {} {}",
                plain(&value["who"]),
                plain(&value["rights"])
            )
        }
        Value::Object(fields) => {
            let sent = fields
                .iter()
                .filter(|(_, it)| !it.is_null() && *it != "(hidden)");
            let each = sent.map(|(name, value)| match value {
                Value::Object(_) if ["options", "change", "put"].contains(&&**name) => plain(value),
                Value::Object(_) => format!("{name}: {}", plain(value)),
                _ => format!("{}={}", name.replace('_', "-"), plain(value)),
            });
            Vec::from_iter(each).join(", ")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(route: &str, result: &str, body: &Value) -> String {
        let entry = json!({
            "number": 1, "time": "", "node": 1, "who": "ann", "from": {}, "method": "POST",
            "route": format!("/api/v1/{route}"), "body": body, "result": result, "status": 200,
        });
        sentence(&serde_json::from_value(entry).unwrap())
    }

    #[test]
    fn an_entry_says_who_changed_what() {
        let member = json!({"group": "staff", "member": "{group}", "on": false});
        assert_eq!(
            said("groups/member", "done", &member),
            "ann removed {group} from the group staff"
        );
        let set = json!({"name": "vms", "options": {"read_only": false, "ca": null}});
        assert_eq!(
            said("shares/set", "failed", &set),
            "ann failed to change the share vms (read-only=off)"
        );
        let new = ShareView {
            name: "vms".to_owned(),
            ca: true,
            ..ShareView::default()
        };
        assert_eq!(
            said("shares", "done", &json!(new)),
            "ann added the share vms (ca=on)"
        );
        assert_eq!(
            said("users", "forbidden", &Value::Null),
            "ann was not allowed to add the user (not recorded)"
        );
    }
}
