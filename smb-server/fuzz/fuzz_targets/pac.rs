#![no_main]

#[path = "../entries/pac.rs"]
mod entry;

use netlogon::{Delegation, LogonInfo};

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::pac(data));
