//! The SMB3 POSIX extensions: their create context and information classes.

use smb_types::{FileAttributes, FileTime, Sid};

use crate::context::{CreateContextRequest, CreateContextResponse, UnknownContext};
use crate::error::DecodeError;
use crate::info::{EntryWriter, Pushed};
use crate::utf16;
use crate::wire::{Put, Reader, len_u32};

/// The version in the negotiate context, and the name of the create context.
pub const TAG: [u8; 16] = [
    0x93, 0xAD, 0x25, 0x50, 0x9C, 0xB4, 0x11, 0xE7, 0xB4, 0x23, 0x83, 0xDE, 0x96, 0x8B, 0xCD, 0x7C,
];
/// The information class of files, directory entries and file systems.
pub const CLASS: u8 = 100;

/// The mode that the create context of a request asks for; None without the context.
pub fn requested_mode(contexts: &[CreateContextRequest]) -> Result<Option<u32>, DecodeError> {
    match UnknownContext::find(contexts, &TAG) {
        None => Ok(None),
        Some(data) if data.len() == 4 => Reader::new(data).u32().map(Some),
        Some(_) => Err(DecodeError::malformed("POSIX context")),
    }
}

/// The type of a file, in bits 12 to 14 of a mode. These are not the values of `S_IFMT`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FileType {
    /// A regular file.
    #[default]
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// A character device.
    CharacterDevice,
    /// A block device.
    BlockDevice,
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
}

impl FileType {
    /// What a reparse point stands for; None for tags without a meaning in POSIX.
    // MS-FSCC 2.1.2.4, 2.1.2.6
    #[must_use]
    pub fn of_reparse_point(buffer: &[u8]) -> Option<Self> {
        let mut r = Reader::new(buffer);
        let tag = r.u32().ok()?;
        r.skip(4).ok()?;
        Some(match tag {
            0xA000_000C | 0xA000_001D => Self::Symlink,
            0x8000_0014 => match &r.array::<4>().ok()? {
                b"LNK\x01" => Self::Symlink,
                b"CHR\0" => Self::CharacterDevice,
                b"BLK\0" => Self::BlockDevice,
                b"FIFO" => Self::Fifo,
                b"SOCK" => Self::Socket,
                _ => return None,
            },
            0x8000_0023 => Self::Socket,
            0x8000_0024 => Self::Fifo,
            0x8000_0025 => Self::CharacterDevice,
            0x8000_0026 => Self::BlockDevice,
            _ => return None,
        })
    }
}

/// What stat(2) reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PosixInformation {
    /// Creation, last access, last write and change.
    pub times: [FileTime; 4],
    /// The size.
    pub end_of_file: u64,
    /// Bytes on disk.
    pub allocation_size: u64,
    /// The DOS attributes.
    pub attributes: FileAttributes,
    /// The inode number.
    pub inode: u64,
    /// The device number.
    pub device: u32,
    /// The number of hard links.
    pub links: u32,
    /// The reparse tag; 0 for none.
    pub reparse_tag: u32,
    /// The type.
    pub file_type: FileType,
    /// The permission bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
}

impl PosixInformation {
    /// The context of a CREATE response.
    #[must_use]
    pub fn context(&self) -> CreateContextResponse {
        let (name, mut data) = (TAG.to_vec(), Vec::new());
        self.put_context(&mut data);
        CreateContextResponse::Unknown(UnknownContext { name, data })
    }

    fn put_context(&self, out: &mut Vec<u8>) {
        out.put_u32(self.links);
        out.put_u32(self.reparse_tag);
        out.put_u32(self.mode & 0o7777 | (self.file_type as u32) << 12);
        out.put_bytes(&Sid::unix_user(self.uid).to_bytes());
        out.put_bytes(&Sid::unix_group(self.gid).to_bytes());
    }

    /// Appends the answer to QUERY_INFO.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.times.iter().for_each(|time| out.put(time));
        out.put_u64(self.end_of_file);
        out.put_u64(self.allocation_size);
        out.put(&self.attributes);
        out.put_u64(self.inode);
        out.put_u32(self.device);
        out.put_u32(0);
        self.put_context(out);
    }

    /// Adds it to a directory listing.
    pub fn write(&self, name: &str, list: &mut EntryWriter) -> Pushed {
        let mut entry = vec![0; 8];
        self.encode(&mut entry);
        entry.put_u32(len_u32(utf16::byte_len(name)));
        let fixed = entry.len();
        utf16::encode(name, &mut entry);
        list.push(&entry, fixed)
    }
}

/// What statvfs(3) reports. Inodes are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PosixFsInformation {
    /// The unit of the counts.
    pub block_bytes: u32,
    /// All, free and available blocks.
    pub blocks: [u64; 3],
    /// Identifies the file system.
    pub id: u64,
}

impl PosixFsInformation {
    /// The answer to QUERY_INFO.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32(self.block_bytes);
        out.put_u32(self.block_bytes);
        self.blocks.iter().for_each(|count| out.put_u64(*count));
        out.put_zeros(16);
        out.put_u64(self.id);
        out
    }
}
