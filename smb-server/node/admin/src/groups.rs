//! Local groups, and what users and groups are on disk.

use std::sync::Arc;

use admin_api::groups::{GroupRequest, GroupView, MemberRequest};
use axum::{Json, extract::State, http::StatusCode};
use persistence_model::{Command, ConfigCommand, Group, State as Records, UnixUser};
use smb_server::principal::{name_of, sid_of};
use smb_types::Sid;

use super::{Admin, Problem, problem::bad};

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

pub(super) fn add(records: &Records, request: &GroupRequest) -> Result<Command, Problem> {
    let (name, comment, gid) = (
        request.name.clone(),
        request.comment.clone().unwrap_or_default(),
        request.gid,
    );
    let Some(text) = &request.sid else {
        return Ok(Command::GroupAdd { name, comment, gid });
    };
    let domain = records.domain().and_then(|domain| domain.name.as_ref());
    let is_local = |sid: &Sid| {
        sid.is_of_domain()
            && domain.is_none_or(|(_, of)| !sid.sub_authorities.starts_with(&of.sub_authorities))
    };
    let sid = text
        .parse()
        .ok()
        .filter(is_local)
        .ok_or_else(|| bad(format!("{text} is not the SID of a local group")))?;
    if let Some(owner) = records.account_by_sid(&sid) {
        return Err(bad(format!(
            "{} has the SID {sid}: leave the sid out to get a new one",
            owner.name()
        )));
    }
    Ok(Command::Configure(ConfigCommand::GroupRestore {
        name,
        sid,
        comment,
        gid,
    }))
}

pub(super) fn set(request: &GroupRequest) -> Result<Command, Problem> {
    if request.sid.is_some() {
        return Err(bad("the SID of a group cannot be changed"));
    }
    let gid = match (request.no_gid, request.gid) {
        (true, Some(_)) => return Err(bad("gid and no_gid are mutually exclusive")),
        (true, None) => Some(None),
        (false, gid) => gid.map(Some),
    };
    Ok(Command::GroupChange {
        name: request.name.clone(),
        comment: request.comment.clone(),
        gid,
    })
}

pub(super) fn member(records: &Records, request: &MemberRequest) -> Result<Command, Problem> {
    let member = sid_of(records, &request.member).map_err(bad)?;
    Ok(Command::GroupMember {
        group: request.group.clone(),
        member,
        on: request.on,
    })
}
