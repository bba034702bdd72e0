//! The file system of a device on this machine. All calls may hang.

use std::{
    ffi::CString,
    fs::{DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::Path,
    sync::mpsc,
    time::{Duration, Instant},
};

use device_owner::MountStatus;
use holdfast_base::may_hang;
use persistence_model::{DeviceConfig, FileSystemKind};
use rustix::{
    fs::{self, Advice, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT},
    io::Errno,
    ioctl::{Opcode, Setter, ioctl, opcode},
    mount::{self, MountFlags, UnmountFlags},
};

use super::{
    DeviceError,
    disk::{Numbers, in_sysfs},
    error::failed,
    locator::{Found, Locator},
};

/// How long the files of dropped shares, and of local programs, may take to be closed.
const BUSY_MAX: Duration = Duration::from_secs(3);
const BUSY_PAUSE: Duration = Duration::from_millis(10);
const ABSENT_ATTRIBUTE: &str = "user.holdfast.absent";

/// What is at a storage's mount point.
#[derive(PartialEq)]
enum Place {
    Empty,
    Own,
    Foreign,
}

fn place(config: &DeviceConfig, found: Option<&Found>) -> Result<Place, DeviceError> {
    let mounted = smb_backend::mounted_on(config.mount_point.as_ref());
    let Some((kind, numbers)) = mounted.map_err(failed("read", "the mount table"))? else {
        return Ok(Place::Empty);
    };
    // A LUN that has gone keeps its mount, and returns with other numbers.
    let is_own =
        found.is_some_and(|it| it.device.numbers == numbers) || !in_sysfs(numbers).exists();
    Ok(match is_own && kind == config.file_system.kind.word() {
        true => Place::Own,
        false => Place::Foreign,
    })
}

/// A device that cannot be found now may still have its mount.
fn last_found(locator: &Locator) -> Option<Found> {
    locator.find().ok().or_else(|| locator.last())
}

/// Whether this machine has a hold on the device. Call it with the lock of the steps.
pub(super) fn status(config: &DeviceConfig, locator: &Locator) -> Result<MountStatus, DeviceError> {
    let found = last_found(locator);
    Ok(match place(config, found.as_ref())? {
        Place::Own if !is_shut_down(&config.mount_point) => MountStatus::Working,
        Place::Empty if !found.map_or(Ok(false), |it| it.device.is_in_use())? => {
            MountStatus::Absent
        }
        Place::Own | Place::Foreign | Place::Empty => MountStatus::Failed,
    })
}

/// The removal of an absent attribute fails after a shutdown of XFS, and after ext4 has aborted its
/// journal. It writes nothing.
fn is_shut_down(point: &str) -> bool {
    let removed = fs::removexattr(point, ABSENT_ATTRIBUTE);
    matches!(removed, Err(Errno::IO | Errno::ROFS | Errno::UCLEAN))
}

/// Writes to the file system's log, and tells whether that has failed.
pub(super) fn fails_to_write(point: &str) -> bool {
    let time = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
    let times = Timestamps {
        last_access: time(UTIME_NOW),
        last_modification: time(UTIME_OMIT),
    };
    let written = File::open(point).map(|root| fs::futimens(&root, &times).and(fs::fsync(&root)));
    matches!(written, Ok(Err(_))) || is_shut_down(point)
}

pub(super) fn mount(config: &DeviceConfig, locator: &Locator) -> Result<(), DeviceError> {
    let (device, point) = (locator.find()?.device, &config.mount_point);
    if device.file_system()? != Some(config.file_system) {
        return Err(DeviceError::OtherFileSystem);
    }
    // While any program has the device open, the kernel keeps blocks that another owner has changed.
    let file = (device.open(OFlags::RDONLY)).map_err(failed("open", &device.path))?;
    fs::fadvise(file, 0, None, Advice::DontNeed).map_err(failed("flush", &device.path))?;
    let created = DirBuilder::new().recursive(true).mode(0o755).create(point);
    created.map_err(failed("create", point))?;
    let kind = config.file_system.kind;
    let stops_at_errors = (kind == FileSystemKind::Ext4).then_some("errors=remount-ro");
    let options = config
        .mount_options
        .split_terminator(',')
        .chain(stops_at_errors);
    let options =
        CString::new(Vec::from_iter(options).join(",")).map_err(failed("mount", point))?;
    let flags = MountFlags::NODEV | MountFlags::NOSUID;
    mount::mount(&device.path, point, kind.word(), flags, &*options).map_err(failed("mount", point))
}

/// Ends only when the kernel has let go of the device. Another program's mount is left alone.
pub(super) fn unmount(config: &DeviceConfig, locator: &Locator) -> Result<(), DeviceError> {
    let (found, point) = (last_found(locator), &config.mount_point);
    match place(config, found.as_ref())? {
        Place::Foreign => return Err(DeviceError::MountPoint(point.clone())),
        Place::Empty => {}
        Place::Own => {
            let unmount = || match mount::unmount(point, UnmountFlags::NOFOLLOW) {
                Err(Errno::BUSY) => Ok(false),
                done => done.map(|()| true).map_err(failed("unmount", point)),
            };
            if !patiently(unmount)? {
                // The next owner fences this mount, which would lose its cached writes.
                _ = File::open(point).map(fs::syncfs);
                return Err(DeviceError::Busy(point.clone()));
            }
        }
    }
    match found {
        Some(Found { device, .. }) if !patiently(|| Ok(!device.is_in_use()?))? => {
            Err(DeviceError::InUse(device.path.display().to_string()))
        }
        _ => Ok(()),
    }
}

/// Makes all requests of the device's file system fail, also those that wait for the device.
pub(super) fn shut_down(point: &str, device: Numbers) -> Result<(), DeviceError> {
    // ext4 fails its requests first, and then waits until it has recorded that on the device.
    let done = in_time(point, move |path| shut_down_now(path, device))
        .or_else(|| in_time(point, refuses_requests)?.then_some(Ok(())))
        .unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
    done.map_err(failed("shut down", point))
}

/// `None`: the call still hangs after `BUSY_MAX`.
fn in_time<T: Send + 'static>(
    point: &str,
    call: impl FnOnce(&str) -> T + Send + 'static,
) -> Option<T> {
    let (path, (sender, result)) = (point.to_owned(), mpsc::channel());
    drop(may_hang::start(move || sender.send(call(&path)).is_ok()));
    result.recv_timeout(BUSY_MAX).ok()
}

