//! What a request means for the audit: read from the request before its handler runs, and judged by
//! its result afterwards.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use persistence_model::{Audited, ClusterOption};
use smb_backend::RelPath;
use smb_proto::{
    Command,
    fsctl::{CopychunkRequest, code},
    info::{FileClass, FileRenameInformation},
    message::{
        ioctl::IoctlRequest, query_directory::QueryDirectoryRequest, query_info::InfoType,
        read::ReadRequest, set_info::SetInfoRequest, write::WriteRequest,
    },
    posix::requested_mode,
};
use smb_types::{AccessMask, CreateAction, CreateDisposition, CreateOptions, FileId, NtStatus};

use super::{FileEvent, Operation, event_of, report};
use crate::{
    access::map_generic,
    blocking::blocking,
    error::Refusal,
    fs::{
        location,
        target::{Target, record_path},
    },
    receive::{RequestContext, create, ioctl},
    send::Response,
    snapshots::token,
    state::{Open, features::Features},
};

/// An open with no more than these rights is a stat(2), of which clients make thousands.
const LOOKS_ONLY: AccessMask = AccessMask::READ_ATTRIBUTES
    .union(AccessMask::SYNCHRONIZE)
    .union(AccessMask::READ_CONTROL)
    .union(AccessMask::READ_EA);

/// One thing that a request does to one file.
struct Step {
    operation: Operation,
    /// None: a CREATE that has not succeeded.
    open: Option<Arc<Open>>,
    path: RelPath,
    stream: Option<String>,
    new_path: Option<String>,
    /// The rights that it uses.
    rights: AccessMask,
}

/// A request that the audit may have to report.
pub(crate) struct Access {
    steps: Vec<Step>,
    is_create: bool,
}

/// None: nothing of the request is audited.
///
/// # Errors
/// AUDIT_FAILED when events must not be lost and the log takes none.
pub(crate) fn begin(ctx: &RequestContext, features: &Features) -> Result<Option<Access>, Refusal> {
    let Some(log) = ctx
        .server
        .config
        .file_audit
        .as_ref()
        .filter(|_| !features.audit.is_empty())
    else {
        return Ok(None);
    };
    // A request that cannot be decoded does nothing.
    let steps = steps_of(ctx).unwrap_or_default();
    if steps.is_empty() {
        return Ok(None);
    }
    if ctx.server.has_option(&ClusterOption::AuditRequired) && !log.is_accepting() {
        return Err(Refusal::new(
            NtStatus::AUDIT_FAILED,
            "the audit log cannot be written",
        ));
    }
    let is_create = ctx.header.command == Command::Create;
    Ok(Some(Access { steps, is_create }))
}

fn steps_of(ctx: &RequestContext) -> Option<Vec<Step>> {
    let (message, reads, writes) = (&ctx.message, AccessMask::READ_DATA, WRITES);
    let one = |file_id, operation, rights| Some(vec![on_handle(ctx, file_id, operation, rights)?]);
    match ctx.header.command {
        Command::Create => of_create(ctx),
        Command::Read => one(
            ReadRequest::decode(message).ok()?.file_id,
            Operation::Read,
            reads,
        ),
        Command::QueryDirectory => one(
            QueryDirectoryRequest::decode(message).ok()?.file_id,
            Operation::Read,
            reads,
        ),
        Command::Write => one(
            WriteRequest::decode(message).ok()?.file_id,
            Operation::Write,
            writes,
        ),
        Command::SetInfo => Some(vec![of_set_info(
            ctx,
            &SetInfoRequest::decode(message).ok()?,
        )?]),
        Command::Ioctl => {
            let request = IoctlRequest::decode(message).ok()?;
            match request.ctl_code {
                code::SRV_COPYCHUNK | code::SRV_COPYCHUNK_WRITE => {
                    let key = CopychunkRequest::decode(&request.input).ok()?.source_key;
                    let source = ioctl::open_by_resume_key(ctx, &key).ok()?;
                    let read = step(ctx, source, Operation::Read, reads);
                    Some(
                        read.into_iter()
                            .chain(on_handle(ctx, request.file_id, Operation::Write, writes))
                            .collect(),
                    )
                }
                // With either the client can have the data copied, also to a share without audit.
                code::OFFLOAD_READ | code::SRV_REQUEST_RESUME_KEY => {
                    one(request.file_id, Operation::Read, reads)
                }
                code::OFFLOAD_WRITE
                | code::SET_ZERO_DATA
                | code::FILE_LEVEL_TRIM
                | code::DUPLICATE_EXTENTS_TO_FILE
                | code::DUPLICATE_EXTENTS_TO_FILE_EX
                | code::SET_REPARSE_POINT
                | code::DELETE_REPARSE_POINT => one(request.file_id, Operation::Write, writes),
                _ => None,
            }
        }
        _ => None,
    }
}

