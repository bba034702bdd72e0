//! `holdfast storage rotate`: new Ceph users replace the old ones, which are deleted when no mount
//! uses them.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use admin_api::{
    routes::{GetStatus, PostStorage},
    storage::{MountState, StorageView},
};
use clap::Args;
use holdfast_base::exit::{DATA, Failure, UNAVAILABLE};
use indicatif::ProgressBar;
use serde::Serialize;

use super::{
    CephArgs, print_commands,
    rights::{self, Namespaces},
    show,
    users::Names,
    wait_for_mounts,
};
use crate::{
    client::AdminClient,
    command::{args::LookArgs, say, say_json},
};

/// Pause between two requests for the sessions of a file system.
const SESSIONS_PAUSE: Duration = Duration::from_secs(2);

/// `storage rotate`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Which node.
    #[command(flatten)]
    pub look: LookArgs,
    /// How Ceph is reached.
    #[command(flatten)]
    pub ceph: CephArgs,
    /// How long to wait for the nodes, which go on afterwards, and for Ceph to close old sessions
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub wait: u32,
}

#[derive(Serialize)]
struct Rotated {
    storages: Vec<StorageView>,
    /// The old Ceph users that were deleted.
    deleted: BTreeSet<String>,
    /// Those that still exist.
    left: BTreeSet<String>,
}

pub(super) fn run(args: &RotateArgs) -> Result<(), Failure> {
    let (client, ceph) = (AdminClient::patient(&args.look.at)?, &args.ceph);
    let (status, before) = (client.call(GetStatus)?, super::of_ceph(&client)?);
    if before.is_empty() {
        let message = "there is no managed storage, so there are no keys to rotate";
        return Err(Failure::new(DATA, message));
    }
    let names = Names::of(&status, &before).next();
    let fence = rights::fence_user(ceph, names.of_fence(), before.first())?;
    let mut of_mounts = Vec::new();
    for old in &before {
        let mut namespaces = Namespaces::named(ceph, &old.mount, Some(old))?;
        namespaces.complete(&client, &old.name)?;
        of_mounts.push(namespaces.user(ceph, names.of_mounts(&old.name), &old.mount));
    }
    if ceph.print_commands {
        return print_commands(&args.look, of_mounts.iter().chain([&fence]));
    }
    let progress = super::spinner();
    for (old, user) in before.iter().zip(&of_mounts) {
        let request = ceph.request(&old.name, old.mount.clone(), user, &fence)?;
        client.call(PostStorage(&request))?;
    }
    let limit = Duration::from_secs(args.wait.into());
    let deadline = Instant::now() + limit;
    let mut storages = wait_for_mounts(&client, None, limit, &progress)?;
    storages.retain(|it| it.device.is_none());
    let users = before.iter().flat_map(|it| [&it.user, &it.fence_user]);
    let mut rotated = Rotated {
        storages,
        deleted: BTreeSet::new(),
        left: users.cloned().collect(),
    };
    if ceph.is_administrator() {
        progress.set_message("deleting the old keys");
        delete_unused(ceph, &names, &mut rotated, deadline, &progress)?;
    }
    progress.finish_and_clear();
    ceph.tune()?;
    report(args, &rotated)
}

fn is_replaced(storages: &[StorageView]) -> bool {
    let mut states = storages.iter().flat_map(|it| it.nodes.values());
    !states.any(|state| matches!(state, MountState::Outdated(_) | MountState::Mounting))
}

/// A mount whose key is deleted hangs when it next connects. That can be the mount of a stopped
/// node, or of another cluster that an earlier version gave the same users.
fn delete_unused(
    ceph: &CephArgs,
    names: &Names,
    rotated: &mut Rotated,
    deadline: Instant,
    progress: &ProgressBar,
) -> Result<(), Failure> {
    let existing = ceph.users()?;
    let is_old = |user: &String| rotated.left.contains(user) || names.is_earlier(user);
    rotated.left = existing.into_iter().filter(is_old).collect();
    let is_unused =
        is_replaced(&rotated.storages) && wait_for_sessions(ceph, rotated, deadline, progress)?;
    while is_unused && let Some(user) = rotated.left.pop_first() {
        ceph.delete_user(&user)?;
        rotated.deleted.insert(user);
    }
    Ok(())
}

/// Tells whether the sessions of the old users have ended. Ceph keeps that of a killed mount for
/// `session_autoclose`, five minutes by default. The mount of a stopped node may stay for ever.
fn wait_for_sessions(
    ceph: &CephArgs,
    rotated: &Rotated,
    deadline: Instant,
    progress: &ProgressBar,
) -> Result<bool, Failure> {
    let mut states = rotated.storages.iter().flat_map(|it| it.nodes.values());
    let is_worth_waiting = states.all(|state| matches!(state, MountState::Mounted));
    let file_systems = BTreeSet::from_iter(rotated.storages.iter().map(|it| &it.mount.cephfs));
    for name in file_systems {
        while !ceph.users_of_mounts(name)?.is_disjoint(&rotated.left) {
            if !is_worth_waiting || Instant::now() >= deadline {
                return Ok(false);
            }
            progress.set_message(format!(
                "waiting for Ceph to close the old sessions of {name}"
            ));
            std::thread::sleep(SESSIONS_PAUSE);
        }
    }
    Ok(true)
}

fn report(args: &RotateArgs, rotated: &Rotated) -> Result<(), Failure> {
    let remove = rotated
        .left
        .iter()
        .map(|user| format!("ceph auth rm client.{user}"));
    let remove = Vec::from_iter(remove).join("; ");
    if args.look.json {
        say_json(rotated)?;
    } else {
        rotated.storages.iter().for_each(show);
        for user in &rotated.deleted {
            say(&format!("deleted client.{user}"));
        }
    }
    let mut states = rotated.storages.iter().flat_map(|it| it.nodes.values());
    let unfinished = if !is_replaced(&rotated.storages) {
        "the nodes have not replaced all mounts yet, and go on by themselves. When `holdfast storage list` shows that they have"
    } else if states.any(|state| matches!(state, MountState::Failed(_))) {
        return rotated.storages.iter().try_for_each(super::check_mounted);
    } else if rotated.left.is_empty() {
        return Ok(());
    } else if args.ceph.is_administrator() {
        "a mount still uses an old key, perhaps at a node that is stopped. When it is gone"
    } else {
        crate::command::warn(&format!(
            "when every node is up and shows `mounted`, run: {remove}"
        ));
        return Ok(());
    };
    let message = format!("the old keys still work: {unfinished}, run: {remove}");
    Err(Failure::new(UNAVAILABLE, message))
}
