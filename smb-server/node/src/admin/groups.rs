//! Local groups, and what users and groups are on disk.

use std::sync::Arc;

use admin_api::{
    answer::{Done, Named},
    groups::{GroupRequest, GroupView, MemberRequest},
    users::UserMapping,
};
use axum::{Json, extract::State, http::StatusCode};
use persistence_model::{Command, Group, UnixUser};

use super::{
    Admin, Problem,
    change::{Answer, carry_out},
};
use smb_server::principal::{name_of, sid_of};

/// # Errors
/// A group on disk without a user.
pub(super) fn unix_user(uid: Option<u32>, gid: Option<u32>) -> Result<Option<UnixUser>, Problem> {
    match (uid, gid) {
        (None, Some(_)) => Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "a gid requires a uid",
        )),
        (uid, gid) => Ok(uid.map(|uid| UnixUser { uid, gid })),
    }
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<GroupView>> {
    let mut groups: Vec<GroupView> = admin.store.with_state(|state| {
        let view = |group: &Group| GroupView {
            name: group.name.clone(),
            sid: group.sid.to_string(),
            comment: group.comment.clone(),
            gid: group.gid,
            built_in: group.is_built_in(),
            members: group
                .members
                .iter()
                .map(|member| name_of(state, member))
                .collect(),
        };
        state.groups().map(view).collect()
    });
    let members = groups.iter_mut().flat_map(|group| &mut group.members);
    admin.name_all(members.collect()).await;
    Json(groups)
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<GroupRequest>,
) -> Answer<Done> {
    let command = Command::GroupAdd {
        name: request.name,
        comment: request.comment.unwrap_or_default(),
        gid: request.gid,
    };
    carry_out(&admin, command).await
}

pub(super) async fn set(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<GroupRequest>,
) -> Answer<Done> {
    if request.no_gid && request.gid.is_some() {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "gid and no_gid are mutually exclusive",
        ));
    }
    let gid = if request.no_gid {
        Some(None)
    } else {
        request.gid.map(Some)
    };
    let command = Command::GroupChange {
        name: request.name,
        comment: request.comment,
        gid,
    };
    carry_out(&admin, command).await
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(group): Json<Named>,
) -> Answer<Done> {
    carry_out(&admin, Command::GroupRemove { name: group.name }).await
}

pub(super) async fn member(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<MemberRequest>,
) -> Answer<Done> {
    let member = admin.meant(&request.member).await;
    let member = admin
        .store
        .with_state(|state| sid_of(state, &member))
        .map_err(|unknown| Problem::new(StatusCode::BAD_REQUEST, unknown))?;
    carry_out(
        &admin,
        Command::GroupMember {
            group: request.group,
            member,
            on: request.on,
        },
    )
    .await
}

pub(super) async fn user_map(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<UserMapping>,
) -> Answer<Done> {
    carry_out(
        &admin,
        Command::UserMap {
            unix: unix_user(request.uid, request.gid)?,
            name: request.name,
        },
    )
    .await
}
