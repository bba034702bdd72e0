//! `holdfast demo`: a cluster of real processes on loopback addresses, until Ctrl-C.
//!
//! It does what an operator would do by hand: `init` on the first node, a token and `join` for each
//! other one, `serve` everywhere.

mod children;
mod drill;
mod fence;
mod forwarder;
mod layout;
mod show;

use std::{
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use admin_api::{
    Secret,
    call::Call,
    client::{Connection, Endpoint},
    nodes::{CreateTokenRequest, Token},
    routes::{GetShares, GetStatus, GetUsers, PostTokens},
    shares::ShareView,
    status::{NodeState, Status},
    users::UserView,
};
use children::Children;
use forwarder::Forwarder;
use futures::future::OptionFuture;
use holdfast_base::{
    data::identity,
    exit::{CANNOT_CREATE, CONFIG, Failure, UNAVAILABLE, USAGE},
};
use holdfast_cli::{
    command::{arg_types::ShareArg, args::DemoArgs, say_json},
    input::{secret::Account, user_list::UserList},
};
use layout::NodePlan;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    command::{self, init::Beginning},
    service::daemon,
};

/// Longest wait for one node to serve.
const READY_MAX: Duration = Duration::from_secs(60);
/// Pause between two looks at a starting node.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Timeout for one status request; the node may be down.
const LOOK_MAX: Duration = Duration::from_millis(800);
/// Default user.
const USER: &str = "demo";
/// Password of the default user.
const PASSWORD: &str = "Holdfast1!";
/// How long a join token of the demo is good.
const TOKEN_SECONDS: u64 = 300;

/// A directory that is removed at the end if it was ours.
enum DemoDirectory {
    Kept(PathBuf),
    Temporary(tempfile::TempDir),
}

impl DemoDirectory {
    fn path(&self) -> &Path {
        match self {
            Self::Kept(path) => path,
            Self::Temporary(dir) => dir.path(),
        }
    }
}

/// Runs the demo.
///
/// # Errors
/// A node did not start; the message is the node's own.
pub async fn run(args: &DemoArgs) -> Result<(), Failure> {
    let mut stop = Stop::new(args.exit_with_stdin)?;
    let forwarder = args.listen.map(Forwarder::bind).transpose()?;
    let password = default_password(args);
    let place = place(args)?;
    let dir = place.path();
    let mut progress = show::Progress::new(args.json);
    let (plans, is_new) = layout::plan(args, dir)?;
    let users = users(args, &password)?;
    let has_own_users = args.users_file.is_some() || !args.users.is_empty();
    if is_new {
        progress.step("creating the cluster");
        create(args, dir, &plans[0], &users).await?;
    } else if has_own_users || !args.shares.is_empty() {
        progress.step("the directory already contains a cluster: its users and shares are kept");
    }
    let mut children = Children::new(dir, args.start_with.clone(), args.dir.is_none());
    let mut report = None;
    let starting = async {
        start(&plans, &mut children, &mut progress).await?;
        if args.drill {
            report = drill::run(args, &password, &plans, &mut children, &mut progress).await?;
        }
        Ok::<(), Failure>(())
    };
    let result = tokio::select! {
        started = starting => started,
        () = stop.wait() => Err(Failure::new(0, "stopped before the cluster was ready")),
    };
    if let Err(failure) = result {
        children.stop().await;
        return if failure.code == 0 {
            Ok(())
        } else {
            Err(failure)
        };
    }
    let shown = (is_new && !has_own_users).then_some(password.as_str());
    let mut ready = Ready::of_nodes(&plans, &children, shown).await?;
    ready.listen = forwarder.as_ref().map(|it| it.address);
    ready.drill = report;
    if args.json {
        say_json(&ready)?;
    } else {
        show::banner(&ready, dir);
    }
    let forwarder = forwarder.as_ref();
    tokio::select! {
        () = show::live(args, &plans, &mut children, &mut stop, forwarder) => {}
        Some(never) = OptionFuture::from(forwarder.map(|it| it.serve(&plans))) => match never {},
    }
    progress.step("stopping");
    children.stop().await;
    if let DemoDirectory::Temporary(dir) = place {
        dir.close().map_err(|e| {
            Failure::new(
                holdfast_base::exit::IO,
                format!("the temporary directory could not be removed: {e}"),
            )
        })?;
    }
    Ok(())
}

/// The password of the default user: random if other computers can reach the demo.
fn default_password(args: &DemoArgs) -> String {
    match args.listen {
        Some(_) => [(); 4]
            .map(|()| hex::encode(smb_client::random::<2>()))
            .join("-"),
        None => PASSWORD.to_owned(),
    }
}

