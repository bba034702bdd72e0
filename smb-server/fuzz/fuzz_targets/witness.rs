#![no_main]

#[path = "../entries/witness.rs"]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::witness(data));
