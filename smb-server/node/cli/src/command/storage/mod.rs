//! `holdfast storage`.

mod ceph;
mod ceph_output;
pub(super) mod device;
mod rights;
mod rotate;
mod users;
mod wait;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use admin_api::{
    answer::Named,
    routes::{GetStatus, GetStorage, PostStorage, PostStorageMonitors, PostStorageRemove},
    storage::{
        DeviceAdd, MountClient, MountState, StorageAdd, StorageMonitors, StorageMount, StorageView,
    },
};
pub use ceph::CephArgs;
use clap::{Args, Subcommand};
use holdfast_base::exit::{DATA, Failure, UNAVAILABLE, USAGE};
use indicatif::ProgressBar;

use self::{
    rights::Namespaces,
    rotate::RotateArgs,
    users::{Names, User},
    wait::wait_for_mounts,
};
use super::{
    args::{LookArgs, NameArgs},
    output::say_heading,
    say, say_json, warn,
};
use crate::client::AdminClient;

/// Longest wait for the nodes' first attempts to mount.
const MOUNT_MAX: Duration = Duration::from_secs(90);
const POLL_PAUSE: Duration = Duration::from_millis(300);

/// `storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Add a CephFS that every node mounts, or a LUN or DRBD resource with one owner. Exit code 69 if
    /// a node cannot use it
    Add(Box<AddArgs>),
    /// List the storage, with its state at each node
    List(LookArgs),
    /// Hand a LUN or DRBD resource to another node
    Move(device::MoveArgs),
    /// Repair the keys of a CephFS, or give its monitors new addresses; check a LUN or DRBD resource
    /// for new nodes, which interrupts its service briefly
    Renew(Box<RenewArgs>),
    /// Replace all keys, and then the mounts, one node at a time. Exit code 69 if old keys remain
    Rotate(Box<RotateArgs>),
    /// Unmount a storage that has no share; its files stay
    Remove(NameArgs),
}

/// `storage add`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("kind").required(true).args(["cephfs", "device", "drbd"]))]
pub struct AddArgs {
    /// The name, and how Ceph is reached.
    #[command(flatten)]
    pub storage: StorageArgs,
    /// The name of the Ceph file system
    #[arg(long, value_name = "FS")]
    pub cephfs: Option<String>,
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
    /// Give an existing storage this file system, as after a restore. Its shares must not be served
    #[arg(long)]
    pub replace: bool,
    /// For a LUN or a DRBD resource.
    #[command(flatten)]
    pub failover: device::DeviceArgs,
}

/// `storage renew`.
#[derive(Debug, Args)]
pub struct RenewArgs {
    /// The name, and how Ceph is reached.
    #[command(flatten)]
    pub storage: StorageArgs,
    /// Only set the addresses of Ceph's monitors, as in `mon_host`; needs no key
    #[arg(long, value_name = "ADDRESSES", conflicts_with = "CephArgs")]
    pub monitors: Option<String>,
    /// Take a LUN that another cluster has reserved, as after a restore
    #[arg(long, conflicts_with_all = ["CephArgs", "monitors"])]
    pub take_over: bool,
}

/// A storage, and how Ceph is reached.
#[derive(Debug, Args)]
pub struct StorageArgs {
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
        StorageCommand::Add(args) if args.cephfs.is_none() => {
            device::add(&args.storage, &args.failover, args.mount_point.as_deref())
        }
        StorageCommand::Move(args) => device::relocate(args),
        StorageCommand::Add(args) => add_and_show(&args.storage, mount_of(args)?, args.replace),
        StorageCommand::Renew(args) => renew(args),
        StorageCommand::Rotate(args) => rotate::run(args),
        StorageCommand::List(args) => {
            let all = AdminClient::of(&args.at)?.call(GetStorage)?;
            if args.json {
                return say_json(&all);
            }
            say_heading(&[("STORAGE", 20), ("DIRECTORY, FILE SYSTEM", 0)]);
            all.iter().for_each(show);
            Ok(())
        }
        StorageCommand::Remove(args) => {
            let client = AdminClient::patient(&args.at)?;
            let StorageView {
                name, user, device, ..
            } = named(&client, &args.name)?;
            let removed = client.call(PostStorageRemove(&Named { name }))?;
            say(&match device {
                Some(_) => format!("removed {}; no node has it mounted", args.name),
                None => format!(
                    "removed {}; delete its key with `ceph auth rm client.{user}`",
                    args.name
                ),
            });
            removed.warnings.iter().for_each(|line| warn(line));
            Ok(())
        }
    }
}

