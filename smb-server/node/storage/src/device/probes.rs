//! What a node finds out about a device by itself, again and again. Never waits for the device.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use device_owner::{DrbdDisk, MountStatus};
use persistence_model::{Device, DeviceFileSystem};
use tokio::sync::Notify;

use super::{DeviceError, drbd::Resource, locator::Locator, mount, slot::Slot, steps};

/// A little less than the pause of the upkeep, so that each of its rounds has one probe.
const PAUSE: Duration = Duration::from_millis(800);
const SETTINGS_PAUSE: Duration = Duration::from_mins(1);
const WRONG_SETTINGS_PAUSE: Duration = Duration::from_secs(5);
/// Reading so many sectors is work, and not only these probes.
const SECTORS_MIN: u64 = 256;

pub(super) struct Probes {
    pub(super) locator: Arc<Locator>,
    pub(super) lock: PathBuf,
    read: Slot<Option<DeviceFileSystem>>,
    /// None until the first read has ended. The error has the time since which reads fail.
    last_read: Option<Result<(), (Instant, DeviceError)>>,
    mount_probe: Slot<MountStatus>,
    /// None: a step of an earlier process may be in progress.
    pub(super) mount: Option<MountStatus>,
    settings: Slot<()>,
    pub(super) wrong_settings: Option<DeviceError>,
    /// None for a LUN, and until the resource was found.
    pub(super) drbd: Option<Result<Resource, DeviceError>>,
    sectors: (u64, u64),
    /// When the device was last seen to work off requests.
    progressed: Instant,
}

impl Probes {
    pub(super) fn new(storage: &Device, lock: PathBuf, wake: &Arc<Notify>) -> Self {
        Self {
            locator: Arc::new(Locator::new(storage.config.source.clone())),
            lock,
            read: Slot::new(wake),
            last_read: None,
            mount_probe: Slot::new(wake),
            mount: None,
            settings: Slot::new(wake),
            wrong_settings: None,
            drbd: None,
            sectors: (0, 0),
            progressed: Instant::now(),
        }
    }

    /// Takes the results that have arrived, and reads DRBD's state.
    pub(super) fn collect(&mut self, storage: &Device) {
        let found = self.locator.resource().and(self.locator.last());
        self.drbd = found.map(|it| Resource::read(it.device.numbers.1));
        if let Some(read) = self.read.take() {
            self.read.pause(PAUSE);
            // A disk of DRBD that is not up to date may hold anything.
            let is_judged = self
                .resource()
                .is_none_or(|it| it.status.disk == DrbdDisk::UpToDate);
            let read =
                read.and_then(
                    |it| match it == Some(storage.config.file_system) || !is_judged {
                        true => Ok(()),
                        false => Err(DeviceError::OtherFileSystem),
                    },
                );
            let before = self.last_read.take().and_then(Result::err);
            let since = before.map_or_else(Instant::now, |(since, _)| since);
            self.last_read = Some(read.map_err(|error| (since, error)));
        }
        if let Some(status) = self.mount_probe.take() {
            self.mount_probe.pause(PAUSE);
            self.mount = status.ok().or(self.mount);
        }
        if let Some(checked) = self.settings.take() {
            self.settings.pause(match checked {
                Ok(()) => SETTINGS_PAUSE,
                Err(_) => WRONG_SETTINGS_PAUSE,
            });
            self.wrong_settings = checked.err();
        }
    }

    pub(super) fn resource(&self) -> Option<&Resource> {
        self.drbd.as_ref()?.as_ref().ok()
    }

    /// Starts the probes of the device that are due.
    pub(super) fn probe_device(&mut self) {
        if self.read.is_free() {
            let locator = Arc::clone(&self.locator);
            self.read
                .on_thread(move || locator.find()?.disk.file_system());
        }
        if self.settings.is_free() && self.resource().is_some_and(|it| it.is_up) {
            let locator = Arc::clone(&self.locator);
            self.settings
                .on_thread(move || locator.check_drbd_settings());
        }
    }

    /// Starts the probe of the mount if it is due. Call it only while no step is in progress.
    pub(super) fn probe_mount(&mut self, storage: &Device) {
        if self.mount_probe.is_free() {
            let (locator, lock) = (Arc::clone(&self.locator), self.lock.clone());
            let config = storage.config.clone();
            self.mount_probe.on_thread(move || {
                let _lock = steps::try_lock(&lock)?;
                mount::status(&config, &locator)
            });
        }
    }

    /// A step begins, which reports the mount at its end.
    pub(super) fn begin_step(&mut self) {
        self.mount_probe.forget();
    }

    /// For how long the device has done no work, since a call began. A busy device may be slow.
    pub(super) fn standstill(&mut self, began: Instant) -> Duration {
        let sectors = (began.elapsed() > PAUSE).then(|| self.locator.last()?.device.sectors());
        if let Some((read, written)) = sectors.flatten()
            && (written != self.sectors.1 || read.abs_diff(self.sectors.0) >= SECTORS_MIN)
        {
            (self.sectors, self.progressed) = ((read, written), Instant::now());
        }
        began.max(self.progressed).elapsed()
    }

    /// For how long reads have failed, or have had no answer.
    pub(super) fn unreadable_for(&mut self) -> Duration {
        match (&self.last_read, self.read.began()) {
            (Some(Err((since, _))), _) => since.elapsed(),
            (_, Some(began)) => self.standstill(began),
            (_, None) => Duration::ZERO,
        }
    }

    /// The result of the last read. None: there has been none.
    pub(super) fn last_read(&self) -> Option<Result<(), &DeviceError>> {
        let last = self.last_read.as_ref()?;
        Some(last.as_ref().map(drop).map_err(|(_, error)| error))
    }
}
