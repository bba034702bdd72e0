//! The CREATE response and its contexts (MS-SMB2 2.2.14).

use persistence_model::{Durability, Grant, RequestedOplock};
use smb_proto::{
    context::{
        CreateContextResponse, DurableResponse, DurableResponseV2, LeaseContext, LeaseFlags,
        LeaseV2, MaximalAccessRequest, MaximalAccessResponse, OnDiskIdResponse, dh2q,
    },
    message::create::{CreateResponse, OPLOCK_LEVEL_LEASE},
};
use smb_types::{AccessMask, NtStatus, OplockLevel};

use crate::{
    error::Refusal,
    fs::create::{CreateParams, Opened},
    posix,
    send::Response,
};

/// Makes the response. A reconnect's has no contexts but the lease.
///
/// # Errors
/// What the file system says of a POSIX open's reparse point.
pub(super) fn created(params: &CreateParams, reply: &Opened) -> Result<Response, Refusal> {
    let (grant, file_id, mut metadata) = (&reply.grant, reply.open.file_id, reply.metadata.clone());
    reply.open.add_attributes_of_name(&mut metadata);
    let mut contexts = contexts(params, reply);
    contexts.extend(params.apple.clone());
    if params.posix_mode.is_some() {
        contexts.push(posix::information_of(&reply.open, &metadata)?.context());
    }
    let response = CreateResponse {
        oplock_level: oplock_level(params, grant),
        flags: 0,
        create_action: grant.create_action,
        creation_time: metadata.creation,
        last_access_time: metadata.last_access,
        last_write_time: metadata.last_write,
        change_time: metadata.change,
        allocation_size: metadata.allocation,
        end_of_file: metadata.size,
        file_attributes: metadata.attributes,
        file_id,
        contexts,
    };
    Ok(Response::success(|out| response.encode(out)))
}

/// windows: a replay that asks for less than its elder is told no more than it asks for.
fn oplock_level(params: &CreateParams, grant: &Grant) -> u8 {
    match params.oplock {
        _ if grant.lease.is_some() => OPLOCK_LEVEL_LEASE,
        RequestedOplock::Level(asked) => grant.oplock.min(asked).to_wire(),
        RequestedOplock::None if params.reconnect.is_none() => OplockLevel::None.to_wire(),
        RequestedOplock::None | RequestedOplock::Lease(_) => grant.oplock.to_wire(),
    }
}

fn contexts(params: &CreateParams, reply: &Opened) -> Vec<CreateContextResponse> {
    let mut contexts = Vec::new();
    if params.reconnect.is_none() {
        if let Some(request) = &params.maximal_access {
            contexts.push(CreateContextResponse::MaximalAccess(maximal_access(
                request, reply,
            )));
        }
        // windows: a replay that is told of no batch oplock is told of no durability either.
        let grant = &reply.grant;
        let is_told_less =
            grant.lease.is_none() && oplock_level(params, grant) != grant.oplock.to_wire();
        let is_persistent = grant
            .durable
            .is_some_and(|it| it.kind == Durability::Persistent);
        contexts.extend(durable(grant).filter(|_| is_persistent || !is_told_less));
    }
    contexts.extend(lease(params, &reply.grant));
    if params.on_disk_id {
        let id = OnDiskIdResponse {
            disk_file_id: reply.metadata.key.file_id(),
            volume_id: reply.metadata.key.volume,
        };
        contexts.push(CreateContextResponse::OnDiskId(id));
    }
    contexts
}

// MS-SMB2 3.3.5.9.5
// A client that has seen the file as it is now needs no answer.
fn maximal_access(request: &MaximalAccessRequest, reply: &Opened) -> MaximalAccessResponse {
    if request
        .timestamp
        .is_some_and(|seen| seen.0 != 0 && seen == reply.metadata.change)
    {
        return MaximalAccessResponse {
            query_status: NtStatus::NONE_MAPPED,
            maximal_access: AccessMask::NONE,
        };
    }
    // windows: the right to audit is not among them, for any user.
    MaximalAccessResponse {
        query_status: NtStatus::SUCCESS,
        maximal_access: reply.maximal_access & AccessMask::FILE_ALL,
    }
}

// MS-SMB2 3.3.5.9.6, 3.3.5.9.10
fn durable(grant: &Grant) -> Option<CreateContextResponse> {
    let durable = grant.durable?;
    match durable.kind {
        Durability::V1 => Some(CreateContextResponse::Durable(DurableResponse)),
        Durability::V2 => Some(CreateContextResponse::DurableV2(DurableResponseV2 {
            timeout_ms: durable.timeout_ms,
            flags: 0,
        })),
        Durability::Persistent => Some(CreateContextResponse::DurableV2(DurableResponseV2 {
            timeout_ms: durable.timeout_ms,
            flags: dh2q::FLAG_PERSISTENT,
        })),
        Durability::None | Durability::Resilient => None,
    }
}

// MS-SMB2 3.3.5.9.8, 3.3.5.9.11
fn lease(params: &CreateParams, grant: &Grant) -> Option<CreateContextResponse> {
    let lease = grant.lease?;
    let parent = params.lease.as_ref().and_then(LeaseContext::parent_key);
    let mut flags = LeaseFlags::NONE;
    if lease.break_in_progress {
        flags |= LeaseFlags::BREAK_IN_PROGRESS;
    }
    let v2 = (lease.version == 2).then(|| {
        if parent.is_some() {
            flags |= LeaseFlags::PARENT_LEASE_KEY_SET;
        }
        LeaseV2 {
            parent_key: parent.unwrap_or_default(),
            epoch: lease.epoch,
        }
    });
    Some(CreateContextResponse::Lease(LeaseContext {
        key: lease.id.key,
        state: lease.state,
        flags,
        v2,
    }))
}
