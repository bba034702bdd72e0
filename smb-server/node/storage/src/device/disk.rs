//! A block device of this machine: its identity in sysfs, and its first block. All calls may hang.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use persistence_model::{DeviceFileSystem, FileSystemKind};
use rustix::{
    fs::{Mode, OFlags, major, minor},
    io::Errno,
};

use super::{DeviceError, error::failed};

const DISKS: &str = "/sys/block";
const BLOCK_BYTES: usize = 4096;

/// The major and the minor number of a device.
pub(super) type Numbers = (u32, u32);

/// The memory of a direct read or write.
#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES]);

/// A block device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Disk {
    pub(super) path: PathBuf,
    pub(super) numbers: Numbers,
}

pub(super) fn in_sysfs((major, minor): Numbers) -> PathBuf {
    format!("/sys/dev/block/{major}:{minor}").into()
}

impl Disk {
    pub(super) fn at(path: impl AsRef<Path>) -> Result<Self, DeviceError> {
        let path = path.as_ref();
        let found = fs::metadata(path).map_err(failed("find", path))?;
        if !found.file_type().is_block_device() {
            return Err(DeviceError::NotADisk(path.display().to_string()));
        }
        Ok(Self {
            path: path.to_owned(),
            numbers: (major(found.rdev()), minor(found.rdev())),
        })
    }

    /// The disk with this id, or its multipath device.
    pub(super) fn with_id(id: &str) -> Result<Self, DeviceError> {
        Self::at(Path::new("/dev").join(name_with_id(Path::new(DISKS), id)?))
    }

    /// Its world-wide id or serial number, if it has one.
    pub(super) fn id(&self) -> Result<Option<String>, DeviceError> {
        let directory = in_sysfs(self.numbers);
        if directory.join("partition").exists() {
            return Err(DeviceError::NotADisk(self.path.display().to_string()));
        }
        Ok(id_of(&directory))
    }

    /// Tells whether it still has this id, and no other device has been built on it.
    pub(super) fn is_still(&self, id: &str) -> bool {
        let directory = in_sysfs(self.numbers);
        id_of(&directory).as_deref() == Some(id) && !has_holders(&directory)
    }