/// The users of the arguments and of the file, or the default one.
fn users(args: &DemoArgs, default_password: &str) -> Result<Vec<Account>, Failure> {
    let mut users = Vec::new();
    for user in &args.users {
        let (name, password) = user.split_once(':').ok_or_else(|| {
            Failure::new(
                USAGE,
                format!("write --user {user}:PASSWORD, with a password for this demo only"),
            )
        })?;
        users.push(Account::new(name, &Secret::new(password)?));
    }
    if let Some(file) = &args.users_file {
        users.extend(UserList::read(file)?.accounts);
    }
    if users.is_empty() {
        users.push(Account::new(USER, &Secret::new(default_password)?));
    }
    Ok(users)
}

/// GET from a node's socket with a timeout.
async fn ask<T: serde::de::DeserializeOwned>(
    plan: &NodePlan,
    call: impl Call<Reply = T>,
    limit: Duration,
) -> Result<T, Failure> {
    let connection = connection(plan);
    let late = |_| Failure::new(UNAVAILABLE, format!("node {} does not answer", plan.number));
    let answered = tokio::time::timeout(limit, connection.call(call)).await;
    Ok(answered.map_err(late)??)
}

fn connection(plan: &NodePlan) -> Connection {
    Connection {
        endpoint: Endpoint::local(&plan.config.data_dir),
        token: None,
    }
}

/// Ctrl-C, SIGTERM or, if asked for, the end of standard input.
pub(crate) struct Stop {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    orphaned: CancellationToken,
}

impl Stop {
    pub(crate) fn new(watch_stdin: bool) -> Result<Self, Failure> {
        let orphaned = CancellationToken::new();
        if watch_stdin {
            let orphaned = orphaned.clone();
            tokio::spawn(async move {
                daemon::end_of_stdin().await;
                orphaned.cancel();
            });
        }
        let failed = |e: std::io::Error| {
            Failure::new(UNAVAILABLE, format!("cannot install signal handlers: {e}"))
        };
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            orphaned,
        })
    }

    pub(crate) async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            () = self.orphaned.cancelled() => {}
        }
    }
}

fn place(args: &DemoArgs) -> Result<DemoDirectory, Failure> {
    match &args.dir {
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(|e| {
                Failure::new(
                    CANNOT_CREATE,
                    format!("cannot create {}: {e}", dir.display()),
                )
            })?;
            let dir = dir
                .canonicalize()
                .map_err(|e| Failure::file("use", dir, &e))?;
            Ok(DemoDirectory::Kept(dir))
        }
        None => {
            let dir = tempfile::Builder::new().prefix("holdfast-demo-").tempdir();
            dir.map(DemoDirectory::Temporary).map_err(|e| {
                Failure::new(
                    CANNOT_CREATE,
                    format!("cannot create a temporary directory: {e}; specify one with --dir"),
                )
            })
        }
    }
}

async fn create(
    args: &DemoArgs,
    dir: &Path,
    first: &NodePlan,
    users: &[Account],
) -> Result<(), Failure> {
    let mut shares = args.shares.clone();
    if shares.is_empty() {
        let share = |name: &str, ca| ShareArg {
            name: name.to_owned(),
            dir: None,
            ca,
            scaleout: false,
            encrypt: false,
            preset: None,
        };
        shares = vec![share("share", true), share("plain", false)];
    }
    for share in &mut shares {
        if share.dir.is_none() {
            let own = dir.join("shares").join(&share.name);
            std::fs::create_dir_all(&own).map_err(|e| {
                Failure::new(
                    CANNOT_CREATE,
                    format!("cannot create {}: {e}", own.display()),
                )
            })?;
            // Every user of the demo may write, as on a share for everybody.
            std::fs::set_permissions(&own, std::fs::Permissions::from_mode(0o777))
                .map_err(|e| Failure::file("open to every user", &own, &e))?;
            share.dir = Some(own);
        }
    }
    command::init::run(
        &first.config,
        &Beginning {
            net_name: &args.net_name,
            // No other process could.
            administrators: users,
            users: &[],
            shares: &shares,
        },
    )
    .await
    .map(drop)
}

