//! The file audit log of all simulated nodes, which must have an event for each acknowledged change.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use smb_server::file_audit::{FileAuditLog, FileEvent, Operation};

use crate::workload::{Feature, Workload};

/// The operation of each event.
#[derive(Debug, Default)]
pub(super) struct Trail(Mutex<Vec<Operation>>);

impl FileAuditLog for Trail {
    fn is_accepting(&self) -> bool {
        true
    }

    fn problem(&self) -> Option<String> {
        None
    }

    fn record(&self, event: FileEvent) {
        self.0.lock().push(event.operation);
    }

    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()> {
        self.record(event);
        Box::pin(std::future::ready(()))
    }
}

impl Trail {
    /// The kinds of requests that have succeeded more often than the log shows.
    pub(super) fn gaps(&self, workload: &Workload) -> Vec<String> {
        let opens = [Operation::Open, Operation::Create, Operation::Overwrite];
        let kinds: [(&str, &[Operation]); 6] = [
            ("Open", &opens),
            ("Rename", &[Operation::Rename]),
            ("Link", &[Operation::Link]),
            ("Delete", &[Operation::Delete]),
            ("SetSecurity", &[Operation::Permissions]),
            ("SetSparse", &[Operation::SetAttributes]),
        ];
        let (events, successes) = (self.0.lock(), workload.successes());
        let gap = |(kind, operations): (&str, &[Operation])| {
            let logged = events.iter().filter(|event| operations.contains(event));
            let (logged, done) = (logged.count() as u64, *successes.get(kind)?);
            (workload.has(Feature::ShareOptions) && logged < done)
                .then(|| format!("the audit log has {logged} of {done} requests {kind}"))
        };
        kinds.into_iter().filter_map(gap).collect()
    }
}