const WRITES: AccessMask = AccessMask::WRITE_DATA.union(AccessMask::APPEND_DATA);

fn on_handle(
    ctx: &RequestContext,
    file_id: FileId,
    operation: Operation,
    rights: AccessMask,
) -> Option<Step> {
    step(ctx, ctx.peek_open(file_id)?, operation, rights)
}

/// None: the handle has done this before.
fn step(
    ctx: &RequestContext,
    open: Arc<Open>,
    operation: Operation,
    rights: AccessMask,
) -> Option<Step> {
    if once_flag(&open, operation).is_some_and(|is_done| is_done.load(Ordering::Relaxed)) {
        return None;
    }
    Some(Step {
        operation,
        path: location::current_path(&ctx.server, &open),
        stream: location::current_stream(&ctx.server, &open),
        open: Some(open),
        new_path: None,
        rights,
    })
}

/// Of an operation that is reported once for each handle.
fn once_flag(open: &Open, operation: Operation) -> Option<&AtomicBool> {
    match operation {
        Operation::Read => Some(&open.optional().is_read_audited),
        Operation::Write => Some(&open.optional().is_write_audited),
        _ => None,
    }
}

fn of_create(ctx: &RequestContext) -> Option<Vec<Step>> {
    let request = create::request_of(ctx).ok()?;
    let is_posix = requested_mode(&request.contexts).ok()?.is_some()
        && ctx.connection.has_posix.load(Ordering::Acquire);
    let is_reconnect = create::is_reconnect(&request);
    let target = Target::of_client(&request.name, ctx.tree().ok()?, is_posix).ok()?;
    let step = |operation, rights| Step {
        operation,
        open: None,
        path: target.path.clone(),
        stream: target.stream.clone(),
        new_path: None,
        rights,
    };
    let operation = match request.create_disposition {
        _ if is_reconnect => Operation::Reconnect,
        CreateDisposition::Create => Operation::Create,
        disposition if disposition.overwrites() => Operation::Overwrite,
        _ => Operation::Open,
    };
    let mut steps = vec![step(operation, map_generic(request.desired_access))];
    if request
        .create_options
        .contains(CreateOptions::DELETE_ON_CLOSE)
        && !is_reconnect
    {
        steps.push(step(Operation::Delete, AccessMask::DELETE));
    }
    Some(steps)
}

fn of_set_info(ctx: &RequestContext, request: &SetInfoRequest) -> Option<Step> {
    let class = FileClass::from_wire(request.information_class);
    let (operation, rights) = match (request.info_type, class) {
        (InfoType::Security, _) => (
            Operation::Permissions,
            AccessMask::WRITE_DAC | AccessMask::WRITE_OWNER | AccessMask::ACCESS_SYSTEM_SECURITY,
        ),
        (InfoType::File, Some(class)) => match class {
            FileClass::Rename | FileClass::RenameEx => (Operation::Rename, AccessMask::DELETE),
            FileClass::Link => (Operation::Link, AccessMask::WRITE_ATTRIBUTES),
            FileClass::Disposition if *request.buffer.first()? == 0 => {
                (Operation::CancelDelete, AccessMask::DELETE)
            }
            FileClass::DispositionEx if request.buffer.first()? & 1 == 0 => {
                (Operation::CancelDelete, AccessMask::DELETE)
            }
            FileClass::Disposition | FileClass::DispositionEx => {
                (Operation::Delete, AccessMask::DELETE)
            }
            FileClass::EndOfFile | FileClass::Allocation => (Operation::Write, WRITES),
            FileClass::Basic => (Operation::SetAttributes, AccessMask::WRITE_ATTRIBUTES),
            FileClass::FullEa => (Operation::SetAttributes, AccessMask::WRITE_EA),
            _ => return None,
        },
        _ => return None,
    };
    let mut step = on_handle(ctx, request.file_id, operation, rights)?;
    if let (Audited::Rename, Some(open)) = (operation.kind(), &step.open) {
        // The three classes differ in their flags only.
        let name = FileRenameInformation::decode_ex(&request.buffer)
            .ok()?
            .file_name;
        let target = Target::of_client(name.trim_start_matches('\\'), &open.tree, open.is_posix());
        step.new_path =
            Some(target.map_or(name, |target| shown(&target.path, target.stream.as_deref())));
    }
    Some(step)
}

/// A previous version has its @GMT token in front.
fn shown(path: &RelPath, stream: Option<&str>) -> String {
    match path.snapshot() {
        Some((time_s, there)) => format!("{}\\{}", token(time_s), record_path(&there, stream)),
        None => record_path(path, stream),
    }
}

