//! Snapshots of the dataset that holds a share, by zfs(8).

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    super::{mounts, program::run},
    SNAPSHOTS,
    job::PROGRAM_MAX,
};

/// Ends the name of a clone, and of its mount point.
pub(super) const CLONE: &str = ".clone";

fn zfs(arguments: &[&str]) -> io::Result<String> {
    run(Path::new("zfs"), arguments, PROGRAM_MAX)
}

fn dataset_of(directory: &str) -> io::Result<String> {
    Ok(zfs(&["list", "-H", "-o", "name", directory])?
        .trim()
        .to_owned())
}

/// Gives the place of the share in the snapshot.
pub(super) fn make(directory: &str, name: &str) -> io::Result<String> {
    let real = std::fs::canonicalize(directory)?;
    let points = mounts::read()
        .into_iter()
        .filter(|mount| mount.kind == "zfs")
        .map(|mount| mount.point);
    let location = location(points, &real, name)
        .ok_or_else(|| io::Error::other(format!("{directory} is not on ZFS")))?;
    zfs(&["snapshot", &format!("{}@{name}", dataset_of(directory)?)])?;
    Ok(location)
}

/// Makes a writable clone of a snapshot, and mounts it in the share's directory of snapshots.
/// Returns the place of the share in the clone; `in_snapshot` is that in the snapshot.
pub(super) fn clone(directory: &str, name: &str, in_snapshot: &str) -> io::Result<String> {
    let (dataset, point) = (dataset_of(directory)?, format!("{SNAPSHOTS}/{name}{CLONE}"));
    let real = std::fs::canonicalize(directory)?;
    zfs(&[
        "clone",
        "-o",
        &format!("mountpoint={}", real.join(&point).display()),
        &format!("{dataset}@{name}"),
        &format!("{dataset}/{name}{CLONE}"),
    ])?;
    Ok(in_clone(&point, name, in_snapshot))
}

fn in_clone(point: &str, name: &str, in_snapshot: &str) -> String {
    let below = in_snapshot.split_once(&format!(".zfs/snapshot/{name}"));
    let below = below.map_or("", |(_, below)| below.trim_end_matches('/'));
    format!("{point}{below}")
}

fn location(points: impl Iterator<Item = PathBuf>, directory: &Path, name: &str) -> Option<String> {
    let point = points.filter(|point| directory.starts_with(point)).max()?;
    let place = point
        .join(".zfs/snapshot")
        .join(name)
        .join(directory.strip_prefix(&point).ok()?);
    place.into_os_string().into_string().ok()
}

/// `referenced` and `used` of the snapshot that holds a place.
pub(super) fn sizes(location: &str, limit: Duration) -> io::Result<String> {
    let (point, rest) = location
        .split_once(".zfs/snapshot/")
        .ok_or(io::ErrorKind::InvalidInput)?;
    let name = rest.split('/').next().unwrap_or(rest);
    let snapshot = format!("{}@{name}", dataset_of(point)?);
    run(
        Path::new("zfs"),
        &["list", "-Hp", "-o", "referenced,used", &snapshot],
        limit,
    )
}

pub(super) fn remove(directory: &str, name: &str) -> io::Result<()> {
    let dataset = dataset_of(directory)?;
    let all = zfs(&["list", "-H", "-o", "name", "-t", "all", "-d", "1", &dataset])?;
    // By name: `destroy -R` would take an administrator's own clones, too.
    for own in [
        format!("{dataset}/{name}{CLONE}"),
        format!("{dataset}@{name}"),
    ] {
        if all.lines().any(|line| line == own) {
            zfs(&["destroy", &own])?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_found_below_the_innermost_dataset() {
        let of = |share| {
            location(
                ["/tank", "/tank/a", "/tank/ab"]
                    .into_iter()
                    .map(PathBuf::from),
                Path::new(share),
                "s",
            )
        };
        assert_eq!(
            of("/tank/a/files").unwrap(),
            "/tank/a/.zfs/snapshot/s/files"
        );
        assert_eq!(of("/tank/abc").unwrap(), "/tank/.zfs/snapshot/s/abc");
        assert_eq!(of("/srv"), None);
        let cloned = |share| in_clone("s.clone", "s", &of(share).unwrap());
        assert_eq!(
            ["/tank/a", "/tank/a/x/y"].map(cloned),
            ["s.clone", "s.clone/x/y"]
        );
    }
}
