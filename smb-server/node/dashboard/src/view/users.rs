//! The cluster's own users and groups.

use admin_api::{
    groups::GroupView,
    routes::{GetGroups, GetUsers},
    users::UserView,
};
use maud::{Html, html};

use super::{Key, Listing, Section, offer, some_names, text};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api, listing: &Listing) -> Result<Vec<Section>, Failed> {
    let users: Vec<UserView> = api.call(GetUsers).await?;
    let groups: Vec<GroupView> = api.call(GetGroups).await?;
    let table = (
        "users",
        ["User", "State", "Groups", "Actions"],
        "There is no user.",
    );
    let keys = |it: &UserView| {
        [
            Key::text(&it.name),
            Key::text(state_of(it).0),
            Key::text(it.groups.join(" ")),
            Key::None,
        ]
    };
    let users = listing.table(table, &users, keys, |it| user(api, it));
    let table = (
        "groups",
        ["Group", "Members", "Comment", "Actions"],
        "There is no group.",
    );
    let keys = |it: &GroupView| {
        [
            Key::text(&it.name),
            Key::text(it.members.join(" ")),
            Key::text(&it.comment),
            Key::None,
        ]
    };
    let groups = listing.table(table, &groups, keys, |it| group(api, it));
    let users = html! {
        p { (offer(api, "user-add", &[], "Add a user …")) }
        (users)
    };
    let groups = html! {
        h2 { "Groups" }
        p { (offer(api, "group-add", &[], "Add a group …")) }
        (groups)
    };
    Ok(vec![
        listing.search(),
        Section::new("users", users),
        Section::new("groups", groups),
    ])
}

/// A user's state, with the form that changes it and the text of its link.
fn state_of(user: &UserView) -> (&'static str, &'static str, &'static str) {
    match (user.disabled, user.locked_out) {
        (true, _) => ("disabled", "user-enable", "Enable …"),
        (false, true) => ("locked out", "user-unlock", "Unlock …"),
        (false, false) => ("enabled", "user-disable", "Disable …"),
    }
}

fn user(api: &Api, user: &UserView) -> [Html; 4] {
    let of = [("user", user.name.as_str())];
    let (state, form, action) = state_of(user);
    let actions = html! {
        (offer(api, "user-password", &of, "Set password …"))
        (offer(api, form, &of, action))
        (offer(api, "user-remove", &of, "Remove …"))
    };
    [
        text(&user.name),
        text(state),
        some_names(&user.groups),
        actions,
    ]
}

fn group(api: &Api, group: &GroupView) -> [Html; 4] {
    let of = [("group", group.name.as_str())];
    let actions = html! {
        (offer(api, "member-add", &of, "Add member …"))
        @if !group.members.is_empty() { (offer(api, "member-remove", &of, "Remove member …")) }
        @if !group.built_in { (offer(api, "group-remove", &of, "Remove …")) }
    };
    [
        text(&group.name),
        some_names(&group.members),
        text(&group.comment),
        actions,
    ]
}
