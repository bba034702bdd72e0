//! The shadow copy agent (MS-FSRVP 3.1.4), for administrators and backup operators. It keeps
//! nothing: any node goes on with any set.

mod steps;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dcerpc_rs::interface::fsrvp::{
    AddRequest, ContextRequest, CopiedAnswer, DeleteRequest, FsrvpServer, IdAnswer, MappingAnswer,
    MappingDetail, MappingRequest, PathRequest, SetRequest, StatusAnswer, SupportedAnswer,
    TimedRequest, VersionAnswer, status,
};
use dcerpc_rs::{AuthLevel, CallContext, Fault, ndr::NoParameters};
use persistence_model::ShadowCommand;
use uuid::Uuid;

use super::opener::Opener;
use crate::{
    audit::ChangeResult,
    state::{Pipe, Server},
};

/// FSRVP_RPC_VERSION_1.
const VERSION: u32 = 1;

/// The agent behind one pipe.
pub(super) struct Agent {
    server: Weak<Server>,
    opener: Arc<Opener>,
    has_unsigned_input: Arc<AtomicBool>,
}

impl Agent {
    pub(super) fn new(server: &Arc<Server>, opener: Arc<Opener>, pipe: &Pipe) -> Self {
        Self {
            server: Arc::downgrade(server),
            opener,
            has_unsigned_input: Arc::clone(&pipe.has_unsigned_input),
        }
    }

    /// The server, for a caller that may use it. The rights are the session's, so its user must
    /// have signed the call.
    // MS-FSRVP 3.1.4
    // deviation: a bind without integrity will do where SMB has signed or encrypted every request,
    // as with Samba's rpcclient.
    fn server(&self, call: &CallContext) -> Result<Arc<Server>, u32> {
        let is_signed = !self.has_unsigned_input.load(Ordering::Acquire)
            || (call.auth_level >= AuthLevel::Integrity
                && self.opener.is(call.identity.as_deref()));
        self.server
            .upgrade()
            .filter(|server| is_signed && self.opener.may_back_up(server))
            .ok_or(status::ACCESSDENIED)
    }

    fn client(&self) -> String {
        self.opener.machine.clone()
    }

    /// Answers a change, which the audit log gets.
    async fn noted(
        &self,
        method: &'static str,
        set: Uuid,
        done: Result<(), u32>,
    ) -> Result<StatusAnswer, Fault> {
        let result = match done {
            Ok(()) => ChangeResult::Done,
            Err(status::ACCESSDENIED) => ChangeResult::Refused,
            Err(status::WAIT_FAILED | status::TIMEOUT) => ChangeResult::Unavailable,
            Err(_) => ChangeResult::Invalid,
        };
        self.opener
            .note(method, vec![("set", set.to_string())], result)
            .await;
        plain(done)
    }

    async fn step(
        &self,
        call: &CallContext,
        method: &'static str,
        set: Uuid,
        step: ShadowCommand,
    ) -> Result<StatusAnswer, Fault> {
        let done = async { steps::take(&*self.server(call)?, set, step).await }.await;
        self.noted(method, set, done).await
    }
}

/// The value and the status of an answer.
fn parts<T: Default>(done: Result<T, u32>) -> (T, u32) {
    done.map_or_else(|status| (T::default(), status), |value| (value, 0))
}

fn plain(done: Result<(), u32>) -> Result<StatusAnswer, Fault> {
    Ok(StatusAnswer {
        status: parts(done).1,
    })
}

impl FsrvpServer for Agent {
    async fn version(
        self: Arc<Self>,
        _: NoParameters,
        call: CallContext,
    ) -> Result<VersionAnswer, Fault> {
        let (version, status) = parts(self.server(&call).map(|_| VERSION));
        Ok(VersionAnswer {
            min: version,
            max: version,
            status,
        })
    }

    async fn set_context(
        self: Arc<Self>,
        request: ContextRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        plain(
            async {
                steps::set_context(&*self.server(&call)?, self.client(), request.context).await
            }
            .await,
        )
    }

    async fn start(self: Arc<Self>, _: SetRequest, call: CallContext) -> Result<IdAnswer, Fault> {
        let (id, status) =
            parts(async { steps::start(&*self.server(&call)?, &self.client()).await }.await);
        Ok(IdAnswer { id, status })
    }

    async fn add(
        self: Arc<Self>,
        request: AddRequest,
        call: CallContext,
    ) -> Result<IdAnswer, Fault> {
        let (id, status) = parts(async { steps::add(&*self.server(&call)?, &request).await }.await);
        Ok(IdAnswer { id, status })
    }

    async fn prepare(
        self: Arc<Self>,
        request: TimedRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        plain(async { steps::prepare(&*self.server(&call)?, request.set).await }.await)
    }

    async fn commit(
        self: Arc<Self>,
        request: TimedRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        let limit = Duration::from_millis(request.timeout_ms.into());
        let done = async { steps::commit(&self.server(&call)?, request.set, limit).await }.await;
        self.noted("CommitShadowCopySet", request.set, done).await
    }

    async fn expose(
        self: Arc<Self>,
        request: TimedRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        self.step(
            &call,
            "ExposeShadowCopySet",
            request.set,
            ShadowCommand::Expose,
        )
        .await
    }

    async fn recovery_complete(
        self: Arc<Self>,
        request: SetRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        self.step(
            &call,
            "RecoveryCompleteShadowCopySet",
            request.set,
            ShadowCommand::Recover,
        )
        .await
    }

    async fn abort(
        self: Arc<Self>,
        request: SetRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        self.step(
            &call,
            "AbortShadowCopySet",
            request.set,
            ShadowCommand::Abort,
        )
        .await
    }

    async fn is_supported(
        self: Arc<Self>,
        request: PathRequest,
        call: CallContext,
    ) -> Result<SupportedAnswer, Fault> {
        let done =
            async { steps::supported_share(&*self.server(&call)?, &request.share, false).await }
                .await;
        // Any node will do, so the client stays with the name that it knows.
        let (owner, status) =
            parts(done.map(|_| steps::split_unc(&request.share).map(|(host, _)| host.to_owned())));
        Ok(SupportedAnswer {
            supported: (status == 0).into(),
            owner,
            status,
        })
    }

    async fn is_copied(
        self: Arc<Self>,
        request: PathRequest,
        call: CallContext,
    ) -> Result<CopiedAnswer, Fault> {
        let (present, status) = parts(
            self.server(&call)
                .and_then(|server| steps::is_copied(&server, &request.share)),
        );
        Ok(CopiedAnswer {
            present: present.into(),
            compatibility: 0,
            status,
        })
    }

    async fn mapping(
        self: Arc<Self>,
        request: MappingRequest,
        call: CallContext,
    ) -> Result<MappingAnswer, Fault> {
        if request.level != 1 {
            return Ok(MappingAnswer {
                mapping: MappingDetail::Unknown(request.level),
                status: status::INVALIDARG,
            });
        }
        let (mapping, status) = parts(
            async {
                steps::mapping(&*self.server(&call)?, request)
                    .await
                    .map(Some)
            }
            .await,
        );
        Ok(MappingAnswer {
            mapping: MappingDetail::Level1(mapping),
            status,
        })
    }

    async fn delete_mapping(
        self: Arc<Self>,
        request: DeleteRequest,
        call: CallContext,
    ) -> Result<StatusAnswer, Fault> {
        let done = async { steps::delete(&*self.server(&call)?, &request).await }.await;
        self.noted("DeleteShareMapping", request.set, done).await
    }
}
