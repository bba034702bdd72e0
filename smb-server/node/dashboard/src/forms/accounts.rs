//! Forms for users and groups.

use admin_api::{
    answer::Named,
    groups::{GroupRequest, GroupView, MemberRequest},
    routes::{
        GetGroups, GetUsers, PostGroups, PostGroupsMember, PostGroupsRemove, PostUsers,
        PostUsersEnable, PostUsersPassword, PostUsersRemove, PostUsersUnlock,
    },
    users::{UserChange, UserEnable, UserView},
};
use smb_auth::NtHash;

use super::{Form, FormError, Input, Kind, Values};
use crate::api::{Api, Failed};

/// A field for a user or a group.
pub(super) async fn input(api: &Api, name: &'static str) -> Result<Input, Failed> {
    let users: Vec<UserView> = api.call(GetUsers).await?;
    let groups: Vec<GroupView> = api.call(GetGroups).await?;
    let known = groups
        .into_iter()
        .map(|group| group.name)
        .chain(users.into_iter().map(|user| user.name));
    let input = Input::new(name, "User or group", Kind::Account(known.collect()));
    Ok(input.help("Write a domain account as DOMAIN\\name."))
}

pub(super) async fn form(
    api: &Api,
    name: &str,
    values: &Values<'_>,
) -> Result<Option<Form>, Failed> {
    let form = match of_user(name, &values.raw("user")) {
        Some(form) => Some(form),
        None => of_group(api, name, &values.raw("group")).await?,
    };
    let back = "/users".to_owned();
    Ok(form.map(|form| Form { back, ..form }))
}

/// A request that names the user or group in this field.
fn named(field: &'static str) -> impl Fn(&Values<'_>) -> Result<Named, FormError> {
    move |values| {
        Ok(Named {
            name: values.raw(field),
        })
    }
}

fn of_user(name: &str, user: &str) -> Option<Form> {
    let enable = |enabled| {
        move |values: &Values<'_>| {
            Ok(UserEnable {
                name: values.raw("user"),
                enabled,
            })
        }
    };
    let passwords = [
        Input::new("password", "Password", Kind::Password),
        Input::new("again", "Repeat the password", Kind::Password),
    ];
    Some(match name {
        "user-add" => Form::new("Add a user", ("Add", PostUsers::PATH), with_password)
            .asks([Input::new("user", "Name", Kind::Required)])
            .asks(passwords)
            .asks([Input::new("uid", "Unix uid", Kind::Number)
                .help("Optional. For quotas, and shares that map users.")]),
        "user-password" => Form::new(
            format!("Set the password of {user}"),
            ("Save", PostUsersPassword::PATH),
            with_password,
        )
        .asks(passwords),
        "user-enable" => Form::new(
            format!("Enable {user}"),
            ("Enable", PostUsersEnable::PATH),
            enable(true),
        )
        .says("The user can log on again."),
        "user-disable" => Form::new(
            format!("Disable {user}"),
            ("Disable", PostUsersEnable::PATH),
            enable(false),
        )
        .warns("The user cannot log on until it is enabled."),
        "user-unlock" => Form::new(
            format!("Unlock {user}"),
            ("Unlock", PostUsersUnlock::PATH),
            named("user"),
        )
        .says("Its count of failed logons is reset."),
        "user-remove" => Form::new(
            format!("Remove {user}"),
            ("Remove", PostUsersRemove::PATH),
            named("user"),
        )
        .warns("Its files stay. A new user of the same name does not get its permissions."),
        _ => return None,
    })
}

async fn of_group(api: &Api, name: &str, group: &str) -> Result<Option<Form>, Failed> {
    let member = |on| {
        move |values: &Values<'_>| {
            Ok(MemberRequest {
                group: values.raw("group"),
                member: values.text("member"),
                on,
            })
        }
    };
    Ok(Some(match name {
        "group-add" => Form::new("Add a group", ("Add", PostGroups::PATH), new_group).asks([
            Input::new("group", "Name", Kind::Required),
            Input::new("comment", "Comment", Kind::Text),
            Input::new("gid", "Unix gid", Kind::Number).help("Optional."),
        ]),
        "group-remove" => Form::new(
            format!("Remove the group {group}"),
            ("Remove", PostGroupsRemove::PATH),
            named("group"),
        )
        .warns("Permission entries for the group no longer apply to its members."),
        "member-add" => Form::new(
            format!("Add a member to {group}"),
            ("Add", PostGroupsMember::PATH),
            member(true),
        )
        .asks([input(api, "member").await?]),
        "member-remove" => {
            let groups: Vec<GroupView> = api.call(GetGroups).await?;
            let members = groups
                .into_iter()
                .find(|known| known.name == group)
                .map(|known| known.members);
            Form::new(
                format!("Remove a member from {group}"),
                ("Remove", PostGroupsMember::PATH),
                member(false),
            )
            .asks([Input::new(
                "member",
                "Member",
                Kind::choice(&members.unwrap_or_default()),
            )])
        }
        _ => return Ok(None),
    }))
}

fn with_password(values: &Values<'_>) -> Result<UserChange, FormError> {
    let password = values.raw("password");
    if password.is_empty() || password != values.raw("again") {
        return Err(FormError::Password);
    }
    Ok(UserChange {
        name: values.text("user"),
        nt_hash: hex::encode(NtHash::of_password(&password).expose()),
        sid: None,
        uid: values.parsed("uid")?,
        gid: None,
    })
}

fn new_group(values: &Values<'_>) -> Result<GroupRequest, FormError> {
    Ok(GroupRequest {
        name: values.text("group"),
        comment: values.optional("comment"),
        gid: values.parsed("gid")?,
        no_gid: false,
        sid: None,
    })
}
