//! The striping of CephFS files. It decides how long the MDS needs to recover a file that an evicted
//! client had open for writing: docs/design/files.md, File layouts on CephFS.

use std::{
    fmt,
    os::fd::{AsFd, OwnedFd},
    path::Path,
    time::Duration,
};

use rustix::{
    fs::{self, AtFlags, OFlags, XattrFlags},
    io::Errno,
};

use super::{CephMount, ceph::text, errno::error, file::PosixFile, marker, tree};
use crate::{
    BackendFile, Result,
    own_file::{OwnFile, random_name},
};

const FILE_LAYOUT: &str = "ceph.file.layout";
pub(super) const DIRECTORY_LAYOUT: &str = "ceph.dir.layout";
/// A writer may extend a file to twice its size, but by no more than this many objects
/// (`mds_client_writeable_range_max_inc_objs`). The MDS probes that range, too.
const SPARE_OBJECTS_MAX: u64 = 1024;
/// The MDS probes `count` objects at once, and waits for them.
const ROUND_TIME: Duration = Duration::from_micros(300);
const OBJECT_TIME: Duration = Duration::from_micros(100);

/// The part of a file layout that maps bytes to objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Striping {
    unit_bytes: u64,
    count: u64,
    object_bytes: u64,
}

impl Striping {
    /// Ceph's default.
    pub const DEFAULT: Self = Self {
        unit_bytes: 4 << 20,
        count: 1,
        object_bytes: 4 << 20,
    };
    /// The one for virtual disks and databases. A write of a whole object stays below the default
    /// of `osd_max_write_size`.
    pub const FOR_DISKS: Self = Self {
        unit_bytes: 4 << 20,
        count: 1,
        object_bytes: 64 << 20,
    };

    /// Reads the value of a layout's extended attribute.
    fn parse(layout: &str) -> Option<Self> {
        let field = |name: &str| {
            let mut fields = layout.split(' ').filter_map(|field| field.split_once('='));
            let (_, value) = fields.find(|(key, _)| *key == name)?;
            value.parse().ok().filter(|value| *value > 0)
        };
        Some(Self {
            unit_bytes: field("stripe_unit")?,
            count: field("stripe_count")?,
            object_bytes: field("object_size")?,
        })
    }

    /// That of an open file; None unless it is a file on CephFS.
    #[must_use]
    pub fn of_file(file: &dyn BackendFile) -> Option<Self> {
        let file = file.as_any().downcast_ref::<PosixFile>()?;
        Self::of(&file.node.fd)
    }

    pub(super) fn of(file: impl AsFd) -> Option<Self> {
        Self::parse(&text(file, FILE_LAYOUT)?)
    }

    /// Tells whether the MDS recovers the right size. With several objects in a stripe, it can extend
    /// a file to the start of the stripe's last object.
    #[must_use]
    pub const fn keeps_size(self) -> bool {
        self.count == 1
    }

    /// Estimates how long the MDS needs to probe objects one after the other.
    #[must_use]
    pub fn probe_time(objects: u64) -> Duration {
        (ROUND_TIME + OBJECT_TIME).saturating_mul(u32::try_from(objects).unwrap_or(u32::MAX))
    }

    /// Estimates how long the MDS needs to recover a file of this size.
    #[must_use]
    pub fn recovery_time(self, size: u64) -> Duration {
        let spare = size.min(SPARE_OBJECTS_MAX.saturating_mul(self.object_bytes));
        let period = self.object_bytes.saturating_mul(self.count);
        let rounds = size.saturating_add(spare).div_ceil(period).max(1);
        let [rounds, count] = [rounds, self.count].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        (ROUND_TIME + OBJECT_TIME.saturating_mul(count)).saturating_mul(rounds)
    }

    /// Gives a new, empty file this striping, and the pool and namespace of `like`.
    pub(super) fn set(self, file: impl AsFd, like: impl AsFd) -> Result<(), Errno> {
        let set = |name: &str, value: &str| {
            fs::fsetxattr(&file, name, value.as_bytes(), XattrFlags::empty())
        };
        set(FILE_LAYOUT, &self.to_string())?;
        for field in ["pool", "pool_namespace"] {
            let name = format!("{FILE_LAYOUT}.{field}");
            let wanted = text(&like, &name).unwrap_or_default();
            if wanted == text(&file, &name).unwrap_or_default() {
                continue;
            } else if wanted.is_empty() {
                fs::fremovexattr(&file, &name)?;
            } else {
                set(&name, &wanted)?;
            }
        }
        Ok(())
    }
}

/// As `setfattr` takes it.
impl fmt::Display for Striping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "stripe_unit={} stripe_count={} object_size={}",
            self.unit_bytes, self.count, self.object_bytes
        )
    }
}

/// Where Ceph stores the data of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CephLayout {
    /// The data pool.
    pub pool: String,
    /// The namespace in that pool; often empty.
    pub namespace: String,
    inode: u64,
    striping: Striping,
}

impl CephLayout {
    /// The layout of an open file; None unless it is a file on CephFS. Blocks.
    #[must_use]
    pub fn of_file(file: &dyn BackendFile) -> Option<Self> {
        let fd = &file.as_any().downcast_ref::<PosixFile>()?.node.fd;
        Self::parse(&text(fd, FILE_LAYOUT)?, file.key().inode)
    }

    pub(super) fn parse(layout: &str, inode: u64) -> Option<Self> {
        let (_, place) = layout.split_once(" pool=")?;
        let (pool, namespace) = place.split_once(" pool_namespace=").unwrap_or((place, ""));
        Some(Self {
            pool: pool.to_owned(),
            namespace: namespace.to_owned(),
            inode,
            striping: Striping::parse(layout)?,
        })
    }

