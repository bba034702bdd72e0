//! What Windows' wizard asks before it adds a share: the drives, and whether a name is valid.

use std::future::ready;

use super::Service;
use super::declaration::SrvsvcStub;
use crate::fault::Fault;
use crate::interface::{CallContext, CallFuture, dispatch};
use crate::ndr::{NdrReader, NdrWriter};
use crate::syntax::TransferSyntax;

const DISK_ENUM: u16 = 23;
const NAME_VALIDATE: u16 = 33;

const ERROR_INVALID_PARAMETER: u32 = 0x57;
const ERROR_INVALID_NAME: u32 = 0x7B;
const ERROR_INVALID_LEVEL: u32 = 0x7C;

crate::ndr_parameters! {
    struct NameRequest {
        server_name: Option<String>,
        name: String,
        kind: u32,
        flags: u32,
    }

    struct NameAnswer {
        status: u32,
    }
}

pub(super) fn call(
    _: &SrvsvcStub<Service>,
    opnum: u16,
    stub: &[u8],
    context: CallContext,
) -> Option<CallFuture> {
    match opnum {
        DISK_ENUM => Some(Box::pin(ready(disks(stub, context.transfer)))),
        NAME_VALIDATE => Some(dispatch(stub, context, |request, _| {
            ready(Ok(NameAnswer {
                status: validate(&request),
            }))
        })),
        _ => None,
    }
}

/// The paths of all shares are shown on drive C. An empty name ends the list.
// MS-SRVS 3.1.4.19
fn disks(stub: &[u8], syntax: TransferSyntax) -> Result<Vec<u8>, Fault> {
    let mut request = NdrReader::new(stub, syntax);
    request.unique_wide_string()?;
    let is_known_level = request.u32()? == 0;
    let mut out = NdrWriter::new(syntax);
    out.u32(if is_known_level { 2 } else { 0 });
    out.pointer(is_known_level);
    if is_known_level {
        // The size, the offset and the length of the array; the offset and the length of each name.
        [2, 0, 2].into_iter().for_each(|number| out.length(number));
        for name in ["C:\0", "\0"] {
            out.length(0);
            out.length(name.len());
            name.encode_utf16().for_each(|unit| out.u16(unit));
        }
    }
    out.u32(is_known_level.into());
    // ResumeHandle.
    out.pointer(false);
    out.u32(if is_known_level {
        0
    } else {
        ERROR_INVALID_LEVEL
    });
    Ok(out.finish())
}

// MS-SRVS 2.2.2.8, 3.1.4.32
fn validate(request: &NameRequest) -> u32 {
    let (name, length) = (&*request.name, request.name.encode_utf16().count());
    let is_plain = |most| {
        (1..=most).contains(&length)
            && !name.contains(|it| it < ' ' || r#""/\[]:|<>+=;,?"#.contains(it))
    };
    let is_valid = match request.kind {
        // The highest bit asks for the rules of LAN Manager, which no current client needs.
        _ if request.flags << 1 != 0 => return ERROR_INVALID_PARAMETER,
        // User and group; password; computer; event; domain.
        1 | 3 => is_plain(256),
        2 => length <= 256,
        4 => is_plain(260) && !name.contains('*') && name.trim_matches(' ') == name,
        5 => is_plain(16),
        6 => is_plain(15) && !name.contains(['*', ' ']),
        // Service; network and message destination; share; message and workgroup; share password.
        7 => is_plain(80),
        8 | 11 => is_plain(260),
        9 => is_plain(80) && !name.contains('*'),
        10 | 13 => is_plain(15),
        12 => length <= 8,
        _ => return ERROR_INVALID_PARAMETER,
    };
    if is_valid { 0 } else { ERROR_INVALID_NAME }
}
