//! Forms for shares, their permissions, snapshots and quotas.

use admin_api::{
    answer::Named,
    call::Call as _,
    changes::ShareRename,
    quotas::{QuotaSet, QuotasView},
    routes::{
        GetSharesQuotas, PostShares, PostSharesAcl, PostSharesQuotas, PostSharesRemove,
        PostSharesRename, PostSharesSet, PostSharesSnapshots, PostSharesSnapshotsRemove,
        PostSharesSnapshotsSchedule,
    },
    shares::{
        AclAccount, AclChange, AclStep, EntryView, OPTION_NAMES, Preset, ShareOptions, ShareSet,
        ShareView, option_info,
    },
    size,
    snapshots::{METHODS, SnapshotCreate, SnapshotRemove, SnapshotSchedule},
};

use super::{Form, FormError, Input, Kind, Values, accounts};
use crate::{
    api::{Api, Failed},
    view::shares::{address, named, snapshots_of},
};

pub(super) async fn form(
    api: &Api,
    name: &str,
    values: &Values<'_>,
) -> Result<Option<Form>, Failed> {
    let share = values.raw("share");
    let form = match name {
        "share-add" => add(),
        "share-set" => set(&named(api, &share).await?),
        "share-rename" => rename(&share),
        "share-remove" => remove(api, &share).await?,
        "permission-add" => permission(api, &share).await?,
        "permission-remove" => {
            let (title, request) = (
                format!(
                    "Remove {} from the permissions of {share}",
                    values.raw("who")
                ),
                ("Remove", PostSharesAcl::PATH),
            );
            let change = |values: &Values<'_>| {
                AclStep::Remove(AclAccount {
                    who: values.raw("who"),
                })
            };
            Form::new(title, request, move |values| {
                Ok(AclChange {
                    name: values.raw("share"),
                    change: change(values),
                })
            })
            .warns("Both its allow and its deny entries are removed.")
        }
        "schedule" => schedule(api, &share).await?,
        "snapshot-create" => {
            let create = |values: &Values<'_>| {
                Ok(SnapshotCreate {
                    share: values.raw("share"),
                    wait_s: None,
                })
            };
            Form::new(
                format!("Take a snapshot of {share}"),
                ("Create", PostSharesSnapshots::PATH),
                create,
            )
            .says("Clients are asked to flush their caches. The snapshot stays until deleted.")
        }
        "snapshot-remove" => {
            let remove = |values: &Values<'_>| {
                Ok(SnapshotRemove {
                    share: values.raw("share"),
                    snapshot: values.raw("snapshot"),
                })
            };
            Form::new(
                format!("Delete {} of {share}", values.raw("snapshot")),
                ("Delete", PostSharesSnapshotsRemove::PATH),
                remove,
            )
            .warns("The previous versions in it are lost permanently.")
        }
        "quota" => quota(api, &share, &values.raw("user")).await?,
        _ => return Ok(None),
    };
    let back = match name {
        "share-add" | "share-rename" | "share-remove" => "/shares".to_owned(),
        _ => address(&share),
    };
    Ok(Some(Form { back, ..form }))
}

fn add() -> Form {
    let body = |values: &Values<'_>| {
        let preset = values
            .optional("for")
            .map(|name| name.parse())
            .transpose()?;
        let mut options = preset.map(Preset::options).unwrap_or_default();
        values.changed(&OPTION_NAMES, |name, value| options.set(name, value))?;
        Ok(ShareView {
            create_directory: values.optional("create").is_some(),
            ..ShareView::new(&values.text("name"), options)
        }
        .granted_to(values.optional("grant").as_slice(), preset))
    };
    let mut inputs = Input::of_options(&option_info(), &ShareView::default().options());
    let create = Input::new(
        "create",
        "Create the directory if it is missing",
        Kind::Switch,
    );
    inputs.insert(1, create.help("It gets the permissions of the share."));
    let uses = [("", "Only the options below")]
        .into_iter()
        .chain(Preset::ALL.map(Preset::names));
    let uses = uses.map(|(name, label)| (name.to_owned(), label.to_owned()));
    let preset = Input::new("for", "Use", Kind::Choice(uses.collect()))
        .help("Adds the options that suit this use, such as continuous availability for Hyper-V. A share for Hyper-V, QEMU, SQL Server or a witness admits only administrators and the account below.");
    let grant = Input::new("grant", "Grant access to", Kind::Text)
        .help("A user or group. Only it and the administrators can then use the share.");
    let form = Form::new("Add a share", ("Add", PostShares::PATH), body)
        .says("Every user may connect, unless the use or a setting below restricts access.")
        .asks([Input::new("name", "Name", Kind::Required), preset, grant])
        .asks(inputs);
    Form {
        is_folded: true,
        ..form
    }
}

fn set(share: &ShareView) -> Form {
    let body = |values: &Values<'_>| {
        let mut options = ShareOptions::default();
        values.changed(&OPTION_NAMES, |name, value| options.set(name, value))?;
        Ok(ShareSet {
            name: values.raw("share"),
            options,
        })
    };
    Form::new(
        format!("Options of {}", share.name),
        ("Save", PostSharesSet::PATH),
        body,
    )
    .says("Options apply to connected clients, too. Changing home folders or the forced identity closes all handles.")
    .asks(Input::of_options(&option_info(), &share.options()))
}

