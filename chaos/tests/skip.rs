//! For tests that cannot run on every machine. The tests of other crates include this file.

use std::io::Write as _;

/// Has the calling test counted as skipped; it returns after this. Call it once in a test. The line
/// goes past the harness, which hides the output of a test that does not fail.
pub(crate) fn skip(reason: &str) {
    let line = format!("SKIPPED: {}\n", reason.replace('\n', " "));
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("a skipped test must not pass unseen");
}
