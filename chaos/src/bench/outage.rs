//! From the death of a client's node to its next write at another one, with `ca` on and off.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::json;
use smb_types::ShareAccess;

use super::{Printer, Scale, Section};
use crate::client::{OpenPlan, Session, Tree, Try};
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};
use crate::stats::Samples;

const PAUSE: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) async fn outage(
    printer: Printer,
    scale: &Scale,
    options: &ClusterOptions,
) -> anyhow::Result<()> {
    printer.section(Section::Outage, &["The leader is killed; its client reclaims its handle (ca) or opens the file anew, and writes."]);
    let mut cluster = Cluster::start(options).await?;
    let mut rows = [
        (CA_SHARE, "on", Vec::new()),
        (PLAIN_SHARE, "off", Vec::new()),
    ];
    for _ in 0..scale.deaths_ours {
        for (share, _, times) in &mut rows {
            times.push(once(&mut cluster, share).await?.as_secs_f64() * 1000.0);
        }
    }
    for (_, ca, times) in rows {
        let times = Samples::new(times);
        let (p50, most) = (times.percentile(50), times.percentile(100));
        printer.row(
            Section::Outage,
            &format!("ca {ca:<3}   p50 {p50:.0} ms   at most {most:.0} ms"),
            json!({"ca": ca, "p50_ms": p50, "max_ms": most}),
        );
    }
    cluster.stop().await
}

async fn once(cluster: &mut Cluster, share: &str) -> anyhow::Result<Duration> {
    let (leader, identity) = (
        cluster.leader().await.context("no leader")?,
        cluster.identity(),
    );
    let plan = OpenPlan {
        share_access: ShareAccess::NONE,
        ..OpenPlan::read_write("outage")
    };
    let write_at = async |node: usize, request| {
        let (session, _breaks) =
            Session::connect(cluster.nodes[node % cluster.nodes.len()].smb, &identity, 0).await?;
        let tree = Tree::connect(&session, &cluster.net_name, share).await?;
        let file = tree.create(&request, Try::default()).await?.file_id;
        tree.write(file, 0, "x".into(), Try::default()).await?;
        anyhow::Ok((tree, file))
    };
    let (_lost, file) = write_at(leader, plan.durable_request(true)).await?;
    let again = if share == CA_SHARE {
        plan.reclaim_request(file, None)
    } else {
        plan.request()
    };
    let killed = Instant::now();
    cluster.kill(leader)?;
    let (tree, file) = loop {
        match write_at(leader + 1, again.clone()).await {
            Err(_) if killed.elapsed() < PATIENCE => tokio::time::sleep(PAUSE).await,
            done => break done?,
        }
    };
    let outage = killed.elapsed();
    tree.close(file, Try::default()).await?;
    cluster.restart(leader).await?;
    cluster.wait_ready().await?;
    Ok(outage)
}
