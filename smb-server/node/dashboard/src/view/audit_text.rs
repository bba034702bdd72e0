//! An entry of the audit log as a sentence: who has changed what.

use admin_api::{
    audit::{AuditResult, Entry},
    routes::{PostShares, ROUTES},
    shares::ShareView,
};
use serde_json::{Value, json};

/// A route, and its verb, its past tense, and its object with the body's fields in braces.
type Words = (&'static str, [&'static str; 3]);

#[rustfmt::skip]
const WORDS: &[Words] = &[
    ("acl/grant", ["grant", "granted", "{who} {rights} access to {path}"]),
    ("acl/revoke", ["revoke", "revoked", "the access of {who} to {path}"]),
    ("addresses", ["add", "added", "the floating IP {address}"]),
    ("addresses/move", ["move", "moved", "the floating IP {address}"]),
    ("addresses/remove", ["remove", "removed", "the floating IP {address}"]),
    ("admin/tokens", ["create", "created", "the admin token {name}"]),
    ("admin/tokens/remove", ["remove", "removed", "the admin token {name}"]),
    ("audit/commands", ["run", "ran", "{command}"]),
    ("authority/renew", ["renew", "renewed", "the certificate authority"]),
    ("authority/retire", ["retire", "retired", "the former certificate authorities"]),
    ("certificates/rotate", ["renew", "renewed", "the node's certificate"]),
    ("changes", ["apply", "applied", "a set of changes"]),
    ("clients/block", ["block", "blocked", "the client {client}"]),
    ("clients/unblock", ["unblock", "unblocked", "the client {client}"]),
    ("domain/join", ["join", "joined", "a domain"]),
    ("domain/leave", ["leave", "left", "the domain"]),
    ("domain/rotate", ["renew", "renewed", "the password of the computer account"]),
    ("failovers/acknowledge", ["acknowledge", "acknowledged", "crashes and lost handles"]),
    ("faults/links", ["cut", "cut", "links between nodes"]),
    ("fence/detect", ["check", "checked", "the CephFS fence"]),
    ("groups", ["add", "added", "the group {name}"]),
    ("groups/member", ["add", "added", "{member} to the group {group}"]),
    ("groups/remove", ["remove", "removed", "the group {name}"]),
    ("groups/set", ["change", "changed", "the group {name}"]),
    ("handles/close", ["close", "closed", "handles"]),
    ("journals/apply", ["merge", "merged", "the failover journal {id} of the share {share}"]),
    ("journals/discard", ["delete", "deleted", "the failover journal {id} of the share {share}"]),
    ("logon", ["log", "logged", "on"]),
    ("nodes/address", ["move", "moved", "node {id} to the address {raft}"]),
    ("nodes/addresses", ["change", "changed", "the SMB addresses of node {id}"]),
    ("nodes/confirm-dead", ["declare", "declared", "node {id} dead"]),
    ("nodes/drain", ["drain", "drained", "node {id}"]),
    ("nodes/keep-drained", ["keep", "kept", "node {id} drained"]),
    ("nodes/lead", ["make", "made", "node {id} the leader"]),
    ("nodes/promote", ["make", "made", "node {id} a voter"]),
    ("nodes/remove", ["remove", "removed", "node {id}"]),
    ("nodes/replace", ["replace", "replaced", "node {id}"]),
    ("quic", ["set", "set", "the certificate of SMB over QUIC"]),
    ("quic/off", ["turn off", "turned off", "SMB over QUIC"]),
    ("sessions/close", ["close", "closed", "sessions"]),
    ("settings", ["change", "changed", "the cluster settings"]),
    ("shares", ["add", "added", "the share {name}"]),
    ("shares/acl", ["change", "changed", "the permissions of the share {name}"]),
    ("shares/adopt", ["adopt", "adopted", "the directory of the share {name}"]),
    ("shares/assign-home", ["assign", "assigned", "the home folder {folder} of the share {name} to {user}"]),
    ("shares/check", ["start", "started", "a check of the share {name}"]),
    ("shares/convert-acls", ["start", "started", "the conversion of the ACLs of the share {name}"]),
    ("shares/convert-acls/cancel", ["stop", "stopped", "the conversion of the ACLs of the share {name}"]),
    ("shares/convert-apple-double", ["start", "started", "the conversion of the Apple metadata of the share {name}"]),
    ("shares/quotas", ["set", "set", "the quota of {user} on the share {share}"]),
    ("shares/remove", ["remove", "removed", "the share {name}"]),
    ("shares/rename", ["rename", "renamed", "the share {name} to {to}"]),
    ("shares/restripe", ["start", "started", "the rewrite of {path} on the share {name}"]),
    ("shares/set", ["change", "changed", "the share {name}"]),
    ("shares/snapshots", ["take", "took", "a snapshot of the share {share}"]),
    ("shares/snapshots/add", ["register", "registered", "a snapshot of the share {share}"]),
    ("shares/snapshots/remove", ["delete", "deleted", "{snapshot} of the share {share}"]),
    ("shares/snapshots/schedule", ["set", "set", "the snapshot schedule of the share {share}"]),
    ("shares/verify", ["check", "checked", "the coherence of the share {name}"]),
    ("snapshot", ["take", "took", "a Raft snapshot"]),
    ("storage", ["set up", "set up", "the storage {name}"]),
    ("storage/device", ["set up", "set up", "the storage {name}"]),
    ("storage/monitors", ["set", "set", "the monitors of the storage {name}"]),
    ("storage/move", ["move", "moved", "the storage {name}"]),
    ("storage/remove", ["remove", "removed", "the storage {name}"]),
    ("tokens", ["create", "created", "a join token"]),
    ("trace", ["trace", "traced", "the clients {clients}"]),
    ("users", ["add", "added", "the user {name}"]),
    ("users/enable", ["enable", "enabled", "the user {name}"]),
    ("users/map", ["set", "set", "the Unix ids of the user {name}"]),
    ("users/password", ["set", "set", "the password of the user {name}"]),
    ("users/remove", ["remove", "removed", "the user {name}"]),
    ("users/unlock", ["unlock", "unlocked", "the user {name}"]),
    ("witness/move", ["move", "moved", "the client {client} to node {to}"]),
    ("witness/move-share", ["move", "moved", "the share {share} to node {to}"]),
    ("witness/notify", ["send", "sent", "a witness notification"]),
    ("witness/unregister", ["end", "ended", "witness registrations"]),
];

