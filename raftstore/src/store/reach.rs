//! Which members answer at this moment. Nothing here is remembered, and nothing comes from the log.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::{Core, RaftStore};
use crate::error::{CallError, FindError};
use crate::status::Reach;
use crate::transport::both_ways;
use crate::transport::peers::Lane;
use crate::wire::{Request, Response};

/// Pause before a member is asked again whose connection has just ended.
const AGAIN_PAUSE: Duration = Duration::from_millis(10);

impl RaftStore {
    /// Asks a member for an answer. Returns at once when its process does not run, at the
    /// latest after `timeout`.
    pub async fn reach(&self, node: u64, timeout: Duration) -> Reach {
        self.core.reach_member(node, timeout).await
    }

    /// Connects to where a node that wants to join says that it listens, and looks whether it is
    /// there: it shows this mark. Five seconds at most.
    pub async fn finds(&self, address: &str, mark: [u8; 16]) -> Result<(), FindError> {
        both_ways::finds(&*self.core.config.environment.network, address, mark).await
    }
}

impl Core {
    pub(crate) async fn reach_member(&self, node: u64, timeout: Duration) -> Reach {
        if node == self.node_id {
            return Reach::Answers {
                in_doubt: self.report().in_doubt,
            };
        }
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            return match self
                .peers
                .request(node, Lane::Requests, &Request::Standing, left)
                .await
            {
                Ok(Response::Standing { in_doubt, .. }) => Reach::Answers { in_doubt },
                Ok(_) => Reach::Answers { in_doubt: false },
                // The connection was an old one; a new one shows whether the process runs.
                Err(CallError::Lost { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(AGAIN_PAUSE).await;
                    continue;
                }
                Err(CallError::Refused { .. }) => Reach::Refused,
                Err(CallError::Timeout { .. } | CallError::Lost { .. }) => Reach::Silent,
                Err(CallError::Remote { because, .. } | CallError::Unreachable { because, .. }) => {
                    Reach::Unreachable(because)
                }
                Err(err @ (CallError::UnknownNode { .. } | CallError::TooLarge { .. })) => {
                    Reach::Unreachable(err.to_string())
                }
            };
        }
    }

    /// Checks that more than half of these voters answer, and returns as soon as that is certain.
    /// Otherwise: how many do.
    pub(crate) async fn majority_answers(
        &self,
        voters: &BTreeSet<u64>,
        timeout: Duration,
    ) -> Result<(), usize> {
        let mut asked: FuturesUnordered<_> = voters
            .iter()
            .map(|voter| self.reach_member(*voter, timeout))
            .collect();
        let mut answering = 0;
        while answering * 2 <= voters.len() {
            match asked.next().await {
                Some(reach) => answering += usize::from(reach.answers()),
                None => return Err(answering),
            }
        }
        Ok(())
    }
}
