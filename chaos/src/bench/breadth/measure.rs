//! Measures one row at both sizes and at every server that has its feature, and prints it.

use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::json;

use super::rows::{Row, Size};
use super::scene::Scene;
use super::{FACTOR, Kind, Server};
use crate::bench::printer::ratio;
use crate::bench::turns::in_turn;
use crate::bench::{BenchOptions, Section, cost};

/// A longer job would take minutes under strace.
const TRACED_STEP_MAX: Duration = Duration::from_millis(100);

/// For one unit of a row.
#[derive(Clone, Copy, Default, Serialize)]
struct Cost {
    processor_us: f64,
    elapsed_us: f64,
    log_entries: f64,
    /// None: they were not counted.
    system_calls: Option<f64>,
}

/// What a server has done and spent in its turns.
#[derive(Clone, Copy, Default)]
struct Spent {
    steps: u32,
    processor_seconds: f64,
    elapsed: Duration,
    log_entries: f64,
}

/// Repeats the job for some time, and at least once. Gives the steps.
async fn work(scene: &mut Scene<'_>, row: &Row, time: Duration) -> anyhow::Result<u32> {
    let (began, before) = (Instant::now(), scene.done);
    while scene.done == before || began.elapsed() < time {
        (row.step)(scene).await?;
        scene.done += 1;
    }
    Ok(scene.done - before)
}

impl Spent {
    async fn take_turn(
        &mut self,
        scene: &mut Scene<'_>,
        row: &Row,
        time: Duration,
    ) -> anyhow::Result<()> {
        let server = scene.server;
        self.log_entries -= server.log_entries().await?;
        self.processor_seconds -= cost::processor_seconds(&server.processes());
        let began = Instant::now();
        self.steps += work(scene, row, time).await?;
        self.elapsed += began.elapsed();
        self.processor_seconds += cost::processor_seconds(&server.processes());
        self.log_entries += server.log_entries().await?;
        Ok(())
    }

    /// Counts the system calls in a turn of their own, because strace slows the server down.
    async fn finish(self, mut scene: Scene<'_>, row: &Row, time: Duration) -> anyhow::Result<Cost> {
        let parts = f64::from(if row.size == Size::Job { scene.size } else { 1 });
        let (units, serving) = (f64::from(self.steps) * parts, scene.server.serving());
        let is_clustered = matches!(scene.server.kind, Kind::Clustered);
        let counted = match self.elapsed < TRACED_STEP_MAX * self.steps && !is_clustered {
            true => cost::system_calls(&serving, work(&mut scene, row, time))
                .await
                .ok(),
            false => None,
        };
        scene.end().await?;
        Ok(Cost {
            processor_us: self.processor_seconds * 1e6 / units,
            elapsed_us: self.elapsed.as_secs_f64() * 1e6 / units,
            log_entries: self.log_entries / units,
            system_calls: counted.map(|(calls, steps)| calls / f64::from(steps) / parts),
        })
    }
}

async fn at_size(
    options: &BenchOptions,
    servers: &[&Server<'_>],
    (row, size): (&Row, u32),
) -> Vec<anyhow::Result<Cost>> {
    let time = Duration::from_secs_f64(options.scale.seconds / 10.0);
    let mut all = Vec::new();
    for server in servers {
        let warmed_up = async {
            let mut scene = Scene::new(server, row, size).await?;
            work(&mut scene, row, time).await?;
            anyhow::Ok((scene, Spent::default()))
        };
        all.push(warmed_up.await);
    }
    for place in (0..options.scale.rounds).flat_map(|round| in_turn(servers.len(), round)) {
        if let Ok((scene, spent)) = &mut all[place]
            && let Err(error) = spent.take_turn(scene, row, time).await
        {
            all[place] = Err(error);
        }
    }
    let mut costs = Vec::new();
    for measured in all {
        costs.push(match measured {
            Ok((scene, spent)) => spent.finish(scene, row, time).await,
            Err(error) => Err(error),
        });
    }
    costs
}

/// Measures and prints. False: a request to our server has failed.
pub(super) async fn row(options: &BenchOptions, servers: &[Server<'_>], row: &Row) -> bool {
    let servers = Vec::from_iter(servers.iter().filter(|it| it.share(row.share).is_some()));
    let (printer, mut usual) = (options.printer, None);
    for size in [row.usual, row.usual * FACTOR] {
        let what = format!("{}, {size} {}", row.name, row.of);
        let costs = at_size(options, &servers, (row, size)).await;
        for (server, cost) in servers.iter().zip(&costs) {
            if let Err(error) = cost {
                let whose = format!("{what}: {}", server.name());
                printer.absent(Section::Breadth, &whose, &format!("{error:#}"));
            }
        }
        let Ok(ours) = costs[0] else { return false };
        let cheapest = |is_wanted: fn(Kind<'_>) -> bool| {
            let all = servers.iter().zip(&costs).filter(|it| is_wanted(it.0.kind));
            (all.filter_map(|it| it.1.as_ref().ok()))
                .min_by(|a, b| a.processor_us.total_cmp(&b.processor_us))
        };
        let smbd = cheapest(|kind| matches!(kind, Kind::Samba(_)));
        let ctdb = cheapest(|kind| matches!(kind, Kind::Clustered));
        let growth = usual
            .replace(ours.processor_us)
            .map(|it| ours.processor_us / it);
        let mut text = format!("{what:<44} {:<32}", ours.text());
        if let Some(smbd) = smbd {
            let times = ratio(ours.processor_us, smbd.processor_us);
            text += &format!(" smbd {:<30} {times:>7}", smbd.text());
        }
        if let Some(ctdb) = ctdb {
            text += &format!("  of CTDB {}", ratio(ours.processor_us, ctdb.processor_us));
        }
        if let Some(growth) = growth {
            text += &format!("  a unit costs {growth:.2}x the usual");
        }
        let values = json!({"what": row.name, "size": size, "of": row.of, "ours": ours, "smbd": smbd, "ctdb": ctdb, "growth": growth});
        printer.row(Section::Breadth, &text, values);
    }
    true
}

impl Cost {
    fn text(self) -> String {
        let number = |it: f64| format!("{it:.*}", usize::from(it < 100.0));
        let calls = self.system_calls.map_or("-".to_owned(), number);
        let (processor, elapsed) = (number(self.processor_us), number(self.elapsed_us));
        format!("{processor} ({elapsed}, {:.2}, {calls})", self.log_entries)
    }
}
