//! What is mounted where: `/proc/self/mountinfo` (proc_pid_mountinfo(5)).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::StatFs;

use super::volumes;
use crate::key::fnv1a;

/// A line of the table.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Mount {
    pub(super) id: u64,
    pub(super) device: String,
    /// Where it is mounted.
    pub(super) point: PathBuf,
    /// The same as the kernel writes it: blank, tab, line feed and backslash as `\ooo`. Volume ids
    /// are made of this.
    pub(super) written_point: Vec<u8>,
    /// The file system's type.
    pub(super) kind: String,
    pub(super) is_writable: bool,
    /// The options of the file system, with commas between them.
    options: Vec<u8>,
    /// Of the whole line: another one means another mount, or other options.
    hash: u64,
}

impl Mount {
    fn has_option(&self, option: &str) -> bool {
        (self.options.split(|byte| *byte == b',')).any(|it| it == option.as_bytes())
    }

    /// Tells whether it is an NFS mount that gives up requests after a timeout.
    pub(super) fn is_soft(&self) -> bool {
        matches!(&*self.kind, "nfs" | "nfs4") && !self.has_option("hard")
    }

    /// Tells whether it is an NFSv4 mount whose byte-range locks are those of the server.
    pub(super) fn has_nfs4_locks(&self) -> bool {
        self.kind == "nfs4" && self.has_option("local_lock=none")
    }

    /// Major and minor number of its device.
    pub(super) fn numbers(&self) -> Option<(u32, u32)> {
        let (major, minor) = self.device.split_once(':')?;
        major.parse().ok().zip(minor.parse().ok())
    }
}

/// Reads the table. A name in it need not be UTF-8.
pub(super) fn read() -> Vec<Mount> {
    try_read().unwrap_or_default()
}

fn try_read() -> std::io::Result<Vec<Mount>> {
    let table = std::fs::read("/proc/self/mountinfo")?;
    Ok(table
        .split(|byte| *byte == b'\n')
        .filter_map(parse)
        .collect())
}

/// The mount that a file descriptor is on.
pub(super) fn of(fd: impl AsFd) -> Option<Mount> {
    try_of(fd).ok()?
}

/// The mount that a file descriptor is on. None: the table does not list it.
pub(super) fn try_of(fd: impl AsFd) -> std::io::Result<Option<Mount>> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", fd.as_fd().as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    let id: Option<u64> = id.and_then(|id| id.trim().parse().ok());
    Ok(try_read()?.into_iter().find(|mount| Some(mount.id) == id))
}

/// The mounts below an open directory. Asks no file system.
pub(super) fn below(directory: impl AsFd) -> Vec<Mount> {
    let link = format!("/proc/self/fd/{}", directory.as_fd().as_raw_fd());
    let Ok(path) = std::fs::read_link(link) else {
        return Vec::new();
    };
    let mut mounts = read();
    mounts.retain(|mount| mount.point != path && mount.point.starts_with(&path));
    mounts
}

/// The type and the device numbers of the file system that is mounted on a directory. Asks no file
/// system.
///
/// # Errors
/// The table cannot be read.
pub fn mounted_on(point: &Path) -> std::io::Result<Option<(String, (u32, u32))>> {
    let top = try_read()?.into_iter().rfind(|mount| mount.point == point);
    Ok(top.map(|mount| (mount.kind.clone(), mount.numbers().unwrap_or_default())))
}

/// Notices changes of the table, which the kernel signals as priority data.
#[derive(Default)]
pub(super) struct TableWatch(Option<std::fs::File>);

impl TableWatch {
    /// Tells whether the table may have changed since the last call.
    pub(super) fn has_changed(&mut self) -> bool {
        let Some(table) = &self.0 else {
            self.0 = std::fs::File::open("/proc/self/mountinfo").ok();
            return true;
        };
        poll(
            &mut [PollFd::new(table, PollFlags::PRI)],
            Some(&Timespec::default()),
        ) != Ok(0)
    }
}

/// The mount that a path is on, by its spelling alone: asks no file system.
pub(super) fn containing(path: &Path) -> Option<Mount> {
    let above = read().into_iter().filter(|m| path.starts_with(&m.point));
    above.max_by_key(|mount| mount.point.as_os_str().len())
}

/// Tells whether a file system is of a kind that several machines mount (statfs(2), `f_type`).
pub(super) fn is_shared(status: &StatFs) -> bool {
    const FUSE: u32 = 0x6573_5546;
    const NFS: u32 = 0x6969;
    const CEPH: u32 = 0x00c3_6400;
    const GFS2: u32 = 0x0116_1970;
    const OCFS2: u32 = 0x7461_636f;
    const GPFS: u32 = 0x4750_4653;
    const LUSTRE: u32 = 0x0bd0_0bd0;
    u32::try_from(status.f_type)
        .is_ok_and(|kind| [FUSE, NFS, CEPH, GFS2, OCFS2, GPFS, LUSTRE].contains(&kind))
}

