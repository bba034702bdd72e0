//! The compression transform of SMB 3.1.1 (MS-SMB2 2.2.42, 3.1.4.4) and its algorithms (MS-XCA).
//!
//! Every decoder is told the size of its output, and produces exactly that or fails.

mod agreement;
mod huffman;
mod input;
mod lz77;
mod lznt1;
mod transform;

pub use agreement::{Agreement, Algorithm};

/// Why a message is not decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It claims more bytes than a message may have.
    #[error("the decompressed message would be too long")]
    TooLong,
    /// It uses an algorithm, or chaining, that was not negotiated.
    #[error("the compression algorithm was not negotiated")]
    NotNegotiated,
    /// Its bytes are no valid input, or give another size than it claims.
    #[error("the compressed data are corrupt")]
    Corrupt,
}

impl Algorithm {
    /// Appends the `size` bytes that `data` stand for.
    ///
    /// # Errors
    /// [`Error::Corrupt`]; `out` may have grown by up to `size` bytes.
    pub fn decode(self, data: &[u8], size: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let start = out.len();
        out.resize(start + size, 0);
        let out = &mut out[start..];
        let is_valid = match self {
            Self::Lznt1 => lznt1::decode(data, out).is_some(),
            Self::Lz77 => lz77::decode(data, out).is_some(),
            Self::Lz77Huffman => huffman::decode(data, out).is_some(),
            Self::Lz4 => lz4_flex::block::decompress_into(data, out).is_ok_and(|got| got == size),
            Self::Pattern => false,
        };
        is_valid.then_some(()).ok_or(Error::Corrupt)
    }

    /// Appends the compressed form of `data`. False: this algorithm has no encoder.
    pub fn encode(self, data: &[u8], out: &mut Vec<u8>) -> bool {
        match self {
            Self::Lz77 => lz77::encode(data, out),
            Self::Lz4 => out.extend(lz4_flex::block::compress(data)),
            Self::Lznt1 | Self::Lz77Huffman | Self::Pattern => return false,
        }
        true
    }
}
