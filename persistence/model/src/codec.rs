//! The bytes of commands and outcomes.

use crate::command::Command;
use crate::envelope::{decode, decode_payload, encode, encode_as, open};
use crate::outcome::Applied;
use crate::upgrade::{commands, level};

pub use crate::envelope::{DecodeError, FORMAT_VERSION, Kind, PAYLOAD_BYTES_MAX};

/// Encodes a command in its newest form. A proposer uses [`crate::upgrade::encode_at`].
#[must_use]
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode_as(Kind::Command, command.format(), command)
}

/// Decodes a command from the log.
pub fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
    match open(Kind::Command, bytes)? {
        (format, payload) if format < level::OWN_RECORDS => commands::decode_from_level_8(payload),
        (_, payload) => decode_payload(payload),
    }
}

/// Encodes what a command came to, for a proposer on another node.
#[must_use]
pub fn encode_applied(applied: &Applied) -> Vec<u8> {
    encode(Kind::Applied, applied)
}

/// Decodes what a command came to.
pub fn decode_applied(bytes: &[u8]) -> Result<Applied, DecodeError> {
    decode(Kind::Applied, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRE: Command = Command::Expire { at_most: 1 };

    /// A program that passed over what it does not understand would go on with another state than
    /// the rest.
    #[test]
    fn what_a_newer_program_wrote_is_refused_by_its_version() {
        let next = encode_as(Kind::Command, level::NEWEST + 1, &EXPIRE);
        assert_eq!(
            decode_command(&next),
            Err(DecodeError::Version(level::NEWEST + 1))
        );
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let good = encode_command(&EXPIRE);
        assert_eq!(decode_command(&good), Ok(EXPIRE));
        assert_eq!(
            decode_applied(&good),
            Err(DecodeError::Kind {
                expected: Kind::Applied,
                found: 64
            })
        );
        for i in 0..good.len() {
            assert!(decode_command(&good[..i]).is_err(), "cut at {i}");
            let mut bad = good.clone();
            bad[i] ^= 0x10;
            // The reserved byte is covered by the checksum as well.
            assert!(decode_command(&bad).is_err(), "flipped at {i}");
        }
    }
}
