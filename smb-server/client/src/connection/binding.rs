//! Signs the requests by which a further channel joins a session (MS-SMB2 3.2.4.1.7).

use smb_auth::Role;
use smb_proto::frame::PREFIX_SIZE;

use super::Connection;

/// Offset of the header's flags, and SMB2_FLAGS_SIGNED.
const FLAGS_AT: usize = 16;
const SIGNED: u8 = 0x08;

impl Connection {
    /// The encryption keys, which all channels of a session share.
    pub(crate) fn sealing(&self) -> Option<std::sync::Arc<super::Sealing>> {
        self.inner.security.get()?.sealing.clone()
    }

    /// Signs a whole request for another connection with the session key of this one.
    pub(crate) fn sign_binding(&self, frame: &mut [u8]) {
        if let Some(security) = self.inner.security.get() {
            let message = &mut frame[PREFIX_SIZE..];
            message[FLAGS_AT] |= SIGNED;
            security.signing.sign(message, Role::Client);
        }
    }
}