fn rename(share: &str) -> Form {
    let body = |values: &Values<'_>| {
        Ok(ShareRename {
            name: values.raw("share"),
            to: values.text("to"),
        })
    };
    Form::new(
        format!("Rename the share {share}"),
        ("Rename", PostSharesRename::PATH),
        body,
    )
    .warns("Clients must connect to the new name. Options, permissions and snapshots stay.")
    .asks([Input::new("to", "New name", Kind::Required)])
}

async fn remove(api: &Api, name: &str) -> Result<Form, Failed> {
    let (share, activity) = (named(api, name).await?, api.activity().await?);
    let in_use = activity.shares.iter().find(|used| used.share == share.name);
    let (clients, handles) = in_use.map_or((0, 0), |used| (used.clients, used.handles));
    let body = |values: &Values<'_>| {
        Ok(Named {
            name: values.raw("share"),
        })
    };
    Ok(Form::new(
        format!("Remove the share {name}"),
        ("Remove", PostSharesRemove::PATH),
        body,
    )
    .warns(format!(
        "Clients that use it now: {clients}, with {handles} open handles."
    ))
    .says(format!("Its files stay in {}.", share.path)))
}

async fn permission(api: &Api, name: &str) -> Result<Form, Failed> {
    let body = |values: &Values<'_>| {
        let rights = values.text("rights");
        let entry = EntryView {
            who: values.text("who"),
            denies: rights.starts_with("deny-"),
            rights: rights.trim_start_matches("deny-").to_owned(),
        };
        Ok(AclChange {
            name: values.raw("share"),
            change: AclStep::Put(entry),
        })
    };
    let rights = [
        ("change", "Allow change"),
        ("read", "Allow read"),
        ("full", "Allow full control"),
        ("deny-write", "Deny changes"),
        ("deny-full", "Deny all access"),
    ];
    let rights = Kind::Choice(
        rights
            .map(|(value, label)| (value.to_owned(), label.to_owned()))
            .into(),
    );
    let form = Form::new(
        format!("Add a permission to {name}"),
        ("Add", PostSharesAcl::PATH),
        body,
    )
    .says("A user gets what both the share permissions and the file's own permissions allow.")
    .asks([
        accounts::input(api, "who").await?,
        Input::new("rights", "Rights", rights),
    ]);
    Ok(
        if named(api, name).await?.acl.contains(&EntryView::everyone()) {
            form.says("Everyone has full control now: remove that entry to keep other users out.")
        } else {
            form
        },
    )
}

async fn schedule(api: &Api, share: &str) -> Result<Form, Failed> {
    let now = snapshots_of(api, share).await?;
    let body = |values: &Values<'_>| {
        Ok(SnapshotSchedule {
            share: values.raw("share"),
            method: values.optional("method"),
            hourly: values.parsed("hourly")?,
            daily: values.parsed("daily")?,
            weekly: values.parsed("weekly")?,
        })
    };
    Ok(Form::new(
        format!("Snapshot schedule of {share}"),
        ("Save", PostSharesSnapshotsSchedule::PATH),
        body,
    )
    .says("Users see snapshots as Previous Versions. A lower number deletes the oldest ones.")
    .asks([
        Input::new("hourly", "Hourly snapshots to keep", Kind::Number).value(&now.hourly),
        Input::new("daily", "Daily snapshots to keep", Kind::Number).value(&now.daily),
        Input::new("weekly", "Weekly snapshots to keep", Kind::Number).value(&now.weekly),
        Input::new("method", "Method", Kind::choice(&METHODS))
            .value(&now.method)
            .help("auto: the best method that the file system supports."),
    ]))
}

async fn quota(api: &Api, share: &str, user: &str) -> Result<Form, Failed> {
    let quotas: QuotasView = api
        .get(
            &GetSharesQuotas(&Named {
                name: share.to_owned(),
            })
            .target(),
        )
        .await?;
    let now = quotas
        .users
        .iter()
        .find(|quota| quota.user.as_deref() == Some(user) || quota.uid.to_string() == user);
    let body = |values: &Values<'_>| {
        let limit = |name| {
            let parse =
                |text: String| size::parse(&text).ok_or_else(|| FormError::Size(text.clone()));
            values.optional(name).map(parse).transpose()
        };
        Ok(QuotaSet {
            share: values.raw("share"),
            user: values.text("user"),
            soft_bytes: limit("soft")?,
            hard_bytes: limit("hard")?,
        })
    };
    let limit = |name, label, bytes: Option<u64>| {
        let shown = bytes.map_or_else(String::new, |bytes| {
            if bytes % (1 << 20) == 0 {
                format!("{}M", bytes >> 20)
            } else {
                bytes.to_string()
            }
        });
        Input::new(name, label, Kind::Text)
            .value(&shown)
            .help("Like 500M or 20G. Empty: no limit.")
    };
    Ok(Form::new(
        format!("Quota on {share}"),
        ("Save", PostSharesQuotas::PATH),
        body,
    )
    .says("The quota applies to the share's whole file system.")
    .asks([
        Input::new("user", "User or uid", Kind::Required).value(&user),
        limit("soft", "Soft limit", now.and_then(|now| now.soft_bytes)),
        limit("hard", "Hard limit", now.and_then(|now| now.hard_bytes)),
    ]))
}
