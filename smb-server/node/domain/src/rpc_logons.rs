//! Logons to the RPC services: as slow, as seen and as counted as those over SMB.

use std::{
    fmt::Display,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use persistence::Store;
use persistence_model::Command;
use smb_server::failed_logons::{Claimant, FailedLogons, Logged};
use smb_server::logon_policy::allows_ntlm;
use tokio::{sync::Semaphore, time::Instant};
use witness::{Attempt, LogonWatch};

/// Failures that may be on their way to the records; further ones count for the delays of this node
/// only.
const TO_RECORDS_MAX: usize = 64;

/// Watches the logons of the node's RPC services.
pub struct RpcLogons {
    store: Store,
    failed: Arc<FailedLogons>,
    to_records: Arc<Semaphore>,
}

impl RpcLogons {
    /// Which share their failures with SMB.
    #[must_use]
    pub fn new(store: Store, failed: Arc<FailedLogons>) -> Self {
        Self {
            store,
            failed,
            to_records: Arc::new(Semaphore::new(TO_RECORDS_MAX)),
        }
    }

    fn record_in_background(&self, command: Command) {
        let Ok(permit) = Arc::clone(&self.to_records).try_acquire_owned() else {
            return;
        };
        let store = self.store.clone();
        tokio::spawn(async move {
            if let Err(error) = store.propose(command).await {
                tracing::debug!(%error, "a logon is not counted for lockouts");
            }
            drop(permit);
        });
    }
}

fn claimant(attempt: Attempt<'_>) -> Claimant {
    let address = attempt.peer.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    Claimant::new(attempt.user, address)
}

impl LogonWatch for RpcLogons {
    fn may_try(&self, attempt: Attempt<'_>) -> bool {
        let who = claimant(attempt);
        self.store
            .with_state(|state| allows_ntlm(state, attempt.user, who.address))
            && self.failed.may_try(&who, Instant::now())
    }

    fn ended(&self, attempt: Attempt<'_>, failure: Option<&dyn Display>) {
        let who = claimant(attempt);
        let (counts, record) = self.store.with_state(|state| {
            (
                state.settings().lockout_threshold > 0,
                (!attempt.is_of_domain)
                    .then(|| state.user_by_name(attempt.user).cloned())
                    .flatten(),
            )
        });
        match failure {
            None => {
                self.failed.succeeded(&who, Instant::now());
                if let Some(record) = record.filter(|record| record.failures.count > 0) {
                    self.record_in_background(Command::LogonSucceeded { name: record.name });
                }
            }
            Some(error) => {
                if let Logged::Yes(left_out) = self.failed.failed(&who, Instant::now()) {
                    let (user, address) = (&who.user, who.address);
                    tracing::warn!(?user, %address, because = %error, left_out, "logon to an RPC service refused: repeated failures may be a password-guessing attack");
                }
                if let Some(record) = record.filter(|record| counts && !record.is_locked_out()) {
                    self.record_in_background(Command::LogonFailed { name: record.name });
                }
            }
        }
    }

    fn unjudged(&self, attempt: Attempt<'_>, because: &dyn Display) {
        if let Logged::Yes(left_out) = self.failed.ticket_refused(Instant::now()) {
            let (user, address) = (attempt.user, attempt.peer);
            tracing::warn!(?user, ?address, %because, left_out, "logon to an RPC service refused: no domain controller is available");
        }
    }

    fn unable(&self, peer: Option<IpAddr>, because: &dyn Display, remedy: &str) {
        if let Logged::Yes(left_out) = self.failed.ticket_refused(Instant::now()) {
            tracing::info!(address = ?peer, %because, remedy, left_out, "logon to an RPC service \
                refused: the client's authentication method is not accepted");
        }
    }
}
