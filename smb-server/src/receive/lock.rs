//! LOCK: byte-range locks and unlocks (MS-SMB2 3.3.5.14). The locks are in the open's record; this
//! checks the list and waits where it may.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::OptionFuture;
use persistence_model::{ByteRangeLock, Command, LockSequence, Outcome};
use smb_proto::message::{
    lock::{LockElement, LockFlags, LockRequest, LockResponse},
    negotiate::Capabilities,
};
use smb_types::{AccessMask, Dialect, NtStatus};

use super::RequestContext;
use crate::{
    error::Refusal,
    fs::wait::propose_and_wait_while,
    local_programs::{self, KernelLocks, LockHolder},
    send::Response,
    state::{Open, SessionState, Wait},
    store::StoreExt as _,
};

/// Highest index of the lock sequence array.
const SEQUENCE_INDEX_MAX: u32 = 64;

/// The first and the longest pause of a lock that waits for a lock in the kernel.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));
/// How long a kernel lock that the records do not show may be that of another client's request.
const UNRECORDED_MAX: Duration = Duration::from_secs(1);

/// What one element is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Lock {
        exclusive: bool,
        fail_immediately: bool,
    },
    Unlock,
    Invalid,
}

/// Answers the request.
// MS-SMB2 3.3.5.14
// The first element says whether the list locks or unlocks.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = LockRequest::decode(&ctx.message)?;
    let open = ctx.open(request.file_id).await?;
    open.view()?;
    if open.is_directory {
        return Err(Refusal::invalid("directories cannot be locked"));
    }
    open.require_any(
        AccessMask::READ_DATA
            | AccessMask::WRITE_DATA
            | AccessMask::APPEND_DATA
            | AccessMask::EXECUTE,
    )?;
    let sequence = sequence(ctx, &open, &request);
    let first = request
        .locks
        .first()
        .ok_or(Refusal::invalid("LockCount is zero"))?;
    match kind(first.flags) {
        _ if sequence.is_none() && is_repetition(ctx, &open, &request.locks) => {}
        Kind::Unlock => unlock(ctx, &open, &request.locks, sequence).await?,
        // An expired session may give back what it has, not take more.
        Kind::Lock { .. } if ctx.session()?.state() == SessionState::Expired => {
            return Err(Refusal::new(
                NtStatus::NETWORK_SESSION_EXPIRED,
                "authenticate again first",
            ));
        }
        Kind::Lock { .. } => lock(ctx, &open, &request.locks, sequence).await?,
        Kind::Invalid => return Err(Refusal::invalid("the flags of the first element")),
    }
    Ok(Response::success(|out| LockResponse.encode(out)))
}

/// Tells whether the first request after a reclaim has been carried out before, and its answer lost.
// MS-SMB2 3.2.4.19
// deviation: Linux sends no lock sequence, so its repeated lock would wait for itself. It weighs the
// locks of one handle itself. A request that is no replay counts only if it would wait for ever.
fn is_repetition(ctx: &RequestContext, open: &Open, list: &[LockElement]) -> bool {
    if (open.reclaimed()).is_none_or(|it| it.has_seen_lock.swap(true, Ordering::AcqRel)) {
        return false;
    }
    ctx.server.store.with_state(|state| {
        list.iter().all(|element| {
            let range = (element.offset, element.length);
            let mut held = (state.locks_near(open.open_id, element.offset, element.length))
                .filter(|lock| (lock.offset, lock.length) == range);
            match kind(element.flags) {
                Kind::Lock {
                    exclusive,
                    fail_immediately,
                } => {
                    (ctx.header.is_replay() || (exclusive && !fail_immediately))
                        && held.any(|it| it.exclusive == exclusive)
                }
                Kind::Unlock => !open.is_posix() && held.next().is_none(),
                Kind::Invalid => false,
            }
        }) && state.open(open.open_id).is_some()
    })
}

/// MS-SMB2 2.2.26.1
fn kind(flags: LockFlags) -> Kind {
    let fail_immediately = flags.contains(LockFlags::FAIL_IMMEDIATELY);
    let rest = LockFlags(flags.0 & !LockFlags::FAIL_IMMEDIATELY.0);
    match rest {
        LockFlags::SHARED => Kind::Lock {
            exclusive: false,
            fail_immediately,
        },
        LockFlags::EXCLUSIVE => Kind::Lock {
            exclusive: true,
            fail_immediately,
        },
        LockFlags::UNLOCK if !fail_immediately => Kind::Unlock,
        _ => Kind::Invalid,
    }
}

