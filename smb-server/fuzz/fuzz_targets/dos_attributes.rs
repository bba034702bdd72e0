#![no_main]

#[path = "../entries/share.rs"]
mod entry;

thread_local!(static SHARE: entry::Share = entry::Share::new());

libfuzzer_sys::fuzz_target!(|data: &[u8]| SHARE.with(|share| entry::dos_attributes(share, data)));
