//! Reads the audit log of another node.

use admin_api::audit::Entry;
use holdfast_base::peers::{self, PagedCall, PeerCall};
use serde::{Deserialize, Serialize};

use super::AuditLog;

/// Audit entries, the newest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditPage {
    entries: Vec<Entry>,
    /// Older entries exist.
    more: bool,
}

/// Fetches the newest audit entries.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadAudit {
    /// Only entries with a lower number.
    pub before: Option<u64>,
    /// At most this many entries.
    pub limit: usize,
}

impl PeerCall for ReadAudit {
    const NAME: &str = "audit";
    type Reply = AuditPage;
}

impl PagedCall for ReadAudit {
    type Item = Entry;

    fn follow(
        &self,
        page: Self::Reply,
        items: &mut Vec<Entry>,
    ) -> Result<Option<Self>, &'static str> {
        let before = page
            .entries
            .last()
            .filter(|_| page.more)
            .map(|last| last.number);
        items.extend(page.entries);
        items.truncate(self.limit);
        let limit = self.limit - items.len();
        Ok((before.is_some() && limit > 0).then_some(Self { before, limit }))
    }
}

impl ReadAudit {
    /// Reads the page from this node's log. None: the log cannot be read.
    pub async fn answer(self, log: &AuditLog) -> Option<AuditPage> {
        let (entries, more) = peers::first_page(log.read(self.before, self.limit).await.ok()?);
        Some(AuditPage { entries, more })
    }
}