pub(super) fn parse(line: &[u8]) -> Option<Mount> {
    let text = |field: &[u8]| String::from_utf8(field.to_vec()).ok();
    let mut fields = line.split(|byte| *byte == b' ');
    let id = text(fields.next()?)?.parse().ok()?;
    let device = text(fields.nth(1)?)?;
    let written_point = fields.nth(1)?.to_vec();
    let is_writable = fields.next()?.starts_with(b"rw");
    // Any number of further fields, and a dash, come before the type.
    let mut fields = fields.skip_while(|field| *field != b"-");
    let kind = text(fields.nth(1)?)?;
    Some(Mount {
        id,
        device,
        point: PathBuf::from(OsString::from_vec(unescape(&written_point))),
        written_point,
        kind,
        is_writable,
        options: fields.nth(1).unwrap_or_default().to_vec(),
        hash: fnv1a(line.iter().copied()),
    })
}

/// Reads `\ooo` as the byte that it stands for.
fn unescape(written: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(written.len());
    let mut rest = written;
    while let Some((first, after)) = rest.split_first() {
        let octal = after.get(..3).filter(|_| *first == b'\\');
        let value = octal
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(value.unwrap_or(*first));
        rest = if value.is_some() { &after[3..] } else { after };
    }
    bytes
}

/// The mount table as it was last looked at.
#[derive(Debug, Default)]
pub struct MountPoints(BTreeMap<PathBuf, u64>);

impl MountPoints {
    /// Where the file system is mounted on which a path without links leads.
    #[must_use]
    pub fn of<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        path.ancestors().find(|above| self.0.contains_key(*above))
    }

    /// Reads the table again; the points at which something else is mounted than before, or in
    /// another way. Volumes that are not mounted any more are forgotten: the kernel uses their
    /// device numbers again.
    ///
    /// What is unmounted and mounted again between two looks is no change, and need not be one:
    /// while a share's root is open, neither the number of its mount nor that of its device is
    /// given to another.
    pub fn changes(&mut self) -> Vec<PathBuf> {
        let mounts = read();
        volumes::forget_all_but(&mounts);
        let mut now = BTreeMap::new();
        for mount in mounts {
            // Several mounts may lie on one point.
            let below = now.entry(mount.point).or_insert(0_u64);
            *below = fnv1a([*below, mount.hash].into_iter().flat_map(u64::to_le_bytes));
        }
        let before = std::mem::replace(&mut self.0, now);
        let is_other = |(point, hash): &(&PathBuf, &u64)| self.0.get(*point) != Some(*hash);
        let gone_or_other = before.iter().filter(is_other).map(|(point, _)| point);
        let new = self.0.keys().filter(|point| !before.contains_key(*point));
        gone_or_other.chain(new).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read() {
        // proc_pid_mountinfo(5); the blank as the kernel writes it
        let line =
            b"36 35 98:0 /mnt1 /mnt2\\040a rw,noatime master:1 - ext3 /dev/root rw,errors=continue";
        let mount = parse(line).unwrap();
        assert_eq!((mount.id, mount.device.as_str()), (36, "98:0"));
        assert_eq!(mount.point, Path::new("/mnt2 a"));
        assert_eq!(mount.written_point, b"/mnt2\\040a");
        assert_eq!(mount.kind, "ext3");
        assert_eq!(parse(b"36 35 98:0 /mnt1"), None);
        assert!(read().iter().any(|mount| mount.point == Path::new("/")));
    }

    /// Linux prints `hard`, `soft` or `softerr`, and `local_lock`, for every NFS mount.
    #[test]
    fn the_options_of_nfs_are_read() {
        let of = |rest| parse(format!("5 1 0:9 / /m rw - {rest}").as_bytes()).unwrap();
        for (rest, is_soft, has_locks) in [
            ("nfs4 s:/ rw,vers=4.2,hard,local_lock=none", false, true),
            ("nfs4 s:/ rw,vers=4.2,softerr,local_lock=posix", true, false),
            ("nfs s:/ rw,vers=3,soft,local_lock=none", true, false),
            ("ext4 /dev/sda rw", false, false),
        ] {
            let mount = of(rest);
            assert_eq!(
                (mount.is_soft(), mount.has_nfs4_locks()),
                (is_soft, has_locks)
            );
        }
    }

    #[test]
    fn only_octal_numbers_are_escapes() {
        for (written, read) in [
            (&b"/a\\011\\012\\134b"[..], &b"/a\t\n\\b"[..]),
            (b"/a\\04", b"/a\\04"),
            (b"/\xe4\\09x", b"/\xe4\\09x"),
        ] {
            assert_eq!(unescape(written), read);
        }
    }

    #[test]
    fn a_table_that_stays_has_no_changes() {
        let mut points = MountPoints::default();
        assert!(points.changes().contains(&PathBuf::from("/")), "all is new");
        // Other programs may mount something in between; this file system stays.
        assert!(!points.changes().contains(&PathBuf::from("/")));
    }
}
