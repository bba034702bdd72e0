//! Lines about changes that administrators make over RPC.

use admin_api::audit::{AuditResult, Entry, Origin};
use futures::{FutureExt as _, future::BoxFuture};
use serde_json::{Map, Value};
use smb_server::audit::{ChangeLog, ChangeResult, RemoteChange};

use super::AuditLog;

/// The role of members of Administrators, as lines show it.
const ROLE: &str = "administrator";

impl ChangeLog for AuditLog {
    fn note(&self, change: RemoteChange) -> BoxFuture<'static, ()> {
        let log = self.clone();
        async move { log.write(entry(change)).await }.boxed()
    }
}

fn entry(change: RemoteChange) -> Entry {
    // As the client is answered: error codes of Windows.
    let (result, status, error) = match change.result {
        ChangeResult::Done => (AuditResult::Done, 0, None),
        ChangeResult::Refused => (
            AuditResult::Forbidden,
            5,
            Some("the user is no member of Administrators"),
        ),
        ChangeResult::NotFound => (AuditResult::Failed, 2, Some("there is none")),
        ChangeResult::Invalid => (AuditResult::Failed, 87, Some("it cannot be like that")),
        ChangeResult::Unavailable => (
            AuditResult::Failed,
            21,
            Some("the cluster database does not answer"),
        ),
    };
    let target = change
        .target
        .into_iter()
        .map(|(name, value)| (name.to_owned(), Value::String(value)));
    Entry {
        number: 0,
        time: String::new(),
        node: 0,
        who: if change.user.is_empty() {
            "-".to_owned()
        } else {
            change.user
        },
        role: (result != AuditResult::Forbidden).then(|| ROLE.to_owned()),
        from: Origin {
            address: Some(change.address),
            ..Origin::default()
        },
        method: "RPC".to_owned(),
        route: change.method.to_owned(),
        body: Some(Value::Object(target.collect::<Map<_, _>>())),
        result,
        status,
        error: error.map(str::to_owned),
        left_out: 0,
        objects: Vec::new(),
    }
}
