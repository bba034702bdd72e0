//! The shares, and one share with its options, permissions, snapshots and quotas.

use admin_api::{
    answer::Named,
    call::Call as _,
    escaped,
    health::ShareSpace,
    quotas::{QuotaView, QuotasView},
    routes::{GetCaller, GetShares, GetSharesQuotas, GetSharesSnapshots},
    shares::{EntryView, ShareView, option_info},
    snapshots::{OfSnapshots, ShareSnapshotsView, SnapshotView},
};
use axum::http::StatusCode;
use maud::{Html, html};

use super::{Key, Listing, Section, bytes, date, offer, option_rows, table, text};
use crate::api::{Api, Failed};

/// The page of a share.
pub(crate) fn address(share: &str) -> String {
    format!("/share?name={}", escaped(share))
}

pub(crate) async fn named(api: &Api, name: &str) -> Result<ShareView, Failed> {
    let shares: Vec<ShareView> = api.call(GetShares).await?;
    let found = shares
        .into_iter()
        .find(|share| share.name.to_lowercase() == name.to_lowercase());
    found.ok_or_else(|| Failed {
        status: StatusCode::NOT_FOUND,
        text: format!("there is no share {name}"),
    })
}

pub(crate) async fn snapshots_of(api: &Api, share: &str) -> Result<ShareSnapshotsView, Failed> {
    let all: Vec<ShareSnapshotsView> = api
        .call(GetSharesSnapshots(&OfSnapshots {
            share: Some(share.to_owned()),
            room: false,
        }))
        .await?;
    Ok(all.into_iter().next().unwrap_or_default())
}

/// How full a share's file system is.
pub(super) fn used(space: Option<&ShareSpace>) -> Html {
    html! {
        @if let Some(space) = space {
            meter min="0" max="100" value=(space.used_percent()) aria-hidden="true" {}
            " " (space.used_percent()) " % of " (bytes(space.size_bytes))
        } @else { "–" }
    }
}

fn unc_path(cluster: &str, share: &ShareView) -> String {
    format!(r"\\{cluster}\{}", share.name)
}

pub(super) async fn list(api: &Api, listing: &Listing) -> Result<Vec<Section>, Failed> {
    let cluster = api.call(GetCaller).await?.net_name;
    let shares: Vec<ShareView> = api.call(GetShares).await?;
    let row = |share: &ShareView| {
        let tags = [
            (share.ca, "CA"),
            (share.read_only, "read-only"),
            (share.encrypt, "encrypted"),
        ];
        [
            html! {
                a href=(address(&share.name)) { (share.name) }
                @for (_, tag) in tags.iter().filter(|(is, _)| *is) { " " span .tag { (tag) } }
            },
            text(unc_path(&cluster, share)),
            text(&share.path),
            used(share.space.as_ref()),
            text(
                share
                    .space
                    .as_ref()
                    .map_or_else(String::new, |space| bytes(space.free_bytes)),
            ),
            text(&share.comment),
        ]
    };
    let keys = |it: &ShareView| {
        let space =
            |of: fn(&ShareSpace) -> u64| it.space.as_ref().map(of).map_or(Key::None, Key::Number);
        [
            Key::text(&it.name),
            Key::text(unc_path(&cluster, it)),
            Key::text(&it.path),
            space(ShareSpace::used_percent),
            space(|it| it.free_bytes),
            Key::text(&it.comment),
        ]
    };
    let columns = ["Share", "UNC path", "Directory", "Used", "Free", "Comment"];
    let markup = html! {
        p { (offer(api, "share-add", &[], "Add a share …")) }
        (listing.table(("shares", columns, "There is no share."), &shares, keys, row))
    };
    Ok(vec![
        listing.search(),
        Section::new("shares", markup),
        super::storage::section(api).await?,
    ])
}

pub(super) async fn one(api: &Api, name: &str) -> Result<Vec<Section>, Failed> {
    let share = named(api, name).await?;
    let route = GetSharesQuotas(&Named {
        name: name.to_owned(),
    })
    .target();
    let (snapshots, quotas) = tokio::join!(snapshots_of(api, name), api.get(&route));
    Ok(vec![
        Section::new("options", options(api, &share)),
        Section::new("permissions", permissions(api, &share)),
        Section::new("snapshots", of_snapshots(api, &share.name, &snapshots?)),
        Section::new("quotas", of_quotas(api, &share.name, quotas)),
    ])
}

