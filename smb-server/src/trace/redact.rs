//! Decides which bytes of an SMB2 message a trace may have: no file data, signatures or tokens.

use std::ops::Range;

use dcerpc_rs::{
    AuthLevel,
    pdu::{Frame, PacketType, frame_length},
};
use smb_proto::{Command, HEADER_SIZE, Header, fsctl::code};
use smb_types::FileId;

use super::MESSAGE_BYTES_MAX;

const SIGNATURE: Range<usize> = 48..HEADER_SIZE;
/// The known FSCTLs whose buffers hold data, hashes of data, or a token that stands for data.
const WITH_DATA: [u32; 7] = [
    code::OFFLOAD_READ,
    code::OFFLOAD_WRITE,
    code::SRV_READ_HASH,
    code::SVHDX_SYNC_TUNNEL_REQUEST,
    code::SVHDX_ASYNC_TUNNEL_REQUEST,
    code::PIPE_PEEK,
    code::PIPE_TRANSCEIVE,
];

/// A message in which all that is left out is zero, or missing at its end.
#[derive(Debug, Default)]
pub(crate) struct Redacted {
    pub(super) bytes: Vec<u8>,
    pub(super) length: usize,
}

impl Redacted {
    /// Appends `length` bytes that begin with `kept`.
    pub(super) fn append(&mut self, kept: &[u8], length: usize) {
        if let Some(room) = MESSAGE_BYTES_MAX.checked_sub(self.length) {
            self.bytes.resize(self.length, 0);
            self.bytes.extend_from_slice(&kept[..kept.len().min(room)]);
        }
        self.length += length;
    }

    /// Appends a request or response. `is_rpc`: its data belong to a pipe, and may be recorded.
    pub(super) fn add(&mut self, header: &Header, element: &[u8], is_rpc: bool) {
        let end = kept_bytes(header, element, is_rpc).min(MESSAGE_BYTES_MAX);
        let mut kept = element[..end.min(element.len())].to_vec();
        let mut clear = |range| kept.get_mut(range).map(|field: &mut [u8]| field.fill(0));
        clear(SIGNATURE);
        let mut length = element.len();
        if header.command == Command::SessionSetup {
            // Without its security buffer it is still a valid message.
            let at = HEADER_SIZE + if header.is_response() { 4 } else { 12 };
            clear(at..at + 4);
            if header.next_command == 0 {
                kept.push(0);
                length = kept.len();
            }
        }
        self.append(&kept, length);
    }
}

fn field<const N: usize>(element: &[u8], at: usize) -> Option<[u8; N]> {
    element.get(HEADER_SIZE + at..)?.first_chunk().copied()
}

/// The handle of a request that may carry the data of a pipe.
pub(super) fn file_id(header: &Header, element: &[u8]) -> Option<FileId> {
    let at = match header.command {
        Command::Read | Command::Write => 16,
        Command::Ioctl => 8,
        _ => return None,
    };
    Some(FileId {
        persistent: u64::from_le_bytes(field(element, at)?),
        volatile: u64::from_le_bytes(field(element, at + 8)?),
    })
}

/// How many bytes from the start of an element are recorded.
// MS-SMB2 2.2.5, 2.2.6, 2.2.20, 2.2.21, 2.2.31, 2.2.32
fn kept_bytes(header: &Header, element: &[u8], is_rpc: bool) -> usize {
    let code = field(element, 4).map_or(0, u32::from_le_bytes);
    let is_harmless = code::name(code).is_some() && !WITH_DATA.contains(&code);
    let (fixed, is_rpc) = match (header.command, header.is_response()) {
        (Command::SessionSetup, false) => (24, false),
        (Command::SessionSetup, true) => (8, false),
        (Command::Read, true) => (16, is_rpc),
        (Command::Write, false) => (48, is_rpc),
        (Command::Ioctl, is_response) if !is_harmless => (
            if is_response { 48 } else { 56 },
            is_rpc && code == code::PIPE_TRANSCEIVE,
        ),
        (Command::Unknown, _) => (0, false),
        (
            Command::Negotiate
            | Command::Logoff
            | Command::TreeConnect
            | Command::TreeDisconnect
            | Command::Create
            | Command::Close
            | Command::Flush
            | Command::Read
            | Command::Write
            | Command::Lock
            | Command::Ioctl
            | Command::Cancel
            | Command::Echo
            | Command::QueryDirectory
            | Command::ChangeNotify
            | Command::QueryInfo
            | Command::SetInfo
            | Command::OplockBreak
            | Command::ServerToClientNotification,
            _,
        ) => return element.len(),
    };
    let data = element.get(HEADER_SIZE + fixed..).filter(|_| is_rpc);
    HEADER_SIZE + fixed + data.and_then(kept_of_pdu).unwrap_or(0)
}

