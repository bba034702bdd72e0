//! The short form of `chaos workload`: real nodes answer as a single server would.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::cluster::ClusterOptions;
use chaos::workload::real::{WorkloadArgs, on_cluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_answer_as_one_server_also_when_one_is_killed() {
    let args = WorkloadArgs {
        from: 1,
        seeds: 6,
        seconds: 2.0,
        feature: Vec::new(),
    };
    let mut reports = Vec::new();
    on_cluster(&ClusterOptions::default(), &args, true, |report| {
        reports.push(report.clone())
    })
    .await
    .unwrap();
    assert_eq!(reports.len(), 6);
    for report in reports {
        assert!(
            report.broken.is_empty(),
            "again with: chaos workload --kill --seeds 1 --from {}\n{report}",
            report.seed
        );
        assert!(report.successes["Open"] > 0, "{report}");
    }
}
