//! WS-Discovery requests, which need no logon, for the fuzz target and for tests of the node. The
//! parent module provides the decoder.

use uuid::Uuid;

use super::{Device, MESSAGE_BYTES_MAX, Stamp};

/// One request. The response repeats the request's message ID, and must be well-formed XML.
pub(crate) fn discovery(data: &[u8]) {
    let device = Device {
        id: Uuid::from_u128(7),
        name: "FILES".to_owned(),
        membership: "Workgroup:WORKGROUP".to_owned(),
    };
    let Some(message) = device.answer_to(&data[..data.len().min(MESSAGE_BYTES_MAX)]) else {
        return;
    };
    let stamp = Stamp {
        id: Uuid::nil(),
        instance: 1,
        number: 1,
        url: "http://127.0.0.1:5357/",
    };
    let response = device.encode(&message, &stamp);
    assert!(roxmltree::Document::parse(&response).is_ok(), "{response}");
}
