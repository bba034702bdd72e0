#![no_main]

#[path = "../entries/contexts.rs"]
#[allow(dead_code, reason = "each target runs one entry")]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::posix(data));
