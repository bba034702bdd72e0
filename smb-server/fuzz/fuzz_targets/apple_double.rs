#![no_main]

#[path = "../entries/apple_double.rs"]
mod entry;
#[path = "../../src/fs/apple_double/format.rs"]
#[allow(dead_code, reason = "only the decoder is used")]
mod format;

use format::AppleDouble;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::apple_double(data));
