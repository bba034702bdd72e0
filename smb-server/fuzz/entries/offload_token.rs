//! Offload tokens, which Hyper-V hands to its guests. The parent module provides the decoder.

use aws_lc_rs::hmac;
use persistence_model::ClusterKey;
use smb_proto::fsctl::offload::OffloadToken;

use super::Token;

const KEY: ClusterKey = ClusterKey([9; 32]);

/// The input as a type and a token id, and again with the right MAC, which would keep a fuzzer out.
/// Only a token that this cluster could have issued is accepted.
pub(crate) fn offload_token(data: &[u8]) {
    let Some((token_type, id)) = data.split_first_chunk() else {
        return;
    };
    let sent = OffloadToken {
        token_type: u32::from_le_bytes(*token_type),
        id: std::array::from_fn(|at| id.get(at).copied().unwrap_or_default()),
    };
    let mut signed = sent;
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &KEY.0), &sent.id[..64]);
    signed.id[64..96].copy_from_slice(mac.as_ref());
    assert!(sent == signed || Token::decode(&sent, &KEY).is_none());
    assert_eq!(Token::decode(&signed, &ClusterKey([8; 32])), None);
    let Some(token) = Token::decode(&signed, &KEY) else {
        return;
    };
    assert!(i64::try_from(token.offset + token.length).is_ok());
    let issued = token.encode(&KEY);
    assert_eq!(issued.token_type, signed.token_type);
    assert_eq!(issued.id[..96], signed.id[..96]);
}
