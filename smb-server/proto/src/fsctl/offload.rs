//! FSCTL_OFFLOAD_READ and FSCTL_OFFLOAD_WRITE (MS-FSCC 2.3.41 to 2.3.44), and their token (MS-FSCC
//! 2.1.11).

use crate::error::DecodeError;
use crate::wire::{Put, Reader, Wire, record};

/// STORAGE_OFFLOAD_TOKEN. Its head is big-endian, as in SCSI.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffloadToken {
    /// TokenType.
    pub token_type: u32,
    /// TokenId.
    pub id: [u8; 504],
}

impl OffloadToken {
    /// Stands for any number of zeros.
    pub const ZEROS: Self = Self {
        token_type: 0xFFFF_0001,
        id: [0; 504],
    };

    /// Tells whether it stands for zeros, by its type or as the well-known pattern.
    #[must_use]
    pub fn is_zeros(&self) -> bool {
        self.token_type == Self::ZEROS.token_type
            || (self.token_type == u32::MAX && self.id.starts_with(&[0, 1]))
    }
}

impl Default for OffloadToken {
    fn default() -> Self {
        Self::ZEROS
    }
}

impl Wire for OffloadToken {
    const SIZE: usize = 512;

    fn get(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let token_type = u32::from_be_bytes(r.array()?);
        r.skip(4)?;
        Ok(Self {
            token_type,
            id: r.array()?,
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_bytes(&self.token_type.to_be_bytes());
        out.put_zeros(2);
        out.put_bytes(&504_u16.to_be_bytes());
        out.put_bytes(&self.id);
    }
}

record! {
    /// Asks for a token.
    OffloadReadRequest [32] {
        /// Size of this structure.
        size: u32, pad 4;
        /// TokenTimeToLive; 0: the server's choice.
        time_to_live_ms: u32, pad 4;
        /// FileOffset.
        file_offset: u64;
        /// CopyLength.
        copy_length: u64;
    }
}

record! {
    /// Gives one.
    OffloadReadResponse [528] {
        /// Size of this structure.
        size: u32;
        /// Flags.
        flags: u32;
        /// Bytes that the token stands for.
        transfer_length: u64;
        /// Token.
        token: OffloadToken;
    }
}

record! {
    /// Writes the data of a token.
    OffloadWriteRequest [544] {
        /// Size of this structure.
        size: u32, pad 4;
        /// FileOffset.
        file_offset: u64;
        /// CopyLength.
        copy_length: u64;
        /// Offset within the token's data.
        transfer_offset: u64;
        /// Token.
        token: OffloadToken;
    }
}

record! {
    /// Says how far it came.
    OffloadWriteResponse [16] {
        /// Size of this structure.
        size: u32, pad 4;
        /// LengthWritten.
        length_written: u64;
    }
}
