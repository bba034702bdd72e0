//! Simulated clusters: a series of seeds, the same seed twice, and the scenarios that have names.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::{Path, PathBuf};
use std::thread;

use chaos::simulation::table::{Series, Totals, run_series};
use chaos::simulation::{Bug, Program, Report, Run, Scenario};
use smb_server::FileOp;

fn make(run: Run) -> Report {
    thread::spawn(move || run.make()).join().unwrap()
}

fn run(nodes: u64, seed: u64) -> Run {
    Run {
        nodes,
        seed,
        ..Run::default()
    }
}

/// Where the search for a planted bug begins: at a seed that has shown it.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::Refusal | Bug::Rewrite | Bug::JournalRelease | Bug::JournalSize => 1,
        Bug::Address | Bug::SharedLock | Bug::ForgottenLock => 3,
        Bug::ShareMode | Bug::Timeout => 4,
        Bug::UnflushedCommand => 5,
        Bug::Reclaim => 7,
        Bug::DeleteOnClose | Bug::Rename => 10,
        Bug::Break => 14,
        Bug::PosixUnlock => 15,
        Bug::UnflushedConsent => 30,
        Bug::LockReplay => 41,
        Bug::Consent => 55,
        Bug::Cache => 134,
        Bug::WrongFolder => 140,
        Bug::Barrier => 189,
        Bug::AssumeDead => 309,
        Bug::ReplayWaits => 709,
    }
}

/// Forty seeds, or as many as it takes to find a planted bug. `make chaos` runs thousands.
fn series(program: Program, bug: Option<Bug>) -> Totals {
    let series = Series {
        simulated: program,
        bug,
        from: bug.map_or(1, first_seed),
        seeds: if bug.is_some() { 200 } else { 40 },
        nodes: vec![3, 5],
        until_broken: bug.is_some(),
        // The first seed usually shows a planted bug.
        jobs: match bug {
            Some(_) => 1,
            None => thread::available_parallelism().map_or(1, Into::into),
        },
        program: PathBuf::from(env!("CARGO_BIN_EXE_chaos")),
    };
    let totals = run_series(&series, |line| println!("{line}"));
    println!("{}", totals.text());
    for (run, broken) in &totals.failed {
        println!("again with: {}\n  {}", run.command(), broken.join("\n  "));
    }
    totals
}

fn assert_good(totals: &Totals) {
    assert!(
        totals.failed.is_empty(),
        "{} of {} seeds broke a promise; see above for the command that shows it",
        totals.failed.len(),
        totals.runs
    );
    // One run in five of the workload has no faults.
    assert!(5 * totals.counted >= 4 * totals.runs);
    assert!(
        totals.faults.values().sum::<u64>() > 5 * totals.runs,
        "{:?}",
        totals.faults
    );
    assert!(10 * totals.majority_losses > totals.runs && totals.bound > 100 * totals.runs);
}

#[test]
fn forty_seeds_keep_every_promise() {
    let totals = series(Program::Store, None);
    assert_good(&totals);
    for part in ["the log", "the vote", "the state", "a snapshot", "a marker"] {
        let fault = format!("bit rot in {part}");
        assert!(totals.faults.contains_key(&fault), "no {fault}");
    }
}

#[test]
fn forty_seeds_of_the_workload_answer_as_one_server() {
    assert_good(&series(Program::Workload, None));
}

#[test]
fn forty_seeds_of_failover_journals_lose_no_write() {
    assert_good(&series(Program::Journal, None));
}

/// The commands that the SMB server does not propose for a request on a file. Those of failover
/// journals have their own simulation.
const NOT_OF_CLIENTS: &str = "ClusterInit NodeJoin NodeEnd NodeDrain NodeRemove NodeListen Expire \
    DateNote Delegate BringOpens Flush Consented Address Snapshot Shadow Fence ShareAdd ShareChange \
    ShareRemove ShareMove ShareReport ShareOptionSet UserAdd UserMap UserSetPassword UserEnable \
    ShareDefine Volume Configure \
    UserRemove UserUnlock GroupAdd GroupChange GroupRemove GroupMember TokenAdd TokenUse \
    AdminTokenAdd AdminTokenRemove SessionClose OpenClose ClientBlock ClientUnblock ClusterSet \
    DomainSet LogonFailed LogonSucceeded SetOpenClass ClusterKeyCreate ClusterOptionSet \
    Keytab Incident Storage Journal InFolder FlushWithSequences";
