//! The CephFS entries of `/etc/fstab` (fstab(5)). Resolves no path: a mount may hang.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The mount points, each with whether it is mounted at boot.
pub(super) fn read() -> BTreeMap<PathBuf, bool> {
    parse(&String::from_utf8_lossy(
        &std::fs::read("/etc/fstab").unwrap_or_default(),
    ))
}

fn parse(table: &str) -> BTreeMap<PathBuf, bool> {
    let entry = |line: &str| {
        let mut fields = line.split_whitespace();
        let (source, point, kind) = (fields.next()?, fields.next()?, fields.next()?);
        let is_automatic = !fields
            .next()
            .unwrap_or_default()
            .split(',')
            .any(|it| it == "noauto");
        let point = point.replace("\\040", " ").replace("\\011", "\t");
        let is_ceph =
            !source.starts_with('#') && (kind.contains("ceph") || source.starts_with("ceph-fuse#"));
        is_ceph.then(|| (Path::new(&point).components().collect(), is_automatic))
    };
    table.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_is_found_in_fstab_however_it_is_written() {
        let table = "/dev/a / ext4 rw\n #:/ /old ceph rw\n:/\t/srv/shared/ ceph\nnone /srv/two\\040words fuse.ceph ro,noauto 0 0\r\n";
        assert_eq!(
            parse(table),
            [
                ("/srv/shared".into(), true),
                ("/srv/two words".into(), false)
            ]
            .into()
        );
    }
}