    pub(super) fn open(&self, flags: OFlags) -> io::Result<File> {
        Ok(rustix::fs::open(&self.path, flags | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Waits until no first block is being read. None is until the result is dropped.
    pub(super) fn lock(&self) -> Result<File, DeviceError> {
        let file = (self.open(OFlags::RDONLY)).map_err(failed("open", &self.path))?;
        file.lock().map_err(failed("lock", &self.path))?;
        Ok(file)
    }

    /// Tells whether a mount in any namespace, or a program, has claimed it. The kernel checks that
    /// before it asks the driver, which refuses a lost disk and a secondary of DRBD.
    pub(super) fn is_in_use(&self) -> Result<bool, DeviceError> {
        let Err(error) = self.open(OFlags::RDONLY | OFlags::EXCL) else {
            return Ok(false);
        };
        match Errno::from_io_error(&error) {
            Some(Errno::BUSY) => Ok(true),
            Some(Errno::NOENT | Errno::NXIO | Errno::NODEV | Errno::MEDIUMTYPE) => Ok(false),
            _ => Err(failed("open", &self.path)(error)),
        }
    }

    /// Reads the superblock, past every cache.
    pub(super) fn file_system(&self) -> Result<Option<DeviceFileSystem>, DeviceError> {
        let (_, block) = self.first_block(OFlags::RDONLY)?;
        Ok(file_system_in(&block.0))
    }

    /// Writes the first block with the bytes that it has. False: a reservation has refused that.
    pub(super) fn takes_write(&self) -> Result<bool, DeviceError> {
        let (file, block) = self.first_block(OFlags::RDWR | OFlags::EXCL)?;
        match file.write_all_at(&block.0, 0) {
            Ok(()) => Ok(true),
            Err(error) if Errno::from_io_error(&error) == Some(Errno::BADE) => Ok(false),
            Err(error) => Err(failed("write", &self.path)(error)),
        }
    }

    fn first_block(&self, flags: OFlags) -> Result<(File, Block), DeviceError> {
        let file = (self.open(flags | OFlags::DIRECT)).map_err(failed("open", &self.path))?;
        file.lock_shared().map_err(failed("lock", &self.path))?;
        let mut block = Block([0; BLOCK_BYTES]);
        let read = file.read_exact_at(&mut block.0, 0);
        read.map_err(failed("read", &self.path))?;
        Ok((file, block))
    }

    /// The sectors that were read and written so far. Does not block.
    pub(super) fn sectors(&self) -> Option<(u64, u64)> {
        let counts = fs::read_to_string(in_sysfs(self.numbers).join("stat")).ok()?;
        let count = |field| counts.split_whitespace().nth(field)?.parse().ok();
        count(2).zip(count(6))
    }
}

fn name_with_id(disks: &Path, id: &str) -> Result<std::ffi::OsString, DeviceError> {
    let all = fs::read_dir(disks)
        .map_err(failed("list", disks))?
        .flatten();
    let mut same = Vec::from_iter(all.filter(|it| id_of(&it.path()).as_deref() == Some(id)));
    if same.iter().any(|it| is_multipath(&it.path())) {
        same.retain(|it| is_multipath(&it.path()));
    }
    match &same[..] {
        [only] => Ok(only.file_name()),
        [] => Err(DeviceError::NoDisk(id.to_owned())),
        _ => Err(DeviceError::SeveralPaths(id.to_owned())),
    }
}

/// `directory` is the disk's in sysfs. The files are those of NVMe, SCSI and virtio.
fn id_of(directory: &Path) -> Option<String> {
    if is_multipath(directory) {
        let mut paths = fs::read_dir(directory.join("slaves")).ok()?.flatten();
        return paths.find_map(|it| id_of(&it.path()));
    }
    // NVMe lists each path of a namespace as a hidden disk.
    if attribute(directory, "hidden").is_some_and(|it| it == "1") {
        return None;
    }
    let mut names = ["wwid", "device/wwid", "serial"].into_iter();
    names.find_map(|name| attribute(directory, name))
}

fn is_multipath(directory: &Path) -> bool {
    attribute(directory, "dm/uuid").is_some_and(|it| it.starts_with("mpath-"))
}

fn has_holders(directory: &Path) -> bool {
    fs::read_dir(directory.join("holders")).is_ok_and(|mut it| it.next().is_some())
}

fn attribute(directory: &Path, name: &str) -> Option<String> {
    let text = fs::read_to_string(directory.join(name)).ok()?;
    Some(text.trim().to_owned()).filter(|it| !it.is_empty())
}

/// The offsets are those of `struct xfs_dsb`, and of `struct ext4_super_block` at byte 1024.
fn file_system_in(block: &[u8; BLOCK_BYTES]) -> Option<DeviceFileSystem> {
    const EXT4_MAGIC: [u8; 2] = 0xEF53_u16.to_le_bytes();
    const HAS_JOURNAL: u8 = 0x4;
    let ext4 = &block[1024..];
    let (kind, uuid) = if block.starts_with(b"XFSB") {
        (FileSystemKind::Xfs, &block[32..])
    } else if ext4[56..].starts_with(&EXT4_MAGIC) && ext4[92] & HAS_JOURNAL != 0 {
        (FileSystemKind::Ext4, &ext4[104..])
    } else {
        return None;
    };
    let uuid = *uuid.first_chunk()?;
    Some(DeviceFileSystem { kind, uuid })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_and_the_lock_of_a_preemption_exclude_each_other() {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(BLOCK_BYTES as u64).unwrap();
        let disk = Disk {
            path: image.path().to_owned(),
            numbers: (0, 0),
        };
        let read = disk.first_block(OFlags::RDONLY).unwrap();
        assert!(image.as_file().try_lock().is_err());
        drop(read);
        let _lock = disk.lock().unwrap();
        assert!(image.as_file().try_lock_shared().is_err());
    }

    #[test]
    fn a_lun_is_found_under_any_name_and_by_its_multipath_device() {
        let disks = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = disks.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        let find = |id| name_with_id(disks.path(), id);
        put("sda/device/wwid", "naa.1");
        put("sdb/device/wwid", "naa.2");
        put("nvme0n1/wwid", "eui.3");
        put("nvme0c0n1/wwid", "eui.3");
        put("nvme0c0n1/hidden", "1");
        put("dm-0/dm/uuid", "LVM-x");
        put("dm-0/slaves/sda/device/wwid", "naa.1");
        assert_eq!(find("naa.1").unwrap(), "sda");
        assert_eq!(find("naa.2").unwrap(), "sdb");
        assert_eq!(find("eui.3").unwrap(), "nvme0n1");
        assert!(matches!(find("naa.4"), Err(DeviceError::NoDisk(_))));

        put("sdc/device/wwid", "naa.2");
        assert!(matches!(find("naa.2"), Err(DeviceError::SeveralPaths(_))));
        put("dm-1/dm/uuid", "mpath-32");
        put("dm-1/slaves/sdc/device/wwid", "naa.2");
        assert_eq!(find("naa.2").unwrap(), "dm-1");
    }
}
