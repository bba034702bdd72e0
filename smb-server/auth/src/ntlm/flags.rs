//! NEGOTIATE flags (MS-NLMP 2.2.2.5).

use crate::AuthError;

smb_types::bits! {
    /// NegotiateFlags of the three messages.
    NegotiateFlags(u32) {
        /// Strings are UTF-16LE.
        UNICODE = 0x1;
        /// The challenge shall carry a target name.
        REQUEST_TARGET = 0x4;
        /// Signing.
        SIGN = 0x10;
        /// Sealing.
        SEAL = 0x20;
        /// NTLM (set by everybody).
        NTLM = 0x200;
        /// Anonymous logon.
        ANONYMOUS = 0x800;
        /// Signing with a dummy signature at least (set by everybody).
        ALWAYS_SIGN = 0x8000;
        /// The target name is a domain's.
        TARGET_TYPE_DOMAIN = 0x1_0000;
        /// The target name is a server's.
        TARGET_TYPE_SERVER = 0x2_0000;
        /// Extended session security.
        EXTENDED_SESSION_SECURITY = 0x8_0000;
        /// The client wants an identify-level token.
        IDENTIFY = 0x10_0000;
        /// The challenge carries AV pairs.
        TARGET_INFO = 0x80_0000;
        /// The Version fields are filled.
        VERSION = 0x200_0000;
        /// 128-bit keys.
        KEY_128 = 0x2000_0000;
        /// The client chooses the session key and sends it encrypted.
        KEY_EXCH = 0x4000_0000;
        /// 56-bit keys (only if 128 is not set).
        KEY_56 = 0x8000_0000;
    }
}

impl NegotiateFlags {
    /// What we cannot do without.
    pub const REQUIRED: Self =
        Self(Self::UNICODE.0 | Self::EXTENDED_SESSION_SECURITY.0 | Self::KEY_128.0);
    /// What our server takes over from what a client asks for.
    pub const SUPPORTED: Self = Self(
        Self::REQUIRED.0
            | Self::REQUEST_TARGET.0
            | Self::SIGN.0
            | Self::SEAL.0
            | Self::NTLM.0
            | Self::ALWAYS_SIGN.0
            | Self::IDENTIFY.0
            | Self::VERSION.0
            | Self::KEY_EXCH.0
            | Self::KEY_56.0,
    );
    /// What our client asks for.
    pub const CLIENT: Self = Self(
        Self::REQUIRED.0
            | Self::REQUEST_TARGET.0
            | Self::SIGN.0
            | Self::SEAL.0
            | Self::NTLM.0
            | Self::ALWAYS_SIGN.0
            | Self::TARGET_INFO.0
            | Self::VERSION.0
            | Self::KEY_EXCH.0
            | Self::KEY_56.0,
    );

    /// Refuses a peer without what we cannot do without, and says what it lacks.
    pub(crate) const fn check_required(self) -> Result<(), AuthError> {
        if self.contains(Self::REQUIRED) {
            Ok(())
        } else if self.contains(Self::KEY_128) {
            Err(AuthError::WeakFlags)
        } else {
            Err(AuthError::WeakKeys)
        }
    }
}