/// Starts all nodes; those without an identity join first, through node 1.
async fn start(
    plans: &[NodePlan],
    children: &mut Children,
    progress: &mut show::Progress,
) -> Result<(), Failure> {
    let known: Vec<bool> = plans
        .iter()
        .map(|plan| identity::exists(&plan.config.data_dir))
        .collect();
    for (plan, _) in plans.iter().zip(&known).filter(|(_, known)| **known) {
        progress.step(&format!("starting node {}", plan.number));
        children.start(plan)?;
    }
    for (plan, _) in plans.iter().zip(&known).filter(|(_, known)| **known) {
        wait_ready(plan, children).await?;
    }
    for (plan, _) in plans.iter().zip(&known).filter(|(_, known)| !**known) {
        progress.step(&format!("node {} joins", plan.number));
        let token: Token = connection(&plans[0])
            .call(PostTokens(&CreateTokenRequest {
                seconds: TOKEN_SECONDS,
            }))
            .await?;
        command::join::run(&plan.config, &Secret::new(token.token)?, None).await?;
        children.start(plan)?;
        wait_ready(plan, children).await?;
    }
    let voters = |status: &Status| {
        status
            .nodes
            .iter()
            .filter(|n| n.voter && matches!(n.state, NodeState::Up | NodeState::Draining))
            .count()
            == plans.len()
    };
    let deadline = Instant::now() + READY_MAX;
    progress.step("waiting until every node votes");
    for plan in plans {
        loop {
            children.check()?;
            let status = ask(plan, GetStatus, LOOK_MAX).await;
            if status.is_ok_and(|s| s.serving && voters(&s)) {
                break;
            }
            if Instant::now() > deadline {
                return Err(Failure::new(
                    UNAVAILABLE,
                    format!(
                        "node {} did not become a full member; see {}",
                        plan.number,
                        plan.log.display()
                    ),
                ));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
    Ok(())
}

async fn wait_ready(plan: &NodePlan, children: &mut Children) -> Result<(), Failure> {
    let deadline = Instant::now() + READY_MAX;
    loop {
        children.check()?;
        let status = ask(plan, GetStatus, LOOK_MAX).await;
        if status.is_ok_and(|status| status.serving) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(Failure::new(
                UNAVAILABLE,
                format!(
                    "node {} is out of service; see {}",
                    plan.number,
                    plan.log.display()
                ),
            ));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// What `--json` prints.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Ready {
    pub(crate) net_name: String,
    pub(crate) nodes: Vec<ReadyNode>,
    pub(crate) users: Vec<ReadyUser>,
    pub(crate) shares: Vec<ShareView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drill: Option<crate::drill::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    listen: Option<std::net::SocketAddr>,
}

#[derive(Debug, serde::Serialize)]
pub(crate) struct ReadyNode {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) address: std::net::IpAddr,
    pub(crate) smb_port: u16,
    pub(crate) mapper_port: u16,
    pub(crate) witness_port: u16,
    pub(crate) admin_port: u16,
    pub(crate) pid: u32,
    pub(crate) config: PathBuf,
}

#[derive(Debug, serde::Serialize)]
pub(crate) struct ReadyUser {
    pub(crate) name: String,
    /// Only of the default user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
}

impl Ready {
    async fn of_nodes(
        plans: &[NodePlan],
        children: &Children,
        default_password: Option<&str>,
    ) -> Result<Self, Failure> {
        let first = plans
            .first()
            .ok_or_else(|| Failure::new(CONFIG, "a demo has at least one node"))?;
        let status: Status = ask(first, GetStatus, READY_MAX).await?;
        let users: Vec<UserView> = ask(first, GetUsers, READY_MAX).await?;
        let shares: Vec<ShareView> = ask(first, GetShares, READY_MAX).await?;
        let password = |name: &str| default_password.filter(|_| name == USER).map(str::to_owned);
        Ok(Self {
            net_name: status.net_name,
            nodes: plans
                .iter()
                .map(|plan| ready_node(plan, children))
                .collect::<Result<_, _>>()?,
            users: users
                .into_iter()
                .map(|user| ReadyUser {
                    password: password(&user.name),
                    name: user.name,
                })
                .collect(),
            shares,
            drill: None,
            listen: None,
        })
    }
}

fn ready_node(plan: &NodePlan, children: &Children) -> Result<ReadyNode, Failure> {
    let listen = &plan.config.listen;
    Ok(ReadyNode {
        id: identity::load(&plan.config.data_dir)?.node_id,
        name: plan.config.name.clone(),
        address: listen.admin.ip(),
        smb_port: listen.smb[0].port(),
        mapper_port: listen.mapper.port(),
        witness_port: listen.witness.port(),
        admin_port: listen.admin.port(),
        pid: children.pid(plan.number).unwrap_or_default(),
        config: plan.file.clone(),
    })
}
