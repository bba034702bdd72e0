//! Up to level 8, four commands were variants of `Configure`.

use serde::Serialize;

use super::level;
use crate::StorageCommand;
use crate::command::Command;
use crate::envelope::{self, DecodeError, Kind};

/// Positions in `Command`.
const CONSENTED: u8 = 60;
const CONFIGURE: u8 = 75;
/// Positions in the `ConfigCommand` of level 8.
const KEYTAB: u8 = 2;
const INCIDENT: u8 = 3;
const STORAGE: u8 = 4;
const JOURNAL: u8 = 5;

/// Decodes the payload of a command that was written in a format up to 8.
pub(crate) fn decode_from_level_8(payload: &[u8]) -> Result<Command, DecodeError> {
    let [CONSENTED, rest @ ..] = payload else {
        return decode_without_consent(payload);
    };
    let ((grip, shared_ms), rest) = envelope::decode_start(rest)?;
    Ok(Command::Consented {
        grip,
        shared_ms,
        command: Box::new(decode_without_consent(rest)?),
    })
}

fn decode_without_consent(payload: &[u8]) -> Result<Command, DecodeError> {
    match payload {
        [CONFIGURE, KEYTAB, rest @ ..] => {
            envelope::decode_payload(rest).map(|(node, has_one)| Command::Keytab(node, has_one))
        }
        [CONFIGURE, INCIDENT, rest @ ..] => envelope::decode_payload(rest).map(Command::Incident),
        [CONFIGURE, STORAGE, rest @ ..] => envelope::decode_payload(rest).map(Command::Storage),
        [CONFIGURE, JOURNAL, rest @ ..] => envelope::decode_payload(rest).map(Command::Journal),
        _ => envelope::decode_payload(payload),
    }
}

/// Encodes one of the four commands as version 0.5.0 reads it. None: it is no such command.
pub(super) fn encode_for_last_release(command: &Command) -> Option<Vec<u8>> {
    match command {
        Command::Consented {
            grip,
            shared_ms,
            command,
        } => encode_after((CONSENTED, grip, shared_ms), command),
        command => encode_after((), command),
    }
}

fn encode_after(consent: impl Serialize, command: &Command) -> Option<Vec<u8>> {
    fn encode(format: u16, value: impl Serialize) -> Vec<u8> {
        envelope::encode_as(Kind::Command, format, &value)
    }
    let start = (consent, CONFIGURE);
    Some(match command {
        Command::Keytab(node, has_one) => encode(level::CONFIGURE, (start, KEYTAB, node, has_one)),
        Command::Incident(change) => encode(level::INCIDENTS, (start, INCIDENT, change)),
        Command::Storage(change) => match **change {
            StorageCommand::Monitors { .. }
            | StorageCommand::Replace(..)
            | StorageCommand::Device(..) => return None,
            _ => encode(level::STORAGE, (start, STORAGE, change)),
        },
        Command::Journal(change) => encode(level::JOURNALS, (start, JOURNAL, change)),
        _ => return None,
    })
}
