//! Forms that grant and revoke access to files and folders.

use admin_api::{
    file_acl::FileAclChange,
    routes::{PostAclGrant, PostAclRevoke},
};

use super::{Form, Input, Kind, Values, accounts};
use crate::{
    api::{Api, Failed},
    view::file_acl::address,
};

pub(super) async fn form(
    api: &Api,
    name: &str,
    values: &Values<'_>,
) -> Result<Option<Form>, Failed> {
    let (path, who) = (values.raw("path"), values.raw("who"));
    let body = |values: &Values<'_>| {
        Ok(FileAclChange {
            path: values.raw("path"),
            who: values.text("who"),
            rights: values.optional("rights"),
            no_inherit: values.optional("no-inherit").is_some(),
            force: values.optional("force").is_some(),
        })
    };
    let form = match name {
        "acl-grant" => {
            let rights = Input::new(
                "rights",
                "Rights",
                Kind::choice(&["change", "read", "full"]),
            );
            let title = format!("Grant access to {path}");
            Form::new(title, ("Grant", PostAclGrant::PATH), body)
                .says("The rights replace the account's present rights. The share permissions apply in addition.")
                .asks([accounts::input(api, "who").await?, rights])
        }
        "acl-revoke" => {
            let title = format!("Revoke the access of {who} to {path}");
            Form::new(title, ("Revoke", PostAclRevoke::PATH), body)
                .warns("Users keep the access that other entries give them.")
        }
        _ => return Ok(None),
    };
    let form = form
        .says("The change propagates to everything in a folder, except to protected ACLs.")
        .asks([
            Input::new("no-inherit", "Stop inheriting from the folder above", Kind::Switch)
                .help("The inherited entries become explicit. Needed to revoke an inherited entry."),
            Input::new("force", "Also change skipped files", Kind::Switch)
                .help("Other accounts can gain or lose access to the files that a change has listed as not changed."),
        ]);
    Ok(Some(Form {
        back: address(&path),
        ..form
    }))
}
