//! The workload of `chaos workload` on the machines' shared storage.

use std::net::SocketAddr;

use super::lab::{self, Lab, NODES};
use crate::client::ClientIdentity;
use crate::workload::Feature;
use crate::workload::real::{self, Installation, WorkloadArgs};

/// Where the machines mount the storage.
const MOUNT: &str = "/srv/shared";

struct Machines<'a>(&'a Lab);

impl Installation for Machines<'_> {
    fn root(&self) -> &str {
        MOUNT
    }

    fn is_local(&self) -> bool {
        false
    }

    fn nodes(&self) -> Vec<SocketAddr> {
        lab::endpoints().iter().map(|node| node.smb).collect()
    }

    fn identity(&self) -> ClientIdentity {
        self.0.identity()
    }

    async fn shell(&self, command: &str) -> anyhow::Result<()> {
        self.0.run(&["at", "1", command]).await.map(drop)
    }

    async fn holdfast(&self, seed: u64, words: &str) -> anyhow::Result<String> {
        let machine = ((real::victim(seed) + 1) % NODES + 1).to_string();
        let command = format!("set -f; holdfast {words}");
        self.0.run(&["at", &machine, &command]).await
    }
}

/// Makes the runs and prints each; tells whether all were good.
pub(super) async fn run(
    lab: &Lab,
    (from, seeds): (u64, u64),
    features: &[Feature],
    as_json: bool,
) -> anyhow::Result<bool> {
    let args = WorkloadArgs {
        from,
        seeds,
        seconds: 9.0,
        feature: features.to_vec(),
    };
    let mut is_good = true;
    for seed in from..from + seeds {
        let victim = (real::victim(seed) + 1).to_string();
        let power_loss = async {
            lab.run(&["power-off", &victim]).await?;
            lab.run(&["recover", &victim]).await.map(drop)
        };
        let fault = seed.is_multiple_of(2).then_some(power_loss);
        let report = real::run(&args, seed, &Machines(lab), fault).await?;
        is_good &= report.broken.is_empty();
        if as_json {
            println!("{}", serde_json::json!(report));
        } else {
            println!("{report}");
        }
    }
    Ok(is_good)
}