/// A PDU is recorded up to its token, or up to its stub if that is encrypted.
fn kept_of_pdu(data: &[u8]) -> Option<usize> {
    let frame = Frame::parse(data.get(..frame_length(data)?)?.to_vec()).ok()?;
    let has_stub = matches!(
        frame.header.packet_type,
        PacketType::Request | PacketType::Response
    );
    let before_token = frame.bytes.len() - frame.token().len();
    Some(match frame.auth {
        Some(auth) if has_stub && auth.auth_level == AuthLevel::Privacy as u8 => {
            frame.stub_offset().min(before_token)
        }
        _ => before_token,
    })
}

#[cfg(test)]
mod tests {
    use dcerpc_rs::pdu::{AuthTrailer, encode, flags};
    use smb_types::NtStatus;

    use super::*;

    const SECRET: u8 = 0xA5;

    /// The element twice in a compound, as a trace has it.
    fn recorded(
        mut header: Header,
        (fixed, code): (usize, u32),
        data: &[u8],
        is_rpc: bool,
    ) -> Vec<u8> {
        let (mut element, mut message) = (Vec::new(), Redacted::default());
        header.signature = [SECRET; 16];
        header.encode(&mut element);
        element.extend([[0; 4], code.to_le_bytes()].concat());
        element.resize(HEADER_SIZE + fixed, 0);
        element.extend(data);
        message.add(&header, &element, is_rpc);
        message.add(&header, &element, is_rpc);
        message.bytes
    }

    #[test]
    fn data_tokens_and_signatures_are_left_out() {
        let request = |command| Header::request(command, 1);
        let response = |command| request(command).response(NtStatus::SUCCESS, 1);
        for (header, body) in [
            (request(Command::SessionSetup), (24, 0)),
            (response(Command::SessionSetup), (8, 0)),
            (request(Command::Write), (48, 0)),
            (response(Command::Read), (16, 0)),
            (request(Command::Ioctl), (56, code::OFFLOAD_WRITE)),
            (response(Command::Ioctl), (48, code::OFFLOAD_READ)),
            (request(Command::Ioctl), (56, 0x1234)),
        ] {
            for (length, is_rpc) in [(100, false), (100, true), (1 << 20, false)] {
                let kept = recorded(header.clone(), body, &vec![SECRET; length], is_rpc);
                assert!(!kept.contains(&SECRET) && kept.len() < 500, "{header:?}");
            }
        }
    }

    #[test]
    fn a_bind_is_recorded_without_its_token_and_only_on_a_pipe() {
        let trailer = AuthTrailer {
            auth_type: 10,
            auth_level: 5,
            pad_length: 0,
            context_id: 0,
        };
        let auth = Some((trailer, &[SECRET; 40][..]));
        let pdu = encode(PacketType::Bind, flags::WHOLE, 1, &[0x77; 8], auth).unwrap();
        for is_rpc in [false, true] {
            let kept = recorded(Header::request(Command::Write, 1), (48, 0), &pdu, is_rpc);
            assert_eq!(
                (kept.contains(&0x77), kept.contains(&SECRET)),
                (is_rpc, false)
            );
        }
    }
}