/// After a shutdown, XFS and ext4 refuse this call before they take a lock that frozen I/O may hold.
fn refuses_requests(point: &str) -> bool {
    fs::getxattr(point, ABSENT_ATTRIBUTE, &mut [0_u8; 1]) == Err(Errno::IO)
}

#[expect(unsafe_code, reason = "rustix has no wrapper of this ioctl")]
fn shut_down_now(point: &str, (major, minor): Numbers) -> io::Result<()> {
    /// XFS_IOC_GOINGDOWN and EXT4_IOC_SHUTDOWN, and their flag that writes no log.
    const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
    const NO_LOG_FLUSH: u32 = 2;
    let opened = File::open(point).and_then(|root| Ok((root.metadata()?.dev(), root)));
    let (numbers, root) = match opened {
        // XFS answers nothing after its shutdown.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::NOENT)) => {
            return Ok(());
        }
        opened => opened?,
    };
    // Without the mount, this directory belongs to another file system.
    if numbers == fs::makedev(major, minor) {
        // SAFETY: the descriptor is open, and the request only reads a `u32`.
        unsafe { ioctl(&root, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }?;
    }
    Ok(())
}

/// Repeats a call until it returns true. False: it has not in time.
pub(super) fn patiently(call: impl Fn() -> Result<bool, DeviceError>) -> Result<bool, DeviceError> {
    let deadline = Instant::now() + BUSY_MAX;
    while Instant::now() < deadline {
        if call()? {
            return Ok(true);
        }
        std::thread::sleep(BUSY_PAUSE);
    }
    call()
}

/// Refuses a mount point that would hide files, or that the mount table spells in another way.
pub(super) fn check_point(point: &str) -> Result<(), DeviceError> {
    let path = Path::new(point);
    let nearest = path.ancestors().find(|it| it.symlink_metadata().is_ok());
    let is_real = nearest.is_some_and(|it| it.canonicalize().is_ok_and(|real| real == it));
    let is_empty = match std::fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(failed("list", path)(error)),
    };
    let mounted = smb_backend::mounted_on(path).map_err(failed("read", "the mount table"))?;
    match is_real && is_empty && mounted.is_none() {
        true => Ok(()),
        false => Err(DeviceError::MountPoint(point.to_owned())),
    }
}
