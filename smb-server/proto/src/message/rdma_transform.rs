//! SMB2_RDMA_TRANSFORM with its one SMB2_RDMA_CRYPTO_TRANSFORM (MS-SMB2 2.2.43).

use crate::error::DecodeError;
use crate::wire::{Put, Reader, align, len_u16, patch_u16};

/// The id of encryption, in NEGOTIATE and as TransformType.
pub const ENCRYPTION: u16 = 1;
/// The id of signing.
pub const SIGNING: u16 = 2;

/// How the data of a WRITE request or of a READ response are protected.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RdmaTransform {
    /// Channel: the kind of the descriptors. 0 in a response.
    pub channel: u32,
    /// The client's buffer descriptors. Empty in a response.
    pub descriptors: Vec<u8>,
    /// TransformType.
    pub kind: u16,
    /// Signature. Every algorithm of SMB has 16 bytes.
    pub signature: [u8; 16],
    /// Nonce.
    pub nonce: Vec<u8>,
}

impl RdmaTransform {
    /// Decodes the channel information of a WRITE, or the buffer of a READ response.
    pub fn decode(buf: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(buf);
        let (offset, length, channel, count) = (r.len16()?, r.len16()?, r.u32()?, r.u16()?);
        r.skip(6)?;
        let (kind, signature_length, nonce_length) = (r.u16()?, r.len16()?, r.len16()?);
        r.skip(2)?;
        let (signature, nonce) = (r.array()?, r.bytes(nonce_length)?.to_vec());
        let is_in_place = channel == 0 || offset == r.position().next_multiple_of(8);
        if count != 1 || signature_length != 16 || !is_in_place {
            return Err(DecodeError::malformed("RDMA transform"));
        }
        let mut descriptors = Vec::new();
        if channel != 0 {
            r.skip(offset.saturating_sub(r.position()))?;
            descriptors = r.bytes(length)?.to_vec();
        }
        Ok(Self {
            channel,
            descriptors,
            kind,
            signature,
            nonce,
        })
    }

    /// Its bytes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![0; 2];
        out.put_u16(len_u16(self.descriptors.len()));
        out.put_u32(self.channel);
        out.put_u16(1);
        out.put_zeros(6);
        for field in [self.kind, 16, len_u16(self.nonce.len()), 0] {
            out.put_u16(field);
        }
        out.put_bytes(&self.signature);
        out.put_bytes(&self.nonce);
        align(&mut out, 0, 8);
        if !self.descriptors.is_empty() {
            let offset = len_u16(out.len());
            patch_u16(&mut out, 0, offset);
            out.put_bytes(&self.descriptors);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // MS-SMB2 2.2.43, 2.2.43.1
    #[test]
    fn the_descriptors_follow_the_padded_nonce() {
        let head = [56, 16, 2, 0, 1, 0, 0, 0, SIGNING, 16, 12, 0]
            .map(u16::to_le_bytes)
            .concat();
        let bytes = [&head[..], &[7; 16], &[8; 12], &[0; 4], &[9; 16]].concat();
        let transform = RdmaTransform {
            channel: 2,
            descriptors: vec![9; 16],
            kind: SIGNING,
            signature: [7; 16],
            nonce: vec![8; 12],
        };
        assert_eq!(transform.to_bytes(), bytes);
        assert_eq!(RdmaTransform::decode(&bytes), Ok(transform));
        for length in 0..bytes.len() {
            assert!(RdmaTransform::decode(bytes.split_at(length).0).is_err());
        }
    }
}
