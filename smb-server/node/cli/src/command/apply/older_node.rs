//! `apply` against a node of version 0.3, which cannot plan a change and takes one request at a time.

use std::collections::BTreeSet;

use admin_api::{
    changes::ChangePlan,
    routes::{PostGroups, PostSharesAcl, PostSharesSet},
    shares::AclStep,
};
use holdfast_base::exit::{DATA, Failure};
use serde_json::{Value, json};
use smb_types::upcase::upcase;

use super::plan::{Plan, Request};
use crate::{
    client::AdminClient,
    command::{new_share, warn},
};

/// The checks that such a node has.
pub(super) fn check(client: &AdminClient, plan: &Plan) -> Result<ChangePlan, Failure> {
    let mut new_groups = BTreeSet::new();
    for request in plan
        .requests
        .iter()
        .filter(|it| it.route == PostGroups::PATH)
    {
        let name = request.body["name"].as_str().unwrap_or_default();
        if !request.body["sid"].is_null() {
            let because = format!(
                "group {name}: this node's version cannot restore a SID; upgrade the cluster, or remove `sid`"
            );
            return Err(Failure::new(DATA, because));
        }
        new_groups.insert(upcase(name));
    }
    for (share, exists) in &plan.shares {
        let mut as_new = share.clone();
        if *exists {
            as_new.name = uuid::Uuid::new_v4().to_string();
        }
        new_share::validate(client, &as_new, &new_groups).map_err(|failure| {
            Failure::new(failure.code, format!("share {}: {failure}", share.name))
        })?;
    }
    if !plan.requests.is_empty() {
        warn(
            "the node runs an earlier version: it checks only shares in advance, and commits changes one by one",
        );
    }
    Ok(ChangePlan::default())
}

pub(super) fn commit(client: &AdminClient, plan: &Plan) -> Result<(), Failure> {
    for request in &plan.requests {
        for (route, body) in parts(request) {
            let answer = client.post::<Value>(route, &body).map_err(|failure| {
                let text = request.texts.join(" and ");
                let because = format!(
                    "cannot {text}: {failure}; the changes before it stay, so apply the file again"
                );
                Failure::new(failure.code, because)
            })?;
            let warnings = answer["warnings"].as_array().into_iter().flatten();
            warnings.filter_map(Value::as_str).for_each(warn);
        }
    }
    Ok(())
}

/// Such a node takes no permissions together with options.
fn parts(request: &Request) -> Vec<(&'static str, Value)> {
    let mut body = request.body.clone();
    let fields = body
        .as_object_mut()
        .filter(|_| request.route == PostSharesSet::PATH);
    let acl = fields.and_then(|fields| serde_json::from_value(fields.remove("acl")?).ok());
    let acl = acl.map(|acl| json!({ "name": body["name"], "change": AclStep::Replace(acl) }));
    let first = acl.map(|body| (PostSharesAcl::PATH, body));
    first.into_iter().chain([(request.route, body)]).collect()
}

#[cfg(test)]
mod tests {
    use admin_api::shares::{AclChange, EntryView, ShareOptions, ShareSet, ShareUpdate};

    use super::*;

    #[test]
    fn permissions_and_options_become_the_released_requests() {
        let (name, acl) = (|| "team".to_owned(), || vec![EntryView::everyone()]);
        let options = || ShareOptions {
            ca: Some(true),
            ..ShareOptions::default()
        };
        let request = Request {
            texts: Vec::new(),
            route: "/api/v1/shares/set",
            body: json!(ShareUpdate::new(name(), options(), Some(acl()))),
        };
        let first = AclChange {
            name: name(),
            change: AclStep::Replace(acl()),
        };
        let second = ShareSet {
            name: name(),
            options: options(),
        };
        assert_eq!(
            parts(&request),
            [
                ("/api/v1/shares/acl", json!(first)),
                (request.route, json!(second))
            ]
        );
    }
}
