//! Compresses requests and decompresses responses, where that was negotiated.

use bytes::{Bytes, BytesMut};
use smb_compression::Agreement;
use smb_proto::{
    HEADER_SIZE,
    frame::MessageKind,
    message::negotiate::{NegotiateContext, NegotiateResponse},
};

use super::{ClientError, Connection};

/// The longest message of direct TCP.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The negotiate context for some algorithms, with chaining.
pub(crate) fn offer(algorithms: &[u16]) -> Option<NegotiateContext> {
    (!algorithms.is_empty()).then(|| NegotiateContext::Compression {
        flags: 1,
        algorithms: algorithms.to_vec(),
    })
}

impl Connection {
    pub(crate) fn agree_on_compression(&self, response: &NegotiateResponse) {
        for context in &response.contexts {
            if let NegotiateContext::Compression { flags, algorithms } = context
                && let Some(agreement) = Agreement::of(*flags, algorithms)
            {
                self.inner.compression.get_or_init(|| agreement);
            }
        }
    }

    /// Tells whether compression was negotiated.
    #[must_use]
    pub fn compresses(&self) -> bool {
        self.inner.compression.get().is_some()
    }

    /// Compresses the request at `frame[start..]`, if it belongs to a session and that pays.
    pub(super) fn compress(&self, frame: &mut Vec<u8>, start: usize) {
        let agreement = self.inner.security.get().and(self.inner.compression.get());
        let Some(agreement) = agreement else { return };
        let mut compressed = vec![0; start];
        if agreement.compress(&frame[start..], HEADER_SIZE, &mut compressed) {
            *frame = compressed;
        }
    }

    pub(super) fn decompress(&self, message: BytesMut) -> Result<Bytes, ClientError> {
        if MessageKind::of(&message)? == MessageKind::Plain {
            return Ok(message.freeze());
        }
        let agreement = self.inner.compression.get();
        let plain = agreement.and_then(|a| a.decompress(&message, MESSAGE_BYTES_MAX).ok());
        plain
            .map(Bytes::from)
            .ok_or(ClientError::Protocol("message of a kind never asked for"))
    }
}
