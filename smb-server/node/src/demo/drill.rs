//! `holdfast demo --drill`: kills the last node under a writing client, and starts it again.

use admin_api::{
    Secret,
    routes::{GetShares, GetStatus, PostFailoversAcknowledge},
    shares::ShareView,
    status::Status,
};
use holdfast_base::exit::{CONFIG, Failure};
use holdfast_cli::command::{args::DemoArgs, say, warn};
use smb_client::Event;
use tokio_util::sync::CancellationToken;

use super::{
    READY_MAX, USER, ask, children::Children, layout::NodePlan, show::Progress, wait_ready,
};
use crate::drill::{Drill, Report, Target};

/// Runs the drill. None: this demo cannot have one, and a warning has given the reason.
const ACKNOWLEDGE_MAX: std::time::Duration = std::time::Duration::from_secs(10);

pub(super) async fn run(
    args: &DemoArgs,
    default_password: &str,
    plans: &[NodePlan],
    children: &mut Children,
    progress: &mut Progress,
) -> Result<Option<Report>, Failure> {
    let (drill, victim, node) = match open(args, default_password, plans).await {
        Ok(opened) => opened,
        Err(failure) => {
            warn(&format!("the drill is skipped: {failure}"));
            return Ok(None);
        }
    };
    progress.step("a client opens a file, locks it and writes to it; then its node is killed");
    let kill = async {
        drill.timeline().note(Event::Kill { node });
        children.kill(victim.number).await
    };
    let report = drill.run(kill, &CancellationToken::new()).await;
    if !args.json {
        say("");
        report.lines().iter().for_each(|line| say(line));
        say("");
    } else if report.check().is_err() {
        report.lines().iter().for_each(|line| warn(line));
    }
    report.check()?;
    progress.step(&format!("starting node {} again", victim.number));
    if children.pid(victim.number).is_none() {
        children.start(victim)?;
    }
    wait_ready(victim, children).await?;
    // This crash was deliberate. The node reports it just after its start.
    let deadline = tokio::time::Instant::now() + ACKNOWLEDGE_MAX;
    let mut pace = tokio::time::interval(super::LOOK_PAUSE);
    while pace.tick().await < deadline
        && !ask(
            victim,
            PostFailoversAcknowledge(&Default::default()),
            READY_MAX,
        )
        .await
        .is_ok_and(|done| done.crashes > 0)
    {}
    Ok(Some(report))
}

/// Returns the drill, and the plan and the id of its node.
async fn open<'a>(
    args: &DemoArgs,
    default_password: &str,
    plans: &'a [NodePlan],
) -> Result<(Drill, &'a NodePlan, u64), Failure> {
    let needs = |what| Failure::new(CONFIG, format!("it needs {what}"));
    let [_, _, .., victim] = plans else {
        return Err(needs("three nodes"));
    };
    let (user, password) = match args.users.first().and_then(|it| it.split_once(':')) {
        Some(own) => own,
        None if args.users_file.is_some() => return Err(needs("a --user beside --users-file")),
        None => (USER, default_password),
    };
    let shares: Vec<ShareView> = ask(victim, GetShares, READY_MAX).await?;
    let share = shares
        .iter()
        .find(|share| share.ca)
        .ok_or_else(|| needs("a share with ca"))?;
    let status: Status = ask(victim, GetStatus, READY_MAX).await?;
    let target = Target::new(
        &status,
        &share.name,
        status.node,
        (user, &Secret::new(password)?),
    )?;
    Ok((Drill::open(target, "").await?, victim, status.node))
}