pub(super) fn named(client: &AdminClient, name: &str) -> Result<StorageView, Failure> {
    find(client.call(GetStorage)?, name)
}

fn of_ceph(client: &AdminClient) -> Result<Vec<StorageView>, Failure> {
    let mut all = client.call(GetStorage)?;
    all.retain(|it| it.device.is_none());
    Ok(all)
}

fn find(views: Vec<StorageView>, name: &str) -> Result<StorageView, Failure> {
    let found = views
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
    let StorageArgs { name, ceph, .. } = &args.storage;
    let mut mount = StorageMount {
        cephfs: args.cephfs.clone().unwrap_or_default(),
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

fn print_commands<'a>(
    look: &LookArgs,
    users: impl IntoIterator<Item = &'a User>,
) -> Result<(), Failure> {
    let commands = users::commands(users);
    if look.json {
        return say_json(&commands);
    }
    commands.iter().for_each(|line| say(line));
    warn(
        "then repeat this command with `--ceph-conf holdfast.conf --keyring holdfast.keyring` instead of --print-commands",
    );
    Ok(())
}

fn renew(args: &RenewArgs) -> Result<(), Failure> {
    let RenewArgs {
        storage,
        monitors,
        take_over,
    } = args;
    let client = AdminClient::patient(&storage.look.at)?;
    let StorageView {
        name,
        mount,
        device,
        ..
    } = named(&client, &storage.name)?;
    if device.is_some() && monitors.is_none() {
        let request = DeviceAdd {
            name,
            take_over: *take_over,
            ..DeviceAdd::default()
        };
        return show_checked(&storage.look, &device::send(&client, request)?);
    }
    let Some(monitors) = monitors.clone() else {
        return add_and_show(storage, mount, false);
    };
    let request = StorageMonitors { name, monitors };
    client.call(PostStorageMonitors(&request))?;
    let progress = spinner();
    let views = wait_for_mounts(&client, Some(&request.name), MOUNT_MAX, &progress)?;
    progress.finish_and_clear();
    views
        .iter()
        .try_for_each(|view| show_checked(&storage.look, view))
}

fn add_and_show(args: &StorageArgs, mount: StorageMount, replaces: bool) -> Result<(), Failure> {
    let client = AdminClient::patient(&args.look.at)?;
    let plan = Plan::new(&client, &args.name, mount, &args.ceph, replaces)?;
    if args.ceph.print_commands {
        return print_commands(&args.look, [&plan.mount_user(), &plan.fence]);
    }
    show_checked(&args.look, &plan.carry_out(&client)?)?;
    args.ceph.tune()
}

fn show_checked(look: &LookArgs, view: &StorageView) -> Result<(), Failure> {
    match look.json {
        true => say_json(view)?,
        false => show(view),
    }
    check_mounted(view)
}

/// Adds or renews a storage, and waits until each node has tried to mount it.
pub(super) fn add(
    client: &AdminClient,
    name: &str,
    mount: StorageMount,
    ceph: &CephArgs,
) -> Result<StorageView, Failure> {
    Plan::new(client, name, mount, ceph, false)?.carry_out(client)
}

/// A storage with the users that it will get. Nothing is changed yet.
struct Plan<'a> {
    ceph: &'a CephArgs,
    name: String,
    mount: StorageMount,
    replaces: bool,
    user_name: String,
    namespaces: Namespaces,
    fence: User,
}