/// Commands that need a file system that hangs, a local program, or a client that hangs or loses
/// its last channel at the moment of a break: the tests of `smb-server` cause them.
const NOT_SIMULATED: &str = "ReclaimWaits BreakUndeliverable Freshness";

/// The simulated file system has no reparse points and no checksums, so it refuses these requests.
/// They succeed when the same clients run against real nodes.
const REFUSED_IN_MEMORY: [FileOp; 3] = [
    FileOp::SetReparsePoint,
    FileOp::DeleteReparsePoint,
    FileOp::SetIntegrity,
];

#[test]
fn simulated_clients_cause_every_command_and_file_operation() {
    let source = include_str!("../../persistence/model/src/command/variants.rs");
    let variants = source
        .lines()
        .skip_while(|line| *line != "pub enum Command {");
    let missing: Vec<&str> = variants
        .take_while(|line| *line != "}")
        .filter_map(|line| line.strip_prefix("    ")?.split([' ', '(']).next())
        .filter(|name| name.starts_with(char::is_uppercase))
        .filter(|name| {
            ![NOT_OF_CLIENTS, NOT_SIMULATED]
                .join(" ")
                .split(' ')
                .any(|other| other == *name)
        })
        .collect();
    assert!(
        missing.contains(&"RenameIntent"),
        "the variants were not found"
    );
    let commands = missing
        .into_iter()
        .map(|name| format!("first command {name}"));
    let operations = FileOp::ALL
        .iter()
        .filter(|op| !REFUSED_IN_MEMORY.contains(op))
        .map(|op| format!("first operation {op:?}"));
    let mut missing: Vec<String> = commands.chain(operations).collect();
    // A query of extended attributes seldom meets a file that has some, as it does with seed 55.
    for seed in [55].into_iter().chain(1..=100) {
        let report = make(Run {
            program: Program::Workload,
            keep_trace: true,
            ..run(3, seed)
        });
        missing.retain(|first| !report.lines.iter().any(|line| line.ends_with(first)));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no simulated client causes {missing:?}: add a request to chaos/src/workload");
}

#[test]
fn planted_bugs_are_found() {
    for bug in Bug::ALL {
        let totals = series(bug.program(), Some(bug));
        assert!(!totals.failed.is_empty(), "{bug:?} in {} runs", totals.runs);
        assert!(totals.acknowledged > 0, "{bug:?}: no run has started");
    }
}

/// A node that had applied what a loss of power took from the others answered from it: it said that
/// it had applied what a client had just written, and had applied another entry at that index.
/// Which seeds lose a majority changes with the program.
#[test]
fn runs_that_lose_a_majority_keep_every_promise() {
    let mut runs = (1547..1747).map(|seed| run(3, seed));
    let mut lost = 0;
    while lost < 3 {
        let again = runs.next().expect("some of 200 seeds lose a majority");
        let report = again.make_in_process(Path::new(env!("CARGO_BIN_EXE_chaos")));
        assert!(
            report.broken.is_empty(),
            "again with: {}\n{:#?}",
            again.command(),
            report.broken
        );
        lost += report.majority_losses;
    }
}

/// A node asks for a delegation during an outage, gets no answer, and then has no more clients.
#[test]
fn a_delegation_that_is_granted_late_is_given_back() {
    let late = Run {
        program: Program::Workload,
        ..run(5, 1_001_762)
    };
    let report = late.make_in_process(Path::new(env!("CARGO_BIN_EXE_chaos")));
    assert_eq!(report.broken, [""; 0], "again with: {}", late.command());
}

/// What the command prints that replays a run.
fn replay(run: Run) -> String {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(run.command().split(' ').skip(1));
    let output = command.output().expect("the program runs");
    let trace = String::from_utf8(output.stdout).expect("a trace is text");
    assert!(
        output.status.success(),
        "{}: {}, after {:?}",
        run.command(),
        output.status,
        trace.lines().last()
    );
    trace
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for (nodes, seed, program) in [
        (3, 7, Program::Store),
        (3, 11, Program::Workload),
        (5, 12, Program::Store),
        (5, 13, Program::Workload),
        (3, 14, Program::Workload),
        (3, 15, Program::Journal),
    ] {
        let run = Run {
            program,
            ..run(nodes, seed)
        };
        let (first, second) = (replay(run), replay(run));
        assert!(
            first == second,
            "again with: {}\nfirst difference: {:#?}",
            run.command(),
            first.lines().zip(second.lines()).find(|(a, b)| a != b)
        );
        let lines = first.lines().count();
        assert!(
            lines > 500 && first.contains("trace "),
            "{}: {lines} lines",
            run.command()
        );
        let another = Run {
            seed: seed + 100,
            ..run
        };
        assert_ne!(first, replay(another));
        // A series makes the very run that the command makes again.
        let report = run.make_in_process(Path::new(env!("CARGO_BIN_EXE_chaos")));
        assert!(
            first.contains(&format!("trace {:016x}", report.trace)),
            "again with: {}",
            run.command()
        );
    }
}

#[test]
fn scenarios_keep_every_promise() {
    for scenario in Scenario::ALL.iter().copied() {
        for (nodes, seed) in [(3, 1), (5, 2)] {
            let report = make(Run {
                scenario: Some(scenario),
                keep_trace: true,
                ..run(nodes, seed)
            });
            let tail = report
                .lines
                .iter()
                .rev()
                .take(20)
                .rev()
                .cloned()
                .collect::<Vec<_>>()
                .join("\n");
            assert!(
                report.broken.is_empty(),
                "{scenario:?}, {nodes} nodes, seed {seed}: {:#?}\n{tail}",
                report.broken
            );
            assert!(
                !report.faults.is_empty(),
                "{scenario:?}, {nodes} nodes, seed {seed}: nothing happened"
            );
            let majority = matches!(
                scenario,
                Scenario::AllLosePower | Scenario::MajorityLosesPower | Scenario::FalseFlush
            );
            assert_eq!(
                report.majority_losses > 0,
                majority,
                "{scenario:?}, {nodes} nodes, seed {seed}"
            );
        }
    }
}

/// Seeds that are no multiple of three have a fence.
#[test]
fn no_node_is_fenced_for_an_outage_of_all_links() {
    for (nodes, seed) in [3, 5]
        .into_iter()
        .flat_map(|nodes| [1, 2, 4, 5].map(|seed| (nodes, seed)))
    {
        let report = make(Run {
            program: Program::Workload,
            scenario: Some(Scenario::SwitchOutage),
            keep_trace: true,
            ..run(nodes, seed)
        });
        let fenced = report.lines.iter().find(|line| line.contains(" fences "));
        assert_eq!(fenced, None, "{nodes} nodes, seed {seed}");
        assert_eq!(report.broken, [""; 0], "{nodes} nodes, seed {seed}");
        assert_eq!(report.faults.values().sum::<u64>(), 2);
    }
}

/// A short stall ends no incarnation. After a long stall, the node leaves service by itself.
#[test]
fn no_node_is_fenced_for_a_stalled_disk() {
    for (scenario, faults, incarnations) in
        [(Scenario::DiskStalls, 4, 3), (Scenario::StuckDisk, 2, 5)]
    {
        let run = Run {
            program: Program::Workload,
            scenario: Some(scenario),
            keep_trace: true,
            ..run(3, 1)
        };
        let (report, again) = (make(run), format!("again with: {}", run.command()));
        let count = |text: &str| {
            report
                .lines
                .iter()
                .filter(|line| line.contains(text))
                .count()
        };
        assert_eq!(report.broken, [""; 0], "{again}");
        assert_eq!(count(" fences "), 0, "{again}");
        assert_eq!(count(" begins incarnation "), incarnations, "{again}");
        assert_eq!(report.faults.values().sum::<u64>(), faults, "{again}");
    }
}
