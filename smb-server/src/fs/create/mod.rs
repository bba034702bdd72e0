//! Opens, creates, overwrites and reclaims files (MS-FSA 2.1.5.1).
//!
//! Decides what to do with the name (`plan`), gets the consent of the records (`open`,
//! `reconnect`), and changes the file system (`target_file`). The records decide which clients may
//! have a file open together.

mod attach;
mod backend_handle;
mod interrupted_rename;
mod obstacles;
pub(crate) mod old_file_id;
mod open;
mod opened;
mod params;
mod plan;
mod reclaim_turn;
mod reconnect;
pub(super) mod reparse;
mod survival;
mod target_file;
mod version;

use std::sync::{Arc, OnceLock};

pub(crate) use backend_handle::{close, is_still_there, renamed_key, reopen_as};
pub(crate) use interrupted_rename::report_rename;
pub(crate) use opened::Opened;
pub(crate) use params::CreateParams;
use smb_types::{ClientGuid, CreateDisposition, CreateGuid, CreateOptions, NtStatus};

use super::{Caller, FileOp, audit::Audit, recycle};
use crate::{error::Refusal, state::Server};

/// Opens, creates, overwrites or reclaims a file. `name` is the path as the client sent it. The
/// path in `params` follows junctions and previous versions.
pub(crate) async fn create(
    caller: &mut dyn Caller,
    name: &str,
    params: &mut CreateParams,
) -> Result<Opened, Refusal> {
    let (audit, done) = (Audit::of_create(caller)?, OnceLock::new());
    let result = follow_and_open(caller, name, params, &done).await;
    if let Some(audit) = audit {
        Box::pin(audit.finish_create(caller, params, &result, done.into_inner())).await;
    }
    result
}

/// `done` gets the operation as soon as the file system is changed.
async fn follow_and_open(
    caller: &mut dyn Caller,
    name: &str,
    params: &mut CreateParams,
    done: &OnceLock<FileOp>,
) -> Result<Opened, Refusal> {
    version::choose(caller, params)?;
    let _under_way = match params.create_guid {
        Some(create_guid) => Some(UnderWay::enter(
            caller.server(),
            caller.connection().client_guid(),
            create_guid,
        )?),
        None => None,
    };
    let may_change = params.disposition != CreateDisposition::Open
        || params.options.contains(CreateOptions::DELETE_ON_CLOSE);
    if may_change && params.reconnect.is_none() {
        let share = caller.tree()?.share.share_id;
        caller.server().snapshots.holds.pass(share).await;
    }
    for _ in 0..=reparse::JUNCTIONS_MAX {
        if params.reconnect.is_none() {
            super::journal::lookup::for_path(caller, &params.target.path).await?;
        }
        if params.options.contains(CreateOptions::DELETE_ON_CLOSE) && params.reconnect.is_none() {
            recycle::prepare_if_allowed(caller, &params.target)?;
        }
        let answer = match params.reconnect {
            Some(reconnect) => reconnect::reconnect(caller, params, reconnect).await,
            None => open::open(caller, params, done).await,
        };
        if let Ok(Opened { open, .. }) = &answer
            && open.deletes_on_close()
        {
            recycle::announce(caller, open);
        }
        let Err(refusal) = answer else { return answer };
        params.target.path = match reparse::follow(caller, name, params, refusal) {
            Ok(path) => path,
            Err(refusal) => return Box::pin(open::refuse(caller, params, done, refusal)).await,
        };
    }
    Err(Refusal::new(
        NtStatus::REPARSE_POINT_NOT_RESOLVED,
        "junctions lead in a circle",
    ))
}

/// A CREATE with a CreateGuid, from its arrival to its answer.
struct UnderWay {
    server: Arc<Server>,
    name: (ClientGuid, CreateGuid),
}

impl UnderWay {
    /// Begins; a second one of the same name has to wait for the first.
    // MS-SMB2 3.3.5.9
    // deviation: the specification does not say what meets an elder that still waits for a break.
    // "Try again" loses nothing.
    fn enter(
        server: &Arc<Server>,
        client: ClientGuid,
        create_guid: CreateGuid,
    ) -> Result<Self, Refusal> {
        let name = (client, create_guid);
        if !server.creates_under_way.lock().insert(name) {
            return Err(Refusal::new(
                NtStatus::FILE_NOT_AVAILABLE,
                "the same CREATE is still under way",
            ));
        }
        Ok(Self {
            server: Arc::clone(server),
            name,
        })
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.server.creates_under_way.lock().remove(&self.name);
    }
}
