//! The program `chaos`: takes the command line apart and calls the library.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use chaos::bench::{BenchOptions, Printer, Scale, Section, Target, bench};
use chaos::cli::{
    BenchArgs, Cli, ClusterfsArgs, Command, ConformanceArgs, FailoverArgs, GarbageArgs, ProbeArgs,
    SimulateArgs, SoakArgs, StormArgs, UpgradeArgs,
};
use chaos::client::ClientIdentity;
use chaos::cluster::{Cluster, ClusterOptions, program_beside_us};
use chaos::clusterfs::{self, ClusterfsOptions, Kind};
use chaos::conformance::{ConformanceOptions, conformance, default_list, own_network, update};
use chaos::failover::{FailoverOptions, failover, report};
use chaos::garbage::{Scale as GarbageScale, garbage, siege};
use chaos::machines::{self, MachinesArgs};
use chaos::simulation::table::{Series, run_series};
use chaos::simulation::{Program, Run};
use chaos::soak::{Curve, cluster_at_rest::cluster_at_rest, plot::svg, rest::at_rest, soak};
use chaos::storm::{StormOptions, storm};
use chaos::upgrade::{UpgradeOptions, upgrade};
use clap::Parser as _;

/// Part of a full soak that a quick one does.
const QUICK_SOAK: f64 = 0.02;

#[tokio::main]
async fn main() -> ExitCode {
    holdfast_allocator::configure();
    let cli = Cli::parse();
    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .init();
    }
    let done = tokio::select! {
        done = run(cli.command) => done,
        // Everything that was started ends with what is dropped here.
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::from(70)
        }
    }
}

/// Runs a command; false when a promise was broken.
async fn run(command: Command) -> anyhow::Result<bool> {
    match command {
        Command::Failover(args) => run_failover(args).await,
        Command::Conformance(args) => run_conformance(args).await,
        Command::Garbage(args) => run_garbage(args).await,
        Command::Bench(args) => run_bench(args).await,
        Command::Clusterfs(args) => run_clusterfs(args).await,
        Command::Machines(args) => run_machines(args).await,
        Command::Storage(args) => chaos::storage::storage(&args).await,
        Command::Storm(args) => run_storm(args).await,
        Command::Crowd(args) => chaos::crowd::crowd(&args).await,
        Command::Workload(args) => run_workload(args).await,
        Command::Upgrade(args) => run_upgrade(args).await,
        Command::Soak(args) => run_soak(args).await,
        Command::Probe(args) => run_probe(args).await,
        Command::Replay(args) => run_replay(args).await,
        Command::Simulate(args) => tokio::task::spawn_blocking(move || run_simulate(&args)).await?,
    }
}

async fn run_workload(args: chaos::cli::WorkloadCommand) -> anyhow::Result<bool> {
    let mut is_good = true;
    let print = |report: &chaos::workload::real::Report| {
        is_good &= report.broken.is_empty();
        if args.json {
            println!("{}", serde_json::json!(report));
        } else {
            println!("{report}");
        }
    };
    chaos::workload::real::on_cluster(&args.cluster.options(3), &args.runs, args.kill, print)
        .await?;
    Ok(is_good)
}

async fn run_replay(args: chaos::cli::ReplayArgs) -> anyhow::Result<bool> {
    let report =
        chaos::replay::replay(&args.file, &args.cluster.options(3), &args.share_option).await?;
    if args.json {
        println!("{}", serde_json::json!(report));
    } else {
        println!("{report}");
    }
    Ok(report.is_good())
}

async fn run_failover(args: FailoverArgs) -> anyhow::Result<bool> {
    let options = FailoverOptions {
        cluster: args.cluster.options(3),
        runs: args.runs,
        variants: args.variant.variants(),
        seed: args.seed,
        retry: args.retry.into(),
        witness: !args.no_witness,
        json: args.json,
    };
    let reports = failover(&options, |story| println!("{story}")).await?;
    if !args.json {
        println!("{}", report::table(&reports));
    }
    Ok(reports.iter().all(report::RunReport::is_good))
}

async fn run_upgrade(args: UpgradeArgs) -> anyhow::Result<bool> {
    let to = args.to.map_or_else(program_beside_us, Ok)?;
    let mut is_good = true;
    for seed in (args.seed..).take(usize::try_from(args.runs)?) {
        let options = UpgradeOptions {
            cluster: ClusterOptions {
                program: Some(args.from.clone()),
                nodes: args.nodes.into(),
                ..ClusterOptions::default()
            },
            to: to.clone(),
            mixed_minutes: args.mixed_minutes,
            seed,
        };
        let report = upgrade(&options, |node| println!("{node}")).await?;
        println!("{report}");
        is_good &= report.is_good();
    }
    Ok(is_good)
}

