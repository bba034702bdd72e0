//! The faults of a failover storage, one after the other, under disks that stay open all the time.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::disk::Disks;
use super::lab::{Lab, PATIENCE};
use super::{Fault, MachinesArgs, Row, word};
use crate::client::{Mount, Timeline};
use crate::failover::run::wait;

/// Makes one fault at the owner, waits until every disk is written again, and ends the fault.
async fn fail_over(lab: &Lab, disks: &Disks, number: usize, row: &mut Row) -> anyhow::Result<()> {
    let owner = (lab.victim(number).await? + 1).to_string();
    let is_leader = lab.run(&["is-leader", &owner]).await?.trim() == "true";
    let (name, writes) = (word(&row.fault), disks.writes());
    let began = Instant::now();
    lab.run(&["fault", &name, &owner, &number.to_string()])
        .await?;
    let made = Instant::now();
    let is_written = || {
        let waiting = Vec::from_iter(disks.all.iter().filter(|it| !it.has_worked_since(made)));
        waiting.iter().for_each(|disk| disk.wake());
        waiting.is_empty() || !disks.errors().is_empty()
    };
    wait(PATIENCE, is_written).await.context("the disks")?;
    let waits = disks.all.iter().map(|disk| disk.first_write(began));
    let first_write = waits.max().unwrap_or(Duration::ZERO);
    row.first_write_s.push(first_write.as_secs_f64());
    row.hit_leader.push(is_leader);
    let ended = Instant::now();
    lab.run(&["repair"]).await?;
    row.back_s = row.back_s.max(ended.elapsed().as_secs_f64());
    row.blocks += disks.writes() - writes;
    eprintln!(
        "run {number}: {name} at server {owner}: written after {first_write:.1?}, a standby {:.1?} later",
        ended.elapsed()
    );
    let errors = disks.errors();
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(())
}

/// Reads everything back, and checks the file system. Returns what there is to tell.
async fn check(lab: &Lab, disks: &mut Disks) -> anyhow::Result<Vec<String>> {
    let errors = disks.finish(lab).await?;
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("; "));
    let local_writes = lab.run(&["check", "local_writes"]).await?;
    let steps = lab.run(&["step-times"]).await?;
    lab.run(&["check", "file_system"]).await?;
    Ok(vec![
        format!("median of each step: {}", steps.trim()),
        format!(
            "all {} local writes of both servers are there, and the file system is clean",
            local_writes.trim()
        ),
    ])
}

/// Makes the faults in turn, until the first failure. The last row has the final checks.
pub(super) async fn run(
    lab: &Lab,
    args: &MachinesArgs,
    faults: &[Fault],
) -> anyhow::Result<Vec<Row>> {
    let host = Mount::connect(lab.mount_options(), 0, Timeline::default()).await?;
    let mut disks = Disks::start(lab, &[host], "vm", lab.disks.max(1)).await?;
    disks.grow().await?;
    let mut rows = Vec::from_iter(faults.iter().copied().map(Row::new));
    for number in args.first_run..args.first_run + args.runs {
        for row in &mut rows {
            if let Err(error) = fail_over(lab, &disks, number, row).await {
                row.failures.push(format!("run {number}: {error:#}"));
                return Ok(rows);
            }
        }
    }
    let last = rows.last_mut().context("no fault is named")?;
    match check(lab, &mut disks).await {
        Ok(notes) => last.notes = notes,
        Err(error) => last.failures.push(format!("at the end: {error:#}")),
    }
    Ok(rows)
}
