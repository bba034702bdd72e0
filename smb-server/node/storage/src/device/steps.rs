//! Carries out the steps of an agent, one at a time on a machine. All calls may hang.

use std::{
    fs::{File, TryLockError},
    path::Path,
};

use device_owner::{DrbdDisk, Step};
use persistence_model::Device;

use super::{
    DeviceError,
    error::failed,
    locator::{Locator, scratch},
    mount, reservation,
};

/// Waits until no step is in progress, also none of an earlier process.
pub(super) fn lock(path: &Path) -> Result<File, DeviceError> {
    let file = open_lock(path)?;
    file.lock().map_err(failed("lock", path))?;
    Ok(file)
}

pub(super) fn try_lock(path: &Path) -> Result<File, DeviceError> {
    let file = open_lock(path)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(DeviceError::Locked),
        Err(TryLockError::Error(error)) => Err(failed("lock", path)(error)),
    }
}

fn open_lock(path: &Path) -> Result<File, DeviceError> {
    let mut options = File::options();
    let options = options.read(true).write(true).create(true);
    options.open(path).map_err(failed("open", path))
}

pub(super) fn run(
    storage: &Device,
    locator: &Locator,
    lock: &File,
    step: Step,
) -> Result<(), DeviceError> {
    let (disk, key) = (|| locator.find().map(|it| it.disk), |it| storage.key_of(it));
    let drbdadm = |words: &[&str]| locator.drbdadm(lock, words);
    match step {
        Step::Register(own) => reservation::register(&disk()?, key(own)),
        Step::PreemptAndAbort { key: own, victim } => {
            reservation::preempt_and_abort(&disk()?, key(own), key(victim))
        }
        Step::Reserve(own) => reservation::reserve(&disk()?, key(own)),
        Step::Attach | Step::Connect { .. } if !locator.drbd_state()?.is_up => drbdadm(&["up"]),
        Step::Attach => drbdadm(&["attach"]),
        Step::Disconnect => drbdadm(&["disconnect", "--force"]),
        Step::Connect { discards_own_data } => match discards_own_data {
            true => drbdadm(&["connect", "--discard-my-data"]),
            false => drbdadm(&["connect"]),
        },
        Step::Promote => drbdadm(&["primary"]),
        // udev opens the device for a moment after an unmount.
        Step::Demote => match mount::patiently(|| Ok(drbdadm(&["secondary"]).is_ok()))? {
            true => Ok(()),
            false => drbdadm(&["secondary"]),
        },
        Step::Mount => mount::mount(&storage.config, locator),
        Step::Unmount => mount::unmount(&storage.config, locator),
    }
}

/// Makes the frozen I/O of a former primary fail. A step may be waiting for that, so it takes no lock.
pub(super) fn fail_frozen_io(point: &str, locator: &Locator) -> Result<(), DeviceError> {
    // Even without its disk, DRBD acknowledges a write that had reached that disk before the freeze.
    mount::shut_down(point, locator.find()?.device.numbers)?;
    let output = scratch()?;
    let is_detached = || Ok(locator.drbd_state()?.status.disk == DrbdDisk::Diskless);
    if !is_detached()? {
        locator.drbdadm(&output, &["detach", "--force"])?;
    }
    // With its disk, DRBD would also acknowledge all later writes.
    match mount::patiently(is_detached)? {
        true => locator.drbdadm(&output, &["resume-io"]),
        false => Err(DeviceError::Locked),
    }
}
