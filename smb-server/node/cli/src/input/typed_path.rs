//! Directories as operators type them, for records that all nodes read.
//!
//! Made absolute, with their links: a link may lead to another place on each node, and that is
//! often what it is for.

use std::{
    env, io,
    os::unix::fs::MetadataExt as _,
    path::{Component, Path, PathBuf},
};

/// The directory from the root on.
///
/// # Errors
/// What lies before a `..` does not exist.
pub(crate) fn absolute(typed: &Path) -> io::Result<PathBuf> {
    let begin = if typed.is_absolute() {
        PathBuf::new()
    } else {
        working_directory()?
    };
    typed.components().try_fold(begin, |path, component| {
        Ok(match component {
            Component::CurDir => path,
            // Where a link leads is known to the file system only.
            Component::ParentDir => path.join("..").canonicalize()?,
            component => path.join(component),
        })
    })
}

/// The working directory as the shell shows it, if that is true: it keeps links, as `pwd -L` does.
fn working_directory() -> io::Result<PathBuf> {
    let real = env::current_dir()?;
    let id = |path: &Path| path.metadata().map(|stat| (stat.dev(), stat.ino())).ok();
    let shown = env::var_os("PWD").map(PathBuf::from);
    Ok(shown
        .filter(|shown| shown.is_absolute() && id(shown) == id(&real))
        .unwrap_or(real))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_kept_and_the_rest_is_tidied() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(dir.join("disk-7/data")).unwrap();
        std::os::unix::fs::symlink("disk-7", dir.join("srv")).unwrap();
        for (typed, expected) in [
            ("srv/data", "srv/data"),
            ("srv//./data/", "srv/data"),
            ("srv/../disk-7", "disk-7"),
            ("disk-7/../srv", "srv"),
        ] {
            assert_eq!(absolute(&dir.join(typed)).unwrap(), dir.join(expected));
        }
        assert!(absolute(&dir.join("none/../srv")).is_err());
        assert!(absolute(Path::new("x")).unwrap().ends_with("x"));
    }
}
