//! The speed of one virtual disk before and after its machine loses power.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;

use super::lab::{Lab, Storage};
use crate::client::{Mount, OpenPlan, PersistentFile};
use crate::delay::Delay;
use crate::rng::Rng;

const REQUEST_BYTES: usize = 8 << 10;
const DEPTH: u64 = 32;
const ROUND: Duration = Duration::from_secs(5);

/// Random writes per second.
async fn rate(file: &PersistentFile, disk_mib: u64, round: u64) -> anyhow::Result<f64> {
    let (began, data) = (Instant::now(), Bytes::from(vec![7; REQUEST_BYTES]));
    let lane = async |number| {
        let (mut random, mut count) = (Rng::new(round * DEPTH + number), 0);
        while began.elapsed() < ROUND {
            let offset = random.next() % (disk_mib << 20) / REQUEST_BYTES as u64;
            file.write(offset * REQUEST_BYTES as u64, data.clone())
                .await?;
            count += 1;
        }
        anyhow::Ok(count)
    };
    let counts: Vec<u32> = try_join_all((0..DEPTH).map(lane)).await?;
    Ok(f64::from(counts.iter().sum::<u32>()) / began.elapsed().as_secs_f64())
}

/// Measures and prints. With a long delay, the rate shows how many requests the storage gets at once.
pub(super) async fn run(
    lab: &Lab,
    storage: Storage,
    delay_ms: u64,
    as_json: bool,
) -> anyhow::Result<()> {
    let disk_mib = if storage.is_emulated() { 32 } else { 256 };
    let mount = Mount::connect_at(lab.mount_options(), 0).await?;
    let file = PersistentFile::open(&mount, OpenPlan::virtual_disk("disk")).await?;
    let data = Bytes::from(vec![1; 1 << 20]);
    for mib in 0..disk_mib {
        file.write(mib << 20, data.clone()).await?;
    }
    let _delay = Delay::start("storage", Duration::from_millis(delay_ms))?;
    let rate = async |round| rate(&file, disk_mib, round).await;
    let before = [rate(0).await?, rate(1).await?];
    lab.run(&["power-off", "1"]).await?;
    file.write(0, data).await?;
    let after = [rate(2).await?, rate(3).await?];
    let best = before.into_iter().fold(0.0, f64::max);
    let at_once = best * Duration::from_millis(delay_ms).as_secs_f64();
    if as_json {
        let all = serde_json::json!({"before": before, "after": after, "at_once": at_once});
        println!("{all}");
    } else {
        println!(
            "8 KiB writes per second at depth {DEPTH}: {before:.0?} before the failover, {after:.0?} after it; at least {at_once:.0} are at the storage at once"
        );
    }
    Ok(())
}