async fn run_conformance(args: ConformanceArgs) -> anyhow::Result<bool> {
    own_network();
    let list = args.list.unwrap_or_else(default_list);
    let mut reports = Vec::new();
    for nodes in args.nodes {
        println!("smbtorture against {nodes} node(s)");
        let options = ConformanceOptions {
            cluster: args.cluster.options(nodes),
            only: args.only.clone(),
            part: args.part,
            list: list.clone(),
            smbtorture: args.smbtorture.clone(),
        };
        let report = conformance(&options, |line| println!("{line}")).await?;
        println!("{nodes} node(s): {}", report.summary());
        report
            .regressions
            .iter()
            .for_each(|t| println!("REGRESSION with {nodes} node(s): {t}"));
        reports.push(report);
    }
    if args.update {
        update(&list, &reports)?;
        return Ok(true);
    }
    Ok(reports.iter().all(|report| report.regressions.is_empty()))
}

async fn run_garbage(args: GarbageArgs) -> anyhow::Result<bool> {
    let mut cluster = Cluster::start(&args.cluster.options(args.nodes)).await?;
    let mut scale = if args.quick {
        GarbageScale::quick()
    } else {
        GarbageScale::full()
    };
    if let Some(most) = args.echo_max_ms {
        scale.echo_max = Some(Duration::from_millis(most));
    }
    scale.only = args.only;
    scale.idle = args.idle.unwrap_or(scale.idle);
    let mut is_good = true;
    for node in 0..cluster.nodes.len() {
        println!(
            "node {}: times of the honest client alone | meanwhile",
            cluster.nodes[node].id
        );
        let rows = siege(&mut cluster, node, &scale, args.seed, |row| {
            println!("{}", row.line())
        })
        .await?;
        is_good &= rows.iter().all(|row| row.broken.is_empty());
        if !scale.only.is_empty() {
            continue;
        }
        let seen = garbage(&cluster, node, args.half_open, args.seed).await?;
        println!(
            "node {}: {} ports, {} connections, memory {} -> {} MiB, serves",
            cluster.nodes[node].id,
            seen.ports,
            seen.connections,
            seen.before_kib / 1024,
            seen.after_kib / 1024
        );
    }
    cluster.stop().await?;
    Ok(is_good)
}

async fn run_bench(args: BenchArgs) -> anyhow::Result<bool> {
    let cluster = args.cluster.options(args.nodes);
    let mut scale = if args.quick {
        Scale::QUICK
    } else {
        Scale::FULL
    };
    scale.seconds = args.seconds.unwrap_or(scale.seconds);
    scale.rounds = args.rounds.unwrap_or(scale.rounds).max(1);
    scale.row = args.row.unwrap_or_default();
    let mut peer = None;
    if let (Some(address), Some(share), Some(file)) =
        (args.peer, args.peer_share, args.peer_user_file)
    {
        let (name, password) = account(&file)?;
        peer = Some(Target {
            name: "peer".to_owned(),
            address,
            share,
            identity: ClientIdentity::new(&name, &password),
        });
    }
    let sections = if args.only.is_empty() {
        Section::EVERY.to_vec()
    } else {
        args.only
    };
    bench(&BenchOptions {
        cluster,
        scale,
        against: args.against,
        shares_on: args.shares_on,
        failover_storage: args.failover_storage,
        mds_socket: args.mds_socket,
        ceph_user: args.ceph_user,
        delay: (args.delay_on).zip(args.delay_ms.map(std::time::Duration::from_millis)),
        peer,
        peer_directory: args.peer_directory,
        second_peer: args.second_peer,
        sections,
        printer: Printer { json: args.json },
    })
    .await
}

async fn run_soak(args: SoakArgs) -> anyhow::Result<bool> {
    let options = args.cluster.options(1);
    let mut is_at_rest = true;
    if args.only.is_empty() {
        let seconds = if args.quick { 10 } else { 30 };
        let rest = at_rest(&options, seconds).await?;
        println!("{}", rest.line());
        let three = cluster_at_rest(&options, seconds).await?;
        println!("{}", three.lines());
        is_at_rest = rest.is_good() && three.is_good();
    }
    if args.rest {
        return Ok(is_at_rest);
    }
    let cluster = Cluster::start(&options).await?;
    let share = if args.quick { QUICK_SOAK } else { 1.0 };
    let curves = soak(&cluster, &args.only, share, |curve| {
        println!("{}", curve.line())
    })
    .await?;
    if let Some(file) = &args.plot {
        std::fs::write(file, svg(&curves))
            .with_context(|| format!("cannot write {}", file.display()))?;
        println!("curves: {}", file.display());
    }
    cluster.stop().await?;
    Ok(is_at_rest && curves.iter().all(Curve::is_good))
}

/// Begins anew in namespaces of its own, and does the work there.
async fn run_machines(args: MachinesArgs) -> anyhow::Result<bool> {
    let Some(directory) = &args.inside else {
        anyhow::ensure!(
            rustix::process::geteuid().is_root(),
            "only root can make the machines"
        );
        return clusterfs::enter(&std::env::current_exe()?, std::env::args_os().skip(1)).await;
    };
    let print = |row: &machines::Row| {
        if args.json {
            println!("{}", serde_json::json!(row));
        } else {
            println!("{row}");
        }
    };
    machines::machines(&args, directory, print).await
}

