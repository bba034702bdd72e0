#![no_main]

#[path = "../entries/direct.rs"]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::direct(data));
