//! The commands, the routes of the API and the pages of the dashboard, on a small cluster and on one
//! with a hundred times as much in it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use admin_api::routes::ROUTES;
use anyhow::{Result, ensure};
use serde_json::json;

use super::scene::ONCE;
use super::{FACTOR, Kind, Server, command, sharing};
use crate::bench::printer::{median, ratio};
use crate::bench::smbd::make_public;
use crate::bench::{BenchOptions, Section, Target, cost, files, opens::tree};
use crate::client::{OpenPlan, Tree};
use crate::cluster::{Cluster, http};
use crate::soak::pages::Browser;

/// What the usual cluster has.
const SHARES: u32 = 3;
const USERS: u32 = 10;
const GROUPS: u32 = 2;
const SESSIONS: u32 = 3;
const HANDLES: u32 = 100;
const LOCKS: u32 = 100;
/// In the folder whose ACL is changed.
const FILES: u32 = 50;

/// Commands, with those that undo them. `DIR` is a directory of the bench, and `N` a new number.
/// The second text has the arguments of `smbstatus` for the same list.
const COMMANDS: [(&str, Option<&str>); 40] = [
    ("status", None),
    ("doctor", None),
    ("failovers", None),
    ("sessions", Some("--processes")),
    ("handles", Some("--locks")),
    ("locks", Some("--locks --byterange")),
    ("witness list", None),
    ("cluster show", None),
    ("cluster set comment=N", None),
    ("user list", None),
    ("user disable user0; user enable user0", None),
    ("group list", None),
    ("group add new; group remove new", None),
    (
        "group member add group0 chaos; group member remove group0 chaos",
        None,
    ),
    ("share list", None),
    ("share add new=DIR/N --create; share remove new", None),
    ("share set share0 comment=N", None),
    ("share rename share0 new; share rename new share0", None),
    (
        "share acl allow share0 user0 read; share acl reset share0",
        None,
    ),
    ("share check share0", None),
    ("acl show share0/tree", None),
    ("acl check share0/tree --user user0", None),
    (
        "acl grant share0/tree user0 read; acl revoke share0/tree user0",
        None,
    ),
    ("snapshot list", None),
    ("ip list", None),
    ("node list", None),
    ("storage list", None),
    ("client block 192.0.2.1; client unblock 192.0.2.1", None),
    ("certificate show", None),
    (
        "admin token add new --role viewer; admin token remove new",
        None,
    ),
    ("export", None),
    ("apply DIR/cluster.toml", None),
    ("backup --to DIR/N.backup", None),
    ("audit", None),
    ("audit files", None),
    ("support-bundle --output DIR/N.tar.gz", None),
    ("dns --zone example.com", None),
    (
        "snapshot schedule share0 --method copies; snapshot create share0",
        None,
    ),
    ("node drain 3 --wait 0; node undrain 3", None),
    ("node lead 1; node lead 2", None),
];

const PAGES: [&str; 14] = [
    "/",
    "/failovers",
    "/events",
    "/load",
    "/top",
    "/clients",
    "/handles",
    "/shares",
    "/share?name=share0",
    "/users",
    "/addresses",
    "/settings",
    "/audit",
    "/file-audit",
];

/// Routes that report on a job, never end, or need something that a cluster on one machine lacks.
const OTHER_ROUTES: [&str; 9] = [
    "GetEvents",
    "GetStorageNamespaces",
    "GetSharesQuotas",
    "GetSharesCheck",
    "GetSharesConvertAcls",
    "GetSharesConvertAppleDouble",
    "GetSharesRestripe",
    "GetSharesAssignHome",
    "GetAclChange",
];

enum Item {
    Command(&'static str, Option<&'static str>),
    Route(String),
    Page(&'static str),
}

/// The medians of an item's rounds.
#[derive(Clone, Copy, serde::Serialize)]
struct Cost {
    elapsed_ms: f64,
    processor_ms: f64,
    log_entries: f64,
    smbstatus_ms: Option<f64>,
}

struct Operator<'a> {
    cluster: &'a Cluster,
    servers: &'a [Server<'a>],
    browser: Browser,
    directory: PathBuf,
    /// The commands that were run.
    count: u32,
}

