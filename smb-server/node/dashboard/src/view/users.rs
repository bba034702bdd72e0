//! The cluster's own users and groups.

use admin_api::{groups::GroupView, users::UserView};
use maud::{Markup, html};

use super::{Section, offer, table, text};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let users: Vec<UserView> = api.get("/api/v1/users").await?;
    let groups: Vec<GroupView> = api.get("/api/v1/groups").await?;
    let (users, groups) = (
        users.iter().map(|one| user(api, one)),
        groups.iter().map(|one| group(api, one)),
    );
    let users = html! {
        p { (offer(api, "user-add", &[], "Add a user …")) }
        (table(["User", "State", "Groups", "Actions"], users, "There is no user."))
    };
    let groups = html! {
        h2 { "Groups" }
        p { (offer(api, "group-add", &[], "Add a group …")) }
        (table(["Group", "Members", "Comment", "Actions"], groups, "There is no group."))
    };
    Ok(vec![
        Section::new("users", users),
        Section::new("groups", groups),
    ])
}

fn user(api: &Api, user: &UserView) -> [Markup; 4] {
    let of = [("user", user.name.as_str())];
    let (state, form, action) = match (user.disabled, user.locked_out) {
        (true, _) => ("disabled", "user-enable", "Enable …"),
        (false, true) => ("locked out", "user-unlock", "Unlock …"),
        (false, false) => ("enabled", "user-disable", "Disable …"),
    };
    let actions = html! {
        (offer(api, "user-password", &of, "Set password …"))
        (offer(api, form, &of, action))
        (offer(api, "user-remove", &of, "Remove …"))
    };
    [
        text(&user.name),
        text(state),
        text(user.groups.join(", ")),
        actions,
    ]
}

fn group(api: &Api, group: &GroupView) -> [Markup; 4] {
    let of = [("group", group.name.as_str())];
    let actions = html! {
        (offer(api, "member-add", &of, "Add member …"))
        @if !group.members.is_empty() { (offer(api, "member-remove", &of, "Remove member …")) }
        @if !group.built_in { (offer(api, "group-remove", &of, "Remove …")) }
    };
    [
        text(&group.name),
        text(group.members.join(", ")),
        text(&group.comment),
        actions,
    ]
}
