#![no_main]

#[path = "../entries/netlogon.rs"]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::netlogon(data));
