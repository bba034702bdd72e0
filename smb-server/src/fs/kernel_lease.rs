//! Waits for the end of a kernel lease that is in the way of an open: that of a local program, or
//! with `shared-use` the one behind a client's SMB lease.

use std::time::Duration;

use smb_backend::BackendError;
use smb_types::NtStatus;

use super::Caller;
use crate::error::Refusal;

/// How long a request waits for a program of this machine that caches the file, as an NFS server
/// does for its clients. The kernel takes the file from it after 45 s
/// (/proc/sys/fs/lease-break-time).
const PROGRAM_WAIT: Duration = Duration::from_secs(50);
/// After this time the client hears that its request is pending.
const PROGRAM_WAIT_SHORT: Duration = Duration::from_millis(500);
/// First and longest pause between two tries.
const PROGRAM_PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(250));

/// Repeats `open` until no lease is in its way. The first try begins the break.
///
/// # Errors
/// What the file system says; CANCELLED; SHARING_VIOLATION when the lease does not end.
pub(super) async fn when_free<T>(
    caller: &mut dyn Caller,
    open: impl Fn() -> Result<T, BackendError>,
) -> Result<T, Refusal> {
    let mut since = None;
    let (mut pause, longest) = PROGRAM_PAUSES;
    loop {
        let error = match open() {
            Err(error) if error.is_in_use() => error,
            done => return Ok(done?),
        };
        let waited = since
            .get_or_insert_with(tokio::time::Instant::now)
            .elapsed();
        if waited >= PROGRAM_WAIT {
            return Err(error.into());
        }
        if waited >= PROGRAM_WAIT_SHORT {
            caller.begin_wait().await?;
        }
        let cancelled = caller.cancelled();
        tokio::select! {
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = tokio::time::sleep(pause) => pause = (2 * pause).min(longest),
        }
    }
}
