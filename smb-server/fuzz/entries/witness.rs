//! The parameters of the witness service, and the notifications in them.

use dcerpc_rs::{TransferSyntax, ndr::Parameters as _};
use witness::{
    Status,
    declaration::{
        HandleAnswer, HandleRequest, InterfaceListAnswer, NotifyAnswer, RegisterExRequest,
        RegisterRequest, StatusAnswer,
    },
    interface::{InterfaceInfo, notification_of},
};

use self::round_trip::{Check, again};

#[path = "../../../witness/dcerpc-rs/fuzz/round_trip.rs"]
mod round_trip;

/// A choice of type and transfer syntax, and a stub.
pub(crate) fn witness(data: &[u8]) {
    let checks: [Check; 7] = [
        again::<RegisterRequest>,
        again::<RegisterExRequest>,
        again::<HandleRequest>,
        again::<HandleAnswer>,
        again::<StatusAnswer>,
        interfaces,
        notification,
    ];
    round_trip::one_of(&checks, data);
}

fn interfaces(stub: &[u8], syntax: TransferSyntax) {
    again::<InterfaceListAnswer>(stub, syntax);
    _ = InterfaceListAnswer::from_stub(stub, syntax)
        .map(Result::<Vec<InterfaceInfo>, Status>::from);
}

/// What a client has understood means the same when a server sends it.
fn notification(stub: &[u8], syntax: TransferSyntax) {
    again::<NotifyAnswer>(stub, syntax);
    let Ok(first) = NotifyAnswer::from_stub(stub, syntax).and_then(notification_of) else {
        return;
    };
    let sent = NotifyAnswer::from(&first);
    let second = notification_of(sent.clone()).expect("what was written can be read");
    assert_eq!(NotifyAnswer::from(&second), sent);
}