/// The lock sequence, where it is to be checked.
// MS-SMB2 3.3.5.14
// For handles that outlive their connection, and wherever a second channel may repeat a request.
fn sequence(ctx: &RequestContext, open: &Open, request: &LockRequest) -> Option<LockSequence> {
    let negotiated = ctx.negotiated();
    if negotiated.dialect < Dialect::Smb210 {
        return None;
    }
    let survives =
        open.is_durable || open.is_persistent || open.is_resilient.load(Ordering::Acquire);
    let many_channels = negotiated.dialect.is_3x() && negotiated.has(Capabilities::MULTI_CHANNEL);
    if !survives && !many_channels {
        return None;
    }
    let index = u8::try_from(request.lock_sequence_index).ok()?;
    let in_range = (1..=SEQUENCE_INDEX_MAX).contains(&request.lock_sequence_index);
    in_range.then_some(LockSequence {
        index,
        number: request.lock_sequence_number,
    })
}

/// Locks all ranges or none; a list with a bad element locks nothing.
async fn lock(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    list: &[LockElement],
    sequence: Option<LockSequence>,
) -> Result<(), Refusal> {
    let mut elements = Vec::with_capacity(list.len());
    let mut fail_immediately = false;
    for (index, element) in list.iter().enumerate() {
        let Kind::Lock {
            exclusive,
            fail_immediately: at_once,
        } = kind(element.flags)
        else {
            return Err(Refusal::invalid(
                "something else than a lock in a list of locks",
            ));
        };
        if index == 0 {
            fail_immediately = at_once;
        }
        if list.len() > 1 && !at_once {
            return Err(Refusal::invalid("several locks that may wait"));
        }
        let range = ByteRangeLock {
            offset: element.offset,
            length: element.length,
            exclusive,
        };
        if !range.is_valid() {
            // MS-FSA 2.1.5.8
            return Err(Refusal::new(
                NtStatus::INVALID_LOCK_RANGE,
                "the range ends beyond the last byte",
            ));
        }
        elements.push(range);
    }
    if KernelLocks::are_used(open) {
        return Box::pin(lock_beside_programs(
            ctx,
            open,
            elements,
            fail_immediately,
            sequence,
        ))
        .await;
    }
    propose_lock(ctx, open, (elements, fail_immediately), sequence, true).await
}

/// Takes the ranges in the kernel and then in the records. The kernel announces no unlock, so a
/// request that waits tries again, and holds neither meanwhile.
async fn lock_beside_programs(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    elements: Vec<ByteRangeLock>,
    fail_immediately: bool,
    sequence: Option<LockSequence>,
) -> Result<(), Refusal> {
    let (server, (shortest, longest)) = (Arc::clone(&ctx.server), RETRY_PAUSES);
    let (until, mut pause) = (tokio::time::Instant::now() + UNRECORDED_MAX, shortest);
    let mut changes = (!fail_immediately).then(|| server.file_watches.watch(open.file));
    let mut listed = None;
    loop {
        let (result, holder) = try_lock(ctx, open, (&elements, fail_immediately), sequence).await?;
        // Such a lock does not stop a WRITE, and may yet be refused itself.
        let is_undecided =
            holder == Some(LockHolder::Unknown) && tokio::time::Instant::now() < until;
        let is_refused = (result.as_ref()).is_err_and(|it| it.status == NtStatus::LOCK_NOT_GRANTED);
        if !is_refused || (fail_immediately && !is_undecided) {
            return result;
        }
        if !fail_immediately {
            listed.get_or_insert_with(|| {
                server.waits.enter(Wait {
                    file: open.file,
                    session: Some(open.session_id),
                    command: ctx.header.command.name(),
                    since: server.clock.instant(),
                })
            });
            ctx.go_async().await?;
        }
        let changed = OptionFuture::from(changes.as_mut().map(|it| it.changed()));
        let is_in_kernel = matches!(holder, Some(LockHolder::Program | LockHolder::Unknown));
        tokio::select! {
            biased;
            () = open.ended.cancelled() => return Err(Refusal::new(NtStatus::RANGE_NOT_LOCKED, "closed while it waited")),
            () = ctx.request.cancel.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            Some(()) = changed => pause = shortest,
            () = tokio::time::sleep(pause), if is_in_kernel => pause = (2 * pause).min(longest),
        }
    }
}

