//! The parts of an answer that two servers must agree on. Times, ids and file data are none.

use std::ops::Range;

use dcerpc_rs::pdu::{PacketType, flags};
use smb_proto::context::CreateContextResponse as Context;
use smb_proto::frame::Element;
use smb_proto::fsctl::code;
use smb_proto::message::create::CreateResponse;
use smb_proto::{Command, HEADER_SIZE, Header};
use smb_types::NtStatus;

/// A field of four bytes, by its offset in the body.
pub(super) fn field(message: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(
        *message.get(HEADER_SIZE + at..)?.first_chunk()?,
    ))
}

/// Where the data of a message are.
pub(super) fn data(header: &Header, message: &[u8]) -> Option<Range<usize>> {
    let (offset, length) = match (header.command, header.is_response()) {
        (Command::Write, false) | (Command::Read, true) => {
            (field(message, 0)? >> 16, field(message, 4)?)
        }
        (Command::Ioctl, false) => (field(message, 24)?, field(message, 28)?),
        (Command::Ioctl, true) => (field(message, 32)?, field(message, 36)?),
        _ => return None,
    };
    Some(offset as usize..offset.checked_add(length)? as usize).filter(|it| it.end <= message.len())
}

/// The data of a message, if they begin with the header of an RPC PDU.
pub(super) fn pdu<'a>(header: &Header, message: &'a [u8]) -> Option<&'a [u8]> {
    let data = &message[data(header, message)?];
    (data.len() >= 24 && matches!(data, [5, 0, _, _, 0x10, 0, 0, 0, ..])).then_some(data)
}

/// The kind of a request, and what it is about.
pub(super) fn describe(request: &Element) -> (&'static str, String) {
    let (command, bytes) = (request.header.command, &request.bytes);
    if let Some(create) = super::scene::create_request(request) {
        let contexts = create.sorted_contexts();
        let reclaims =
            contexts.durable_reconnect.is_some() || contexts.durable_reconnect_v2.is_some();
        return (
            if reclaims {
                "Reconnect"
            } else {
                command.name()
            },
            format!("{:?}", create.name),
        );
    }
    let code = field(bytes, 4).unwrap_or(0);
    let about = match (command, pdu(&request.header, bytes), &bytes[HEADER_SIZE..]) {
        (_, Some(pdu @ [_, _, 0, ..]), _) => {
            format!("opnum {}", u16::from_le_bytes([pdu[22], pdu[23]]))
        }
        (Command::Ioctl, ..) => {
            code::name(code).map_or_else(|| format!("{code:#x}"), str::to_owned)
        }
        (Command::QueryInfo | Command::SetInfo, _, [_, _, kind, class, ..]) => {
            format!("type {kind} class {class}")
        }
        _ => String::new(),
    };
    (command.name(), about)
}

/// What is compared of an answer.
pub(super) fn essence(header: &Header, message: &[u8]) -> String {
    let status = header.status();
    let details = match (header.command, pdu(header, message)) {
        _ if status != NtStatus::SUCCESS => None,
        (_, Some(pdu)) => of_pdu(pdu),
        (Command::Create, _) => CreateResponse::decode(message)
            .ok()
            .map(|it| of_create(&it)),
        (Command::Read | Command::Write, _) => {
            field(message, 4).map(|count| format!("{count} bytes"))
        }
        _ => None,
    };
    details.map_or_else(
        || status.to_string(),
        |details| format!("{status}, {details}"),
    )
}

fn of_pdu(pdu: &[u8]) -> Option<String> {
    let kind = PacketType::from_u8(pdu[2])?;
    let result = match kind {
        PacketType::Response if pdu[3] & flags::LAST != 0 => pdu.last_chunk()?,
        PacketType::Fault => pdu[24..].first_chunk()?,
        _ => &[0; 4],
    };
    Some(format!("RPC {kind:?} {:#x}", u32::from_le_bytes(*result)))
}

fn of_create(response: &CreateResponse) -> String {
    let grant = |context: &Context| match context {
        Context::Lease(lease) => Some(format!(", lease {:?}", lease.state)),
        Context::DurableV2(durable) if durable.flags != 0 => Some(", persistent".to_owned()),
        Context::Durable(_) | Context::DurableV2(_) => Some(", durable".to_owned()),
        Context::MaximalAccess(_) | Context::OnDiskId(_) | Context::Unknown(_) => None,
    };
    let mut grants: Vec<_> = response.contexts.iter().filter_map(grant).collect();
    grants.sort();
    format!(
        "{:?}, oplock {:#x}{}",
        response.create_action,
        response.oplock_level,
        grants.concat()
    )
}
