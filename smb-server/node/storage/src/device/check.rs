//! One node's part in the check, the formatting and the removal of a device. `operations` asks for
//! these parts in their order.

use std::{fs::File, sync::Arc, time::Duration};

use device_owner::{DrbdDisk, Grant, Node, Step};
use holdfast_base::{may_hang, peers::PeerCall, remote_error::RemoteError};
use persistence_model::{Device, DeviceFileSystem, DeviceSource, FileSystemKind};
use serde::{Deserialize, Serialize};

use super::{
    DeviceError, Devices,
    disk::Disk,
    fence_peer::REFUSED,
    locator::{Locator, exit_code, run, scratch},
    mount, reservation, steps,
};

/// Longest wait for a look at a device, and for a part that may format it.
pub(super) const INSPECT_MAX: Duration = Duration::from_secs(30);
pub(super) const ACTION_MAX: Duration = Duration::from_secs(150);
/// The exit code of `blkid` for a device without a signature.
const BLKID_NOTHING: i32 = 2;

/// Asks a node what it sees of a device. It starts a DRBD resource.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectDevice {
    pub(super) source: DeviceSource,
    /// The mount point of a new storage. It must be free, and so must the device.
    pub(super) new_mount_point: Option<String>,
    /// The device is to be formatted, so a blank disk of DRBD gets its metadata.
    pub(super) formats: bool,
}

/// What a node sees of a device.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inspected {
    pub(super) file_system: Option<DeviceFileSystem>,
    /// Why the disks of DRBD are neither in sync nor both new.
    pub(super) drbd_problem: Option<String>,
    /// Its disk of DRBD is up to date.
    pub(super) is_up_to_date: bool,
    /// That disk holds the file system as it was at some moment.
    pub(super) is_whole: bool,
}

impl PeerCall for InspectDevice {
    const NAME: &str = "inspect_device";
    /// None: the machine has no such DRBD resource.
    type Reply = Result<Option<Inspected>, RemoteError>;
}

/// Has a node do something to a storage that has no owner.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckDevice {
    pub(super) name: String,
    /// The storage's last grant. A request that arrives after a later one is refused.
    pub(super) last: Grant,
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Action {
    /// Only checks that the machine has no mount, as each other action does first.
    ExpectUnused,
    /// Checks that the device has no signature.
    ExpectBlank,
    /// Takes the LUN with this key, as a new owner does.
    Reserve(Grant),
    /// Removes the reservation of any cluster.
    Clear(Grant),
    /// Checks that the LUN refuses a write.
    ExpectFenced,
    /// Checks that DRBD's handler reaches this node.
    CallHandler,
    Format,
    /// Makes DRBD call its disk up to date.
    TrustDisk,
}

impl PeerCall for CheckDevice {
    const NAME: &str = "check_device";
    type Reply = Result<(), RemoteError>;
}

impl InspectDevice {
    /// Answers it.
    pub async fn answer(self) -> <Self as PeerCall>::Reply {
        let inspected = may_hang::within(INSPECT_MAX, move || self.inspect()).await;
        (inspected.map_err(DeviceError::from).flatten()).map_err(RemoteError::of)
    }

    fn inspect(&self) -> Result<Option<Inspected>, DeviceError> {
        let locator = Locator::new(self.source.clone());
        let mut drbd = None;
        if let Some(name) = locator.resource() {
            if !has_resource(name)? {
                return Ok(None);
            }
            self.start_drbd(&locator)?;
            locator.check_drbd_settings()?;
            drbd = Some(locator.drbd_state()?);
        }
        let found = locator.find()?;
        if let Some(point) = &self.new_mount_point {
            expect_unused(&found.device)?;
            mount::check_point(point)?;
        }
        let disk = drbd.as_ref().map(|it| it.status.disk);
        Ok(Some(Inspected {
            is_whole: disk
                .is_some_and(|it| !matches!(it, DrbdDisk::Diskless | DrbdDisk::Inconsistent)),
            file_system: found.disk.file_system()?,
            is_up_to_date: disk == Some(DrbdDisk::UpToDate),
            drbd_problem: drbd
                .filter(|it| !it.is_in_sync() && !it.is_new)
                .map(|it| it.text),
        }))
    }

    fn start_drbd(&self, locator: &Locator) -> Result<(), DeviceError> {
        let (state, output) = (locator.drbd_state()?, scratch()?);
        // The keeper of a recorded storage attaches its disk, and may have detached it on purpose.
        let is_new = self.new_mount_point.is_some();
        if state.is_up && !(is_new && state.status.disk == DrbdDisk::Diskless) {
            return Ok(());
        }
        if is_new && self.formats {
            expect_blank(&locator.find()?.disk, &output)?;
            // Without a terminal it keeps metadata that is there, and fails.
            _ = locator.drbdadm(&output, &["create-md"]);
        }
        // Unlike `up`, this completes a start that has failed.
        locator.drbdadm(&output, &["adjust"])
    }
}

/// `drbdadm` lists the resources that name this machine.
fn has_resource(name: &str) -> Result<bool, DeviceError> {
    match run(&scratch()?, "drbdadm", &["sh-resources"]) {
        Err(DeviceError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            Ok(false)
        }
        listed => Ok(listed?.split_whitespace().any(|it| it == name)),
    }
}

fn expect_unused(device: &Disk) -> Result<(), DeviceError> {
    match mount::patiently(|| Ok(!device.is_in_use()?))? {
        true => Ok(()),
        false => Err(DeviceError::InUse(device.path.display().to_string())),
    }
}