    /// The name of the RADOS object that holds a byte of the file.
    #[must_use]
    pub fn object_at(&self, offset: u64) -> String {
        let Striping {
            unit_bytes,
            count,
            object_bytes,
        } = self.striping;
        let number = offset / count / object_bytes * count + offset / unit_bytes % count;
        format!("{:x}.{number:08x}", self.inode)
    }
}

/// Gives a share's directory a data pool, and [`Striping::FOR_DISKS`] in the place of an inherited
/// default, as a subvolume has it. A layout of the directory itself stays. Tells whether the
/// striping was set.
///
/// # Errors
/// The pool is no data pool of the file system, or the mount's key lacks the flag `p`.
pub fn set_managed_layout(path: &Path, pool: Option<&str>, is_for_disks: bool) -> Result<bool> {
    let failed = |errno| error("setting the layout", &path.display().to_string(), errno);
    let directory = marker::open(path)?;
    if text(&directory, DIRECTORY_LAYOUT).is_some() {
        return Ok(false);
    }
    let stripes = is_for_disks && of_new_file(&directory).map_err(failed)? == Striping::DEFAULT;
    let pool = pool.map(|pool| format!("pool={pool}"));
    let fields = Vec::from_iter(
        stripes
            .then(|| Striping::FOR_DISKS.to_string())
            .into_iter()
            .chain(pool),
    );
    if !fields.is_empty() {
        fs::fsetxattr(
            &directory,
            DIRECTORY_LAYOUT,
            fields.join(" ").as_bytes(),
            XattrFlags::empty(),
        )
        .and_then(|()| tree::sync(&directory))
        .map_err(failed)?;
    }
    Ok(stripes)
}

/// What [`stripe_directory`] has found or done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryStriping {
    /// The directory is not on CephFS.
    NotCeph,
    /// New files now get [`Striping::FOR_DISKS`].
    Set,
    /// An operator has set a layout, which has this striping.
    Kept(Striping),
}

/// Gives a share's directory [`Striping::FOR_DISKS`], unless it has or inherits a layout that an
/// operator has set.
///
/// # Errors
/// The directory is not writable, or the mount's key lacks the flag `p`.
pub fn stripe_directory(path: &Path) -> Result<DirectoryStriping> {
    let Some(mount) = CephMount::at(path) else {
        return Ok(DirectoryStriping::NotCeph);
    };
    let failed = |op, errno| error(op, &path.display().to_string(), errno);
    let directory = marker::open(path)?;
    let inherited = of_new_file(&directory).map_err(|errno| failed("create", errno))?;
    // The root of a file system always has a layout.
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut below_root = real.ancestors().take_while(|at| *at != mount.mount_point);
    let has_layout =
        |at: &Path| marker::open(at).is_ok_and(|at| text(at, DIRECTORY_LAYOUT).is_some());
    if inherited != Striping::DEFAULT || below_root.any(has_layout) {
        return Ok(DirectoryStriping::Kept(inherited));
    }
    let value = Striping::FOR_DISKS.to_string();
    fs::fsetxattr(
        &directory,
        DIRECTORY_LAYOUT,
        value.as_bytes(),
        XattrFlags::empty(),
    )
    .and_then(|()| tree::sync(&directory))
    .map_err(|errno| failed("setxattr", errno))?;
    Ok(DirectoryStriping::Set)
}

fn of_new_file(directory: &OwnedFd) -> Result<Striping, Errno> {
    Striping::parse(&layout_of_new_file(directory)?).ok_or(Errno::OPNOTSUPP)
}

/// Only a new file shows a layout that is inherited from above the mount.
pub(super) fn layout_of_new_file(directory: &OwnedFd) -> Result<String, Errno> {
    let name = OwnFile::Temporary.named(format_args!("layout.{}", random_name()));
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let layout = text(tree::open(directory, &name, flags)?, FILE_LAYOUT);
    fs::unlinkat(directory, &name, AtFlags::empty())?;
    layout.ok_or(Errno::OPNOTSUPP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stripe_units_go_round_the_objects_of_a_set() {
        let text = "stripe_unit=10 stripe_count=3 object_size=20 pool=my data pool_namespace=n";
        let layout = CephLayout::parse(text, 0xab).unwrap();
        assert_eq!((&*layout.pool, &*layout.namespace), ("my data", "n"));
        for (offset, number) in [(9, 0), (10, 1), (29, 2), (30, 0), (59, 2), (60, 3), (70, 4)] {
            assert_eq!(layout.object_at(offset), format!("ab.0000000{number}"));
        }
    }

    #[test]
    fn layouts_are_read_as_ceph_prints_them() {
        let printed = "stripe_unit=4194304 stripe_count=1 object_size=4194304 pool=cephfs_data";
        assert_eq!(Striping::parse(printed), Some(Striping::DEFAULT));
        let own = Striping::FOR_DISKS.to_string();
        assert_eq!(Striping::parse(&own), Some(Striping::FOR_DISKS));
        assert_eq!(Striping::parse(&printed.replace("t=1", "t=0")), None);
        assert_eq!(Striping::parse("pool=data"), None);
    }

    #[test]
    fn recovery_takes_time_for_each_round_and_each_object() {
        // 127 GiB and 1,024 spare objects, one at a time.
        let slow = Striping::DEFAULT.recovery_time(127 << 30);
        assert_eq!(slow, (ROUND_TIME + OBJECT_TIME) * (127 * 256 + 1024));
        let round = ROUND_TIME + OBJECT_TIME;
        assert_eq!(
            Striping::FOR_DISKS.recovery_time(127 << 30),
            round * (127 * 16 + 1024)
        );
        assert_eq!(Striping::FOR_DISKS.recovery_time(0), round);
        assert!(Striping::DEFAULT.recovery_time(u64::MAX) > slow);
    }
}
