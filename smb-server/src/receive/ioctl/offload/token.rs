//! The content of a token (docs/formats/records.md, Offload tokens).
//!
//! It needs no secret: it names a handle of its bearer, and gives no more than that handle does.

use persistence_model::{LogTime, OpenId};
use smb_backend::Metadata;
use smb_proto::fsctl::offload::OffloadToken;

/// A type of the range that SCSI leaves to vendors; the low byte is the format.
const TYPE: u32 = 0xFF48_4601;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) open: OpenId,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) expires: LogTime,
    /// The file as it was: see [`version_of`].
    pub(super) version: [u64; 4],
}

/// Differs for another file, and after any change.
pub(super) fn version_of(file: &Metadata) -> [u64; 4] {
    [file.key.volume, file.key.inode, file.change.0, file.size]
}

impl Token {
    pub(super) fn encode(&self) -> OffloadToken {
        let numbers = [
            [self.open.0, self.offset, self.length, self.expires.0],
            self.version,
        ];
        let mut bytes = numbers.into_iter().flatten().flat_map(u64::to_le_bytes);
        OffloadToken {
            token_type: TYPE,
            id: std::array::from_fn(|_| bytes.next().unwrap_or_default()),
        }
    }

    pub(super) fn decode(token: &OffloadToken) -> Option<Self> {
        let [open, offset, length, expires, version @ ..] = token
            .id
            .as_chunks()
            .0
            .first_chunk::<8>()?
            .map(u64::from_le_bytes);
        let is_valid =
            token.token_type == TYPE && i64::try_from(offset.checked_add(length)?).is_ok();
        is_valid.then_some(Self {
            open: OpenId(open),
            offset,
            length,
            expires: LogTime(expires),
            version,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_that_other_versions_read() {
        let token = Token {
            open: OpenId(1),
            offset: 2,
            length: 3,
            expires: LogTime(4),
            version: [5, 6, 7, 8],
        };
        let mut bytes = OffloadToken {
            token_type: 0xFF48_4601,
            id: [0; 504],
        };
        (0..8).for_each(|n| bytes.id[8 * usize::from(n)] = n + 1);
        assert_eq!(
            (token.encode(), Token::decode(&bytes)),
            (bytes, Some(token))
        );
    }
}