impl CheckDevice {
    /// Answers it.
    pub async fn answer(self, devices: Arc<Devices>) -> <Self as PeerCall>::Reply {
        let caught_up = devices.store.read_barrier().await;
        caught_up.map_err(RemoteError::of)?;
        let done = may_hang::within(ACTION_MAX, move || self.carry_out(&devices)).await;
        (done.map_err(DeviceError::from).flatten()).map_err(RemoteError::of)
    }

    fn carry_out(&self, devices: &Devices) -> Result<(), DeviceError> {
        let lock = steps::lock(&devices.lock_of(&self.name))?;
        // With the lock, so that this machine has done no step for a later grant.
        let storage = devices
            .store
            .with_state(|it| it.device(&self.name).cloned());
        let is_current = |it: &Device| {
            let record = &it.ownership;
            let is_chosen = record.only_current == Some(Node(devices.store.node().0));
            let is_allowed = match self.action {
                Action::TrustDisk => is_chosen,
                _ => record.is_paused,
            };
            is_allowed && record.owner.is_none() && record.grant == self.last
        };
        let changed =
            || DeviceError::Refused("the storage has changed meanwhile: try again".into());
        let storage = storage.filter(is_current).ok_or_else(changed)?;
        let locator = Locator::new(storage.config.source.clone());
        // A storage whose device is gone can be removed.
        (locator.find().iter()).try_for_each(|it| expect_unused(&it.device))?;
        let disk = || locator.find().map(|it| it.disk);
        match self.action {
            Action::ExpectUnused => Ok(()),
            Action::ExpectBlank => expect_blank(&disk()?, &lock),
            Action::Reserve(key) => take_lun(&storage, &locator, &lock, key),
            Action::Clear(key) => {
                reservation::register(&disk()?, storage.key_of(key))?;
                reservation::clear(&disk()?, storage.key_of(key))
            }
            Action::ExpectFenced if disk()?.takes_write()? => Err(DeviceError::NotFenced),
            Action::ExpectFenced => Ok(()),
            Action::CallHandler => call_handler(&locator, &lock),
            Action::Format => format(&storage, &locator, &lock),
            Action::TrustDisk => {
                // A pending connection may be set to discard this disk's data.
                _ = locator.drbdadm(&lock, &["disconnect", "--force"]);
                locator.drbdadm(&lock, &["primary", "--force"])?;
                steps::run(&storage, &locator, &lock, Step::Demote)
            }
        }
    }
}

fn take_lun(
    storage: &Device,
    locator: &Locator,
    lock: &File,
    key: Grant,
) -> Result<(), DeviceError> {
    let run = |step| steps::run(storage, locator, lock, step);
    run(Step::Register(key))?;
    for victim in (storage.ownership.oldest_key.0..key.0).rev().map(Grant) {
        match run(Step::PreemptAndAbort { key, victim }) {
            Ok(()) | Err(DeviceError::Conflict) => {}
            failed => return failed,
        }
    }
    // A registration lets this machine write to the other cluster's file system.
    run(Step::Reserve(key))
        .inspect_err(|_| _ = locator.find().map(|it| reservation::register(&it.disk, 0)))
}

/// The keeper refuses the handler, because the storage has no owner. It may not listen yet.
fn call_handler(locator: &Locator, lock: &File) -> Result<(), DeviceError> {
    let words = [&["fence-peer"], locator.resource().as_slice()].concat();
    match mount::patiently(|| Ok(exit_code(lock, "drbdadm", &words)?.0 == Some(REFUSED.into())))? {
        true => Ok(()),
        false => Err(DeviceError::Drbd(
            "DRBD's fence-peer handler does not reach this node".to_owned(),
        )),
    }
}

fn expect_blank(disk: &Disk, lock: &File) -> Result<(), DeviceError> {
    let path = disk.path.to_string_lossy();
    let words = [
        "-p", "-n", "nodrbd", "-o", "value", "-s", "TYPE", "-s", "PTTYPE", &path,
    ];
    match exit_code(lock, "blkid", &words)? {
        // It has the same exit code when it cannot read the device.
        (Some(BLKID_NOTHING), _, errors) if errors.is_empty() && disk.file_system()?.is_none() => {
            Ok(())
        }
        (_, found, errors) => {
            let found = Vec::from_iter(found.lines().chain(errors.lines())).join(", ");
            Err(DeviceError::NotBlank(path.into_owned(), found))
        }
    }
}

fn format(storage: &Device, locator: &Locator, lock: &File) -> Result<(), DeviceError> {
    let found = locator.find()?;
    expect_blank(&found.disk, lock)?;
    let step = |step| match locator.resource() {
        Some(_) => steps::run(storage, locator, lock, step),
        None => Ok(()),
    };
    // A new file system reads no block that it has not written, so no block needs to be copied.
    if locator.resource().is_some() && locator.drbd_state()?.is_new {
        let minor = found.device.numbers.1.to_string();
        run(
            lock,
            "drbdsetup",
            &["new-current-uuid", "--clear-bitmap", &minor],
        )?;
        mount::patiently(|| Ok(locator.drbd_state()?.is_in_sync()))?;
    }
    step(Step::Promote)?;
    let DeviceFileSystem { kind, uuid } = storage.config.file_system;
    let (uuid, path) = (
        uuid::Uuid::from_bytes(uuid),
        found.device.path.to_string_lossy(),
    );
    // In an inode of the default size, a file's security descriptor would take a block of its own.
    let made = match kind {
        FileSystemKind::Xfs => run(
            lock,
            "mkfs.xfs",
            &[
                "-qK",
                "-i",
                "size=1024",
                "-m",
                &format!("uuid={uuid}"),
                &path,
            ],
        ),
        FileSystemKind::Ext4 => run(
            lock,
            "mkfs.ext4",
            &["-qE", "nodiscard", "-I512", "-U", &uuid.to_string(), &path],
        ),
    };
    made.and(step(Step::Demote))
}