/// For a request that switches something off.
#[rustfmt::skip]
const WORDS_IF_OFF: &[Words] = &[
    ("groups/member", ["remove", "removed", "{member} from the group {group}"]),
    ("nodes/drain", ["return", "returned", "node {id} to service"]),
    ("users/enable", ["disable", "disabled", "the user {name}"]),
];

fn words(route: &str, is_off: bool) -> Option<[&'static str; 3]> {
    let route = route.strip_prefix("/api/v1/")?;
    let mut all = WORDS_IF_OFF.iter().filter(|_| is_off).chain(WORDS);
    all.find(|(known, _)| *known == route)
        .map(|(_, words)| *words)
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
    if !entry.objects.is_empty() {
        body = entry.objects.join("; ").into();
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
                .filter(|(_, it)| !it.is_null() && *it != "(hidden)" && **it != json!({}));
            let each = sent.map(|(name, value)| match value {
                Value::Object(_)
                    if ["options", "change", "put", "about", "filter"].contains(&&**name) =>
                {
                    plain(value)
                }
                Value::Object(_) => format!("{name}: {}", plain(value)),
                _ => format!("{}={}", name.replace('_', "-"), plain(value)),
            });
            Vec::from_iter(each).join(", ")
        }
    }
}

#[cfg(test)]
mod tests {
    use admin_api::call::{Access, Route};

    use super::*;

    fn said(route: &str, result: &str, body: &Value) -> String {
        let entry = json!({
            "number": 1, "time": "", "node": 1, "who": "ann", "from": {}, "method": "POST",
            "route": format!("/api/v1/{route}"), "body": body, "result": result, "status": 200,
        });
        sentence(&serde_json::from_value(entry).unwrap())
    }

    #[test]
    fn every_audited_change_has_words_whose_fields_its_request_has() {
        let document = admin_api::openapi::document();
        let is_audited = |it: &&Route| matches!(it.access, Access::Audited | Access::Decision);
        for route in ROUTES
            .iter()
            .filter(is_audited)
            .filter(|it| it.method == "post")
        {
            let body = &document["paths"][route.path]["post"]["requestBody"]["content"];
            let schema = body["application/json"]["schema"]["$ref"].as_str();
            let schema = schema.and_then(|it| document.pointer(&it[1..]));
            for is_off in [false, true] {
                let [.., object] = words(route.path, is_off).expect(route.path);
                for field in object.split(['{', '}']).skip(1).step_by(2) {
                    let is_known = schema.is_some_and(|it| it["properties"].get(field).is_some());
                    assert!(is_known, "{} has no field {field}", route.path);
                }
            }
        }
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
