//! FileFullEaInformation: sets extended attributes (MS-FSA 2.1.5.15.5).

use smb_backend::Ea;
use smb_proto::info::full_ea;
use smb_types::NtStatus;

use crate::error::Refusal;

/// STATUS_INVALID_EA_NAME.
const INVALID_EA_NAME: NtStatus = NtStatus(0x8000_0013);

/// Reads a list of extended attributes.
pub(super) fn decode(buffer: &[u8]) -> Result<Vec<Ea>, Refusal> {
    let list = full_ea::decode_list(buffer)?;
    list.into_iter().map(backend_ea).collect()
}

// MS-FSCC 2.4.16
// Names are ASCII without control characters and separators.
fn backend_ea(ea: full_ea::FullEa) -> Result<Ea, Refusal> {
    let bad = |c: &u8| *c < 0x20 || *c > 0x7E || b"\"*+,/:;<=>?[\\]|".contains(c);
    if ea.name.is_empty() || ea.name.iter().any(bad) {
        return Err(Refusal::new(
            INVALID_EA_NAME,
            "not a name of an extended attribute",
        ));
    }
    let name = String::from_utf8(ea.name)
        .map_err(|_| Refusal::new(INVALID_EA_NAME, "not a name of an extended attribute"))?;
    Ok(Ea {
        name,
        value: ea.value,
    })
}
