#![no_main]

#[path = "../entries/recycle_label.rs"]
mod entry;
#[path = "../../src/fs/recycle/label_text.rs"]
#[allow(dead_code, reason = "only the codec is used")]
mod format;

use format::LabelText;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::recycle_label(data));
