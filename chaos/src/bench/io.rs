//! Small reads and writes through SMB: what a request costs whose data is in the page cache. Two
//! programs are measured in turns.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use serde_json::json;
use tokio::task::JoinSet;

use super::opens::tree;
use super::printer::Printer;
use super::trouble::target;
use super::{Scale, Section};
use crate::client::{OpenPlan, Tree, Try};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};

/// Bytes of a request.
const BYTES: usize = 4096;
/// Blocks of the file.
const BLOCKS: u64 = 256;
/// Requests under way at one time.
const UNDER_WAY: [usize; 2] = [1, 32];

/// A kind of request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
}

/// Measures and prints; `against` is another build of the program.
pub(crate) async fn io(
    printer: Printer,
    scale: &Scale,
    options: &ClusterOptions,
    against: Option<PathBuf>,
) -> anyhow::Result<()> {
    printer.section(
        Section::Io,
        &["4 KiB in the page cache of one node, plain share, one connection; requests per second, in turns with another build"],
    );
    let own = ClusterOptions {
        nodes: 1,
        ..options.clone()
    };
    let other = against.map(|program| ClusterOptions {
        program: Some(program),
        ..own.clone()
    });
    let builds: Vec<(&str, ClusterOptions)> = std::iter::once(("this", own))
        .chain(other.map(|other| ("other", other)))
        .collect();
    let mut rates = vec![Vec::new(); builds.len() * UNDER_WAY.len() * 2];
    for _ in 0..scale.rounds {
        for (at, (_, options)) in builds.iter().enumerate() {
            let cluster = Cluster::start_signing(options).await?;
            let tree = tree(&super::Target {
                share: PLAIN_SHARE.to_owned(),
                ..target(&cluster, 0)
            })
            .await?;
            let mut row = at * UNDER_WAY.len() * 2;
            for kind in [Kind::Read, Kind::Write] {
                for under_way in UNDER_WAY {
                    rates[row].push(
                        rate(
                            &tree,
                            kind,
                            under_way,
                            Duration::from_secs_f64(scale.seconds),
                        )
                        .await?,
                    );
                    row += 1;
                }
            }
            cluster.stop().await?;
        }
    }
    let mut rates = rates.into_iter();
    for (build, _) in &builds {
        for kind in ["READ", "WRITE"] {
            for under_way in UNDER_WAY {
                let mut rounds = rates.next().context("a row for each")?;
                rounds.sort_by(f64::total_cmp);
                let median = rounds.get(rounds.len() / 2).copied().unwrap_or_default();
                let text = format!(
                    "{kind:<5} {under_way:>2} under way, {build:<5} build  {median:>8.0} /s   rounds {rounds:.0?}"
                );
                let values = json!({"what": kind, "under_way": under_way, "build": build, "per_second": median, "rounds": rounds});
                printer.row(Section::Io, &text, values);
            }
        }
    }
    Ok(())
}

/// Requests per second.
async fn rate(tree: &Tree, kind: Kind, under_way: usize, time: Duration) -> anyhow::Result<f64> {
    let file_id = tree
        .create(&OpenPlan::read_write("small.bin").request(), Try::default())
        .await?
        .file_id;
    tree.write(
        file_id,
        0,
        vec![7; BYTES * usize::try_from(BLOCKS)?].into(),
        Try::default(),
    )
    .await?;
    let (done, data) = (Arc::new(AtomicU64::new(0)), Bytes::from(vec![8; BYTES]));
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for _ in 0..under_way {
        let (tree, done, data) = (tree.clone(), Arc::clone(&done), data.clone());
        tasks.spawn(async move {
            while began.elapsed() < time {
                let offset = done.fetch_add(1, Ordering::Relaxed) % BLOCKS * BYTES as u64;
                match kind {
                    Kind::Read => drop(
                        tree.read(file_id, offset, u32::try_from(BYTES)?, Try::default())
                            .await?,
                    ),
                    Kind::Write => {
                        tree.write(file_id, offset, data.clone(), Try::default())
                            .await?
                    }
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    #[expect(clippy::cast_precision_loss, reason = "a rate")]
    let rate = done.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64();
    tree.close(file_id, Try::default()).await?;
    Ok(rate)
}
