//! The buffers of a Kerberos ticket's PAC that this server decodes, for the fuzz target and for tests
//! of netlogon. MIT Kerberos splits the PAC into buffers. The parent module provides the decoders.

use smb_types::Sid;

use super::{Delegation, LogonInfo};

/// The input as logon information and as delegation information. Every SID of an account must
/// survive its binary form, in which ACLs store it.
pub(crate) fn pac(data: &[u8]) {
    let _ = Delegation::read(data).map(|delegation| delegation.services());
    let Ok(account) = LogonInfo::read(data).and_then(|info| info.account("u@REALM")) else {
        return;
    };
    assert!(account.groups.contains(&account.primary_group));
    for sid in account.groups.iter().chain([&account.sid]) {
        let decoded = Sid::from_bytes(&sid.to_bytes()).map(|(sid, _)| sid);
        assert_eq!(decoded.as_ref(), Some(sid));
    }
}
