//! The command line of `chaos storage`, and the runs that it selects.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::matrix::{Answer, Departure, FileSystem, Load, Operation, Run, Scenario, Target, name};

/// `chaos storage`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Each filter takes a list with commas; without it, all its rows run. Needs root.\n\
    Exit code 0: all cells passed. 1: a cell lost data, or was not tested. 70: the judge cannot run."
)]
pub struct StorageArgs {
    /// The program under test; default: the one beside this
    #[arg(long, value_name = "PATH")]
    pub(super) holdfast: Option<PathBuf>,
    /// Only these file systems
    #[arg(long, value_delimiter = ',')]
    on: Vec<FileSystem>,
    /// Only these ways to change data
    #[arg(long, value_delimiter = ',')]
    write: Vec<Operation>,
    /// Requests in flight on each file
    #[arg(long, value_delimiter = ',', default_value = "1,32", value_parser = clap::value_parser!(u16).range(1..=32))]
    depth: Vec<u16>,
    /// Only these answers of the storage
    #[arg(long, value_delimiter = ',')]
    answer: Vec<Answer>,
    /// Only these ways in which the handle leaves its node
    #[arg(long, value_delimiter = ',')]
    leave: Vec<Departure>,
    /// Selects the calls that fail, and the node: a follower if odd, the leader if even
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// How long a late call is held if its handle does not move
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub(super) hold: u64,
    /// Configure no fence: the files of a silent node then wait for its return
    #[arg(long)]
    pub(super) no_fence: bool,
    /// Start a cluster for each cell, so that no writer's sync or stall helps another writer
    #[arg(long)]
    alone: bool,
    /// Clusters that run at the same time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) jobs: u8,
    /// Keep the nodes' log messages in this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) logs: Option<PathBuf>,
    /// Print a JSON line for each cell
    #[arg(long)]
    pub(super) json: bool,
    /// The file that names one run, and then gets its results.
    #[arg(long, hide = true, requires = "inside")]
    pub(super) run_file: Option<PathBuf>,
    /// The directory of that run, in its namespaces.
    #[arg(long, hide = true, requires = "run_file")]
    pub(super) inside: Option<PathBuf>,
}

impl StorageArgs {
    pub(super) fn runs(&self) -> Vec<Run> {
        let mut runs = Vec::new();
        for &leave in selected(&self.leave) {
            for &answer in selected(&self.answer) {
                for &on in selected(&self.on) {
                    self.add_runs(Scenario { on, answer, leave }, &mut runs);
                }
            }
        }
        runs
    }

    fn add_runs(&self, scenario: Scenario, runs: &mut Vec<Run>) {
        for target in [Target::Files, Target::DeviceData, Target::WholeDevice] {
            let loads: Vec<Load> = selected(&self.write)
                .iter()
                .filter(|write| scenario.target(**write) == Some(target))
                .flat_map(|&write| self.depth.iter().map(move |&depth| Load { write, depth }))
                .collect();
            let groups = loads.chunks(if self.alone { 1 } else { usize::MAX });
            runs.extend(groups.map(|loads| Run {
                scenario,
                target,
                loads: loads.to_vec(),
            }));
        }
    }

    /// The command that runs one cell again.
    pub(super) fn replay(&self, scenario: Scenario, load: Load) -> String {
        let mut line = format!(
            "chaos storage --on {} --answer {} --leave {} --write {} --depth {} --seed {}",
            name(&scenario.on),
            name(&scenario.answer),
            name(&scenario.leave),
            name(&load.write),
            load.depth,
            self.seed,
        );
        if scenario.answer.holds() {
            line += &format!(" --hold {}", self.hold);
        }
        if self.no_fence {
            line += " --no-fence";
        }
        if let Some(program) = &self.holdfast {
            line += &format!(" --holdfast {}", program.display());
        }
        line
    }
}

fn selected<T: ValueEnum>(filter: &[T]) -> &[T] {
    if filter.is_empty() {
        T::value_variants()
    } else {
        filter
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn each_operation_meets_each_departure_with_a_late_and_a_failed_call() {
        for answer in ["late", "eio"] {
            let runs = parse(&format!("chaos storage --answer {answer}")).runs();
            for &leave in Departure::value_variants() {
                for &write in Operation::value_variants() {
                    let mut runs = runs.iter().filter(|run| run.scenario.leave == leave);
                    let exists = runs.any(|run| run.loads.contains(&Load { write, depth: 32 }));
                    let stops_xfs = write == Operation::Clone && answer == "eio";
                    assert!(exists || stops_xfs, "{answer} {leave:?} {write:?}");
                }
            }
        }
    }

    #[test]
    fn a_replay_line_selects_exactly_its_cell() {
        let all = parse("chaos storage --leave sigterm --seed 8 --no-fence");
        for run in all.runs() {
            let again = parse(&all.replay(run.scenario, run.loads[1]));
            let [only] = again.runs().try_into().unwrap();
            assert_eq!(
                (only.scenario, only.loads),
                (run.scenario, vec![run.loads[1]])
            );
            assert_eq!((again.seed, again.no_fence), (8, true));
        }
    }

    fn parse(line: &str) -> StorageArgs {
        match Cli::parse_from(line.split(' ')).command {
            Command::Storage(args) => args,
            other => panic!("{other:?}"),
        }
    }
}
