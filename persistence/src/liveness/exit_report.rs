//! Reports the exit of a node's process to the other members, from a process that outlives it.
//!
//! Knows nothing of how an exit is observed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use persistence_model::Incarnation;
use raftstore::pki::{NodeIdentity, PkiError};
use raftstore::{CallError, Messenger};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::peer::codec;
use crate::peer::rpc::{Answer, Call};

/// Shortest pause between two reports to one member, which may be about to lead.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// Where silence counts as death, a missing report costs only a lease. It is given up after this
/// time.
const UNFENCED_MAX: Duration = Duration::from_secs(10);

/// Everything that another process needs to report this one's exit. Contains the node's key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExitReport {
    pub(crate) identity: NodeIdentity,
    pub(crate) incarnation: Incarnation,
    /// The addresses of the other members.
    pub(crate) members: BTreeMap<u64, String>,
    pub(crate) lease: Duration,
    /// Without the report, the machine would be fenced, or its files blocked.
    pub(crate) is_needed: bool,
}

/// Sends an [`ExitReport`].
pub struct ExitReporter {
    report: ExitReport,
    messenger: Messenger,
}

impl ExitReporter {
    /// Prepares the report. Sends nothing yet.
    pub fn new(report: ExitReport) -> Result<Self, PkiError> {
        let messenger = Messenger::with_versions(
            report.identity.clone(),
            &report.members,
            crate::config::VERSIONS,
        )?;
        Ok(Self { report, messenger })
    }

    /// How often [`Self::exiting`] must be called while an exit is in progress.
    #[must_use]
    pub fn period(&self) -> Duration {
        self.report.lease / 4
    }

    /// Reports that the process is exiting, and that its I/O may still reach the storage.
    pub async fn exiting(&self) {
        let incarnation = self.report.incarnation;
        let call = Call::MayWrite { incarnation };
        join_all((self.report.members.keys()).map(|member| self.call(*member, &call))).await;
    }

    /// Reports [`crate::Evidence::ProcessExited`], for which the caller vouches. Unless silence
    /// counts as death, returns only when the incarnation has ended, however long the cluster lacks
    /// a quorum.
    pub async fn exited(&self) {
        let members = self.report.members.keys();
        let mut reports: FuturesUnordered<_> = members.map(|id| self.exited_to(*id)).collect();
        while reports.next().await == Some(false) {}
    }

    /// Returns true when the member knows that the incarnation has ended.
    async fn exited_to(&self, member: u64) -> bool {
        let (incarnation, began) = (self.report.incarnation, Instant::now());
        loop {
            match self.call(member, &Call::Exited { incarnation }).await {
                Ok(Answer::Over) => return true,
                _ if self.report.is_needed => {}
                Err(CallError::Refused { .. }) => return false,
                _ if began.elapsed() > UNFENCED_MAX => return false,
                _ => {}
            }
            sleep((began.elapsed() / 16).max(PAUSE_MIN).min(self.period())).await;
        }
    }

    async fn call(&self, member: u64, call: &Call) -> Result<Answer, CallError> {
        let (payload, timeout) = (codec::encode(call), self.report.lease);
        let answer = self.messenger.call(member, payload, timeout).await?;
        Ok(codec::decode(&answer).unwrap_or(Answer::Nonsense))
    }
}
