//! `holdfast storage`.

mod ceph;
mod ceph_output;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use admin_api::{
    answer::Named,
    routes::{GetCaller, GetStorage, PostStorage, PostStorageRemove},
    storage::{MountClient, MountState, StorageMount, StorageView},
};
pub use ceph::CephArgs;
use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, UNAVAILABLE, USAGE};

use super::{
    args::{LookArgs, NameArgs},
    output::say_heading,
    say, say_json, warn,
};
use crate::client::AdminClient;

/// Longest wait for the nodes' first attempts to mount.
const MOUNT_MAX: Duration = Duration::from_secs(90);
/// A node may still report a failure with the keys that it had before.
const FAILURE_MIN: Duration = Duration::from_secs(6);
const POLL_PAUSE: Duration = Duration::from_millis(300);

/// `storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Create keys for a CephFS, and mount it on every node. Exit code 69 if a node cannot mount it
    Add(Box<AddArgs>),
    /// List the storage, with its state at each node
    List(LookArgs),
    /// Repair the keys of a storage, and read the addresses of Ceph's monitors again
    Renew(RenewArgs),
    /// Unmount a storage that has no share; its files stay
    Remove(NameArgs),
}

/// `storage add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The name, and how Ceph is reached.
    #[command(flatten)]
    pub storage: RenewArgs,
    /// The name of the Ceph file system
    #[arg(long, value_name = "FS")]
    pub cephfs: String,
    /// An existing directory in it, or the output of `ceph fs subvolume getpath`
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub path: PathBuf,
    /// An existing subvolume; needs an administrator's key
    #[arg(long, value_name = "[GROUP/]NAME", conflicts_with_all = ["path", "keyring", "print_commands"])]
    pub subvolume: Option<String>,
    /// The data pool of new shares. Default: that of the directory
    #[arg(long, value_name = "POOL")]
    pub data_pool: Option<String>,
    /// The mount point on each node. Default: /srv/NAME
    #[arg(long, value_name = "DIR")]
    pub mount_point: Option<PathBuf>,
    /// The CephFS client
    #[arg(long, value_parser = ["fuse", "kernel"], default_value = "fuse")]
    pub client: String,
    /// Only print the commands with which Ceph's administrator makes the keys
    #[arg(long, conflicts_with = "tune_ceph")]
    pub print_commands: bool,
}

/// `storage renew`.
#[derive(Debug, Args)]
pub struct RenewArgs {
    /// Which node.
    #[command(flatten)]
    pub look: LookArgs,
    /// The name of the storage
    pub name: String,
    /// How Ceph is reached.
    #[command(flatten)]
    pub ceph: CephArgs,
}

/// Carries it out.
///
/// # Errors
/// Ceph or the node refuses, or a node cannot mount.
pub fn run(command: &StorageCommand) -> Result<(), Failure> {
    match command {
        StorageCommand::Add(args) if args.print_commands => print_commands(args),
        StorageCommand::Add(args) => add_and_show(&args.storage, mount_of(args)?),
        StorageCommand::Renew(args) => add_and_show(
            args,
            named(&AdminClient::of(&args.look.at)?, &args.name)?.mount,
        ),
        StorageCommand::List(args) => {
            let all = AdminClient::of(&args.at)?.call(GetStorage)?;
            if args.json {
                return say_json(&all);
            }
            say_heading(&[("STORAGE", 20), ("DIRECTORY, CEPHFS, CLIENT", 0)]);
            all.iter().for_each(show);
            Ok(())
        }
        StorageCommand::Remove(args) => {
            let client = AdminClient::of(&args.at)?;
            let StorageView { name, user, .. } = named(&client, &args.name)?;
            client.call(PostStorageRemove(&Named { name }))?;
            say(&format!(
                "removed {}; delete its key with `ceph auth rm client.{user}`",
                args.name
            ));
            Ok(())
        }
    }
}

pub(super) fn named(client: &AdminClient, name: &str) -> Result<StorageView, Failure> {
    let found = client
        .call(GetStorage)?
        .into_iter()
        .find(|it| it.name.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        Failure::new(
            DATA,
            format!("there is no storage {name}: see `holdfast storage list`"),
        )
    })
}

