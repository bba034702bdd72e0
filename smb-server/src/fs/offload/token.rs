//! The content of a token (docs/formats/records.md, Offload tokens).
//!
//! Hyper-V passes tokens to its guests, who must not widen them: a MAC covers the content.

use aws_lc_rs::hmac;
use persistence_model::{ClusterKey, LogTime, OpenId};
use smb_backend::Metadata;
use smb_proto::fsctl::offload::OffloadToken;

/// A type of the range that SCSI leaves to vendors; the low byte is the format.
const TYPE: u32 = 0xFF48_4602;
const CONTENT_BYTES: usize = 64;
const MAC_BYTES: usize = 32;

fn mac_key(key: &ClusterKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &key.0)
}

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
    pub(super) fn encode(&self, key: &ClusterKey) -> OffloadToken {
        let numbers = [
            [self.open.0, self.offset, self.length, self.expires.0],
            self.version,
        ];
        let content: Vec<u8> = numbers
            .into_iter()
            .flatten()
            .flat_map(u64::to_le_bytes)
            .collect();
        let mac = hmac::sign(&mac_key(key), &content);
        let mut bytes = content.iter().chain(mac.as_ref()).copied();
        OffloadToken {
            token_type: TYPE,
            id: std::array::from_fn(|_| bytes.next().unwrap_or_default()),
        }
    }

    pub(super) fn decode(token: &OffloadToken, key: &ClusterKey) -> Option<Self> {
        let (content, rest) = token.id.split_at(CONTENT_BYTES);
        hmac::verify(&mac_key(key), content, &rest[..MAC_BYTES]).ok()?;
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
#[path = "../../../fuzz/entries/offload_token.rs"]
mod fuzz_entry;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fuzz_corpus_passes() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/offload_token");
        lab::fuzz::replay(corpus, 2000, fuzz_entry::offload_token);
    }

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
            token_type: 0xFF48_4602,
            id: [0; 504],
        };
        (0..8).for_each(|n| bytes.id[8 * usize::from(n)] = n + 1);
        // Computed with Python's hmac module.
        let mac = hex::decode("6274943a4ff2889a0eb703d848ca9f76c208539c0b861111477ea6c3e0e4a6a4");
        bytes.id[64..96].copy_from_slice(&mac.unwrap());
        let key = ClusterKey([9; 32]);
        assert_eq!(
            (token.encode(&key), Token::decode(&bytes, &key)),
            (bytes, Some(token))
        );
        assert_eq!(Token::decode(&bytes, &ClusterKey([8; 32])), None);
        for at in 0..96 {
            let mut edited = bytes;
            edited.id[at] ^= 1;
            assert_eq!(Token::decode(&edited, &key), None, "byte {at}");
        }
    }
}
