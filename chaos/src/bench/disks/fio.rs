//! A row's load by fio, on the mount itself.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tokio::process::Command;

use super::{Kind, Measured, Row, file_name};

pub(super) async fn run(directory: &Path, row: &Row, time: Duration) -> anyhow::Result<Measured> {
    let mut fio = Command::new("fio");
    fio.current_dir(directory)
        .args([
            "--output-format=json",
            "--ioengine=libaio",
            "--direct=1",
            "--sync=dsync",
        ])
        .args([
            "--time_based",
            "--randrepeat=0",
            "--norandommap",
            "--thread",
        ])
        .arg(format!("--runtime={}ms", time.as_millis()));
    for job in row
        .jobs
        .iter()
        .filter(|job| !matches!(job.kind, Kind::Copy | Kind::Trim))
    {
        let (name, is_read) = (file_name(job.file), job.kind == Kind::Read);
        fio.args([format!("--name={name}"), format!("--filename={name}")])
            .arg(if is_read {
                "--rw=randread"
            } else {
                "--rw=randwrite"
            })
            .args([
                format!("--bs={}", job.bytes),
                format!("--iodepth={}", job.depth),
            ]);
    }
    let output = fio.output().await.context("fio is not installed")?;
    anyhow::ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let jobs = report["jobs"].as_array().context("fio reports no jobs")?;
    let counted = || {
        jobs.iter()
            .take(row.counted)
            .flat_map(|job| [&job["read"], &job["write"]])
    };
    // As for the servers: the jobs' requests, over the time until the last of them has ended.
    let requests: f64 = counted()
        .filter_map(|part| part["total_ios"].as_f64())
        .sum();
    let longest_ms = counted()
        .filter_map(|part| part["runtime"].as_f64())
        .fold(1.0, f64::max);
    Ok(Measured {
        rate: requests * 1000.0 / longest_ms,
        cpu_us: 0.0,
    })
}