impl Access {
    /// Reports what the request has done, or that it was denied. Other failures change nothing and
    /// show nothing.
    pub(crate) async fn finish(
        mut self,
        ctx: &RequestContext,
        features: &Features,
        result: &Result<Response, Refusal>,
    ) {
        let status = match result {
            Ok(response) if self.is_create => {
                self.opened(ctx, response);
                NtStatus::SUCCESS
            }
            Ok(_) => NtStatus::SUCCESS,
            Err(refusal) if is_denial(refusal.status) => refusal.status,
            Err(_) => return,
        };
        // Of a refused request only its last step is known to be refused.
        let first = if status.is_error() {
            self.steps.len() - 1
        } else {
            0
        };
        for step in self.steps.into_iter().skip(first) {
            let is_repeated = || {
                let flag = step
                    .open
                    .as_ref()
                    .and_then(|open| once_flag(open, step.operation));
                status == NtStatus::SUCCESS
                    && flag.is_some_and(|is_done| is_done.swap(true, Ordering::Relaxed))
            };
            if is_repeated() || !step.is_wanted(ctx, features, status).await {
                continue;
            }
            let (Some(log), Some(event)) = (&ctx.server.config.file_audit, step.event(ctx, status))
            else {
                continue;
            };
            report(ctx, &**log, event).await;
        }
    }

    /// Replaces what a CREATE asked for by what it got.
    fn opened(&mut self, ctx: &RequestContext, response: &Response) {
        let open = ctx
            .chain
            .file_id
            .and_then(|id| ctx.session.as_ref()?.open(id));
        let Some(open) = open else { return };
        // MS-SMB2 2.2.14
        let action = response
            .body()
            .get(4)
            .and_then(|action| CreateAction::from_wire((*action).into()));
        let first = &mut self.steps[0];
        (first.operation, first.rights) = match action {
            _ if first.operation == Operation::Reconnect => (first.operation, open.granted_access),
            Some(CreateAction::Created) => (Operation::Create, open.granted_access | WRITES),
            Some(CreateAction::Overwritten | CreateAction::Superseded) => {
                (Operation::Overwrite, open.granted_access | WRITES)
            }
            Some(CreateAction::Opened) | None => (Operation::Open, open.granted_access),
        };
        for step in &mut self.steps {
            (step.path, step.open) = (open.path.read().clone(), Some(Arc::clone(&open)));
        }
    }
}

const fn is_denial(status: NtStatus) -> bool {
    matches!(
        status,
        NtStatus::ACCESS_DENIED | NtStatus::PRIVILEGE_NOT_HELD | NtStatus::INVALID_OWNER
    )
}

impl Step {
    async fn is_wanted(&self, ctx: &RequestContext, features: &Features, status: NtStatus) -> bool {
        let is_denied = status != NtStatus::SUCCESS;
        let is_look = self.operation == Operation::Open && LOOKS_ONLY.contains(self.rights);
        let is_chosen = if is_denied {
            features.audit.contains(&Audited::Denied)
        } else {
            features.audit.contains(&self.operation.kind()) && !is_look
        };
        is_chosen
            || (features.audit.contains(&Audited::Sacl)
                && self
                    .by_sacl(ctx, is_denied)
                    .await
                    .is_none_or(|rights| rights.intersects(self.rights)))
    }

    /// The rights that the SACL wants audited; None when it cannot be read, and all are.
    async fn by_sacl(&self, ctx: &RequestContext, is_denied: bool) -> Option<AccessMask> {
        let known = self
            .open
            .as_ref()
            .filter(|_| !is_denied)
            .map(|open| &open.optional().audited_rights);
        if let Some(rights) = known.and_then(|known| known.get()) {
            return Some(*rights);
        }
        let io = ctx.tree().ok()?.share.io.as_ref()?;
        let _slot = tokio::time::timeout(ctx.server.config.share_wait, io.slot())
            .await
            .ok()?;
        let asker = ctx.asker().ok()?;
        let rights = blocking(|| {
            let security = match &self.open {
                Some(open) => open.view().ok()?.security().ok()?,
                None => asker.nearest_security(&self.path)?,
            };
            Some(asker.audited_rights(&security, is_denied))
        })?;
        Some(known.map_or(rights, |known| *known.get_or_init(|| rights)))
    }

    fn event(self, ctx: &RequestContext, status: NtStatus) -> Option<FileEvent> {
        let tree = self
            .open
            .as_ref()
            .map(|open| &open.tree)
            .or(ctx.tree.as_ref())?;
        let opens = matches!(
            self.operation,
            Operation::Open | Operation::Reconnect | Operation::Create | Operation::Overwrite
        );
        let access = self
            .open
            .as_ref()
            .map_or(self.rights, |open| open.granted_access);
        Some(FileEvent {
            path: shown(&self.path, self.stream.as_deref()),
            access: opens.then_some(access),
            new_path: self.new_path,
            ..event_of(ctx, &tree.share, self.operation, status)?
        })
    }
}
