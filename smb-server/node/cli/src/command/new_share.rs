//! Checks a share before the users and groups that it names have been added.

use std::collections::BTreeSet;

use admin_api::{routes::PostSharesValidate, shares::ShareView};
use holdfast_base::exit::Failure;
use smb_types::upcase::upcase;

use crate::client::AdminClient;

/// Has the node check what it checks when the share is added. `pending`: in upper case, the
/// accounts that will exist by then.
pub(super) fn validate(
    client: &AdminClient,
    share: &ShareView,
    pending: &BTreeSet<String>,
) -> Result<(), Failure> {
    let mut share = share.clone();
    share
        .valid_users
        .retain(|name| !pending.contains(&upcase(name)));
    if let Some(entries) = &mut share.initial_acl {
        entries.retain(|entry| !pending.contains(&upcase(&entry.who)));
    }
    client.call(PostSharesValidate(&share)).map(drop)
}
