//! `holdfast storage` for failover storage: a LUN or a DRBD resource with one owner.

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use admin_api::{
    addresses::AddressAdd,
    routes::{GetAddresses, GetStorage, PostAddresses, PostStorageDevice, PostStorageMove},
    storage::{DeviceAdd, DeviceFormat, DeviceView, MountState, StorageMove, StorageView},
};
use clap::Args;
use holdfast_base::exit::{Failure, UNAVAILABLE, USAGE};

use super::{MOUNT_MAX, StorageArgs, find, named, show_checked, spinner, wait_for_mounts};
use crate::{
    client::AdminClient,
    command::{args::LookArgs, ip::Subnet, say, say_json},
};

/// The options of `storage add` for failover storage.
#[derive(Debug, Args)]
#[group(conflicts_with_all = ["CephArgs", "cephfs", "path", "subvolume", "data_pool", "client", "replace"])]
pub struct DeviceArgs {
    /// A LUN that all file servers reach, by its path on this node
    #[arg(long, value_name = "PATH")]
    pub device: Option<PathBuf>,
    /// A DRBD resource of two file servers
    #[arg(long, value_name = "RESOURCE")]
    pub drbd: Option<String>,
    /// Make this file system. A device that is not blank is refused
    #[arg(long, value_parser = ["xfs", "ext4"], ignore_case = true)]
    pub format: Option<String>,
    /// Options of the file system, such as uquota. They apply from the next mount
    #[arg(long, value_name = "OPTIONS")]
    pub mount_options: Option<String>,
    /// A floating IP that follows the owner; it is added if it is missing (repeatable)
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    pub floating_ip: Vec<Subnet>,
    /// For a device without reservations: confirm that the cluster's fence powers machines off
    #[arg(long, conflicts_with = "drbd")]
    pub power_fence: bool,
    /// Take a LUN that another cluster has reserved, as after a restore
    #[arg(long, conflicts_with_all = ["drbd", "power_fence"])]
    pub take_over: bool,
}

/// `storage move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Which node.
    #[command(flatten)]
    pub look: LookArgs,
    /// The name of the storage
    pub name: String,
    /// The new owner. Default: any standby
    #[arg(value_name = "NODE")]
    pub to: Option<u64>,
    /// DRBD, when the other machine is lost: use this node's disk although it may lack acknowledged
    /// writes. All handles on the storage are closed
    #[arg(long, requires = "to")]
    pub accept_data_loss: bool,
}

pub(super) fn add(
    args: &StorageArgs,
    device: &DeviceArgs,
    point: Option<&Path>,
) -> Result<(), Failure> {
    let client = AdminClient::patient(&args.look.at)?;
    let text = |path: &Path| PathBuf::from_iter(path.components()).display().to_string();
    let addresses = &device.floating_ip;
    let request = DeviceAdd {
        name: args.name.clone(),
        device: device.device.as_deref().map(text),
        drbd: device.drbd.clone(),
        mount_point: point.map(text),
        mount_options: device.mount_options.clone(),
        floating_ips: (!addresses.is_empty())
            .then(|| addresses.iter().map(|it| it.address).collect()),
        format: (device.format.as_ref()).map(|it| match it.eq_ignore_ascii_case("xfs") {
            true => DeviceFormat::Xfs,
            false => DeviceFormat::Ext4,
        }),
        power_fence: device.power_fence,
        take_over: device.take_over,
    };
    let view = send(&client, request)?;
    let present = client.call(GetAddresses)?;
    for Subnet { address, prefix } in addresses.iter().copied() {
        if present.iter().all(|it| it.address != address) {
            let (interface, node) = (None, None);
            client.call(PostAddresses(&AddressAdd {
                address,
                prefix,
                interface,
                node,
            }))?;
        }
    }
    show_checked(&args.look, &view)
}

/// Sends a request, and waits until each node has found its role.
pub(in crate::command) fn send(
    client: &AdminClient,
    mut request: DeviceAdd,
) -> Result<StorageView, Failure> {
    request
        .check()
        .map_err(|wrong| Failure::new(USAGE, wrong))?;
    if let Ok(old) = find(client.call(GetStorage)?, &request.name) {
        request.name = old.name;
    }
    let progress = spinner().with_message("checking the device on every node");
    client.call(PostStorageDevice(&request))?;
    let views = wait_for_mounts(client, Some(&request.name), MOUNT_MAX, &progress)?;
    progress.finish_and_clear();
    find(views, &request.name)
}

pub(super) fn relocate(args: &MoveArgs) -> Result<(), Failure> {
    let client = AdminClient::patient(&args.look.at)?;
    let request = StorageMove {
        name: named(&client, &args.name)?.name,
        node: args.to,
        accept_data_loss: args.accept_data_loss,
    };
    let (progress, began) = (
        spinner().with_message("handing the storage over"),
        Instant::now(),
    );
    client.call(PostStorageMove(&request))?;
    let (seconds, view) = (
        began.elapsed().as_secs_f64(),
        named(&client, &request.name)?,
    );
    progress.finish_and_clear();
    if args.look.json {
        return say_json(&view);
    }
    let owner = view.device.and_then(|it| it.owner).unwrap_or_default();
    say(&format!(
        "node {owner} owns {} now, after {seconds:.1} s",
        view.name
    ));
    Ok(())
}

/// Fails unless one node has mounted the storage, and all others could.
pub(super) fn check_roles(view: &StorageView) -> Result<(), Failure> {
    let has_role = |it: &MountState| matches!(it, MountState::Mounted | MountState::Standby);
    let problem = match view.nodes.iter().find(|(_, state)| !has_role(state)) {
        Some((node, state)) => format!("node {node} is {state}"),
        None if view.nodes.values().any(|it| *it == MountState::Mounted) => return Ok(()),
        None => "no node has mounted it".to_owned(),
    };
    let name = &view.name;
    Err(Failure::new(
        UNAVAILABLE,
        format!(
            "storage {name} is recorded, but {problem}. The nodes keep trying; `holdfast storage remove {name}` stops that"
        ),
    ))
}

/// What the first line of a storage says after its directory.
pub(super) fn summary(device: &DeviceView) -> String {
    let addresses = device.floating_ips.iter().map(|it| format!("  {it}"));
    format!(
        "{}  fence {}{}",
        device.source(),
        device.fence,
        String::from_iter(addresses)
    )
}
