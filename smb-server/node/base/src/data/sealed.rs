//! Small text files that are only valid where a node wrote them: a restored copy describes another
//! time or another cluster.
//!
//! The first line is a comment with the file's inode number, its birth time, and the CRC-32 of the
//! rest. A file without that line is taken as it is.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::UNIX_EPOCH,
};

use super::data_dir::give_to_owner_of;

const PREFIX: &str = "# sealed ";

/// Replaces a file whole or not at all. It is synced, and only its owner can read it.
///
/// # Errors
/// The disk.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let new = path.with_extension("new");
    let mut file = super::data_dir::create_private(&new)?;
    give_to_owner_of(directory, &file)?;
    file.write_all(format!("{PREFIX}{}\n{text}", seal(&file, text)?).as_bytes())?;
    file.sync_all()?;
    std::fs::rename(new, path)?;
    File::open(directory)?.sync_all()
}

/// Reads the text of a file.
///
/// # Errors
/// `InvalidData`: the file is corrupt, or a copy.
pub fn read(path: &Path) -> io::Result<String> {
    let (mut file, mut all) = (File::open(path)?, String::new());
    file.read_to_string(&mut all)?;
    let Some(sealed) = all.strip_prefix(PREFIX) else {
        return Ok(all);
    };
    match sealed.split_once('\n') {
        Some((found, text)) if found == seal(&file, text)? => Ok(text.to_owned()),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is corrupt, or was restored from a copy",
        )),
    }
}

fn seal(file: &File, text: &str) -> io::Result<String> {
    let about = file.metadata()?;
    let born = about.created().ok();
    let born = born.and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    Ok(line(about.ino(), born.unwrap_or_default().as_nanos(), text))
}

fn line(inode: u64, born_ns: u128, text: &str) -> String {
    format!("{inode} {born_ns} {:08x}", crc32fast::hash(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_intact_original_is_read() {
        assert_eq!(line(7, 9, "123456789"), "7 9 cbf43926");
        let dir = tempfile::tempdir().unwrap();
        let (file, copy) = (dir.path().join("file"), dir.path().join("copy"));
        let is_refused = |path| read(path).is_err_and(|e| e.kind() == io::ErrorKind::InvalidData);
        write(&file, "uid 1000\n").unwrap();
        assert_eq!(read(&file).unwrap(), "uid 1000\n");
        std::fs::copy(&file, &copy).unwrap();
        assert!(is_refused(&copy));
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("uid 1000", "uid 1001")).unwrap();
        assert!(is_refused(&file));
        std::fs::write(&file, "without a seal").unwrap();
        assert_eq!(read(&file).unwrap(), "without a seal");
    }
}
