//! Apple's SMB extensions: the `AAPL` create context and the attributes in directory listings.

use smb_types::AccessMask;

use crate::context::{CreateContextRequest, CreateContextResponse, UnknownContext};
use crate::error::DecodeError;
use crate::info::{DirectoryClass, DirectoryEntry, EntryWriter, Pushed};
use crate::utf16;
use crate::wire::{Put, Reader, flags, len_u32};

const NAME: &[u8] = b"AAPL";
const SERVER_QUERY: u32 = 1;
const WANTS_SERVER: u64 = 1;
const WANTS_VOLUME: u64 = 2;
const WANTS_MODEL: u64 = 4;
/// The volume capability of a server whose FLUSH reaches the disk.
const FULL_SYNC: u64 = 4;
/// The place of EaSize in FileIdBothDirectoryInformation.
const EA_SIZE_OFFSET: usize = 64;

flags! {
    /// What a client or a server can do.
    AppleCapabilities(u64) {
        /// Listings carry Finder info and the size of the resource fork.
        READDIR_ATTR = 1;
        /// A COPYCHUNK without chunks copies the whole file with its streams.
        COPYFILE = 2;
        /// The server is based on Unix.
        UNIX = 4;
        /// ACLs carry the Unix mode, owner and group.
        NFS_ACES = 8;
    }
}

/// The question of a Mac's first CREATE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServerQuery {
    wanted: u64,
    /// What the client can do.
    pub client: AppleCapabilities,
}

impl ServerQuery {
    /// Finds it among the contexts of a request. Other commands than the query are ignored.
    pub fn find(contexts: &[CreateContextRequest]) -> Result<Option<Self>, DecodeError> {
        let Some(data) = UnknownContext::find(contexts, NAME) else {
            return Ok(None);
        };
        let mut r = Reader::new(data);
        if r.u32()? != SERVER_QUERY {
            return Ok(None);
        }
        r.skip(4)?;
        let wanted = r.u64()? & (WANTS_SERVER | WANTS_VOLUME | WANTS_MODEL);
        Ok(Some(Self {
            wanted,
            client: r.get()?,
        }))
    }

    /// The answer has exactly the parts that were asked for.
    #[must_use]
    pub fn answer(
        &self,
        server: AppleCapabilities,
        full_sync: bool,
        model: &str,
    ) -> CreateContextResponse {
        let mut data = Vec::new();
        data.put_u64(SERVER_QUERY.into());
        data.put_u64(self.wanted);
        if self.wanted & WANTS_SERVER != 0 {
            data.put(&server);
        }
        if self.wanted & WANTS_VOLUME != 0 {
            data.put_u64(if full_sync { FULL_SYNC } else { 0 });
        }
        if self.wanted & WANTS_MODEL != 0 {
            data.put_u32(0);
            data.put_u32(len_u32(utf16::byte_len(model)));
            utf16::encode(model, &mut data);
        }
        let name = NAME.to_vec();
        CreateContextResponse::Unknown(UnknownContext { name, data })
    }
}

/// What READDIR_ATTR puts in the place of the EA size and the short name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EntryAttributes {
    /// The most that the user may do with the file.
    pub maximal_access: AccessMask,
    /// The size of the resource fork.
    pub resource_fork_bytes: u64,
    /// The Finder info.
    pub finder_info: [u8; 32],
    /// Type and permission bits as stat(2) has them; 0 unless NFS entries are in use.
    pub mode: u16,
}

impl EntryAttributes {
    /// Adds an entry to a listing of FileIdBothDirectoryInformation.
    pub fn write(&self, entry: &DirectoryEntry, list: &mut EntryWriter) -> Pushed {
        let class = DirectoryClass::IdBothDirectory;
        let mut fields = Vec::new();
        // A reparse point keeps its tag in this field.
        fields.put_u32(if entry.reparse_tag == 0 {
            self.maximal_access.0
        } else {
            entry.reparse_tag
        });
        fields.put_u16(24);
        fields.put_u64(self.resource_fork_bytes);
        // Type, creator and flags; the extended flags; the date added.
        for part in [0..10, 24..26, 20..24] {
            fields.put_bytes(self.finder_info.get(part).unwrap_or_default());
        }
        fields.put_u16(self.mode);
        let mut bytes = entry.to_bytes(class);
        for (byte, field) in bytes.iter_mut().skip(EA_SIZE_OFFSET).zip(fields) {
            *byte = field;
        }
        list.push(&bytes, class.name_offset())
    }
}
