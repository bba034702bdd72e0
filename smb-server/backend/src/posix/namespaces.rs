//! Finds the RADOS namespaces that hold the files of a CephFS directory.

use std::{
    collections::{BTreeSet, VecDeque},
    path::{Path, PathBuf},
};

use rustix::io::Errno;

use super::{
    ceph::text,
    errno::error,
    marker,
    striping::{CephLayout, DIRECTORY_LAYOUT, layout_of_new_file},
};
use crate::Result;

/// The search for directories with layouts of their own ends after so many names.
const NAMES_MAX: usize = 5000;

/// The namespaces of `root`, of the directories on the way to `inner`, and of the directories that
/// are nearest to `root`. The default namespace is the empty string. Blocks.
///
/// # Errors
/// `root` is not on CephFS, or is not writable.
pub fn namespaces_in(root: &Path, inner: &[PathBuf]) -> Result<BTreeSet<String>> {
    let namespace = |layout: &str| CephLayout::parse(layout, 0).map(|it| it.namespace);
    let inherited = layout_of_new_file(&marker::open(root)?)
        .and_then(|layout| namespace(&layout).ok_or(Errno::OPNOTSUPP))
        .map_err(|errno| error("reading the layout", &root.display().to_string(), errno))?;
    let on_the_way = inner.iter().flat_map(|path| path.ancestors());
    let mut directories: BTreeSet<PathBuf> = on_the_way
        .filter(|path| path.starts_with(root))
        .map(Path::to_owned)
        .collect();
    directories.extend(nearest_directories(root));
    let own = |path: &PathBuf| namespace(&text(marker::open(path).ok()?, DIRECTORY_LAYOUT)?);
    Ok(directories
        .iter()
        .filter_map(own)
        .chain([inherited])
        .collect())
}

fn nearest_directories(root: &Path) -> Vec<PathBuf> {
    let (mut waiting, mut found) = (VecDeque::from([root.to_owned()]), Vec::new());
    let mut names_left = NAMES_MAX;
    while let Some(directory) = waiting.pop_front().filter(|_| names_left > 0) {
        let entries = directory.read_dir().into_iter().flatten().flatten();
        for entry in entries.take(names_left) {
            names_left -= 1;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                waiting.push_back(entry.path());
                found.push(entry.path());
            }
        }
    }
    found
}