fn mount_of(args: &AddArgs) -> Result<StorageMount, Failure> {
    let text = |path: &Path| PathBuf::from_iter(path.components()).display().to_string();
    let RenewArgs { name, ceph, .. } = &args.storage;
    let mut mount = StorageMount {
        cephfs: args.cephfs.clone(),
        path: text(&args.path),
        mount_point: args
            .mount_point
            .as_deref()
            .map_or_else(|| format!("/srv/{name}"), text),
        client: if args.client == "kernel" {
            MountClient::Kernel
        } else {
            MountClient::Fuse
        },
        data_pool: args.data_pool.clone(),
    };
    mount
        .check(name)
        .map_err(|wrong| Failure::new(USAGE, wrong))?;
    if let Some(subvolume) = &args.subvolume {
        mount.path = ceph.subvolume_path(&mount.cephfs, subvolume)?;
    }
    Ok(mount)
}

fn print_commands(args: &AddArgs) -> Result<(), Failure> {
    let RenewArgs { look, name, .. } = &args.storage;
    let cluster = AdminClient::of(&look.at)?.call(GetCaller)?.net_name;
    let commands = ceph::commands(&ceph::users(&cluster, name, &mount_of(args)?));
    if look.json {
        return say_json(&commands);
    }
    commands.iter().for_each(|line| say(line));
    warn(
        "then repeat this command with `--ceph-conf holdfast.conf --keyring holdfast.keyring` instead of --print-commands",
    );
    Ok(())
}

fn add_and_show(args: &RenewArgs, mount: StorageMount) -> Result<(), Failure> {
    let view = add(
        &AdminClient::patient(&args.look.at)?,
        &args.name,
        mount,
        &args.ceph,
    )?;
    match args.look.json {
        true => say_json(&view)?,
        false => show(&view),
    }
    check_mounted(&view)
}

/// Adds or renews a storage, and waits until each node has tried to mount it.
pub(super) fn add(
    client: &AdminClient,
    name: &str,
    mount: StorageMount,
    ceph: &CephArgs,
) -> Result<StorageView, Failure> {
    mount
        .check(name)
        .map_err(|wrong| Failure::new(DATA, wrong))?;
    let old = client
        .call(GetStorage)?
        .into_iter()
        .find(|it| it.name.eq_ignore_ascii_case(name));
    // The key of a mount that is in use must keep its capabilities.
    if old.as_ref().is_some_and(|old| {
        mount
            != StorageMount {
                data_pool: mount.data_pool.clone(),
                ..old.mount.clone()
            }
    }) {
        return Err(Failure::new(
            DATA,
            format!(
                "storage {name} exists with another file system, path, mount point or client: remove it first, or choose another name"
            ),
        ));
    }
    let name = old.as_ref().map_or(name, |old| &old.name);
    let progress = indicatif::ProgressBar::new_spinner().with_message("preparing the keys");
    progress.enable_steady_tick(POLL_PAUSE);
    let users = ceph::users(&client.call(GetCaller)?.net_name, name, &mount);
    client.call(PostStorage(&ceph.request(name, mount, users)?))?;
    progress.set_message("mounting it on the nodes");
    let began = Instant::now();
    loop {
        let view = named(client, name)?;
        let is_pending = |state: &MountState| match state {
            MountState::Mounting => began.elapsed() < MOUNT_MAX,
            MountState::Failed(_) | MountState::Unknown(_) => began.elapsed() < FAILURE_MIN,
            MountState::Mounted | MountState::External => false,
        };
        if !view.nodes.values().any(is_pending) {
            return Ok(view);
        }
        std::thread::sleep(POLL_PAUSE);
    }
}

pub(super) fn check_mounted(view: &StorageView) -> Result<(), Failure> {
    let failed = view
        .nodes
        .iter()
        .find(|(_, state)| !matches!(state, MountState::Mounted | MountState::External));
    failed.map_or(Ok(()), |(node, state)| {
        let name = &view.name;
        Err(Failure::new(UNAVAILABLE, format!("storage {name} is recorded, but not mounted at {node} ({state}). The nodes keep trying; `holdfast storage remove {name}` stops that")))
    })
}

fn show(view: &StorageView) {
    let mount = &view.mount;
    let pool = mount
        .data_pool
        .as_ref()
        .map(|pool| format!("  pool {pool}"))
        .unwrap_or_default();
    say(&format!(
        "{:<20} {}  {}:{}  {}{pool}",
        view.name,
        mount.directory(),
        mount.cephfs,
        mount.path,
        mount.client.word()
    ));
    view.nodes
        .iter()
        .for_each(|(node, state)| say(&format!("  {node}: {state}")));
}