fn items() -> impl Iterator<Item = Item> {
    let routes = ROUTES.iter();
    let routes = routes.filter(|it| it.method == "get" && !OTHER_ROUTES.contains(&it.name));
    let with_query = |name, path: &str| match name {
        "GetSharesAcl" => format!("{path}?name=share0"),
        "GetAcl" | "GetAclCheck" => format!("{path}?path=share0/tree&user=user0"),
        "GetNodesDrain" | "GetNodesRemove" => format!("{path}?id=2"),
        _ => path.to_owned(),
    };
    (COMMANDS
        .into_iter()
        .map(|(line, peer)| Item::Command(line, peer)))
    .chain(routes.map(move |it| Item::Route(with_query(it.name, it.path))))
    .chain(PAGES.into_iter().map(Item::Page))
}

impl Item {
    fn name(&self) -> String {
        match self {
            Self::Command(line, _) => {
                format!("admin: holdfast {}", line.split(';').next().unwrap_or(line))
            }
            Self::Route(path) => format!("admin: GET {}", path.split('?').next().unwrap_or(path)),
            Self::Page(path) => format!("admin: page {path}"),
        }
    }
}

/// Measures and prints. False: an item has failed.
pub(super) async fn admin(
    options: &BenchOptions,
    cluster: &Cluster,
    servers: &[Server<'_>],
) -> Result<bool> {
    let items = Vec::from_iter(items().filter(|item| options.scale.has_row(&item.name())));
    if items.is_empty() {
        return Ok(true);
    }
    let has_smbd = matches!(servers.get(1).map(|it| it.kind), Some(Kind::Samba(_)));
    let mut operator = Operator {
        cluster,
        servers: &servers[..1 + usize::from(has_smbd)],
        browser: Browser::log_on(cluster, "operator").await?,
        directory: servers[0].directory.join("admin"),
        count: 0,
    };
    let (mut sizes, mut clients) = (Vec::new(), Vec::new());
    for (before, factor) in [(0, 1), (1, FACTOR)] {
        eprintln!("bench: filling the cluster to {factor} times the usual size");
        operator.configure(factor).await?;
        for server in operator.servers {
            clients.extend(add_clients(server, factor - before).await?);
        }
        let mut costs = Vec::new();
        for item in &items {
            costs.push(operator.measure(item, options.scale.rounds).await);
        }
        sizes.push(costs);
    }
    let mut is_good = true;
    for ((item, usual), large) in items.iter().zip(&sizes[0]).zip(&sizes[1]) {
        match (usual, large) {
            (Ok(usual), Ok(large)) => print(options, &item.name(), [usual, large]),
            (Err(error), _) | (_, Err(error)) => {
                (options.printer).absent(Section::Breadth, &item.name(), &format!("{error:#}"));
                is_good = false;
            }
        }
    }
    Ok(is_good)
}

fn print(options: &BenchOptions, name: &str, [usual, large]: [&Cost; 2]) {
    let mut text = format!("{name:<58.58}");
    for cost in [usual, large] {
        let Cost {
            elapsed_ms,
            processor_ms,
            log_entries,
            ..
        } = cost;
        text += &format!(" {elapsed_ms:>7.1} ms ({processor_ms:>6.1}, {log_entries:.0})");
    }
    text += &format!("  grows {}", ratio(large.elapsed_ms, usual.elapsed_ms));
    if let Some((first, second)) = usual.smbstatus_ms.zip(large.smbstatus_ms) {
        text += &format!("  smbstatus {first:.0} and {second:.0} ms");
    }
    let values = json!({"what": name, "usual": usual, "large": large});
    options.printer.row(Section::Breadth, &text, values);
}

/// Connects the clients that make a server so many times fuller. They hold handles and locks.
async fn add_clients(server: &Server<'_>, times: u32) -> Result<Vec<Tree>> {
    let folder = format!("in use {times}");
    make_public(&server.directory.join("office").join(&folder))?;
    let mut clients = Vec::new();
    for target in server
        .targets
        .iter()
        .cycle()
        .take((SESSIONS * times) as usize)
    {
        let share = "office".to_owned();
        clients.push(
            tree(&Target {
                share,
                ..target.clone()
            })
            .await?,
        );
    }
    for (number, client) in clients.iter().take(times as usize).enumerate() {
        let own = format!("{folder}\\{number}");
        files::make_directory(client, &own).await?;
        sharing::hold(client, (0..HANDLES).map(|it| format!("{own}\\{it}"))).await?;
        let database = OpenPlan::read_write(&format!("{own}\\database")).request();
        sharing::take_locks(client, client.create(&database, ONCE).await?.file_id, LOCKS).await?;
    }
    Ok(clients)
}

fn configuration(directory: &Path, factor: u32) -> Result<String> {
    let mut text = String::new();
    for number in 0..USERS * factor {
        writeln!(text, "[users.user{number}]")?;
    }
    for number in 0..GROUPS * factor {
        let members = (0..USERS / GROUPS).map(|it| format!("user{}", number * USERS / GROUPS + it));
        writeln!(
            text,
            "[groups.group{number}]\nmembers = {:?}",
            Vec::from_iter(members)
        )?;
    }
    for number in 0..SHARES * factor {
        let root = directory.join(format!("share{number}"));
        make_public(&root)?;
        writeln!(text, "[shares.share{number}]\npath = {}", json!(root))?;
    }
    Ok(text)
}

impl Operator<'_> {
    async fn configure(&self, factor: u32) -> Result<()> {
        let (text, file) = (
            configuration(&self.directory, factor)?,
            self.directory.join("cluster.toml"),
        );
        std::fs::write(&file, text)?;
        files::fill(&self.directory.join("share0/tree"), FILES * factor)?;
        command(self.cluster, &["apply", &file.to_string_lossy()]).await
    }

    async fn measure(&mut self, item: &Item, rounds: usize) -> Result<Cost> {
        let (processes, mut all) = (self.servers[0].processes(), Vec::new());
        for _ in 0..rounds {
            let entries = cost::log_entries(self.cluster).await?;
            let (before, began) = (cost::processor_seconds(&processes), Instant::now());
            self.run(item).await?;
            all.push([
                began.elapsed().as_secs_f64() * 1e3,
                (cost::processor_seconds(&processes) - before) * 1e3,
                cost::log_entries(self.cluster).await? - entries,
            ]);
        }
        let [elapsed_ms, processor_ms, log_entries] =
            [0, 1, 2].map(|at| median(&Vec::from_iter(all.iter().map(|it| it[at]))));
        let smbstatus_ms = match (item, self.servers.get(1).map(|it| it.kind)) {
            (Item::Command(_, Some(arguments)), Some(Kind::Samba(smbd))) => {
                let began = Instant::now();
                smbd.status(arguments).await?;
                Some(began.elapsed().as_secs_f64() * 1e3)
            }
            _ => None,
        };
        Ok(Cost {
            elapsed_ms,
            processor_ms,
            log_entries,
            smbstatus_ms,
        })
    }

    async fn run(&mut self, item: &Item) -> Result<()> {
        match item {
            Item::Command(lines, _) => {
                self.count += 1;
                let lines = lines.replace('N', &self.count.to_string());
                let directory = self.directory.to_string_lossy();
                for line in lines.split("; ") {
                    let words =
                        Vec::from_iter(line.split(' ').map(|it| it.replace("DIR", &directory)));
                    let words = Vec::from_iter(words.iter().map(String::as_str));
                    let (code, said) = self.cluster.command(0, &words).await?;
                    // These two report that the fence has no Ceph.
                    let reports =
                        matches!(line, "status" | "doctor") && matches!(code, Some(1 | 2 | 78));
                    ensure!(code == Some(0) || reports, "exit code {code:?}: {said}");
                }
            }
            Item::Route(path) => {
                let (status, body) =
                    http::get_patiently(&self.cluster.nodes[0].socket, path).await?;
                ensure!(
                    status == 200,
                    "{status}: {}",
                    String::from_utf8_lossy(&body)
                );
            }
            Item::Page(path) => self.browser.load(path).await?,
        }
        Ok(())
    }
}
