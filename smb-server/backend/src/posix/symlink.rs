//! A symbolic link of the file system as a file: clients see a reparse point that cannot be changed.

use rustix::{fs, io::Errno};

use super::{mapped_names::shown_path, node::Node};
use crate::{FileExtras, Result};

/// IO_REPARSE_TAG_SYMLINK.
const TAG: u32 = 0xA000_000C;
/// Bytes between ReparseDataLength's header and the names.
const FIXED_BYTES: u16 = 12;

/// An open symbolic link.
#[derive(Debug)]
pub(super) struct Symlink(pub(super) Node);

impl FileExtras for Symlink {
    fn reparse_point(&self) -> Result<Option<Vec<u8>>> {
        let target = fs::readlinkat(&self.0.fd, "", Vec::new());
        let target = target.map_err(|e| self.0.error("readlink", e))?;
        Ok(Some(match target.to_str() {
            Ok(text) => reparse_buffer(text),
            Err(_) => reparse_buffer(&shown_path(target.as_bytes())),
        }))
    }

    fn reparse_point_of(&self, _name: &str) -> Result<Option<Vec<u8>>> {
        Err(self.0.error("open", Errno::NOTDIR))
    }

    fn swap_reparse_point(&self, _new: Option<&[u8]>, _instead_of: Option<&[u8]>) -> Result<bool> {
        Err(self.0.error("changing a symbolic link", Errno::PERM))
    }

    fn has_checksums(&self) -> Result<bool> {
        Ok(false)
    }

    fn set_checksums(&self, _on: bool) -> Result<()> {
        Err(self.0.error("switching checksums", Errno::OPNOTSUPP))
    }

    fn room(&self) -> Result<(u64, u64)> {
        let room = fs::fstatvfs(&self.0.fd).map_err(|e| self.0.error("statvfs", e))?;
        let bytes = |blocks: u64| blocks.saturating_mul(room.f_frsize);
        Ok((bytes(room.f_blocks), bytes(room.f_bavail)))
    }
}

// MS-FSCC 2.1.2.4
// linux: with the POSIX extensions the client takes the target as it is, with its slashes.
fn reparse_buffer(target: &str) -> Vec<u8> {
    let name: Vec<u8> = target.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let length = u16::try_from(name.len()).expect("a target has fewer than PATH_MAX characters");
    let mut buffer = TAG.to_le_bytes().to_vec();
    for field in [FIXED_BYTES + 2 * length, 0, 0, length, length, length] {
        buffer.extend(field.to_le_bytes());
    }
    buffer.extend(u32::from(!target.starts_with('/')).to_le_bytes());
    buffer.extend(name.repeat(2));
    buffer
}
