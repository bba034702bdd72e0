#![no_main]

#[path = "../entries/compression.rs"]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::compression(data));
