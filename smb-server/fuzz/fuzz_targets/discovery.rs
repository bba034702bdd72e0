#![no_main]

#[path = "../entries/discovery.rs"]
mod entry;
#[path = "../../node/network/src/discovery/soap.rs"]
#[allow(dead_code, reason = "only requests and their responses are used")]
mod soap;

use soap::{Device, MESSAGE_BYTES_MAX, Stamp};

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::discovery(data));