/// One try, and who had a range in the kernel.
async fn try_lock(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    (elements, fail_immediately): (&[ByteRangeLock], bool),
    sequence: Option<LockSequence>,
) -> Result<(Result<(), Refusal>, Option<LockHolder>), Refusal> {
    let ranges = Vec::from_iter(elements.iter().map(|lock| (lock.offset, lock.length)));
    let server = Arc::clone(&ctx.server);
    let kernel = KernelLocks::begin(&server, open).await?;
    let holder = kernel.set(&ranges, elements).await;
    let result = match holder.clone() {
        Ok(None | Some(LockHolder::Client)) => {
            // An unlock that this node decides locally wakes only a request that may wait.
            let wanted = (elements.to_vec(), fail_immediately);
            propose_lock(ctx, open, wanted, sequence, fail_immediately).await
        }
        Ok(Some(_)) => Err(Refusal::new(
            NtStatus::LOCK_NOT_GRANTED,
            "the range is locked in the kernel",
        )),
        Err(refusal) => Err(refusal),
    };
    let holder = holder.unwrap_or_default();
    // A POSIX lock may have weakened an older one.
    if result.is_err() || open.is_posix() {
        _ = kernel.set(&ranges, &[]).await;
    }
    if result.is_ok() {
        let lacks_some = &open.optional().lacks_kernel_locks;
        lacks_some.fetch_or(holder.is_some(), Ordering::AcqRel);
        local_programs::after_lock(&server, open);
    }
    Ok((result, holder))
}

/// Unless `waits_here`, an outcome that calls for a wait is LOCK_NOT_GRANTED.
async fn propose_lock(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    (elements, fail_immediately): (Vec<ByteRangeLock>, bool),
    sequence: Option<LockSequence>,
    waits_here: bool,
) -> Result<(), Refusal> {
    let by = ctx.server.store.incarnation();
    let command = || Command::Lock {
        open: open.open_id,
        elements: elements.clone(),
        fail_immediately,
        sequence,
        by,
    };
    // MS-SMB2 3.3.5.10
    // A lock that still waits when its open is closed has nothing left to lock.
    let ended = Some((open.ended.clone(), NtStatus::RANGE_NOT_LOCKED));
    match propose_and_wait_while(ctx, None, command, ended, || waits_here).await? {
        Outcome::LockGranted | Outcome::LockAlreadyDone => Ok(()),
        Outcome::LockConflict { .. } | Outcome::MustWait { .. } => Err(Refusal::new(
            NtStatus::LOCK_NOT_GRANTED,
            "another client has the range",
        )),
        Outcome::Refused(status) => Err(Refusal::new(status, "the records refuse the lock")),
        _ => Err(Refusal::new(
            NtStatus::INTERNAL_ERROR,
            "an outcome that does not belong to a lock",
        )),
    }
}

/// Unlocks range after range up to the first that is wrong.
// MS-SMB2 3.3.5.14.1
// What was unlocked before a wrong element stays unlocked.
async fn unlock(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    list: &[LockElement],
    sequence: Option<LockSequence>,
) -> Result<(), Refusal> {
    let good = list
        .iter()
        .take_while(|element| kind(element.flags) == Kind::Unlock)
        .count();
    let ranges: Vec<(u64, u64)> = list
        .iter()
        .take(good)
        .map(|element| (element.offset, element.length))
        .collect();
    let all = good == list.len();
    let by = ctx.server.store.incarnation();
    let kernel = match KernelLocks::are_used(open) {
        true => Some(KernelLocks::begin(&ctx.server, open).await?),
        false => None,
    };
    let command = Command::Unlock {
        open: open.open_id,
        ranges: ranges.clone(),
        sequence: sequence.filter(|_| all),
        by,
    };
    let outcome = ctx.server.propose(command).await?;
    if let Some(kernel) = kernel {
        kernel.set(&ranges, &[]).await?;
    }
    match outcome {
        Outcome::Done | Outcome::LockAlreadyDone if all => Ok(()),
        Outcome::Done | Outcome::LockAlreadyDone => Err(Refusal::invalid(
            "something else than an unlock in a list of unlocks",
        )),
        Outcome::Refused(status) => Err(Refusal::new(status, "the records refuse the unlock")),
        _ => Err(Refusal::new(
            NtStatus::INTERNAL_ERROR,
            "an outcome that does not belong to an unlock",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // MS-SMB2 2.2.26.1
    #[test]
    fn flags_of_an_element() {
        for (flags, expected) in [
            (
                0x01,
                Kind::Lock {
                    exclusive: false,
                    fail_immediately: false,
                },
            ),
            (
                0x02,
                Kind::Lock {
                    exclusive: true,
                    fail_immediately: false,
                },
            ),
            (
                0x11,
                Kind::Lock {
                    exclusive: false,
                    fail_immediately: true,
                },
            ),
            (
                0x12,
                Kind::Lock {
                    exclusive: true,
                    fail_immediately: true,
                },
            ),
            (0x04, Kind::Unlock),
            (0x14, Kind::Invalid),
            (0x00, Kind::Invalid),
            (0x03, Kind::Invalid),
            (0x06, Kind::Invalid),
            (0x22, Kind::Invalid),
        ] {
            assert_eq!(kind(LockFlags(flags)), expected, "{flags:#x}");
        }
    }
}
