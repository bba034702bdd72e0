//! The workload of `chaos workload` on the machines' shared storage.

use std::net::SocketAddr;

use super::lab::{self, Lab, NODES};
use crate::workload::Feature;
use crate::workload::real::{self, WorkloadArgs};

/// Where the machines mount the storage.
const MOUNT: &str = "/srv/shared";

/// Makes the runs and prints each; tells whether all were good.
pub(super) async fn run(
    lab: &Lab,
    seeds: u64,
    features: &[Feature],
    as_json: bool,
) -> anyhow::Result<bool> {
    let args = WorkloadArgs {
        from: 1,
        seeds,
        seconds: 9.0,
        feature: features.to_vec(),
    };
    let mut is_good = true;
    for seed in 1..=seeds {
        lab.run(&["at", "1", &real::prepare_command(MOUNT)]).await?;
        for share in real::shares(MOUNT).iter().filter(|_| seed == 1) {
            // Other shares may lose what was not flushed when a machine loses power.
            lab.run(&["at", "1", &format!("holdfast share add {share},ca")])
                .await?;
        }
        for line in args.share_options(seed) {
            lab.run(&["at", "1", &format!("set -f; holdfast {line}")])
                .await?;
        }
        let addresses: Vec<SocketAddr> = lab::endpoints().iter().map(|node| node.smb).collect();
        let victim = (seed / 2 % NODES as u64 + 1).to_string();
        let power_loss = async {
            lab.run(&["power-off", &victim]).await?;
            lab.run(&["recover", &victim]).await.map(drop)
        };
        let fault = seed.is_multiple_of(2).then_some(power_loss);
        let report = real::run(&args, seed, (addresses, || lab.identity()), fault).await?;
        is_good &= report.broken.is_empty();
        if as_json {
            println!("{}", serde_json::json!(report));
        } else {
            println!("{report}");
        }
    }
    Ok(is_good)
}
