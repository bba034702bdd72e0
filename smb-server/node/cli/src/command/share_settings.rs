//! A share's settings from its argument on the command line.

use std::path::{Path, PathBuf};

use holdfast_base::exit::{DATA, Failure};
use persistence_model::ShareSettings;

use super::arg_types::ShareArg;
use crate::input::typed_path;

/// The share as a record.
///
/// # Errors
/// It has no directory, or that is none.
pub fn settings(share: &ShareArg) -> Result<(String, ShareSettings), Failure> {
    let typed = directory(share)?;
    as_record(share, &existing(typed)?)
}

/// A directory of this machine, by its absolute path.
///
/// # Errors
/// It does not exist, or is none.
pub fn existing(typed: &Path) -> Result<PathBuf, Failure> {
    let dir = typed_path::absolute(typed)
        .and_then(|dir| dir.metadata().map(|found| (dir, found.is_dir())));
    match dir {
        Ok((dir, true)) => Ok(dir),
        Ok((dir, false)) => Err(Failure::new(
            DATA,
            format!("{} is not a directory", dir.display()),
        )),
        Err(error) => Err(Failure::file("use the share's directory", typed, &error)),
    }
}

/// As [`settings`], for a directory that exists on the nodes' machines only.
///
/// # Errors
/// The share has no directory, or a relative one.
pub fn settings_elsewhere(share: &ShareArg) -> Result<(String, ShareSettings), Failure> {
    let dir = directory(share)?;
    if !dir.is_absolute() {
        return Err(Failure::new(
            DATA,
            format!(
                "{} is not absolute: specify the directory's full path on the nodes",
                dir.display()
            ),
        ));
    }
    as_record(share, dir)
}

fn directory(share: &ShareArg) -> Result<&Path, Failure> {
    let none = || {
        Failure::new(
            DATA,
            format!(
                "share {:?} has no directory: write {}=DIR",
                share.name, share.name
            ),
        )
    };
    share.dir.as_deref().ok_or_else(none)
}

fn as_record(share: &ShareArg, dir: &Path) -> Result<(String, ShareSettings), Failure> {
    // Without a slash at its end.
    let dir: PathBuf = dir.components().collect();
    let path = dir
        .to_str()
        .ok_or_else(|| Failure::new(DATA, format!("{} is not UTF-8", dir.display())))?
        .to_owned();
    let (ca, scaleout, encrypt) = (share.ca, share.scaleout, share.encrypt);
    Ok((
        share.name.clone(),
        ShareSettings {
            path,
            comment: String::new(),
            ca,
            scaleout,
            encrypt,
            ca_timeout_ms: 0,
            ..ShareSettings::default()
        },
    ))
}