impl<'a> Plan<'a> {
    fn new(
        client: &AdminClient,
        name: &str,
        mount: StorageMount,
        ceph: &'a CephArgs,
        replaces: bool,
    ) -> Result<Self, Failure> {
        mount
            .check(name)
            .map_err(|wrong| Failure::new(DATA, wrong))?;
        let all = of_ceph(client)?;
        let old = all.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        let name = old.map_or(name, |old| &old.name).to_owned();
        let old = old.filter(|_| !replaces);
        let differs = |old: &StorageView| {
            let data_pool = mount.data_pool.clone();
            mount
                != StorageMount {
                    data_pool,
                    ..old.mount.clone()
                }
        };
        // The key of a mount that is in use must keep its capabilities.
        if old.is_some_and(differs) {
            let message = format!(
                "storage {name} exists with another file system, path, mount point or client: use --replace, or choose another name"
            );
            return Err(Failure::new(DATA, message));
        }
        let names = Names::of(&client.call(GetStatus)?, &all);
        let names = if replaces { names.next() } else { names };
        let with_fence = all
            .first()
            .filter(|it| !replaces && !it.fence_user.is_empty());
        let fence = with_fence.map_or_else(|| names.of_fence(), |it| it.fence_user.clone());
        let mut namespaces = Namespaces::named(ceph, &mount, old)?;
        if old.is_some() {
            // A storage whose key is broken may not answer. It is asked again after the repair.
            drop(namespaces.complete(client, &name));
        }
        Ok(Self {
            user_name: old.map_or_else(|| names.of_mounts(&name), |old| old.user.clone()),
            fence: rights::fence_user(ceph, fence, with_fence)?,
            ceph,
            name,
            mount,
            replaces,
            namespaces,
        })
    }

    fn mount_user(&self) -> User {
        self.namespaces
            .user(self.ceph, self.user_name.clone(), &self.mount)
    }

    fn carry_out(mut self, client: &AdminClient) -> Result<StorageView, Failure> {
        let progress = spinner();
        let request = StorageAdd {
            replace: self.replaces,
            ..self.ceph.request(
                &self.name,
                self.mount.clone(),
                &self.mount_user(),
                &self.fence,
            )?
        };
        client.call(PostStorage(&request))?;
        let views = wait_for_mounts(client, Some(&self.name), MOUNT_MAX, &progress)?;
        let view = find(views, &self.name)?;
        if view
            .nodes
            .values()
            .any(|state| *state == MountState::Mounted)
        {
            self.limit_key(client)?;
        }
        Ok(view)
    }

    fn limit_key(&mut self, client: &AdminClient) -> Result<(), Failure> {
        if self.namespaces.is_complete {
            return Ok(());
        }
        let granted = self.mount_user().capabilities;
        self.namespaces.complete(client, &self.name)?;
        let user = self.mount_user();
        if self.ceph.is_administrator() {
            self.ceph.key(&user)?;
        } else if user.capabilities != granted {
            warn(&format!(
                "the storage uses the RADOS namespaces {:?}: if its key lacks one, run `holdfast storage rotate --print-commands`",
                self.namespaces.names
            ));
        }
        Ok(())
    }
}

fn spinner() -> ProgressBar {
    let progress = ProgressBar::new_spinner().with_message("preparing the keys");
    progress.enable_steady_tick(POLL_PAUSE);
    progress
}

pub(super) fn check_mounted(view: &StorageView) -> Result<(), Failure> {
    if view.device.is_some() {
        return device::check_roles(view);
    }
    let failed = view.nodes.iter().find(|(_, state)| {
        !matches!(
            state,
            MountState::Mounted | MountState::External | MountState::Outdated(_)
        )
    });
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
    let of_ceph = || {
        format!(
            "{}:{}  {}{pool}",
            mount.cephfs,
            mount.path,
            mount.client.word()
        )
    };
    let source = view.device.as_ref().map_or_else(of_ceph, device::summary);
    say(&format!(
        "{:<20} {}  {source}",
        view.name,
        mount.directory()
    ));
    view.nodes
        .iter()
        .for_each(|(node, state)| say(&format!("  {node}: {state}")));
}
