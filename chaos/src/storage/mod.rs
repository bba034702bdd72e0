//! `chaos storage`: the real program on storage that holds, fails, shortens and forgets calls.
//!
//! `matrix` has the rows. The storage is `cache`, `volume`, `faults`, `fuse`, `mounts` and
//! `journals`, from the bottom up. The clients are `handle`, `request` and `writer`. `run` takes one
//! cluster through one scenario, with `nodes` and `departure`, in a process and in namespaces of its
//! own.

mod args;
mod cache;
mod coverage;
mod departure;
mod faults;
#[cfg(test)]
mod folded_names;
mod fuse;
mod handle;
mod journals;
mod locks;
mod matrix;
mod mounts;
mod nodes;
mod report;
mod request;
mod run;
#[cfg(test)]
mod value_moves;
mod volume;
mod writer;

use std::time::Instant;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;

pub use args::StorageArgs;
use matrix::Run;
pub use matrix::{Departure, Operation};
use report::{Cell, Findings, Verdict};

/// How often an untested cell is run. A loss is never tried again.
const TRIES_MAX: usize = 3;

/// Runs the selected cells, prints their results, and tells whether all have passed.
///
/// # Errors
/// The filters select nothing, or this machine cannot run the judge.
pub async fn storage(args: &StorageArgs) -> anyhow::Result<bool> {
    if let (Some(file), Some(directory)) = (&args.run_file, &args.inside) {
        let run = serde_json::from_slice(&std::fs::read(file)?)?;
        let findings = run::run(args, &run, directory).await?;
        std::fs::write(file, serde_json::to_vec(&findings)?)?;
        return Ok(true);
    }
    let runs = args.runs();
    ensure!(
        !runs.is_empty(),
        "these rows have no cell in common: remove a filter"
    );
    let program = args
        .holdfast
        .clone()
        .map_or_else(crate::cluster::program_beside_us, Ok)?;
    ensure!(
        program.is_file(),
        "{} is not a program: check --holdfast",
        program.display()
    );
    ensure!(
        rustix::process::geteuid().is_root(),
        "the judge mounts file systems: run it as root"
    );
    let (total, began, mut verdicts) = (runs.len(), Instant::now(), Vec::new());
    let cells: usize = runs.iter().map(|run| run.loads.len()).sum();
    eprintln!("{cells} cells on {total} clusters of {}", program.display());
    let mut results = futures::stream::iter(runs)
        .map(|run| judge(args, run))
        .buffer_unordered(args.jobs.into())
        .enumerate();
    while let Some((index, cells)) = results.next().await {
        for cell in cells? {
            if args.json {
                println!("{}", serde_json::to_string(&cell)?);
            } else {
                println!("{cell}");
            }
            verdicts.push(cell.verdict);
        }
        eprintln!(
            "{} of {total} clusters done after {} s",
            index + 1,
            began.elapsed().as_secs()
        );
    }
    let [passed, lost, untested] =
        [Verdict::Passed, Verdict::Lost, Verdict::Untested].map(|wanted| {
            verdicts
                .iter()
                .filter(|verdict| **verdict == wanted)
                .count()
        });
    if !args.json {
        println!("{cells} cells: {passed} passed, {lost} lost data, {untested} untested");
    }
    Ok(passed == cells)
}

/// Judges the cells of a run. One writer's stall can keep another writer from the storage, so
/// untested cells run again without the others.
async fn judge(args: &StorageArgs, mut run: Run) -> anyhow::Result<Vec<Cell>> {
    let (scenario, mut cells) = (run.scenario, Vec::new());
    for tries in 1..=TRIES_MAX {
        let all = in_namespaces(&run).await?;
        let mut reason = None;
        for (load, findings) in std::mem::take(&mut run.loads).into_iter().zip(all) {
            let verdict = findings.verdict();
            if verdict == Verdict::Untested && tries < TRIES_MAX {
                run.loads.push(load);
                reason = reason.or(findings.error);
            } else {
                let replay = args.replay(scenario, load);
                cells.push(Cell {
                    scenario,
                    load,
                    verdict,
                    findings,
                    tries,
                    replay,
                });
            }
        }
        if run.loads.is_empty() {
            break;
        }
        let reason = reason.as_deref().unwrap_or("the fault was never hit");
        eprintln!("{scenario}: {} cells run again: {reason}", run.loads.len());
    }
    Ok(cells)
}

async fn in_namespaces(run: &Run) -> anyhow::Result<Vec<Findings>> {
    let file = tempfile::NamedTempFile::new().context("no temporary file")?;
    std::fs::write(&file, serde_json::to_vec(run)?)?;
    let arguments = std::env::args_os()
        .skip(1)
        .chain(["--run-file".into(), file.path().into()]);
    let has_run = crate::clusterfs::enter(&std::env::current_exe()?, arguments).await?;
    ensure!(has_run, "{}: the storage could not be set up", run.scenario);
    Ok(serde_json::from_slice(&std::fs::read(&file)?)?)
}