async fn run_clusterfs(args: ClusterfsArgs) -> anyhow::Result<bool> {
    let Some(directory) = args.inside else {
        let program = std::env::current_exe().context("this program does not know where it is")?;
        return clusterfs::enter(&program, std::env::args_os().skip(1)).await;
    };
    let there = [Kind::Glusterfs, Kind::Bindfs, Kind::Directory, Kind::Disk]
        .into_iter()
        .filter(|kind| kind.is_there());
    let kinds = if args.kinds.is_empty() {
        there.collect()
    } else {
        args.kinds
    };
    let (program, files, failover) = (args.holdfast, args.files, !args.quick);
    let options = ClusterfsOptions {
        program,
        kinds,
        files,
        failover,
        suites: args.suites,
        seed: args.seed,
    };
    let rows = clusterfs::clusterfs(&options, &directory, |row| {
        if args.json {
            println!("{}", serde_json::to_string(row).unwrap_or_default());
        } else {
            println!("{row}");
        }
    })
    .await?;
    let failed = rows.iter().filter(|row| !row.good).count();
    if !args.json {
        println!("{} checks, {failed} failed", rows.len());
    }
    Ok(failed == 0)
}

async fn run_storm(args: StormArgs) -> anyhow::Result<bool> {
    let options = StormOptions {
        cluster: args.cluster.options(args.nodes),
        duration: Duration::from_secs(args.minutes * 60),
        writers: args.writers,
        seed: args.seed,
    };
    let report = storm(&options, |line| println!("{line}")).await?;
    println!(
        "{} faults, {} blocks acknowledged, {} lost, {} errors",
        report.faults,
        report.acknowledged,
        report.lost.len(),
        report.errors.len()
    );
    report
        .lost
        .iter()
        .chain(&report.errors)
        .take(20)
        .for_each(|line| println!("  {line}"));
    Ok(report.lost.is_empty() && report.errors.is_empty())
}

/// Each simulation is a thread of its own: it brings its own runtimes.
fn run_simulate(args: &SimulateArgs) -> anyhow::Result<bool> {
    anyhow::ensure!(
        args.nodes.iter().all(|nodes| (1..=9).contains(nodes)),
        "--nodes wants numbers from 1 to 9"
    );
    let (program, bug, scenario) = (args.program, args.plant, args.scenario);
    anyhow::ensure!(
        bug.is_none() || program != Program::Store,
        "--plant wants --program workload: only there are the places for it"
    );
    if let Some(seed) = args.seed {
        let keep_trace = !args.json;
        for &nodes in &args.nodes {
            let report = std::thread::spawn(move || {
                Run {
                    program,
                    bug,
                    nodes,
                    seed,
                    keep_trace,
                    scenario,
                }
                .make_alone()
            });
            let report = report
                .join()
                .map_err(|_| anyhow::anyhow!("the simulation broke"))?;
            if args.json {
                println!("{}", report.to_json());
            } else {
                report.lines.iter().for_each(|line| println!("{line}"));
                println!("trace {:016x}", report.trace);
                report
                    .broken
                    .iter()
                    .for_each(|broken| println!("BROKEN: {broken}"));
            }
            if !report.broken.is_empty() {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    let jobs = args
        .jobs
        .or_else(|| std::thread::available_parallelism().ok().map(Into::into))
        .unwrap_or(1);
    let program = std::env::current_exe().context("this program does not know where it is")?;
    let series = Series {
        simulated: args.program,
        bug,
        from: args.from,
        seeds: args.seeds,
        nodes: args.nodes.clone(),
        until_broken: bug.is_some(),
        jobs,
        program,
    };
    let totals = run_series(&series, |line| println!("{line}"));
    println!("{}", totals.text());
    for (run, broken) in totals.failed.iter().take(20) {
        println!("FAILED; again with: {}", run.command());
        broken.iter().for_each(|line| println!("  {line}"));
    }
    Ok(totals.failed.is_empty())
}

/// A user from a file of one line: passwords do not belong on a command line.
fn account(file: &std::path::Path) -> anyhow::Result<(String, String)> {
    let text =
        std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let line = text.lines().next().unwrap_or_default();
    let (name, password) = line
        .split_once(':')
        .with_context(|| format!("{} does not begin with NAME:PASSWORD", file.display()))?;
    Ok((name.to_owned(), password.to_owned()))
}

async fn run_probe(args: ProbeArgs) -> anyhow::Result<bool> {
    let (name, password) = account(&args.user_file)?;
    let identity = ClientIdentity {
        encrypt: args.encrypt,
        ..ClientIdentity::new(&name, &password)
    };
    for line in chaos::probe::probe(args.server, &args.share, identity).await? {
        println!("{line}");
    }
    Ok(true)
}
