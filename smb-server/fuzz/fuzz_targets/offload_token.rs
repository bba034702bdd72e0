#![no_main]

#[path = "../entries/offload_token.rs"]
mod entry;
#[path = "../../src/fs/offload/token.rs"]
#[allow(dead_code, reason = "only the codec is used")]
mod format;

use format::Token;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::offload_token(data));
