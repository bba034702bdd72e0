//! The parameters of the calls to a domain controller. Its first answers come before it is
//! authenticated.

use dcerpc_rs::{TransferSyntax, ndr::Parameters as _};
use netlogon::{
    declaration::{
        AuthenticateAnswer, AuthenticateRequest, ChallengeAnswer, ChallengeRequest, LogonAnswer,
        LogonRequest, TrustsAnswer, TrustsRequest,
    },
    lookup::{Names4Request, Sids3Request},
};
use smb_types::Sid;

use self::round_trip::{Check, again};

#[path = "../../../witness/dcerpc-rs/fuzz/round_trip.rs"]
mod round_trip;

/// A choice of type and transfer syntax, and a stub.
pub(crate) fn netlogon(data: &[u8]) {
    let checks: [Check; 10] = [
        again::<ChallengeAnswer>,
        again::<AuthenticateAnswer>,
        logon,
        again::<TrustsAnswer>,
        again::<ChallengeRequest>,
        again::<AuthenticateRequest>,
        again::<LogonRequest>,
        again::<TrustsRequest>,
        again::<Sids3Request>,
        again::<Names4Request>,
    ];
    round_trip::one_of(&checks, data);
}

/// Every SID of an account must survive its binary form, in which ACLs store it.
fn logon(stub: &[u8], syntax: TransferSyntax) {
    again::<LogonAnswer>(stub, syntax);
    let answer = LogonAnswer::from_stub(stub, syntax).ok();
    let Some(account) = answer.and_then(|it| it.account?.account("u").ok()) else {
        return;
    };
    for sid in account.groups.iter().chain([&account.sid]) {
        let decoded = Sid::from_bytes(&sid.to_bytes()).map(|(sid, _)| sid);
        assert_eq!(decoded.as_ref(), Some(sid));
    }
}
