//! AES-128-CMAC (RFC 4493) at the speed of aws-lc's CBC mode.
//!
//! aws-lc's CMAC calls the cipher for each block, which halves its rate. Before the last block, CMAC
//! is CBC encryption with a zero IV. So a long prefix is encrypted, its last ciphertext block is
//! XORed into the next block, and the library's CMAC does the rest.

use aws_lc_rs::{
    cipher::{AES_128, EncryptingKey, EncryptionContext, UnboundCipherKey},
    cmac,
};

const BLOCK_BYTES: usize = 16;
/// CBC works in place, on a copy of this size that stays in the processor's cache.
const PIECE_BYTES: usize = 4096;
/// A shorter message does not repay the copy.
const LONG_BYTES: usize = 256;

pub(crate) struct Key {
    cmac: cmac::Key,
    cbc: EncryptingKey,
}

impl Key {
    pub(crate) fn new(key: &[u8; 16]) -> Self {
        const FITS: &str = "the key has AES-128's length";
        let cipher = UnboundCipherKey::new(&AES_128, key).expect(FITS);
        Self {
            cmac: cmac::Key::new(cmac::AES_128, key).expect(FITS),
            cbc: EncryptingKey::cbc(cipher).expect(FITS),
        }
    }

    /// The tag of the concatenated parts.
    pub(crate) fn sign(&self, parts: &[&[u8]]) -> Option<[u8; 16]> {
        let length: usize = parts.iter().map(|it| it.len()).sum();
        if length < LONG_BYTES {
            return self.sign_by_library(parts);
        }
        // The rest has a whole block for the XOR, and at least one more byte.
        let prefix = (length - BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
        let (mut parts, mut part) = (parts.iter(), &[][..]);
        let mut fill = |mut buffer: &mut [u8]| {
            while !buffer.is_empty() {
                while part.is_empty() {
                    part = parts.next()?;
                }
                let (count, from, to);
                count = part.len().min(buffer.len());
                ((from, part), (to, buffer)) = (part.split_at(count), buffer.split_at_mut(count));
                to.copy_from_slice(from);
            }
            Some(())
        };
        let (mut buffer, mut chain) = ([0; PIECE_BYTES], [0; BLOCK_BYTES]);
        for start in (0..prefix).step_by(PIECE_BYTES) {
            let piece = &mut buffer[..PIECE_BYTES.min(prefix - start)];
            fill(piece)?;
            let iv = EncryptionContext::Iv128(chain.into());
            self.cbc.less_safe_encrypt(piece, iv).ok()?;
            chain = *piece.last_chunk()?;
        }
        let rest = &mut buffer[..length - prefix];
        fill(rest)?;
        rest.iter_mut().zip(chain).for_each(|(it, by)| *it ^= by);
        self.sign_by_library(&[rest])
    }

    fn sign_by_library(&self, parts: &[&[u8]]) -> Option<[u8; 16]> {
        let mut context = cmac::Context::with_key(&self.cmac);
        for part in parts {
            context.update(part).ok()?;
        }
        context.sign().ok()?.as_ref().try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_division_has_the_tag_of_the_library() {
        let key = Key::new(b"0123456789abcdef");
        let data = Vec::from_iter((0..=250).cycle().take(3 * PIECE_BYTES + 50));
        let near = |length: usize| length - 50..=length + 50;
        let lengths = [50, LONG_BYTES, PIECE_BYTES, 3 * PIECE_BYTES].map(near);
        for message in lengths.into_iter().flatten().map(|it| &data[..it]) {
            let expected = key.sign_by_library(&[message]).unwrap();
            for at in [0, 7, 48, PIECE_BYTES, message.len().saturating_sub(9)] {
                let (first, second) = message.split_at(at.min(message.len()));
                let tag = key.sign(&[first, &[], second]);
                assert_eq!(tag, Some(expected), "{} bytes, {at}", message.len());
            }
        }
    }
}