fn options(api: &Api, share: &ShareView) -> Html {
    let of = [("share", share.name.as_str())];
    let all = share
        .options()
        .into_iter()
        .zip(ShareView::default().options());
    let chosen = all.filter(|(option, default)| option != default);
    let chosen: Vec<_> = chosen.map(|(option, _)| option).collect();
    let rows = option_rows(&option_info(), &chosen);
    html! {
        p { code { (unc_path(api.net_name(), share)) } }
        p { (used(share.space.as_ref())) }
        @for trouble in &share.troubles { p .bad[!trouble.can_take_over] { "Node " (trouble.node) ": " (trouble.text) } }
        h2 { "Options" }
        (table(["Option", "Value"], rows, ""))
        p {
            (offer(api, "share-set", &of, "Change options …"))
            (offer(api, "share-rename", &of, "Rename …"))
            (offer(api, "share-remove", &of, "Remove the share …"))
        }
    }
}

fn permissions(api: &Api, share: &ShareView) -> Html {
    let row = |entry: &EntryView| {
        let of = [("share", share.name.as_str()), ("who", &entry.who)];
        [
            text(&entry.who),
            text(if entry.denies { "Deny" } else { "Allow" }),
            text(&entry.rights),
            offer(api, "permission-remove", &of, "Remove …"),
        ]
    };
    html! {
        h2 { "Share permissions" }
        (table(["User or group", "Type", "Rights", "Actions"], share.acl.iter().map(row), "The list is empty, so no user can connect."))
        p { (offer(api, "permission-add", &[("share", &share.name)], "Add a permission …")) }
        @if api.is_operator() {
            p { "Each file and folder also has " a href=(super::file_acl::address(&share.name)) { "file permissions" } "." }
        }
    }
}

/// `@GMT-2026.12.24-18.00.00` in RFC 3339.
fn time_of(snapshot: &str) -> Option<String> {
    let (day, time) = snapshot.strip_prefix("@GMT-")?.split_once('-')?;
    Some(format!(
        "{}T{}Z",
        day.replace('.', "-"),
        time.replace('.', ":")
    ))
}

fn of_snapshots(api: &Api, share: &str, all: &ShareSnapshotsView) -> Html {
    let row = |one: &SnapshotView| {
        [
            time_of(&one.name).map_or_else(|| text(&one.name), |time| date(&time)),
            text(&one.state),
            text(&one.origin),
            text(one.flaws.join("; ")),
            offer(
                api,
                "snapshot-remove",
                &[("share", share), ("snapshot", &one.name)],
                "Delete …",
            ),
        ]
    };
    let of = [("share", share)];
    html! {
        h2 { "Snapshots" }
        @if (all.hourly, all.daily, all.weekly) == (0, 0, 0) { p { "There is no schedule." } } @else {
            p { "The schedule keeps " (all.hourly) " hourly, " (all.daily) " daily and " (all.weekly) " weekly snapshots." }
        }
        @if let Some(failure) = &all.failure { p .bad { "The last snapshot failed: " (failure) } }
        (table(["Taken", "State", "By", "Flaws", "Actions"], all.snapshots.iter().rev().map(row), "There is no snapshot."))
        p { (offer(api, "schedule", &of, "Change the schedule …")) (offer(api, "snapshot-create", &of, "Take a snapshot …")) }
    }
}

fn of_quotas(api: &Api, share: &str, quotas: Result<QuotasView, Failed>) -> Html {
    let limit = |limit: Option<u64>| text(limit.map_or_else(|| "none".to_owned(), bytes));
    let row = |quota: &QuotaView| {
        let user = quota.user.clone().unwrap_or_else(|| quota.uid.to_string());
        let change = offer(
            api,
            "quota",
            &[("share", share), ("user", &user)],
            "Change …",
        );
        [
            text(user),
            text(bytes(quota.used_bytes)),
            limit(quota.soft_bytes),
            limit(quota.hard_bytes),
            change,
        ]
    };
    html! {
        h2 { "Quotas" }
        @match quotas {
            Err(failed) => p .bad { (failed.text) },
            Ok(quotas) if !quotas.supported => p .quiet { "The share's file system has no user \
                quotas." },
            Ok(quotas) => {
                (table(["User", "Used", "Soft limit", "Hard limit", "Actions"], quotas.users.iter().map(row), "No user has a quota."))
                p { (offer(api, "quota", &[("share", share)], "Set a quota …")) }
            },
        }
    }
}
