//! The calls that fetch what another node has observed.

use admin_api::{
    failovers::FailoverView,
    load::{LoadSample, LoadView},
    nodes::NodeCondition,
    top::{TopOrder, TopView},
};
use holdfast_base::peers::{PagedCall, PeerCall};
use serde::{Deserialize, Serialize};

/// Samples in one page.
const PAGE_SAMPLES: usize = 120;

/// Fetches a node's status.
#[derive(Debug, Serialize, Deserialize)]
pub struct Condition;

impl PeerCall for Condition {
    const NAME: &str = "condition";
    type Reply = NodeCondition;
}

/// Fetches the failovers as a node has seen them.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failovers;

impl PeerCall for Failovers {
    const NAME: &str = "failovers";
    type Reply = Vec<FailoverView>;
}

/// Fetches a node's busiest or slowest files, clients and users.
#[derive(Debug, Serialize, Deserialize)]
pub struct Top(pub TopOrder);

impl PeerCall for Top {
    const NAME: &str = "top";
    type Reply = TopView;
}

/// Fetches a node's load samples.
#[derive(Debug, Serialize, Deserialize)]
pub struct Load {
    /// Only the samples after this time.
    pub after_unix_s: u64,
}

impl PeerCall for Load {
    const NAME: &str = "load";
    type Reply = Vec<LoadSample>;
}

impl PagedCall for Load {
    type Item = LoadSample;

    fn follow(
        &self,
        page: Self::Reply,
        items: &mut Vec<LoadSample>,
    ) -> Result<Option<Self>, &'static str> {
        items.extend(&page);
        let last = page.last().filter(|_| page.len() >= PAGE_SAMPLES);
        Ok(last.map(|last| Self {
            after_unix_s: last.at_unix_s,
        }))
    }
}

impl Load {
    /// Selects the page from this node's samples.
    pub fn answer(&self, load: LoadView) -> Vec<LoadSample> {
        let later = load
            .samples
            .into_iter()
            .filter(|sample| sample.at_unix_s > self.after_unix_s);
        later.take(PAGE_SAMPLES).collect()
    }
}
